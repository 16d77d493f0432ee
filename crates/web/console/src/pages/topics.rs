//! The list of topics, and the partitions of one topic.

use std::collections::BTreeMap;

use askama::Template;
use axum::{
    extract::{Path, Query},
    response::Response,
};

use ottla_access::{Operation, Resource};
use ottla_client::{ConfigResource, IsolationLevel, OffsetSpec, TopicPartition};
use ottla_metadata::{PartitionRecord, TopicImage};
use ottla_stats::TopicStats;

use super::{
    params::Params,
    replicas::{self, Status},
    sorting::{Column, MAIN, Sorted},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

#[derive(Template)]
#[template(path = "topics.html")]
struct List<'a> {
    cx: &'a Context,
    params: &'a Params,
    outage: Option<String>,
    rows: Vec<TopicRow<'a>>,
    table: Sorted,
}

struct TopicRow<'a> {
    name: &'a str,
    status: Status,
    /// The topic's `cleanup.policy`. `None` if the user lacks DESCRIBE_CONFIGS on the topic.
    cleanup_policy: Option<String>,
    partitions: usize,
    replication_factor: Option<usize>,
    records: Option<u64>,
    size_bytes: Option<u64>,
    bytes_in: Option<f64>,
    bytes_out: Option<f64>,
    sum_mark: &'static str,
}

impl<'a> TopicRow<'a> {
    fn new(
        cx: &Context,
        topic: &'a TopicImage,
        stats: &BTreeMap<String, TopicStats>,
    ) -> TopicRow<'a> {
        let stats = stats.get(&topic.name);
        TopicRow {
            name: &topic.name,
            status: replicas::topic_status(cx, topic),
            sum_mark: replicas::sum_mark(cx, topic),
            cleanup_policy: None,
            partitions: topic.partitions.len(),
            replication_factor: topic
                .partitions
                .values()
                .next()
                .map(|state| state.replication_factor()),
            records: stats.map(|stats| stats.records),
            size_bytes: stats.map(|stats| stats.size_bytes),
            bytes_in: stats.map(|stats| stats.rates.bytes_in),
            bytes_out: stats.map(|stats| stats.rates.bytes_out),
        }
    }
}

fn topic_columns<'a>() -> [Column<TopicRow<'a>>; 9] {
    [
        Column::Text("name", |row| Some(row.name.to_owned())),
        Column::Ordinal("status", |row| Some(row.status as i128)),
        Column::Text("cleanup", |row| row.cleanup_policy.clone()),
        Column::Amount("partitions", |row| row.partitions.whole()),
        Column::Amount("replicas", |row| row.replication_factor.whole()),
        Column::Amount("records", |row| row.records.whole()),
        Column::Amount("size", |row| row.size_bytes.whole()),
        Column::Amount("produced", |row| row.bytes_in.whole()),
        Column::Amount("consumed", |row| row.bytes_out.whole()),
    ]
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "show", "sort", "order", "page"])?;
    let image = cx.image();
    let matches = params.matcher();
    let show = params.choice("show", &["all", "unhealthy"])?;
    let is_shown = |name: &str| match show {
        "all" => true,
        "unhealthy" => image
            .topic(name)
            .is_some_and(|topic| replicas::topic_status(&cx, topic) < Status::Reassigning),
        _ => !sources::is_internal(name),
    };
    let mut names: Vec<&String> = image.topic_ids.keys().collect();
    names.retain(|name| matches(name) && is_shown(name) && sources::sees_topic(&cx, name));
    let topics: Vec<_> = names.iter().filter_map(|name| image.topic(name)).collect();
    let row = |at: usize, stats: &_| TopicRow::new(&cx, topics[at], stats);
    let mut rows: Vec<_> = (0..topics.len())
        .map(|at| row(at, &BTreeMap::new()))
        .collect();
    let remote = ["cleanup", "records", "size", "produced", "consumed"];
    let loaded = MAIN.rows_to_load(&params, &rows, &topic_columns(), &remote)?;
    let wanted: Vec<String> = loaded.iter().map(|at| rows[*at].name.to_owned()).collect();
    let stats = cx.stats()?;
    let (stats, mut policies) = tokio::join!(
        stats.topics(Some(wanted.clone())),
        cleanup_policies(&cx, wanted)
    );
    cx.set_unreachable(&stats.unreachable);
    // Rebuild all rows, not only the loaded page: an unreachable broker changes the status of every
    // row.
    for (at, updated) in rows.iter_mut().enumerate() {
        *updated = row(at, &stats.value);
        updated.cleanup_policy = policies.remove(updated.name);
    }
    render(&List {
        cx: &cx,
        params: &params,
        outage: sources::outage(&image, &stats.unreachable),
        table: MAIN.show(&params, &mut rows, &topic_columns())?,
        rows,
    })
}

