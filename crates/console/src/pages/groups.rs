//! The list of groups, and the members and lag of one group.

use std::{cmp::Reverse, collections::BTreeMap};

use askama::Template;
use axum::{Form, extract::Query, response::Response};

use ottla_access::{Operation, Resource};
use ottla_client::{AdminError, ErrorCode, GroupDescription, GroupMember};
use ottla_stats::{GroupLag, Lag};

use super::{
    chart::Chart,
    params::{Pager, Params},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "groups.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    outage: Option<String>,
    rows: Vec<(&'a String, &'a GroupLag)>,
    pager: Pager,
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "topic", "type", "sort", "page"])?;
    let kind = params.choice("type", &["classic", "consumer", "share", "streams"])?;
    let by_lag = params.choice("sort", &["lag"])? == "lag";
    let mut groups = cx.stats()?.groups().await;
    let (matches, topic) = (params.matcher(), params.get("topic"));
    let mut rows = Vec::new();
    for (id, group) in &mut groups.value {
        hide_topics(&cx, group);
        if matches(id)
            && (kind.is_empty() || group.kind.eq_ignore_ascii_case(kind))
            && (topic.is_empty() || group.topics.iter().any(|name| &**name == topic))
            && cx.allows(Operation::Describe, Resource::group(id))
        {
            rows.push((&*id, &*group));
        }
    }
    rows.sort_by_key(|(id, _)| *id);
    rows.dedup_by_key(|(id, _)| *id);
    if by_lag {
        rows.sort_by_key(|(_, group)| Reverse(group.lag.records));
    }
    let pager = params.paginate("page", &mut rows);
    let outage = sources::outage(&cx.image(), &groups.unreachable);
    render(&List {
        cx: &cx,
        params: &params,
        outage,
        rows,
        pager,
    })
}

/// Removes the topics that the user may not describe, and the totals that include them.
fn hide_topics(cx: &Context, group: &mut GroupLag) {
    let before = group.topics.len();
    group.topics.retain(|topic| sources::sees_topic(cx, topic));
    if group.topics.len() < before {
        group
            .partitions
            .retain(|row| group.topics.contains(&row.topic));
        group.lag = group.partitions.iter().filter_map(|row| row.lag).sum();
        group.unknown_partitions += 1;
        group.history.clear();
    }
}

/// Returns the CSS class for a group state.
fn tone(state: &str) -> &'static str {
    match state {
        "Stable" => "ok",
        "Empty" | "Dead" => "",
        _ => "warn",
    }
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
    rows: Vec<((&'a str, i32), PartitionRow<'a>)>,
    pager: Pager,
    members: Vec<&'a GroupMember>,
    member_pager: Pager,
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

pub(super) async fn show(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    let id = params.get("id");
    cx.require(Operation::Describe, Resource::group(id))?;
    let stats = cx.stats()?;
    let (description, mut measured) =
        tokio::join!(describe(&cx, id), stats.group_details(vec![id.to_owned()]));
    let outage = sources::outage(&cx.image(), &measured.unreachable);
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
    render(&Details {
        cx: &cx,
        id,
        outage,
        description: &description,
        group: &group,
        charts: [
            Chart::new(
                "Lag in records",
                series(|lag| lag.records as f64),
                Figure::grouped,
            ),
            Chart::new(
                "Lag in time",
                series(|lag| lag.seconds * 1000.0),
                Figure::duration,
            ),
        ],
        pager: params.paginate("page", &mut rows),
        rows,
        member_pager: params.paginate("members", &mut members),
        members,
    })
}

/// Describes a group as the user, which also checks the permission.
pub(super) async fn describe(cx: &Context, id: &str) -> Result<GroupDescription, PageError> {
    let missing = || PageError::not_found(format!("There is no group {id}."));
    match sources::reader(cx).describe_group(id).await {
        Ok(group) if group.state == "Dead" => Err(missing()),
        Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound => {
            Err(missing())
        }
        described => Ok(described?),
    }
}

/// Joins the partitions that have an offset with those that are assigned.
fn partitions<'a>(
    group: &'a GroupLag,
    description: &'a GroupDescription,
) -> BTreeMap<(&'a str, i32), PartitionRow<'a>> {
    let mut rows = BTreeMap::new();
    for measured in &group.partitions {
        let row = PartitionRow {
            committed: Some(measured.committed),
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
    // Measuring a deleted group removes it from the sample that the list shows.
    cx.stats()?.group_details(vec![id.to_owned()]).await;
    Ok(cx.redirect("groups"))
}
