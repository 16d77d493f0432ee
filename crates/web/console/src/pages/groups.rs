//! The list of groups, and the members and lag of one group.

mod hints;
pub(super) mod topology;

use std::collections::BTreeMap;

use askama::Template;
use axum::{Form, extract::Query, http::StatusCode, response::Response};

use ottla_access::{Operation, Resource};
use ottla_client::{
    AdminError, ErrorCode, GroupDescription, GroupMember, GroupState, GroupStatus, GroupType,
    Reported,
};
use ottla_stats::{Diagnosis, GroupLag, Lag};

use self::hints::Hints;
use super::{
    chart::Chart,
    params::Params,
    sorting::{Column, MAIN, Sorted, Table},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::{self, Figure},
};

#[derive(Template)]
#[template(path = "groups.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    outage: Option<String>,
    rows: Vec<(&'a String, &'a GroupLag)>,
    table: Sorted,
}

fn group_columns<'a>() -> [Column<(&'a String, &'a GroupLag)>; 7] {
    [
        Column::Text("id", |(id, _)| Some((*id).clone())),
        Column::Text("type", |(_, group)| Some(group.kind.to_string())),
        Column::Text("state", |(_, group)| Some(group.state.to_string())),
        Column::Amount("diagnosis", |(_, group)| {
            (group.diagnosis.status.known()? as usize).whole()
        }),
        Column::Amount("members", |(_, group)| group.members.whole()),
        Column::Amount("lag", |(_, group)| known_lag(group)?.records.whole()),
        Column::Amount("age", |(_, group)| {
            (known_lag(group)?.seconds * 1000.0).whole()
        }),
    ]
}

/// Returns the group's lag, which is a lower bound if some partitions are unknown. Returns `None`
/// if that lower bound is zero, because it would look like no lag.
fn known_lag(group: &GroupLag) -> Option<Lag> {
    (group.unknown_partitions == 0 || group.lag.records > 0).then_some(group.lag)
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "topic", "type", "status", "sort", "order", "page"])?;
    let kind = params.choice("type", &GroupType::NAMES)?;
    let status = params.choice("status", &GroupStatus::NAMES)?;
    let mut groups = cx.stats()?.groups().await;
    let matches = params.matcher();
    let topic = params.get("topic");
    let mut rows = Vec::new();
    for (id, group) in &mut groups.value {
        if matches(id)
            && (kind.is_empty() || group.kind.name().eq_ignore_ascii_case(kind))
            && cx.allows(Operation::Describe, Resource::group(id))
        {
            hide_topics(&cx, group);
            if (topic.is_empty() || group.topics.iter().any(|name| &**name == topic))
                && (status.is_empty() || group.diagnosis.status.name() == status)
            {
                rows.push((&*id, &*group));
            }
        }
    }
    rows.sort_by_key(|(id, _)| *id);
    rows.dedup_by_key(|(id, _)| *id);
    let table = MAIN.show(&params, &mut rows, &group_columns())?;
    let outage = sources::outage(&cx.image(), &groups.unreachable);
    render(&List {
        cx: &cx,
        params: &params,
        outage,
        rows,
        table,
    })
}

fn hide_topics(cx: &Context, group: &mut GroupLag) {
    group.restrict(cx.subject().principal, |topic| {
        sources::sees_topic(cx, topic)
    });
}

/// Returns the CSS class for a group's state. A stable group is green only if it is also healthy.
fn tone(state: &Reported<GroupState>, diagnosis: &Diagnosis) -> &'static str {
    match state.known() {
        Some(GroupState::Stable) if diagnosis.status == GroupStatus::Ok => "ok",
        Some(GroupState::Stable | GroupState::Empty | GroupState::Dead) => "",
        _ => "warn",
    }
}

fn status_tone(diagnosis: &Diagnosis) -> &'static str {
    match diagnosis.status.known() {
        Some(GroupStatus::Ok) => "ok",
        Some(GroupStatus::Warning) => "warn",
        Some(GroupStatus::Stuck) => "bad",
        Some(GroupStatus::Idle | GroupStatus::Unknown) | None => "",
    }
}

fn has_topology(group: &GroupDescription) -> bool {
    group.kind == GroupType::Streams
}

#[derive(Template)]
#[template(path = "group.html")]
struct Details<'a> {
    cx: &'a Context,
    id: &'a str,
    outage: Option<String>,
    description: &'a GroupDescription,
    group: &'a GroupLag,
    charts: [Chart; 2],
    hints: Hints,
    rows: Vec<KeyedRow<'a>>,
    table: Sorted,
    members: Vec<&'a GroupMember>,
    member_table: Sorted,
}

impl Details<'_> {
    fn may(&self, operation: Operation) -> bool {
        sources::may(self.cx, operation, Resource::group(self.id))
    }
}

#[derive(Default)]
struct PartitionRow<'a> {
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<u64>,
    lag_ms: Option<f64>,
    /// The client ids of the assigned members. A share group may assign several.
    clients: Vec<&'a str>,
}

/// A row with its topic and partition index.
type KeyedRow<'a> = ((&'a str, i32), PartitionRow<'a>);

