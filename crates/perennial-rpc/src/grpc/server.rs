//! The side that answers.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use perennial_base::BoxFuture;
use prost::Message;
use tokio::runtime::Handle;
use tokio_stream::{Stream, StreamExt};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Request, Response, Status, Streaming};

use super::frames::{Frames, Messages, Outgoing, only, read};

/// Messages that a service answers with.
pub(crate) type Answers<A> = Pin<Box<dyn Stream<Item = Result<A, Status>> + Send>>;

/// A call as it arrives.
pub(crate) type Call = Request<Streaming<Bytes>>;

/// What becomes of a call.
pub(crate) type Answer = BoxFuture<'static, Result<Response<Answers<Box<dyn Outgoing>>>, Status>>;

/// What a service does with a call of the method with this name; `None` when it has no such method.
type Methods = Arc<dyn Fn(&str, Call) -> Option<Answer> + Send + Sync>;

/// Says what a service is called.
pub trait ServiceName: Send + Sync + 'static {
    /// Its full name in `proto/`.
    const NAME: &'static str;
}

/// A service as tonic mounts it.
pub struct Service<N> {
    methods: Methods,
    message_bytes_max: Option<usize>,
    runtime: Option<Handle>,
    name: PhantomData<fn() -> N>,
}

impl<N> Clone for Service<N> {
    fn clone(&self) -> Self {
        Self { methods: Arc::clone(&self.methods), runtime: self.runtime.clone(), ..*self }
    }
}

impl<N> std::fmt::Debug for Service<N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
}

impl<N: ServiceName> Service<N> {
    pub(crate) fn new(methods: impl Fn(&str, Call) -> Option<Answer> + Send + Sync + 'static) -> Self {
        Self { methods: Arc::new(methods), message_bytes_max: None, runtime: None, name: PhantomData }
    }

    /// Takes and sends messages of so many bytes.
    pub(crate) fn message_bytes_max(self, bytes: usize) -> Self {
        Self { message_bytes_max: Some(bytes), ..self }
    }

    /// Decodes and answers calls on this runtime, if there is one, instead of that of their connection.
    pub(crate) fn on(self, runtime: Option<Handle>) -> Self {
        Self { runtime, ..self }
    }
}

impl<N: ServiceName> NamedService for Service<N> {
    const NAME: &'static str = N::NAME;
}

impl<N: ServiceName> tower::Service<http::Request<Body>> for Service<N> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = serve(Arc::clone(&self.methods), self.message_bytes_max, request);
        let Some(runtime) = &self.runtime else { return response };
        let response = AbortOnDropHandle::new(runtime.spawn(response));
        Box::pin(async move {
            response.await.unwrap_or_else(|error| Ok(Status::unavailable(error.to_string()).into_http()))
        })
    }
}

fn serve(
    methods: Methods,
    message_bytes_max: Option<usize>,
    request: http::Request<Body>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    Box::pin(async move {
        let mut grpc = Grpc::new(Frames);
        if let Some(bytes) = message_bytes_max {
            grpc = grpc.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
        }
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        Ok(grpc.streaming(Method { methods, method }, request).await)
    })
}

struct Method {
    methods: Methods,
    method: String,
}

impl StreamingService<Bytes> for Method {
    type Response = Box<dyn Outgoing>;
    type ResponseStream = Answers<Box<dyn Outgoing>>;
    type Future = Answer;

    fn call(&mut self, call: Call) -> Answer {
        let answer = (self.methods)(&self.method, call);
        answer
            .unwrap_or_else(|| Box::pin(std::future::ready(Err(Status::unimplemented("there is no such gRPC method")))))
    }
}

/// Answers a call with one message each way.
pub(crate) fn unary<Q: Message + Default, A: Message + 'static>(
    call: Call,
    answer: impl FnOnce(Request<Q>) -> BoxFuture<'static, Result<Response<A>, Status>> + Send + 'static,
) -> Answer {
    Box::pin(async move { Ok(answer(question(call).await?).await?.map(one)) })
}

/// Answers a call with one message there and many back.
pub(crate) fn server_streaming<Q: Message + Default, A: Message + 'static>(
    call: Call,
    answer: impl FnOnce(Request<Q>) -> BoxFuture<'static, Result<Response<Answers<A>>, Status>> + Send + 'static,
) -> Answer {
    Box::pin(async move { Ok(answer(question(call).await?).await?.map(many)) })
}

/// Answers a call with many messages there and one back.
pub(crate) fn client_streaming<Q: Message + Default, A: Message + 'static>(
    call: Call,
    answer: impl FnOnce(Request<Messages<Q>>) -> BoxFuture<'static, Result<Response<A>, Status>> + Send + 'static,
) -> Answer {
    Box::pin(async move { Ok(answer(call.map(Messages::new)).await?.map(one)) })
}

/// Answers a call with many messages each way.
pub(crate) fn streaming<Q: Message + Default, A: Message + 'static>(
    call: Call,
    answer: impl FnOnce(Request<Messages<Q>>) -> BoxFuture<'static, Result<Response<Answers<A>>, Status>> + Send + 'static,
) -> Answer {
    Box::pin(async move { Ok(answer(call.map(Messages::new)).await?.map(many)) })
}

async fn question<Q: Message + Default>(call: Call) -> Result<Request<Q>, Status> {
    let (metadata, extensions, mut messages) = call.into_parts();
    Ok(Request::from_parts(metadata, extensions, read(only(&mut messages).await?)?))
}

fn one<A: Message + 'static>(answer: A) -> Answers<Box<dyn Outgoing>> {
    let answer: Box<dyn Outgoing> = Box::new(answer);
    Box::pin(tokio_stream::once(Ok(answer)))
}

fn many<A: Message + 'static>(answers: Answers<A>) -> Answers<Box<dyn Outgoing>> {
    Box::pin(answers.map(|answer| answer.map(|answer| -> Box<dyn Outgoing> { Box::new(answer) })))
}
