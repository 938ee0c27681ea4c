//! How a browser gets in where tokens are asked for: a page takes the token, and a cookie keeps it.
//!
//! Whether the token is any good is not known here. The guard of the REST port looks at the cookie with every request, and sends a
//! browser back to this page when it finds none, or one that it does not know (`perennial-web/src/access.rs`).

use std::sync::Arc;

use axum::Router;
use axum::extract::{Form, Query, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use maud::html;
use perennial_security::{TOKEN_COOKIE, is_https};
use serde::Deserialize;

use crate::context::{Context, Reader};
use crate::{Shared, Ui, layout};

/// Where somebody wanted to go.
#[derive(Deserialize)]
struct Wanted {
    #[serde(default)]
    to: String,
    /// The token that the browser has is not known.
    refused: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: String,
    #[serde(default)]
    to: String,
}

pub(crate) fn routes() -> Router<Arc<Ui>> {
    Router::new().route("/ui/login", get(form).post(login)).route("/ui/logout", post(logout))
}

/// A path of ours; the first page in place of anything else.
fn ours(to: &str) -> &str {
    let is_ours = to.starts_with('/') && !to.starts_with("//") && !to.contains(['\\', '\r', '\n', '\t']);
    if is_ours { to } else { "/" }
}

async fn form(State(ui): Shared, Query(wanted): Query<Wanted>, reader: Reader, headers: HeaderMap) -> Response {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies = cookies.flat_map(|cookies| cookies.split(';'));
    // Browsers keep the cookie back on the way from another site, so the guard has missed it; from here they send it.
    if wanted.refused.is_none() && cookies.any(|cookie| cookie.trim().starts_with(TOKEN_COOKIE)) {
        return Redirect::to(ours(&wanted.to)).into_response();
    }
    let context = Context::new(&ui, &reader);
    let form = html! {
        form.card.fields method="post" action="ui/login" {
            @if wanted.refused.is_some() {
                p.bad role="alert" { (context.text("Invalid token.", "這個權杖無效。")) }
            }
            input type="hidden" name="to" value=(wanted.to);
            label {
                (context.text("Token", "權杖"))
                input type="password" name="token" required autofocus autocomplete="current-password";
            }
            p.muted { (context.text("An administrator can create a token with ", "管理者可用此指令建立：")) code { "perennial token create" } }
            button.primary { (context.text("Sign in", "登入")) }
        }
    };
    layout::bare(&context, context.text("Sign in", "登入"), &form).into_response()
}

async fn login(State(ui): Shared, reader: Reader, Form(Token { token, to }): Form<Token>) -> Response {
    let token = token.trim();
    let fits = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic() && !b"\",;\\".contains(&byte));
    if !fits {
        return Redirect::to("/ui/login?refused").into_response();
    }
    with_cookie(&ui, &reader, &format!("{TOKEN_COOKIE}={token}"), ours(&to))
}

async fn logout(State(ui): Shared, reader: Reader) -> Response {
    with_cookie(&ui, &reader, &format!("{TOKEN_COOKIE}=; Max-Age=0"), "/ui/login")
}

fn with_cookie(ui: &Ui, reader: &Reader, cookie: &str, to: &str) -> Response {
    // Another cluster may be on the same host.
    let path = Some(reader.base.as_str()).filter(|base| base.starts_with('/')).unwrap_or("/");
    let secure = if is_https(&ui.config) { "; Secure" } else { "" };
    let mut response = Redirect::to(to).into_response();
    if let Ok(mut cookie) = HeaderValue::from_str(&format!("{cookie}; Path={path}; HttpOnly; SameSite=Strict{secure}"))
    {
        cookie.set_sensitive(true);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_sent_to_another_site() {
        assert_eq!(ours("/ui/jobs?q=a"), "/ui/jobs?q=a");
        for elsewhere in ["", "//evil", "http://evil", "/\\evil", "/\t/evil"] {
            assert_eq!(ours(elsewhere), "/");
        }
    }
}
