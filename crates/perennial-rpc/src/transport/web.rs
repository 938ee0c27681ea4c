//! gRPC of clients behind a proxy that speaks HTTP/1.1 to this port. The other side is [`channel`](super::channel).

use std::convert::Infallible;
use std::fmt::Display;

use bytes::Bytes;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderValue, Request, Response, StatusCode, Version};
use tonic::service::Routes;
use tonic_web::GrpcWebLayer;
use tower::{BoxError, Layer, ServiceExt};

/// How requests with gRPC's messages say what they are, and those with gRPC-Web's.
pub(super) const GRPC: &str = "application/grpc";
pub(super) const GRPC_WEB: &str = "application/grpc-web";

/// The header by which a client is told to speak gRPC-Web.
pub(super) const ACCEPT_POST: &str = "accept-post";

/// On requests whose answers may be held back on the way until they are whole.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldBack;

/// Answers a request in the words in which it was asked.
pub(super) async fn answer<B>(routes: Routes, mut request: Request<B>) -> Result<Response<Body>, Infallible>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError> + Display,
{
    let kind = request.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    if kind.starts_with(GRPC_WEB.as_bytes()) {
        request.extensions_mut().insert(HeldBack);
        return GrpcWebLayer::new().layer(routes).oneshot(request).await;
    }
    if kind.starts_with(GRPC.as_bytes()) && request.version() < Version::HTTP_2 {
        return Ok(refusal());
    }
    routes.oneshot(request).await
}

/// The trailers of an answer would be lost on the way. Clients of this version ask again; others show the text.
fn refusal() -> Response<Body> {
    let text =
        "an intermediate proxy uses HTTP/1.1 to the JobManager; configure it to forward HTTP/2 (nginx: grpc_pass)";
    let mut answer = Status::unimplemented(text).into_http();
    *answer.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    answer.headers_mut().insert(ACCEPT_POST, HeaderValue::from_static(GRPC_WEB));
    answer
}
