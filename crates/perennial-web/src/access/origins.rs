//! Tells the requests that a browser sends for another site from all others.
//!
//! Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback. Elsewhere they send `Origin`, except with a plain GET.

use axum::http::header::{HOST, ORIGIN, REFERER, USER_AGENT};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};

/// The header's first value. One that is not ASCII matches nothing, but counts as present.
fn header(request: &Parts, name: impl axum::http::header::AsHeaderName) -> Option<&str> {
    request.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Every host and port that the request was addressed to. Each proxy may add the one under which it was called.
pub(super) fn authorities(request: &Parts) -> impl Iterator<Item = &str> {
    let values = request.headers.get_all("x-forwarded-host").into_iter().chain(request.headers.get_all(HOST));
    let listed = values.flat_map(|value| value.to_str().unwrap_or("?.?").split(',')).map(str::trim);
    listed.chain(request.uri.authority().map(|authority| authority.as_str()))
}

/// Whether another site may have caused this request. A link to something that is only read does not count, because the other site
/// cannot see the response. `acts` says whether the request changes something even if it is a GET.
pub(super) fn is_cross_site(request: &Parts, acts: bool) -> bool {
    let is_get = matches!(request.method, Method::GET | Method::HEAD);
    let is_own = |url: &str| {
        let authority = url.split_once("://").and_then(|(_, rest)| rest.split('/').next()).unwrap_or("?");
        authorities(request).any(|own| own.eq_ignore_ascii_case(authority))
    };
    match (header(request, "sec-fetch-site"), header(request, ORIGIN)) {
        (Some("same-origin"), _) => false,
        // An address that the user has typed stays `none` when another site redirects it here.
        (Some("none"), _) => is_get && acts,
        (Some(_), _) => !is_get || acts || header(request, "sec-fetch-dest") != Some("document"),
        (None, Some(origin)) => !is_own(origin),
        // An image of another site has no header that curl lacks, except the browser's name, which that site cannot change.
        (None, None) => {
            let is_browser = header(request, USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/"));
            is_get && acts && is_browser && !header(request, REFERER).is_some_and(is_own)
        }
    }
}

/// The request's origin, if `web.access-control-allow-origin` lists it.
pub(super) fn allowed_origin(request: &Parts, allowed: &[String]) -> Option<HeaderValue> {
    let origin = header(request, ORIGIN)?;
    let is_listed = allowed.iter().any(|one| one == "*" || one.trim_end_matches('/').eq_ignore_ascii_case(origin));
    request.headers.get(ORIGIN).filter(|_| is_listed).cloned()
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn requests_of_other_sites_are_recognized_with_and_without_fetch_metadata() {
        let (site, dest, browser) = ("sec-fetch-site", "sec-fetch-dest", ("user-agent", "Mozilla/5.0"));
        for (method, acts, headers, expected) in [
            ("POST", false, &[][..], false),
            ("GET", true, &[("user-agent", "curl/8")], false),
            ("POST", false, &[(site, "same-origin"), ("origin", "null")], false),
            ("POST", false, &[(site, "cross-site"), (dest, "document")], true),
            ("POST", false, &[(site, "same-site")], true),
            ("GET", false, &[(site, "cross-site"), (dest, "document")], false),
            ("GET", true, &[(site, "cross-site"), (dest, "document")], true),
            ("GET", false, &[(site, "same-site"), (dest, "iframe")], true),
            ("GET", false, &[(site, "cross-site"), (dest, "empty")], true),
            ("GET", false, &[(site, "none")], false),
            ("GET", true, &[(site, "none")], true),
            ("POST", false, &[("origin", "http://jm-1:8081")], false),
            ("POST", false, &[("origin", "http://jm-1:9")], true),
            ("GET", false, &[("origin", "null")], true),
            ("POST", false, &[("origin", "https://example.com"), ("x-forwarded-host", "a, example.com")], false),
            ("GET", false, &[browser], false),
            ("GET", true, &[browser], true),
            ("HEAD", true, &[browser, ("referer", "http://example.com/jm-1:8081")], true),
            ("GET", true, &[browser, ("referer", "http://jm-1:8081/index.html")], false),
        ] {
            let request = Request::builder().method(method).header("host", "jm-1:8081");
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            let request = request.body(()).unwrap().into_parts().0;
            assert_eq!(is_cross_site(&request, acts), expected, "{method} {acts} {headers:?}");
        }
    }
}
