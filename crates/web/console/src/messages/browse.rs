//! The message list: one step of a search or of a live tail.

use std::time::Duration;

use askama::Template;
use axum::{Form, response::Response};
use tokio::time::Instant;

use super::{
    cursor::{Cursor, Position},
    decode::Encoding,
    row::Row,
    scan::Scan,
    search::{Order, Search, TopicRequest, View},
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure as _,
};

const PAGE_ROWS: usize = 50;
/// The time after which a search returns what it has found so far.
const STEP_TIME: Duration = Duration::from_secs(1);

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage<'a> {
    cx: &'a Context,
    topic: &'a str,
    search: &'a Search,
    rows: Vec<Row>,
    /// Whether the request is a link to one message.
    is_single: bool,
    /// The number of offsets that the whole search covers. `unread` of them are still to be read.
    total: u64,
    unread: u64,
    /// The number of offsets at or above the last stable offsets, which open transactions hide.
    /// `total` does not include them.
    unstable: u64,
    /// The number of records in this step that the filter could not decode.
    unjudged: u64,
    /// The cursor of the next request; empty at the end.
    next: String,
    problem: Option<PageError>,
}

pub(super) async fn page(
    request: TopicRequest,
    Form(position): Form<Position>,
) -> Result<Response, PageError> {
    let cx = request.cx.clone();
    cx.run_blocking(move || step(&request, position.cursor.as_ref()))
        .await
}

fn step(request: &TopicRequest, cursor: Option<&Cursor>) -> Result<Response, PageError> {
    let TopicRequest { cx, topic, search } = request;
    let mut scan = Scan::open(request, cursor, search.order)?;
    let mut rows = Vec::new();
    let deadline = Instant::now() + STEP_TIME;
    while rows.len() < PAGE_ROWS
        && let Some(message) = scan.next(deadline)?
    {
        rows.push(Row::new(&message, &mut scan.decoder));
    }
    let next = match search.order {
        Order::Live => scan.following(),
        Order::Newest | Order::Oldest => scan.remaining(),
    };
    render(&MessagesPage {
        cx,
        topic,
        search,
        rows,
        is_single: cursor.is_some_and(|cursor| cursor.offsets() == 1),
        total: scan.whole.offsets(),
        unread: scan.unread(),
        unstable: scan.unstable()?,
        unjudged: scan.unjudged,
        next: next.to_string(),
        problem: scan.require_complete().err(),
    })
}
