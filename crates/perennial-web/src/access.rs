//! Who may ask for what: each request needs a token whose role allows it ([`roles`]).
//!
//! A browser cannot send a header of its own with a page. The web UI keeps the token in a cookie, which counts for its pages alone:
//! a form of another site can never reach the REST API with it.

mod roles;
#[cfg(test)]
mod table_tests;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, COOKIE, REFRESH, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use perennial_security::{Role, TOKEN_COOKIE, Tokens};
use perennial_types::first_page;

use self::roles::Needed;
use crate::answer::Refusal;

/// What a gRPC client is told in place of a status code: <https://grpc.io/docs/guides/status-codes/>.
const GRPC: &str = "application/grpc";
const UNAUTHENTICATED: u16 = 16;
const PERMISSION_DENIED: u16 = 7;

/// Lets only requests through that bring a token which allows them. For everything on the REST port: also gRPC's clients.
pub fn guard(routes: Router, tokens: Tokens) -> Router {
    routes.layer(from_fn_with_state(Arc::new(tokens), check))
}

async fn check(State(tokens): State<Arc<Tokens>>, mut request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let (needed, remark) = match roles::needed(method, path) {
        Needed::Nothing => return next.run(request).await,
        Needed::Role(role) => (role, ""),
        Needed::Undeclared => (Role::Operator, " is not a known operation, so it"),
    };
    let of_browser = page(path).is_some();
    let given = bearer(request.headers()).or_else(|| cookie(request.headers()).filter(|_| of_browser));
    let (status, text) = match given.map(|token| tokens.find(token)) {
        Some(Some(entry)) if entry.role >= needed => {
            // For gRPC methods whose required role depends on the message.
            request.extensions_mut().insert(entry.role);
            // For the sessions of the SQL gateway, which belong to their tokens.
            request.extensions_mut().insert(entry);
            return next.run(request).await;
        }
        Some(Some(entry)) => (
            StatusCode::FORBIDDEN,
            format!(
                "the token {} has the role {}; {method} {path}{remark} needs the role {needed}",
                entry.name, entry.role
            ),
        ),
        Some(None) => (
            StatusCode::UNAUTHORIZED,
            "this token is not known to the cluster; create one with `perennial token create`".to_owned(),
        ),
        None => {
            let how = "send the header `Authorization: Bearer TOKEN`; the `perennial` command takes the token from \
                PERENNIAL_TOKEN";
            (StatusCode::UNAUTHORIZED, format!("this cluster requires a token: {how}"))
        }
    };
    if of_browser && status == StatusCode::UNAUTHORIZED {
        let taken = request.headers().get("x-forwarded-prefix").and_then(|taken| taken.to_str().ok());
        return sign_in(method, request.uri(), &first_page(taken, path), given.is_some());
    }
    if of_browser {
        return (status, text).into_response();
    }
    let of_grpc = request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes()));
    if of_grpc { refuse_grpc(status, &text) } else { refuse(status, text) }
}

/// What is below `/ui/`, where the pages of the web UI are; the first page is empty.
fn page(path: &str) -> Option<&str> {
    if matches!(path, "/" | "/ui") { Some("") } else { path.strip_prefix("/ui/") }
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    pairs.find(|(name, _)| *name == TOKEN_COOKIE).map(|(_, token)| token)
}

