//! The way to a JobManager, past proxies as well.
//!
//! gRPC needs HTTP/2 from end to end. Unless they are told otherwise, nginx, ingresses and load balancers speak HTTP/1.1 to what is
//! behind them, and many of them to clients, too. They drop the trailers in which gRPC says how a call has ended, take requests of a
//! megabyte at most, and may hold an answer back until it is whole.
//!
//! So a channel to a REST port begins with HTTP/2. Once an answer shows such a proxy, it takes the detour: the same messages over
//! HTTP/1.1, each request whole, with trailers in the body, as gRPC-Web has them. [`web`](super::web) is the other side.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use perennial_base::BoxFuture;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_TYPE, LOCATION, SERVER};
use tonic::codegen::http::{Method, Request, Response, StatusCode, Uri, Version, uri};
use tonic_web::{GrpcWebCall, GrpcWebClientService};
use tower::{BoxError, Service, ServiceExt};

use super::ClusterTag;
use super::dial::DialHttp1;
use super::web::{ACCEPT_POST, GRPC, GRPC_WEB};

/// A request whose messages are made while it is sent: it cannot be sent again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Streamed;

/// Counts the bytes of answers as they arrive, long before a message is whole. A request has it as an extension. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(watch::Sender<u64>);

impl Progress {
    /// Smaller frames are headers and refusals, which a member with a hanging disk sends too.
    const FRAME_BYTES_MIN: usize = 1 << 10;

    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }

    fn count(self, body: Body) -> Body {
        Body::new(body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref().filter(|data| data.len() >= Self::FRAME_BYTES_MIN) {
                self.0.send_modify(|bytes| *bytes += data.len() as u64);
            }
            frame
        }))
    }
}

/// A way to a JobManager. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Channel {
    http2: tonic::transport::Channel,
    /// Of a REST port. Nothing stands between the processes of a cluster.
    detour: Option<Arc<Detour>>,
    cluster: ClusterTag,
}

impl From<tonic::transport::Channel> for Channel {
    fn from(http2: tonic::transport::Channel) -> Self {
        Self { http2, detour: None, cluster: ClusterTag::default() }
    }
}

impl Channel {
    /// The way to a REST port. `http2` leads to its host; `base` is its address as users have it, with the path that a proxy puts
    /// before all others.
    pub(super) fn to_rest(http2: tonic::transport::Channel, base: String) -> Self {
        Self { detour: Some(Arc::new(Detour::new(base))), ..http2.into() }
    }

    /// The same channel, whose calls name the caller's cluster.
    pub(crate) fn with_cluster(self, cluster: ClusterTag) -> Self {
        Self { cluster, ..self }
    }

    /// Whether a proxy was met that takes small requests only.
    pub(crate) fn takes_detour(&self) -> bool {
        self.detour.as_ref().is_some_and(|detour| detour.is_taken())
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self.detour {
            None => self.http2.poll_ready(context).map_err(Into::into),
            Some(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        self.cluster.add_to(request.headers_mut());
        let progress = request.extensions().get::<Progress>().cloned();
        let counted = |answer: Response<Body>| match progress {
            Some(progress) => answer.map(|body| progress.count(body)),
            None => answer,
        };
        match &self.detour {
            None => {
                let answer = self.http2.call(request);
                Box::pin(async move { Ok(counted(answer.await?)) })
            }
            Some(detour) => {
                let (detour, http2) = (Arc::clone(detour), self.http2.clone());
                Box::pin(async move { detour.send(http2, request).await.map(counted) })
            }
        }
    }
}

/// The body of a request over HTTP/1.1.
type Whole = GrpcWebCall<Full<Bytes>>;

/// What a channel to a REST port knows of the proxies on its way.
struct Detour {
    base: String,
    http1: Client<DialHttp1, Whole>,
    is_taken: AtomicBool,
    /// Whether HTTP/2 was ever answered.
    has_http2: AtomicBool,
}

impl fmt::Debug for Detour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Detour").field("base", &self.base).field("is_taken", &self.is_taken).finish_non_exhaustive()
    }
}

impl Detour {
    fn new(base: String) -> Self {
        let http1 = Client::builder(TokioExecutor::new()).build(DialHttp1);
        Self { base, http1, is_taken: AtomicBool::new(false), has_http2: AtomicBool::new(false) }
    }

