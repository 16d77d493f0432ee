//! Checks each request before its page is served: the origin, the login and the limits of anonymous
//! users.
//!
//! Every route except the assets is behind [`check`], so a new page is protected by default.

use std::net::IpAddr;

use askama::Template;
use axum::{
    Extension,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, Version, request::Parts},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use ottla_security::Principal;

use crate::{
    context::Context,
    error::{PageError, render},
    login,
    node::HttpClient,
    state::Console,
};

const SECURITY_HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` on the console's own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-frame-options", "DENY"),
    ("cache-control", "no-store"),
];

/// Headers that show that a request on a loopback listener came through a proxy.
const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
    "via",
];

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage<'a> {
    cx: &'a Context,
    error: PageError,
}

/// Checks a request, and passes it to its handler with a [`Context`]. Renders any [`PageError`] as
/// the error page.
pub(crate) async fn check(
    State(console): State<Console>,
    Extension(client): Extension<HttpClient>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let mut cx = Context::new(console, parts.uri.path(), &client);
    let mut response = match admit(&mut cx, &client, &parts).await {
        Ok(()) => {
            parts.extensions.insert(cx.clone());
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) if error.status == StatusCode::UNAUTHORIZED => login::form(&cx, &parts),
        Err(error) => error.into_response(),
    };
    match response.extensions_mut().remove::<PageError>() {
        Some(error) => (error.status, render(&ErrorPage { cx: &cx, error })).into_response(),
        None => response,
    }
}

async fn admit(cx: &mut Context, client: &HttpClient, request: &Parts) -> Result<(), PageError> {
    let console = cx.console.clone();
    let headers = &request.headers;
    if !request.method.is_safe() && !is_same_origin(headers) {
        return Err(PageError::forbidden(
            "This request came from another site. A proxy must pass on the Host header or set \
             X-Forwarded-Host.",
        ));
    }
    if matches!(cx.path.as_str(), "/login" | "/logout") {
        return Ok(());
    }
    let session = login::tokens(&console, headers)
        .iter()
        .find_map(|token| console.node.session(client, token));
    cx.has_session = session.is_some();
    let principal = match session {
        Some(principal) => principal,
        None => console
            .node
            .authenticate(client, headers)
            .await
            .map_err(|refusal| PageError::new(refusal.status(), refusal))?,
    };
    client.record_login(&principal);
    let is_anonymous = principal == Principal::anonymous();
    cx.admit(
        principal,
        console.node.image().map_err(PageError::unavailable)?,
    );
    let is_local = console.is_loopback && !is_proxied(request);
    cx.full_access = !is_anonymous || is_local || console.anonymous_full_access;
    if request.method.is_safe() {
        return Ok(());
    }
    cx.require_full_access()
}

/// Returns whether the request came through a reverse proxy, in which case its client may be remote
/// even on a loopback listener. A proxy that adds no header still shows in the address that the
/// browser used, or in HTTP/1.0, which nginx speaks to its upstreams and no browser does.
fn is_proxied(request: &Parts) -> bool {
    let headers = &request.headers;
    let mut addresses = ["host", "origin"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    request.version < Version::HTTP_11
        || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
        || !addresses.all(names_loopback)
}

/// Returns whether a `Host` or `Origin` header names a loopback address.
fn names_loopback(header: &HeaderValue) -> bool {
    let Ok(uri) = Uri::try_from(header.as_bytes()) else {
        return false;
    };
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost"
        || host.ends_with(".localhost")
        || address.is_ok_and(|address| address.is_loopback())
}

/// Rejects cross-site request forgery. Browsers send `Sec-Fetch-Site` to secure origins and
/// `Origin` with every POST, so a request with neither does not come from a web page.
#[must_use]
pub fn is_same_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin" || site == "none";
    }
    let Some(origin) = headers.get("origin") else {
        return true;
    };
    let Some((_, authority)) = origin.to_str().unwrap_or_default().split_once("://") else {
        return false;
    };
    let mut hosts = ["host", "x-forwarded-host"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    hosts.any(|host| host.as_bytes().eq_ignore_ascii_case(authority.as_bytes()))
}

/// Adds each security header that the handler has not set.
pub(crate) async fn add_headers(mut response: Response) -> Response {
    for (name, value) in SECURITY_HEADERS {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}