/// Leads a browser to the page that takes a token, and from there back.
///
/// Not by a redirect: after a link on another site, browsers keep a strict cookie back until a page of ours has sent them on.
fn sign_in(method: &Method, uri: &Uri, first_page: &str, refused: bool) -> Response {
    let to = uri.path_and_query().filter(|_| *method == Method::GET).map_or("/", |to| to.as_str());
    let to = to.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
    let login = format!("{first_page}ui/login?{}to={to}", if refused { "refused&" } else { "" });
    let mut response = (StatusCode::UNAUTHORIZED, "sign in at /ui/login\n").into_response();
    if let Ok(refresh) = HeaderValue::from_str(&format!("0;url={login}")) {
        response.headers_mut().insert(REFRESH, refresh);
    }
    response
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

fn refuse(status: StatusCode, text: String) -> Response {
    let mut response = Refusal::new(status, text).into_response();
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// An answer without a body, whose status is in its head.
fn refuse_grpc(status: StatusCode, text: &str) -> Response {
    let code = if status == StatusCode::FORBIDDEN { PERMISSION_DENIED } else { UNAUTHENTICATED };
    // Names of tokens are whatever a person has chosen.
    let escape = |byte: u8| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let message: String = text.bytes().map(escape).collect();
    let message = HeaderValue::from_str(&message).unwrap_or_else(|_| HeaderValue::from_static("refused"));
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static(GRPC)),
        (HeaderName::from_static("grpc-status"), HeaderValue::from(code)),
        (HeaderName::from_static("grpc-message"), message),
    ];
    headers.into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use perennial_security::{Role, TokenEntry};
    use perennial_types::Configuration;
    use perennial_types::config::{Origin, options};
    use tower::ServiceExt;

    use super::*;

    pub(super) async fn ask(
        routes: &Router,
        request: &str,
        token: Option<&str>,
        kind: &str,
    ) -> (StatusCode, HeaderMap, String) {
        let (method, path) = request.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, kind);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token);
        }
        let response = routes.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let (head, body) = response.into_parts();
        let body = to_bytes(body, 1 << 20).await.unwrap();
        (head.status, head.headers, String::from_utf8(body.to_vec()).unwrap())
    }

    /// A guard before a route that accepts everything, with the tokens `v`, `s` and `o`.
    pub(super) fn guarded() -> (Router, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let entries = [("v", Role::Viewer), ("s", Role::Submitter), ("o", Role::Operator)];
        let lines: String = entries.map(|(name, role)| TokenEntry::new(name, role, name).to_string() + "\n").concat();
        std::fs::write(&path, lines).unwrap();
        let mut config = Configuration::new();
        config.set(options::TOKENS_FILE.key, path.to_str().unwrap(), Origin::Flag(String::new())).unwrap();
        (guard(Router::new().fallback(async || "done"), Tokens::new(&config).unwrap().unwrap()), dir)
    }

    #[tokio::test]
    async fn a_request_needs_a_token_whose_role_allows_it() {
        let (routes, _dir) = guarded();
        let (job, json) = ("PATCH /v1/jobs/1", "application/json");
        for (request, token, status, expect) in [
            ("GET /livez", None, 200, "done"),
            ("GET /jobs", None, 401, "Authorization: Bearer TOKEN"),
            ("GET /jobs", Some("Basic v"), 401, "Authorization: Bearer TOKEN"),
            ("GET /jobs", Some("Bearer x"), 401, "not known to the cluster"),
            ("GET /jobs", Some("bearer v"), 200, "done"),
            (job, Some("Bearer v"), 403, "v has the role viewer; PATCH /v1/jobs/1 needs the role submitter"),
            (job, Some("Bearer s"), 200, "done"),
            ("DELETE /cluster", Some("Bearer s"), 403, "needs the role operator"),
            ("GET /job", Some("Bearer s"), 403, "GET /job is not a known operation, so it needs the role operator"),
        ] {
            let (said, headers, body) = ask(&routes, request, token, json).await;
            assert!(said == status && body.contains(expect), "{request} {token:?}: {said} {body}");
            assert_eq!(headers.contains_key(WWW_AUTHENTICATE), status == 401, "{request} {token:?}");
        }
        let browser = async |path: &str, cookie: &str| {
            let request = Request::builder().uri(path).header(COOKIE, cookie).body(Body::empty()).unwrap();
            let response = routes.clone().oneshot(request).await.unwrap();
            let refresh = response.headers().get(REFRESH).map(|to| to.to_str().unwrap().to_owned());
            (response.status().as_u16(), refresh.unwrap_or_default())
        };
        assert_eq!(browser("/ui/jobs", "a=b; perennial-token=v").await, (200, String::new()));
        assert_eq!(
            browser("/ui/jobs?q=a&page=2", "a=b").await,
            (401, "0;url=../ui/login?to=/ui/jobs?q=a%26page=2".to_owned())
        );
        assert_eq!(browser("/", "perennial-token=x").await, (401, "0;url=./ui/login?refused&to=/".to_owned()));
        assert_eq!(browser("/jobs", "perennial-token=v").await.0, 401, "REST takes no cookie");
        let shut_down = "GET /perennial.v1.Group/ShutDown";
        let (status, headers, _) = ask(&routes, shut_down, Some("Bearer s"), "application/grpc+proto").await;
        assert_eq!((status, headers["grpc-status"].as_bytes()), (StatusCode::OK, &b"7"[..]));
        assert_eq!(
            headers["grpc-message"],
            "the token s has the role submitter; GET /perennial.v1.Group/ShutDown needs the role operator"
        );
    }
}
