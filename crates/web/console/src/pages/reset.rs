//! Previews and applies an offset reset.
//!
//! The form carries the previewed offsets. Applying it therefore never skips records that arrived
//! after the preview, and submitting it twice is harmless.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use axum::{Form, extract::Query, response::Response};

use ottla_client::{
    CommittedOffset, GroupDescription, GroupType, PlannedReset, ResetTarget, TopicPartition,
};

use super::{
    groups,
    params::{Pager, Params},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::{self, Figure},
};

type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Template)]
#[template(path = "reset.html")]
struct Preview<'a> {
    cx: &'a Context,
    params: &'a Params,
    id: &'a str,
    has_members: bool,
    topics: BTreeSet<&'a str>,
    error: Option<PageError>,
    effect: Effect,
    pager: Pager,
    rows: Vec<PlannedReset>,
}

/// The total effect of a planned reset on all partitions, not only those on the current page.
#[derive(Default)]
struct Effect {
    replayed: u64,
    skipped: u64,
    /// The new offsets as space-separated `topic:partition:offset`.
    offsets: String,
}

impl Effect {
    fn of(plan: &[PlannedReset]) -> Effect {
        let mut effect = Effect::default();
        for row in plan {
            let Ok((offset, _)) = row.outcome else {
                continue;
            };
            let current = row.current.unwrap_or(offset).min(row.latest);
            let total = if offset < current {
                &mut effect.replayed
            } else {
                &mut effect.skipped
            };
            *total = total.saturating_add(offset.abs_diff(current));
            effect.offsets += &format!(
                "{}:{}:{offset} ",
                row.partition.topic, row.partition.partition
            );
        }
        effect
    }
}

pub(super) async fn preview(
    cx: Context,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&[
        "id",
        "topic",
        "partition",
        "to",
        "time",
        "offset",
        "shift",
        "page",
    ])?;
    params.choice("to", &["earliest", "latest", "time", "offset", "shift"])?;
    let id = params.get("id");
    let group = groups::describe(&cx, id).await?;
    let current: Offsets = if is_share_group(&group) {
        let offsets = cx.admin().share_group_offsets(id).await?.into_iter();
        offsets
            .map(|row| {
                (
                    TopicPartition::new(row.topic, row.partition),
                    row.start_offset,
                )
            })
            .collect()
    } else {
        let offsets = cx.admin().group_offsets(id, None).await?.into_iter();
        offsets
            .map(|(partition, committed)| (partition, committed.offset))
            .collect()
    };
    let (mut rows, error) = match plan(&cx, &params, &current).await {
        Ok(rows) => (rows, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    render(&Preview {
        cx: &cx,
        params: &params,
        id,
        has_members: !group.members.is_empty(),
        topics: current.keys().map(|partition| &*partition.topic).collect(),
        error,
        effect: Effect::of(&rows),
        pager: params.paginate("page", &mut rows),
        rows,
    })
}

async fn plan(
    cx: &Context,
    params: &Params,
    current: &Offsets,
) -> Result<Vec<PlannedReset>, PageError> {
    let target = match params.get("to") {
        "earliest" => ResetTarget::Earliest,
        "latest" => ResetTarget::Latest,
        "offset" => ResetTarget::Offset(params.required("offset")?),
        "shift" => ResetTarget::Shift(params.required("shift")?),
        "time" => ResetTarget::Time(format::parse_time(params.get("time"))?),
        _ => return Ok(Vec::new()),
    };
    let mut partitions: Vec<TopicPartition> = match params.get("topic") {
        "" => current.keys().cloned().collect(),
        name => sources::topic(cx, name)?
            .partitions
            .keys()
            .map(|index| TopicPartition::new(name, index.get()))
            .collect(),
    };
    if let Some(index) = params.optional::<i32>("partition")? {
        partitions.retain(|partition| partition.partition == index);
    }
    if partitions.is_empty() {
        return Err(PageError::bad_request(
            "No partition matches. Check the topic and the partition.",
        ));
    }
    let offset = |partition: &TopicPartition| {
        current
            .get(partition)
            .copied()
            .filter(|offset| *offset >= 0)
    };
    let selected = partitions
        .iter()
        .map(|partition| (partition.clone(), offset(partition)))
        .collect();
    let planned = sources::reader(cx).plan_reset(&selected, target).await;
    planned.map_err(|(partition, error)| {
        PageError::unavailable(format!("Partition {partition} is unavailable: {error}"))
    })
}

pub(super) async fn apply(cx: Context, Form(params): Form<Params>) -> Result<Response, PageError> {
    let id = params.get("id");
    let offsets: Option<Offsets> = params
        .get("offsets")
        .split_whitespace()
        .map(parse_offset)
        .collect();
    let offsets = offsets.ok_or_else(|| PageError::bad_request("The offsets are malformed."))?;
    let group = groups::describe(&cx, id).await?;
    if !group.members.is_empty() {
        return Err(PageError::bad_request(
            "Nothing was reset: stop the group's consumers first.",
        ));
    }
    let results = if is_share_group(&group) {
        cx.admin().alter_share_group_offsets(id, &offsets).await?
    } else {
        let offsets = offsets
            .into_iter()
            .map(|(partition, offset)| (partition, CommittedOffset::new(offset)))
            .collect();
        cx.admin().alter_group_offsets(id, &offsets).await?
    };
    let total = results.len();
    let mut failures = results
        .into_iter()
        .filter_map(|(partition, result)| Some((partition, result.err()?)));
    if let Some((partition, error)) = failures.next() {
        let message = format!(
            "{} of {total} partitions were not reset. {partition}: {error}",
            failures.count() + 1
        );
        return Err(PageError {
            message,
            ..error.into()
        });
    }
    Ok(cx.redirect(&format!("groups/view?id={}", format::url_encoded(id))))
}

fn is_share_group(group: &GroupDescription) -> bool {
    group.kind == GroupType::Share
}

fn parse_offset(text: &str) -> Option<(TopicPartition, i64)> {
    let (topic, rest) = text.split_once(':')?;
    let (index, offset) = rest.split_once(':')?;
    Some((
        TopicPartition::new(topic, index.parse().ok()?),
        offset.parse().ok()?,
    ))
}