    fn is_taken(&self) -> bool {
        self.is_taken.load(Ordering::Relaxed)
    }

    async fn send(&self, http2: tonic::transport::Channel, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (mut head, body) = request.into_parts();
        head.uri = self.below_base(&head.uri)?;
        if head.extensions.get::<Streamed>().is_some() {
            return self.over_http2(http2, Request::from_parts(head, body)).await;
        }
        let body = Full::new(body.collect().await?.to_bytes());
        if !self.is_taken() {
            match self.over_http2(http2, Request::from_parts(head.clone(), Body::new(body.clone()))).await {
                Err(_) if self.is_taken() => {}
                answer => return answer,
            }
        }
        // The question may have arrived before: all of them are safe to repeat.
        self.over_http1(Request::from_parts(head, body)).await
    }

    fn below_base(&self, uri: &Uri) -> Result<Uri, uri::InvalidUri> {
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        format!("{}{path}", self.base).parse()
    }

    async fn over_http2(
        &self,
        http2: tonic::transport::Channel,
        request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let is_call = request.method() == Method::POST;
        let answer = http2.oneshot(request).await.map_err(BoxError::from);
        let met = match &answer {
            Err(error) => !self.has_http2.load(Ordering::Relaxed) && is_not_understood(&**error),
            Ok(answer) => {
                is_call
                    && (answer.headers().contains_key(ACCEPT_POST) || answer.status() == StatusCode::PAYLOAD_TOO_LARGE)
            }
        };
        if met {
            self.is_taken.store(true, Ordering::Relaxed);
            return Err("an intermediate proxy supports only HTTP/1.1, or rejects requests of this size".into());
        }
        let answer = answer?;
        self.has_http2.store(true, Ordering::Relaxed);
        if is_call { ours(answer, GRPC) } else { Ok(answer) }
    }

    async fn over_http1(&self, mut request: Request<Full<Bytes>>) -> Result<Response<Body>, BoxError> {
        *request.version_mut() = Version::HTTP_11;
        if request.method() != Method::POST {
            let answer = self.http1.request(request.map(|_| Whole::default())).await?;
            return Ok(answer.map(Body::new));
        }
        let answer = GrpcWebClientService::new(self.http1.clone()).oneshot(request).await?;
        ours(answer.map(Body::new), GRPC_WEB)
    }
}

/// Whether this may come of a server that does not know HTTP/2. Its answer is plain text, whose first letters would be a frame larger than
/// any. It then closes the connection, which may be noticed first.
fn is_not_understood(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.any(|cause| {
        let reason = cause.downcast_ref::<h2::Error>().and_then(h2::Error::reason);
        let is_closed = cause.downcast_ref::<io::Error>().is_some_and(|error| {
            matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof)
        });
        let is_canceled = cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled);
        reason == Some(h2::Reason::FRAME_SIZE_ERROR) || is_closed || is_canceled
    })
}

/// The answer to a call if a JobManager has given it, else what stands in the way.
fn ours(answer: Response<Body>, kind: &str) -> Result<Response<Body>, BoxError> {
    let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
    let answered = header(CONTENT_TYPE).unwrap_or_default();
    if answered.starts_with(kind) {
        return Ok(answer);
    }
    let status = answer.status();
    let problem = match status.as_u16() {
        _ if answered.starts_with(GRPC) => {
            ", and the JobManager's version is too old to work through an HTTP/1.1 proxy: configure the proxy to \
             forward HTTP/2 (nginx: grpc_pass)"
                .to_owned()
        }
        300..400 => format!(" and redirects to {}", header(LOCATION).unwrap_or("nowhere")),
        413 => ": configure the proxy to accept larger requests (nginx: client_max_body_size)".to_owned(),
        502 | 503 => ": the proxy cannot reach a JobManager".to_owned(),
        504 => ": increase the proxy's timeout (nginx: proxy_read_timeout)".to_owned(),
        _ => String::new(),
    };
    let proxy =
        header(SERVER).map_or_else(|| "the server at this address".to_owned(), |name| format!("a proxy ({name})"));
    let text = format!("{proxy} answers {status}{problem}");
    Err(match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Status::permission_denied(text),
        _ => Status::unavailable(text),
    }
    .into())
}
