//! A response body that breaks off when its credential is revoked.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};

pub(super) struct RevocableBody {
    body: Body,
    /// `None` once it has completed.
    revoked: Option<BoxFuture<'static, ()>>,
}

impl RevocableBody {
    pub(super) fn wrap(body: Body, revoked: BoxFuture<'static, ()>) -> Body {
        Body::new(Self { body, revoked: Some(revoked) })
    }
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.as_mut().is_some_and(|revoked| revoked.as_mut().poll(cx).is_pending()) {
            return Pin::new(&mut self.body).poll_frame(cx);
        }
        self.revoked = None;
        // An error, so that no client takes a partial download for the whole.
        Poll::Ready(Some(Err(axum::Error::new("the token was revoked, or the session has ended"))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