fn partition_columns<'a>() -> [Column<KeyedRow<'a>>; 7] {
    [
        Column::Text("topic", |((topic, _), _)| Some((*topic).to_owned())),
        Column::Ordinal("partition", |((_, index), _)| index.whole()),
        Column::Amount("offset", |(_, row)| row.committed.whole()),
        Column::Amount("end", |(_, row)| row.end.whole()),
        Column::Amount("lag", |(_, row)| row.lag.whole()),
        Column::Amount("age", |(_, row)| row.lag_ms.whole()),
        Column::Text("client", |(_, row)| {
            Some((*row.clients.first()?).to_owned())
        }),
    ]
}

const MEMBERS: Table = Table {
    page: "members",
    sort: "members-sort",
    order: "members-order",
};

fn member_columns<'a>() -> [Column<&'a GroupMember>; 4] {
    [
        Column::Text("client", |member| Some(member.client_id.clone())),
        Column::Text("host", |member| Some(member.client_host.clone())),
        Column::Amount("partitions", |member| member.assignment.len().whole()),
        Column::Text("id", |member| Some(member.member_id.clone())),
    ]
}

pub(super) async fn show(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    let id = params.get("id");
    cx.require(Operation::Describe, Resource::group(id))?;
    let stats = cx.stats()?;
    let (description, mut measured) =
        tokio::join!(describe(&cx, id), stats.group_details(vec![id.to_owned()]));
    let outage = sources::outage(&cx.image(), &measured.unreachable);
    if description
        .as_ref()
        .is_err_and(|error| error.status == StatusCode::NOT_FOUND)
        && let Ok(response) = sources::reader(&cx).diagnose_groups(Some(&[id])).await
        && let Some(group) = response
            .groups
            .first()
            .filter(|group| group.state.is_empty())
    {
        let message = format!(
            "There is no group {id} yet. {} {}",
            group.summary, group.advice
        );
        return Err(PageError::not_found(message));
    }
    let description = description.map_err(|error| match &outage {
        Some(outage) if error.status.is_server_error() => {
            PageError::unavailable(format!("{outage} {error}"))
        }
        _ => error,
    })?;
    let unknown = || GroupLag {
        unknown_partitions: 1,
        ..GroupLag::default()
    };
    let mut group = measured.value.remove(id).unwrap_or_else(unknown);
    hide_topics(&cx, &mut group);
    // Count assigned partitions without a lag as unknown, because the lag may have been measured
    // before they were assigned.
    let unknown = partitions(&group, &description)
        .into_values()
        .filter(|row| row.lag.is_none());
    group.unknown_partitions = group.unknown_partitions.max(unknown.count());
    let hints = Hints::gather(&cx, id, &group).await;
    let mut rows = Vec::from_iter(partitions(&group, &description));
    rows.retain(|((topic, _), _)| sources::sees_topic(&cx, topic));
    let mut members: Vec<&GroupMember> = description.members.iter().collect();
    let series = |pick: fn(Lag) -> f64| {
        group
            .history
            .iter()
            .map(|sample| (sample.time_ms, pick(sample.lag)))
            .collect()
    };
    let titles = match group.unknown_partitions {
        0 => ["Lag in records", "Lag in time"],
        _ => ["Known lag in records", "Known lag in time"],
    };
    render(&Details {
        cx: &cx,
        id,
        outage,
        description: &description,
        group: &group,
        charts: [
            Chart::new(titles[0], series(|lag| lag.records as f64), Figure::grouped),
            Chart::new(
                titles[1],
                series(|lag| lag.seconds * 1000.0),
                Figure::duration,
            ),
        ],
        hints,
        table: MAIN.show(&params, &mut rows, &partition_columns())?,
        rows,
        member_table: MEMBERS.show(&params, &mut members, &member_columns())?,
        members,
    })
}

/// Describes a group as the user, which also checks the permission.
pub(super) async fn describe(cx: &Context, id: &str) -> Result<GroupDescription, PageError> {
    let missing = || PageError::not_found(format!("There is no group {id}."));
    match sources::reader(cx).describe_group(id).await {
        Ok(group) if group.state == GroupState::Dead => Err(missing()),
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => {
            Err(missing())
        }
        described => Ok(described?),
    }
}

/// Returns a row for each partition whose lag was measured or that is assigned to a member.
fn partitions<'a>(
    group: &'a GroupLag,
    description: &'a GroupDescription,
) -> BTreeMap<(&'a str, i32), PartitionRow<'a>> {
    let mut rows = BTreeMap::new();
    for measured in &group.partitions {
        let row = PartitionRow {
            committed: measured.committed,
            end: measured.high_watermark,
            lag: measured.lag.map(|lag| lag.records),
            lag_ms: measured.lag.map(|lag| lag.seconds * 1000.0),
            clients: Vec::new(),
        };
        rows.insert((&*measured.topic, measured.partition), row);
    }
    for member in &description.members {
        for assigned in &member.assignment {
            let row = rows
                .entry((&*assigned.topic, assigned.partition))
                .or_default();
            row.clients.push(&member.client_id);
        }
    }
    rows
}

pub(super) async fn delete(cx: Context, Form(params): Form<Params>) -> Result<Response, PageError> {
    let id = params.get("id");
    cx.admin().delete_group(id).await?;
    // Ask for the deleted group's lag. That removes the group from the cached statistics, so the
    // list does not show it any more.
    cx.stats()?.group_details(vec![id.to_owned()]).await;
    Ok(cx.redirect("groups"))
}
