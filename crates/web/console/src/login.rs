//! The login form and the session cookie.

use askama::Template;
use axum::{
    Form, Router,
    extract::DefaultBodyLimit,
    http::{
        HeaderMap, StatusCode,
        header::{COOKIE, SET_COOKIE},
        request::Parts,
    },
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use cookie::{Cookie, SameSite};
use ottla_security::Mechanism;
use serde::Deserialize;

use crate::{context::Context, error::render, node::Credentials, node::Refusal, state::Console};

/// Maximum size of the login form, which unauthenticated clients can send.
const FORM_BYTES_MAX: usize = 64 << 10;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route(
            "/login",
            get(async |cx: Context| cx.redirect("")).post(log_in),
        )
        .route("/logout", post(log_out))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginForm {
    user: String,
    password: String,
    token: String,
    /// The page to open after the login, relative to the console's root.
    next: String,
}

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage<'a> {
    cx: &'a Context,
    user: &'a str,
    next: &'a str,
    failure: Option<Refusal>,
}

impl LoginPage<'_> {
    fn accepts_passwords(&self) -> bool {
        self.mechanisms()
            .any(|mechanism| mechanism != Mechanism::OAuthBearer)
    }

    fn accepts_tokens(&self) -> bool {
        self.mechanisms()
            .any(|mechanism| mechanism == Mechanism::OAuthBearer)
    }

    fn mechanisms(&self) -> impl Iterator<Item = Mechanism> {
        self.cx
            .console
            .listener
            .sasl()
            .into_iter()
            .flat_map(|sasl| sasl.mechanisms())
    }
}

/// Shows the login form in place of the requested page.
pub(crate) fn form(cx: &Context, request: &Parts) -> Response {
    let target = request
        .uri
        .path_and_query()
        .filter(|_| request.method.is_safe());
    let next = target.map_or("", |target| target.as_str().trim_start_matches('/'));
    let page = LoginPage {
        cx,
        user: "",
        next,
        failure: None,
    };
    (StatusCode::UNAUTHORIZED, render(&page)).into_response()
}

/// Returns the session tokens in a request's cookies. There can be several if consoles are served
/// under nested path prefixes.
pub(crate) fn tokens(console: &Console, headers: &HeaderMap) -> Vec<String> {
    let name = console.cookie_name();
    let lines = headers.get_all(COOKIE).into_iter();
    // Decode leniently, because another application on this host may have set a cookie that is not
    // ASCII.
    let cookies =
        lines.flat_map(|line| Cookie::split_parse(String::from_utf8_lossy(line.as_bytes())));
    let own = cookies.flatten().filter(|cookie| cookie.name() == name);
    own.map(|cookie| cookie.value().to_owned()).collect()
}

async fn log_in(cx: Context, headers: HeaderMap, Form(form): Form<LoginForm>) -> Response {
    let credentials = match form.token.trim() {
        "" => Credentials::Password {
            user: form.user.clone(),
            password: form.password,
        },
        token => Credentials::Token(token.to_owned()),
    };
    match cx.console.node.log_in(credentials, cx.address).await {
        Ok(token) => {
            let cookie = session_cookie(&cx.console, &headers, token).to_string();
            // The redirect starts with `./`, so it cannot lead to another host.
            let is_url = form.next.bytes().all(|byte| byte.is_ascii_graphic());
            (
                [(SET_COOKIE, cookie)],
                cx.redirect(if is_url { &form.next } else { "" }),
            )
                .into_response()
        }
        Err(refusal) => {
            let page = LoginPage {
                cx: &cx,
                user: &form.user,
                next: &form.next,
                failure: Some(refusal),
            };
            (refusal.status(), render(&page)).into_response()
        }
    }
}

async fn log_out(cx: Context, headers: HeaderMap) -> Response {
    for token in tokens(&cx.console, &headers) {
        cx.console.node.log_out(&token);
    }
    let mut cookie = session_cookie(&cx.console, &headers, String::new());
    cookie.make_removal();
    ([(SET_COOKIE, cookie.to_string())], cx.redirect("")).into_response()
}

/// Builds the session cookie. It has no `Path`, so browsers limit it to the directory of the login
/// URL, which is a reverse proxy's path prefix (RFC 6265, section 5.1.4).
fn session_cookie(console: &Console, headers: &HeaderMap, token: String) -> Cookie<'static> {
    // The `Origin` header shows whether the browser uses HTTPS, even if a proxy terminates TLS.
    let is_https = match headers.get("origin") {
        Some(origin) => origin.as_bytes().starts_with(b"https:"),
        None => console.listener.protocol().uses_tls(),
    };
    Cookie::build((console.cookie_name(), token))
        .http_only(true)
        .same_site(SameSite::Lax)
        .secure(is_https)
        .build()
}
