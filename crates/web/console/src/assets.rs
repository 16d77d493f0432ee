//! The stylesheets, scripts and logo, which are embedded in the binary.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, header},
    response::IntoResponse,
    routing::get,
};

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The name, media type and contents of each file.
const ASSETS: &[(&str, &str, &str)] = &[
    ("console.css", CSS, include_str!("../assets/console.css")),
    ("console.js", SCRIPT, include_str!("../assets/console.js")),
    ("messages.css", CSS, include_str!("../assets/messages.css")),
    ("send.js", SCRIPT, include_str!("../assets/send.js")),
    ("messages.js", SCRIPT, include_str!("../assets/messages.js")),
    (
        "logo.svg",
        "image/svg+xml",
        include_str!("../assets/logo.svg"),
    ),
];

/// Serves `/assets/NAME`. Browsers revalidate by ETag, so an upgrade takes effect immediately.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let mut router = Router::new();
    for &(name, media_type, contents) in ASSETS {
        let serve = move |request: HeaderMap| async move {
            let mut hasher = DefaultHasher::new();
            contents.hash(&mut hasher);
            let tag = format!("\"{:x}\"", hasher.finish());
            let headers = [
                (header::CONTENT_TYPE, media_type),
                (header::CACHE_CONTROL, "no-cache"),
                (header::ETAG, tag.as_str()),
            ];
            match request.get(header::IF_NONE_MATCH) {
                Some(cached) if *cached == tag => {
                    (StatusCode::NOT_MODIFIED, headers).into_response()
                }
                _ => (headers, contents).into_response(),
            }
        };
        router = router.route(&format!("/assets/{name}"), get(serve));
    }
    router
}
