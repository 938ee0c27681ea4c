//! What other sites may not do: post forms here, show these pages in theirs, or bring in code.

use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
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
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        // With `no-referrer` browsers post forms with `Origin: null`, so our own could not be told from others.
        (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    ]
}

/// Refuses forms of other origins, and adds the headers to every answer.
pub(crate) fn guard(routes: Router, config: &Configuration) -> Router {
    let headers = headers(config);
    routes.layer(from_fn(move |request: Request, next: Next| {
        let headers = headers.clone();
        async move {
            let reader = Reader::of(request.headers(), request.uri());
            let mut response = if is_foreign(request.method(), request.uri(), request.headers()) {
                (StatusCode::FORBIDDEN, "request refused: this form was submitted from another site").into_response()
            } else {
                next.run(request).await
            };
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

/// Whether a browser sends this for a page of another origin, and it may change something.
fn is_foreign(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    if *method == Method::GET || *method == Method::HEAD {
        return false;
    }
    // Browsers say this only to addresses that they trust: https, and this machine.
    if let Some(site) = text(HeaderName::from_static("sec-fetch-site")) {
        return !matches!(site, "same-origin" | "none");
    }
    // Each proxy may add what it was called.
    let hosts =
        [text(HeaderName::from_static("x-forwarded-host")), text(header::HOST), uri.authority().map(|it| it.as_str())];
    let mut hosts = hosts.into_iter().flatten().flat_map(|hosts| hosts.split(',')).map(str::trim);
    text(header::ORIGIN).is_some_and(|origin| {
        let origin = origin.split_once("://").map(|(_, host)| host);
        !hosts.any(|host| Some(host) == origin)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_forms_of_our_own_pages_are_taken() {
        for (method, headers, expect) in [
            ("GET", &[("sec-fetch-site", "cross-site")][..], false),
            ("POST", &[("sec-fetch-site", "cross-site")], true),
            ("POST", &[("sec-fetch-site", "same-site")], true),
            ("POST", &[("sec-fetch-site", "same-origin"), ("origin", "null")], false),
            ("POST", &[("origin", "http://jm-1:8081")], false),
            ("POST", &[("origin", "http://jm-1:9")], true),
            ("POST", &[("origin", "http://example.com"), ("x-forwarded-host", "example.com")], false),
            ("POST", &[("origin", "null")], true),
            ("POST", &[], false),
        ] {
            let headers = headers.iter().chain(&[("host", "jm-1:8081")]);
            let headers = headers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(is_foreign(&method.parse().unwrap(), &"/".parse().unwrap(), &headers), expect, "{headers:?}");
        }
    }
}