/// Returns `cleanup.policy` by topic, for those topics whose configs the user may describe.
async fn cleanup_policies(cx: &Context, mut names: Vec<String>) -> BTreeMap<String, String> {
    const KEY: &str = "cleanup.policy";
    names.retain(|name| cx.allows(Operation::DescribeConfigs, Resource::topic(name)));
    let resources: Vec<_> = names.into_iter().map(ConfigResource::Topic).collect();
    let admin = sources::reader(cx);
    let described = admin.describe_configs_of(&resources, Some(&[KEY]), false);
    let described = described.await.unwrap_or_default().into_iter();
    let policies = described.filter_map(|(resource, configs)| match resource {
        ConfigResource::Topic(name) => Some((name, configs.ok()?.remove(KEY)?.value?)),
        _ => None,
    });
    policies.collect()
}

#[derive(Template)]
#[template(path = "topic.html")]
struct Partitions<'a> {
    cx: &'a Context,
    topic: &'a str,
    outage: Option<String>,
    total: TopicRow<'a>,
    /// The topic's size in object storage. `None` if the topic is not uploaded.
    bucket_bytes: Option<u64>,
    rows: Vec<PartitionRow<'a>>,
    table: Sorted,
}

struct PartitionRow<'a> {
    index: i32,
    state: &'a PartitionRecord,
    status: Status,
    start: Option<i64>,
    end: Option<i64>,
    size_bytes: Option<i64>,
}

fn partition_columns<'a>() -> [Column<PartitionRow<'a>>; 6] {
    [
        Column::Ordinal("partition", |row| row.index.whole()),
        Column::Ordinal("status", |row| Some(row.status as i128)),
        Column::Ordinal("leader", |row| row.state.leader()?.get().whole()),
        Column::Amount("start", |row| row.start.whole()),
        Column::Amount("end", |row| row.end.whole()),
        Column::Amount("size", |row| row.size_bytes.whole()),
    ]
}

pub(super) async fn show(
    cx: Context,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    let image = cx.image();
    let topic = sources::topic(&cx, &name)?;
    let rows = topic.partitions.iter().map(|(index, state)| PartitionRow {
        index: index.get(),
        state,
        status: replicas::status(&cx, &name, state),
        start: None,
        end: None,
        size_bytes: None,
    });
    let mut rows = Vec::from_iter(rows);
    let remote = ["start", "end", "size"];
    let loaded = MAIN.rows_to_load(&params, &rows, &partition_columns(), &remote)?;
    let key = |index: i32| TopicPartition::new(name.as_str(), index);
    // Query only the partitions that have a leader, because any other query would time out.
    let led: Vec<TopicPartition> = loaded
        .iter()
        .filter_map(|at| rows[*at].state.leader().map(|_| key(rows[*at].index)))
        .collect();
    let stats = cx.stats()?;
    let (stats, starts, ends, dirs) = tokio::join!(
        stats.topics(Some(vec![name.clone()])),
        offsets(&cx, &led, OffsetSpec::Earliest),
        offsets(&cx, &led, OffsetSpec::Latest),
        sources::log_dirs(&cx, &led),
    );
    cx.set_unreachable(&stats.unreachable);
    for row in &mut rows {
        row.status = replicas::status(&cx, &name, row.state);
        let dir = dirs.iter().find(|(id, _)| row.state.leader() == Some(*id));
        let replica = dir.and_then(|(_, dir)| dir.replicas.get(&key(row.index)));
        row.start = starts.get(&row.index).copied();
        row.end = ends.get(&row.index).copied();
        row.size_bytes = replica.map(|replica| replica.size_bytes);
    }
    render(&Partitions {
        cx: &cx,
        topic: &name,
        outage: sources::outage(&image, &stats.unreachable),
        total: TopicRow::new(&cx, &topic, &stats.value),
        bucket_bytes: image.remote_size_bytes(topic.topic_id),
        table: MAIN.show(&params, &mut rows, &partition_columns())?,
        rows,
    })
}

/// Returns the offsets by partition index, without those whose leader does not respond.
async fn offsets(
    cx: &Context,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> BTreeMap<i32, i64> {
    let wanted = partitions.iter().map(|key| (key.clone(), spec)).collect();
    let listed = sources::reader(cx)
        .list_offsets(wanted, IsolationLevel::ReadUncommitted)
        .await;
    listed
        .into_iter()
        .filter_map(|(key, listed)| Some((key.partition, listed.ok()?.offset?)))
        .collect()
}
