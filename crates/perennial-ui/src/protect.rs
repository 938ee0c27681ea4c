//! What other sites may not do: show these pages in theirs, or bring in code. The guard of the REST port refuses their requests.

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, header};
use axum::middleware::{Next, from_fn};
use perennial_types::Configuration;

use crate::context::Reader;
use crate::{link, peers};

/// Headers that tell a browser what these pages are allowed to do.
fn headers(config: &Configuration) -> Vec<(HeaderName, HeaderValue)> {
    // A page whose JobManager has died looks which of the others answers.
    let peers = peers::allowed(config).join(" ");
    let policy = format!(
        "default-src 'self'; connect-src 'self' {peers}; img-src 'self' data:; base-uri 'self'; form-action 'self'; frame-ancestors 'none'"
    );
    let policy = HeaderValue::from_str(&policy).unwrap_or_else(|_| HeaderValue::from_static("default-src 'self'"));
    vec![
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
        // With `no-referrer` browsers post forms with `Origin: null`, so our own could not be told from others.
        (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    ]
}

/// Adds the headers to every answer.
pub(crate) fn guard(routes: Router, config: &Configuration) -> Router {
    let headers = headers(config);
    routes.layer(from_fn(move |request: Request, next: Next| {
        let headers = headers.clone();
        async move {
            let reader = Reader::of(request.headers(), request.uri());
            let mut response = next.run(request).await;
            response.headers_mut().extend(headers);
            if let Some(to) = response.headers_mut().get_mut(header::LOCATION) {
                let below = format!("{}{}", reader.base, link::below(to.to_str().unwrap_or_default()));
                *to = HeaderValue::try_from(below).unwrap_or(HeaderValue::from_static("./"));
            }
            // What is shown is of this moment.
            response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
            response
        }
    }))
}
