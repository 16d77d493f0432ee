//! The message pages: browse, search, live tail, download, produce and re-send.
//!
//! The server keeps no state between requests. A search reads for about a second and returns its
//! matches with a cursor, so the browser shows progress by continuing and cancels by stopping.

mod browse;
mod cursor;
mod decode;
mod download;
mod draft;
mod filter;
mod merge;
mod produce;
mod resend;
mod row;
mod scan;
mod search;

use axum::{Router, routing::get};

use crate::state::Console;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        // A cursor over many partitions is too long for a URL, so it is also accepted in a body.
        .route(
            "/topics/{topic}/messages",
            get(browse::page).post(browse::page),
        )
        .route("/topics/{topic}/download", get(download::matches))
        .route("/topics/{topic}/value", get(download::value))
        .route(
            "/topics/{topic}/produce",
            get(produce::form).post(produce::submit),
        )
        .route(
            "/topics/{topic}/resend",
            get(resend::page).post(resend::page),
        )
}
