//! The guard before every route of the REST port and of the history server.
//!
//! It checks the host name ([`hosts`]), then the site that a browser sends the request for ([`origins`]), then the token ([`tokens`]).

mod hosts;
mod origins;
mod revocable;
mod roles;
mod sessions;
#[cfg(test)]
mod table_tests;
#[cfg(test)]
mod tests;
mod tokens;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{self, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use perennial_client::DispatcherGateway;
use perennial_security::{Role, Tokens, is_https};
use perennial_types::Configuration;
use perennial_types::config::options;

use self::hosts::AllowedHosts;
use self::roles::Needed;
use self::sessions::Sessions;
use crate::answer::Refusal;

/// What a gRPC client is told in place of a status code: <https://grpc.io/docs/guides/status-codes/>.
const GRPC: &str = "application/grpc";
const UNAUTHENTICATED: u16 = 16;
const PERMISSION_DENIED: u16 = 7;

/// The process whose routes are guarded.
pub enum Server {
    /// A JobManager. Its cluster records the sign-outs.
    JobManager(Arc<dyn DispatcherGateway>),
    /// A history server.
    History,
}

/// The hosts and origins that a server accepts.
struct Sites {
    /// `None` with HTTPS, where browsers refuse every name that the certificate lacks.
    hosts: Option<AllowedHosts>,
    origins: Vec<String>,
    /// Paths that answer every host and origin.
    open_paths: &'static [&'static str],
}

/// Guards all routes of a port, those of gRPC and of the web UI included.
pub fn guard(routes: Router, config: &Configuration, tokens: Option<Tokens>, server: Server) -> Router {
    let has_tls = is_https(config) && matches!(server, Server::JobManager(_));
    let hosts = (!has_tls).then(|| AllowedHosts::new(config));
    // Load balancers probe under any name, and an open page probes the other JobManagers.
    let sites = Sites { hosts, origins: config.get(&options::WEB_ALLOWED_ORIGINS), open_paths: &["/livez", "/readyz"] };
    let routes = match tokens {
        Some(tokens) => routes.layer(from_fn_with_state(Arc::new(Sessions::new(tokens, server)), tokens::check)),
        None => routes,
    };
    routes.layer(from_fn_with_state(Arc::new(sites), check_site))
}

/// Guards a port for Prometheus, which has neither tokens nor probes.
pub fn guard_metrics(routes: Router, config: &Configuration) -> Router {
    let sites = Sites { hosts: Some(AllowedHosts::new(config)), origins: Vec::new(), open_paths: &[] };
    routes.layer(from_fn_with_state(Arc::new(sites), check_site))
}

async fn check_site(State(sites): State<Arc<Sites>>, request: Request, next: Next) -> Response {
    if sites.open_paths.contains(&request.uri().path()) {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    // The web UI takes cookies, so it is open to no other origin.
    let origin = origins::allowed_origin(&head, &sites.origins).filter(|_| !is_page(head.uri.path()));
    let mut response = match sites.refusal(&head, origin.is_some()) {
        Some(reason) => return refuse(&head.headers, StatusCode::FORBIDDEN, reason),
        None if origin.is_some() && head.method == Method::OPTIONS => preflight(),
        None => next.run(Request::from_parts(head, body)).await,
    };
    let headers = response.headers_mut();
    // Without these two, another site could load a response as a script or an image.
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
    response
}

impl Sites {
    fn refusal(&self, request: &Parts, has_allowed_origin: bool) -> Option<String> {
        let is_foreign = |authority: &&str| self.hosts.as_ref().is_some_and(|hosts| !hosts.contains(authority));
        if let Some(host) = origins::authorities(request).find(is_foreign).map(hosts::without_port) {
            return Some(format!(
                "the host name {host} is not in this server's configuration; use an IP address, or add the name to {}",
                options::REST_ALLOWED_HOSTS.key
            ));
        }
        let needed = roles::needed(&request.method, request.uri.path());
        let acts = matches!(needed, Needed::Role(role) if role > Role::Viewer);
        (!has_allowed_origin && origins::is_cross_site(request, acts)).then(|| {
            format!(
                "this request comes from a page of another site; to let that site use the REST API, add its origin to {}",
                options::WEB_ALLOWED_ORIGINS.key
            )
        })
    }
}

/// Browsers ask for this permission without a token.
fn preflight() -> Response {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, PATCH, DELETE"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type"),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

/// Whether the path belongs to the web UI.
fn is_page(path: &str) -> bool {
    matches!(path, "/" | "/ui") || path.starts_with("/ui/")
}

/// A refusal in the protocol of the request with these headers.
fn refuse(request: &HeaderMap, status: StatusCode, text: String) -> Response {
    if request.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes())) {
        return refuse_grpc(status, &text);
    }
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
