//! The state, lag and problems of mirrors.

use askama::Template;
use axum::{extract::Query, response::Response};

use ottla_access::{Operation, Resource};
use ottla_client::{DescribedMirror, MirrorStage};

use super::{
    params::Params,
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "mirrors.html")]
struct Page<'a> {
    cx: &'a Context,
    mirrors: Vec<DescribedMirror>,
    rows: Vec<TopicRow>,
    table: Sorted,
}

struct TopicRow {
    name: String,
    mirror: String,
    partitions: i32,
    lag: Option<u64>,
}

const COLUMNS: &[Column<TopicRow>] = &[
    Column::Text("name", |row| Some(row.name.clone())),
    Column::Text("mirror", |row| Some(row.mirror.clone())),
    Column::Amount("partitions", |row| row.partitions.whole()),
    Column::Amount("lag", |row| row.lag.whole()),
];

fn is_paused(mirror: &DescribedMirror) -> bool {
    mirror.state.parse() == Ok(MirrorStage::Paused)
}

fn is_promoted(mirror: &DescribedMirror) -> bool {
    mirror.state.parse() == Ok(MirrorStage::Promoted)
}

pub(super) async fn show(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["sort", "order", "page"])?;
    let mirrors = cx.admin().describe_mirrors().await?;
    let rows = mirrors.iter().flat_map(|mirror| {
        mirror.topics.iter().map(|topic| TopicRow {
            name: topic.name.to_string(),
            mirror: mirror.name.to_string(),
            partitions: topic.partitions,
            lag: known(topic.lag_records),
        })
    });
    let mut rows = Vec::from_iter(rows.filter(|row| sources::sees_topic(&cx, &row.name)));
    render(&Page {
        cx: &cx,
        table: MAIN.show(&params, &mut rows, COLUMNS)?,
        mirrors,
        rows,
    })
}

fn known(lag: i64) -> Option<u64> {
    lag.try_into().ok()
}

/// Returns the first problem of each mirror, or `None` if the user may see no mirror.
pub(super) async fn problems(cx: &Context) -> Option<Vec<String>> {
    if cx.image().mirrors.is_empty() || !cx.allows(Operation::Describe, Resource::CLUSTER) {
        return None;
    }
    let first = |mirror: &DescribedMirror| {
        Some(format!(
            "mirror {}: {}",
            mirror.name,
            mirror.problems.first()?
        ))
    };
    Some(match sources::reader(cx).describe_mirrors().await {
        Ok(mirrors) => mirrors.iter().filter_map(first).collect(),
        Err(error) => vec![format!("the mirrors are not checked: {error}")],
    })
}
