//! The list of topics, and the partitions of one topic.

use std::collections::BTreeMap;

use askama::Template;
use axum::{
    extract::{Path, Query},
    response::Response,
};

use ottla_client::{IsolationLevel, OffsetSpec, TopicPartition};
use ottla_metadata::{Image, PartitionRecord, TopicImage};
use ottla_stats::TopicStats;

use super::{
    params::{Pager, Params},
    replicas::{self, Status},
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
    pager: Pager,
}

struct TopicRow<'a> {
    name: &'a str,
    status: Status,
    partitions: usize,
    replication_factor: Option<usize>,
    records: Option<u64>,
    size_bytes: Option<u64>,
    bytes_in: Option<f64>,
    bytes_out: Option<f64>,
}

impl<'a> TopicRow<'a> {
    fn new(
        image: &Image,
        topic: &'a TopicImage,
        stats: &BTreeMap<String, TopicStats>,
    ) -> TopicRow<'a> {
        let stats = stats.get(&topic.name);
        TopicRow {
            name: &topic.name,
            status: Status::of_topic(image, topic),
            partitions: topic.partitions.len(),
            replication_factor: topic
                .partitions
                .values()
                .next()
                .map(PartitionRecord::replication_factor),
            records: stats.map(|stats| stats.records),
            size_bytes: stats.map(|stats| stats.size_bytes),
            bytes_in: stats.map(|stats| stats.rates.bytes_in),
            bytes_out: stats.map(|stats| stats.rates.bytes_out),
        }
    }
}

pub(super) async fn list(cx: Context, Query(params): Query<Params>) -> Result<Response, PageError> {
    params.allow(&["q", "show", "page"])?;
    let (image, matches) = (cx.image(), params.matcher());
    let show = params.choice("show", &["all", "unhealthy"])?;
    let is_shown = |name: &str| match show {
        "all" => true,
        "unhealthy" => image
            .topic(name)
            .is_some_and(|topic| Status::of_topic(&image, topic) < Status::Reassigning),
        _ => !sources::is_internal(name),
    };
    let mut names: Vec<&String> = image.topic_ids.keys().collect();
    names.retain(|name| matches(name) && is_shown(name) && sources::sees_topic(&cx, name));
    let pager = params.paginate("page", &mut names);
    let wanted = names.iter().copied().cloned().collect();
    let stats = cx.stats()?.topics(Some(wanted)).await;
    let topics = names.iter().filter_map(|name| image.topic(name));
    render(&List {
        cx: &cx,
        params: &params,
        outage: sources::outage(&image, &stats.unreachable),
        rows: topics
            .map(|topic| TopicRow::new(&image, topic, &stats.value))
            .collect(),
        pager,
    })
}

#[derive(Template)]
#[template(path = "topic.html")]
struct Partitions<'a> {
    cx: &'a Context,
    image: &'a Image,
    topic: &'a str,
    outage: Option<String>,
    total: TopicRow<'a>,
    rows: Vec<PartitionRow<'a>>,
    pager: Pager,
}

struct PartitionRow<'a> {
    index: i32,
    state: &'a PartitionRecord,
    status: Status,
    start: Option<i64>,
    end: Option<i64>,
    size_bytes: Option<i64>,
}

pub(super) async fn show(
    cx: Context,
    Path(name): Path<String>,
    Query(params): Query<Params>,
) -> Result<Response, PageError> {
    let (image, topic) = (cx.image(), sources::topic(&cx, &name)?);
    let mut shown: Vec<_> = topic.partitions.iter().collect();
    let pager = params.paginate("page", &mut shown);
    let key = |index: i32| TopicPartition::new(name.as_str(), index);
    // A query for a partition without a leader would only time out.
    let led: Vec<TopicPartition> = shown
        .iter()
        .filter_map(|(index, state)| state.leader.map(|_| key(index.get())))
        .collect();
    let stats = cx.stats()?;
    let (stats, starts, ends, dirs) = tokio::join!(
        stats.topics(Some(vec![name.clone()])),
        offsets(&cx, &led, OffsetSpec::Earliest),
        offsets(&cx, &led, OffsetSpec::Latest),
        sources::log_dirs(&cx, &led),
    );
    let rows = shown.into_iter().map(|(index, state)| {
        let index = index.get();
        let dir = dirs
            .iter()
            .find(|(broker, _)| state.leader == Some(*broker));
        PartitionRow {
            index,
            state,
            status: Status::of(&image, &name, state),
            start: starts.get(&index).copied(),
            end: ends.get(&index).copied(),
            size_bytes: dir.and_then(|(_, dir)| Some(dir.replicas.get(&key(index))?.size_bytes)),
        }
    });
    render(&Partitions {
        cx: &cx,
        image: &image,
        topic: &name,
        outage: sources::outage(&image, &stats.unreachable),
        total: TopicRow::new(&image, &topic, &stats.value),
        rows: rows.collect(),
        pager,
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
