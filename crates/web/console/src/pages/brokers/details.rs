//! One broker's state, traffic, listeners, disks, network links and replicas.

use std::sync::Arc;

use askama::Template;
use axum::{
    extract::{Path, Query},
    response::Response,
};

use ottla_access::{Operation, Resource};
use ottla_client::{BrokerId, Degradation, Link, LinkState, LogDir, TopicPartition};
use ottla_metadata::{Image, PartitionRecord};

use super::{Broker, Reports, find, is_out_of_sync};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
    pages::{
        chart::{self, Chart},
        params::Params,
        replicas::{self, Status},
        sorting::{Column, MAIN, Sorted},
        sources,
    },
};

#[derive(Template)]
#[template(path = "broker.html")]
struct Details<'a> {
    cx: &'a Context,
    params: &'a Params,
    id: BrokerId,
    broker: Broker,
    sees_cluster: bool,
    charts: Vec<Chart>,
    /// The broker's log directories. Empty if the broker did not describe them.
    dirs: Vec<LogDir>,
    degradations: Vec<&'a Degradation>,
    /// The network links between this broker and the other brokers, in both directions.
    links: Vec<&'a Link>,
    rows: Vec<Replica<'a>>,
    table: Sorted,
}

struct Replica<'a> {
    key: TopicPartition,
    state: &'a PartitionRecord,
    role: &'static str,
    status: Status,
    size_bytes: Option<i64>,
    /// The replica's log directory, followed by the target directory if it is being moved.
    location: String,
}

fn columns<'a>() -> [Column<Replica<'a>>; 5] {
    [
        Column::Text("topic", |row| Some(row.key.topic.to_string())),
        Column::Ordinal("partition", |row| row.key.partition.whole()),
        Column::Text("role", |row| Some(row.role.to_owned())),
        Column::Ordinal("status", |row| Some(row.status as i128)),
        Column::Amount("size", |row| row.size_bytes.whole()),
    ]
}

pub(in crate::pages) async fn show(
    cx: Context,
    Path(id): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    params.allow(&["q", "show", "sort", "order", "page"])?;
    let image = cx.image();
    let id = find(&image, &id)?;
    let mut rows = replicas_of(&cx, &image, id, &params)?;
    let loaded = MAIN.rows_to_load(&params, &rows, &columns(), &["size"])?;
    let keys: Vec<TopicPartition> = loaded.iter().map(|at| rows[*at].key.clone()).collect();
    let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
    let dirs = async {
        if !sees_cluster || image.brokers[&id].fenced {
            return Vec::new();
        }
        let admin = sources::reader(&cx);
        let described = admin.describe_log_dirs_of(id, Some(&keys)).await;
        described.unwrap_or_default()
    };
    let (reports, dirs) = tokio::join!(Reports::gather(&cx), dirs);
    let reports = reports?;
    let has_failed_disk = dirs.iter().any(|dir| dir.error.is_some());
    cx.failed_disks
        .get_or_init(|| Vec::from_iter(has_failed_disk.then_some(id)));
    for row in &mut rows {
        let current = dirs
            .iter()
            .filter(|dir| dir.replicas.contains_key(&row.key));
        let future = dirs
            .iter()
            .filter(|dir| dir.future_replicas.contains_key(&row.key));
        row.location = Vec::from_iter(current.chain(future).map(|dir| &*dir.path)).join(" → ");
        let replica = dirs.iter().find_map(|dir| dir.replicas.get(&row.key));
        row.size_bytes = replica.map(|replica| replica.size_bytes);
        // Compute role and status again, because it is known only now which brokers are
        // unreachable.
        row.role = replicas::role(&cx, row.state, &id);
        row.status = replicas::status(&cx, &row.key.topic, row.state);
    }
    let broker = reports.summarize(&cx, &image).remove(&id);
    let samples = reports.throughput.value.get(&id.get());
    let reported = cx.self_reports.get().into_iter();
    let degradations = reported.clone().flat_map(|all| &all.degradations);
    let links = reported.flat_map(|all| &all.links);
    render(&Details {
        degradations: degradations.filter(|found| found.broker == id).collect(),
        links: links
            .filter(|link| link.from == id || link.to == id)
            .collect(),
        cx: &cx,
        params: &params,
        id,
        broker: broker.expect("the broker was found in this image"),
        sees_cluster,
        charts: samples.map_or_else(Vec::new, |samples| chart::throughput(samples)),
        dirs,
        table: MAIN.show(&params, &mut rows, &columns())?,
        rows,
    })
}

/// Returns the CSS class of a link's state.
fn tone(link: &Link) -> &'static str {
    match link.state {
        LinkState::Silent => "bad",
        LinkState::Unknown => "warn",
        LinkState::Up => "ok",
    }
}

/// Returns the broker's replicas that the user may see and that match the filter, with the
/// out-of-sync replicas first.
fn replicas_of<'a>(
    cx: &Context,
    image: &'a Image,
    id: BrokerId,
    params: &Params,
) -> Result<Vec<Replica<'a>>, PageError> {
    let show = params.choice("show", &["led", "followed", "out-of-sync"])?;
    let is_shown = |state: &PartitionRecord| match show {
        "led" => state.leader() == Some(id),
        "followed" => state.leader() != Some(id),
        "out-of-sync" => cx.doubts(id) || is_out_of_sync(image, state, id),
        _ => true,
    };
    let matches = params.matcher();
    let mut rows = Vec::new();
    let names = image.topic_ids.keys();
    let visible = names.filter(|name| matches(name) && sources::sees_topic(cx, name));
    for topic in visible.filter_map(|name| image.topic(name)) {
        let name = Arc::<str>::from(topic.name.as_str());
        for (index, state) in &topic.partitions {
            if state.replicas().contains(&id) && is_shown(state) {
                rows.push(Replica {
                    key: TopicPartition::new(Arc::clone(&name), index.get()),
                    state,
                    role: replicas::role(cx, state, &id),
                    status: replicas::status(cx, &name, state),
                    size_bytes: None,
                    location: String::new(),
                });
            }
        }
    }
    rows.sort_by_key(|row| {
        let is_in_sync = !is_out_of_sync(image, row.state, id);
        (is_in_sync, sources::is_internal(&row.key.topic))
    });
    Ok(rows)
}
