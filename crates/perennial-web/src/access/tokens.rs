//! Requires a token whose role allows the request ([`roles`]), for as long as the request and its response last.
//!
//! A browser cannot send a header of its own with a page. It has a session cookie instead, which counts only for the web UI.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, COOKIE, REFRESH};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Response};
use futures_util::FutureExt;
use perennial_client::RequestError;
use perennial_security::{Role, TokenEntry};
use perennial_types::first_page;

use super::revocable::RevocableBody;
use super::roles::{self, Needed};
use super::sessions::Sessions;
use super::{is_page, refuse};

/// How often the credential of an open request is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

enum Credential {
    Token(String),
    Cookie(String),
}

impl Credential {
    async fn verify(&self, sessions: &Sessions) -> Result<Option<TokenEntry>, RequestError> {
        match self {
            Self::Token(token) => Ok(sessions.cookies.tokens.find(token)),
            Self::Cookie(cookie) => Ok(sessions.find(cookie).await?.map(|session| session.token)),
        }
    }

    /// Completes when the credential no longer has this role.
    async fn revoked(self, sessions: Arc<Sessions>, role: Role) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            if !matches!(self.verify(&sessions).await, Ok(Some(entry)) if entry.role >= role) {
                return;
            }
        }
    }
}

pub(super) async fn check(State(sessions): State<Arc<Sessions>>, mut request: Request, next: Next) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let cookie = cookie(request.headers(), sessions.cookies.name).filter(|_| is_page(path)).map(str::to_owned);
    let (needed, remark) = match roles::needed(method, path) {
        Needed::Nothing => return pass_public(&sessions, cookie, request, next).await,
        Needed::Role(role) => (role, ""),
        Needed::Undeclared => (Role::Operator, " is not a known operation, so it"),
    };
    let token = bearer(request.headers()).map(|token| Credential::Token(token.to_owned()));
    let Some(credential) = token.or(cookie.map(Credential::Cookie)) else {
        let text = "this cluster requires a token: send the header `Authorization: Bearer TOKEN`; the `perennial` command \
            takes the token from PERENNIAL_TOKEN";
        return unauthorized(&request, text);
    };
    let what = format!("{method} {path}{remark}");
    let entry = match credential.verify(&sessions).await {
        Ok(Some(entry)) if entry.role >= needed => entry,
        Ok(Some(entry)) => return forbidden(&request, &entry, needed, &what),
        Ok(None) => {
            let text = "this token is not known to the cluster; create one with `perennial token create`";
            return unauthorized(&request, text);
        }
        Err(error) => return refuse(request.headers(), StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    };
    let mut revoked = credential.revoked(sessions, entry.role).boxed();
    // For gRPC methods whose required role depends on the message.
    request.extensions_mut().insert(entry.role);
    // For the sessions of the SQL gateway, which belong to their tokens.
    request.extensions_mut().insert(entry);
    let headers = request.headers().clone();
    tokio::select! {
        response = next.run(request) => response.map(|body| RevocableBody::wrap(body, revoked)),
        () = &mut revoked => refuse(&headers, StatusCode::UNAUTHORIZED, "the token was revoked".to_owned()),
    }
}

/// Gives the sign-in page what it needs, and ends the session at a sign-out.
async fn pass_public(sessions: &Sessions, cookie: Option<String>, mut request: Request, next: Next) -> Response {
    if let Some(cookie) = cookie {
        if request.uri().path() == "/ui/logout" {
            sessions.cookies.verify(&cookie).inspect(|session| sessions.sign_out(session));
        } else if let Ok(Some(session)) = sessions.find(&cookie).await {
            request.extensions_mut().insert(session.token.role);
        }
    }
    request.extensions_mut().insert(sessions.cookies.clone());
    next.run(request).await
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

fn cookie<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// The address of the web UI's first page. It has no character that HTML would need escaped.
fn base(request: &Request) -> String {
    let prefix = request.headers().get("x-forwarded-prefix").and_then(|prefix| prefix.to_str().ok());
    first_page(prefix, request.uri().path())
}

/// Leads a browser to the sign-in page, and from there back.
///
/// Not by a redirect: after a link on another site, browsers keep a strict cookie back until a page of ours has sent them on.
fn unauthorized(request: &Request, text: &str) -> Response {
    if !is_page(request.uri().path()) {
        return refuse(request.headers(), StatusCode::UNAUTHORIZED, text.to_owned());
    }
    let to = request.uri().path_and_query().filter(|_| request.method() == Method::GET).map_or("/", |to| to.as_str());
    let to = to.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
    let mut response = (StatusCode::UNAUTHORIZED, "sign in at /ui/login\n").into_response();
    if let Ok(refresh) = HeaderValue::from_str(&format!("0;url={}ui/login?to={to}", base(request))) {
        response.headers_mut().insert(REFRESH, refresh);
    }
    response
}

fn forbidden(request: &Request, entry: &TokenEntry, needed: Role, what: &str) -> Response {
    let TokenEntry { name, role, .. } = entry;
    if is_page(request.uri().path()) {
        let page = format!(
            "<!DOCTYPE html><title>Forbidden</title><p class=\"note\">Your token has the role {role}, and this needs the role {needed}.\
             <p><a href=\"{}\">Back to the overview</a>",
            base(request)
        );
        return (StatusCode::FORBIDDEN, Html(page)).into_response();
    }
    let text = format!("the token {name} has the role {role}; {what} needs the role {needed}");
    refuse(request.headers(), StatusCode::FORBIDDEN, text)
}
