//! Questions to REST, over the channels that gRPC has: the same port, the same certificates, the same token.

use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use perennial_base::BoxFuture;
use tonic::Status;
use tonic::codegen::Body;
use tonic::codegen::http::{Request, StatusCode};
use tonic::metadata::MetadataMap;
use tower::ServiceExt;

use super::{Channel, show_token, unanswered};
use crate::dispatcher::Unavailable;

/// Longest wait for a whole answer, of which the longest are logs.
const DEADLINE: Duration = Duration::from_secs(30);

/// Largest answer: a JobManager sends at most 64 MiB of a log, and a little more when it is written to meanwhile.
const ANSWER_BYTES_MAX: usize = 80 << 20;

/// Why REST does not tell something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// There is no such thing.
    #[error("{0}")]
    NotFound(String),
    /// Nobody can answer now; try again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// What REST answers to `GET` of a path. `endpoint` names the JobManager in errors.
pub fn get<'a>(channel: Channel, endpoint: &'a str, path: &'a str) -> BoxFuture<'a, Result<Bytes, GetError>> {
    Box::pin(async move {
        let unreachable = |reason: String| Unavailable::Unreachable { reason: format!("{endpoint}: {reason}") };
        let request = Request::get(path).body(tonic::body::Body::empty());
        let request =
            request.map_err(|error| GetError::NotFound(format!("`{path}` is not a valid REST path: {error}")))?;
        let (status, body) = match tokio::time::timeout(DEADLINE, ask(channel, request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) => return Err(unanswered(endpoint, &status).into()),
            Err(_) => return Err(unreachable(format!("no answer within {} s", DEADLINE.as_secs())).into()),
        };
        let reason = || format!("{endpoint}: {}", refusal(&body));
        Err(match status {
            StatusCode::OK => return Ok(body),
            StatusCode::NOT_FOUND => GetError::NotFound(refusal(&body)),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Unavailable::Denied { reason: reason() }.into(),
            StatusCode::SERVICE_UNAVAILABLE => Unavailable::NoLeader { reason: reason() }.into(),
            status => unreachable(format!("{path} returned {status}: {}", refusal(&body))).into(),
        })
    })
}

async fn ask(channel: Channel, mut request: Request<tonic::body::Body>) -> Result<(StatusCode, Bytes), Status> {
    let mut head = MetadataMap::new();
    show_token(&mut head);
    request.headers_mut().extend(head.into_headers());
    let answer = channel.oneshot(request).await;
    let (head, body) = answer.map_err(Status::from_error)?.into_parts();
    let (mut body, mut bytes) = (pin!(body), BytesMut::new());
    while let Some(frame) = std::future::poll_fn(|context| body.as_mut().poll_frame(context)).await {
        if let Ok(data) = frame?.into_data() {
            bytes.extend_from_slice(&data);
        }
        if bytes.len() > ANSWER_BYTES_MAX {
            return Err(Status::out_of_range(format!("the response is larger than {ANSWER_BYTES_MAX} bytes")));
        }
    }
    Ok((head.status, bytes.freeze()))
}

/// The text of `{"errors": ["…"]}`.
fn refusal(body: &[u8]) -> String {
    let errors = serde_json::from_slice::<serde_json::Value>(body).ok().and_then(|body| {
        let errors = body.get("errors")?.as_array()?.iter().filter_map(|error| error.as_str());
        Some(errors.collect::<Vec<_>>().join("; "))
    });
    errors.unwrap_or_else(|| String::from_utf8_lossy(body).into_owned())
}
