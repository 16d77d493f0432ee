//! The timeline of failures, elections, rebalances and administrative changes.

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_client::{ClusterEvent, EVENT_KINDS, EventFilter, summarize_events};

use super::{
    params::{Pager, Params},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format,
};

const EVENTS_MAX: usize = 1_000;

#[derive(Template)]
#[template(path = "events.html")]
struct Timeline<'a> {
    cx: &'a Context,
    params: &'a Params,
    gaps: Vec<String>,
    is_filtered: bool,
    rows: Vec<ClusterEvent>,
    pager: Pager,
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    let names = ["kind", "node", "topic", "group", "since", "page"];
    params.allow(&names)?;
    let kind = params.choice("kind", &EVENT_KINDS)?;
    let since = params
        .has("since")
        .then(|| format::parse_time(params.get("since")));
    let filter = EventFilter {
        since_ms: since.transpose()?.unwrap_or(0),
        kinds: Vec::from_iter(params.has("kind").then(|| kind.to_owned())),
        node: params.optional("node")?,
        topic: params.get("topic").to_owned(),
        group: params.get("group").to_owned(),
        limit: EVENTS_MAX,
    };
    let history = sources::reader(&cx).describe_events(&filter).await?;
    let mut gaps = history.gaps(format::time);
    if history.is_limited {
        gaps.push("Only the newest events are shown. A filter finds older ones.".to_owned());
    }
    let mut rows = summarize_events(history.events);
    rows.reverse();
    let pager = params.paginate("page", &mut rows);
    render(&Timeline {
        cx: &cx,
        params: &params,
        gaps,
        is_filtered: names.iter().any(|name| params.has(name)),
        rows,
        pager,
    })
}

fn tone(event: &ClusterEvent) -> &'static str {
    match &*event.severity {
        "critical" => "bad",
        "warning" => "warn",
        _ => "",
    }
}
