//! The timeline of failures, elections, rebalances and administrative changes.

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_client::{
    ClusterEvent, EventFilter, EventKind, Severity, limit_events, summarize_events,
};

use super::{
    params::{Pager, Params},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format,
};

const FILTERS: [&str; 5] = ["kind", "node", "topic", "group", "since"];
const EVENTS_MAX: usize = 1_000;
/// The most events that are shown without a filter. It is low, so that a flood of routine events
/// pushes a failure back by only a few pages.
const UNFILTERED_MAX: usize = 100;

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
    params.allow(&[&FILTERS[..], &["page"]].concat())?;
    let kind = params.choice("kind", &EventKind::NAMES)?;
    let since = params
        .has("since")
        .then(|| format::parse_time(params.get("since")));
    let filter = EventFilter {
        since_ms: since.transpose()?.unwrap_or(0),
        kinds: Vec::from_iter(kind.parse::<EventKind>().ok()),
        node: params.optional("node")?,
        topic: params.get("topic").to_owned(),
        group: params.get("group").to_owned(),
        limit: EVENTS_MAX,
    };
    let history = sources::reader(&cx).describe_events(&filter).await?;
    let mut gaps = history.gaps(format::time);
    let mut rows = summarize_events(history.events);
    let is_filtered = FILTERS.iter().any(|name| params.has(name));
    let limit = if is_filtered {
        EVENTS_MAX
    } else {
        UNFILTERED_MAX
    };
    if limit_events(&mut rows, limit) || history.is_limited {
        let gap = "Older events of the most frequent kinds are left out. A filter finds them.";
        gaps.push(gap.to_owned());
    }
    rows.reverse();
    let pager = params.paginate("page", &mut rows);
    render(&Timeline {
        cx: &cx,
        params: &params,
        gaps,
        is_filtered,
        rows,
        pager,
    })
}

fn tone(event: &ClusterEvent) -> &'static str {
    match event.severity.parse().ok() {
        Some(Severity::Critical) => "bad",
        Some(Severity::Warning) => "warn",
        Some(Severity::Info) | None => "",
    }
}
