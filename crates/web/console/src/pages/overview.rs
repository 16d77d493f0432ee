//! The start page: health, throughput, the replica map, brokers and the controller quorum.

use std::time::Duration;

use askama::Template;
use axum::response::Response;

use ottla_access::{Operation, Resource};
use ottla_client::{
    BrokerId, Health, NodeStatus, PartitionHealth, QuorumDescription, TopicPartition,
};
use ottla_metadata::{BrokerRecord, Image, PartitionRecord, TopicImage};

use super::{
    chart::{self, Chart},
    health, mirrors,
    replicas::{self, Status},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
    node::BucketState,
};

/// How long the page waits for the result of a ping between two brokers that is still in flight.
const LINKS_LIMIT: Duration = Duration::from_millis(500);
const MAP_TOPICS_MAX: usize = 12;
const MAP_PARTITIONS_MAX: usize = 24;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cx: &'a Context,
    image: &'a Image,
    /// The cluster's health. Its list of partitions has only the partitions with a problem.
    health: Health,
    /// Whether the user may see the quorum and every topic.
    is_complete: bool,
    /// A note that names the brokers whose traffic is missing from the charts.
    outage: Option<String>,
    charts: Vec<Chart>,
    /// The brokers, sorted by id.
    brokers: Vec<BrokerRow<'a>>,
    quorum: Option<QuorumDescription>,
    bucket: Option<BucketState>,
    has_mirrors: bool,
    map: Vec<MapTopic<'a>>,
    topics: usize,
    partitions: usize,
}

struct BrokerRow<'a> {
    record: &'a BrokerRecord,
    problem: Option<&'static str>,
    leaders: usize,
    replicas: usize,
    free_bytes: Option<i64>,
}

/// One topic's grid of brokers and partitions.
struct MapTopic<'a> {
    topic: &'a TopicImage,
    brokers: Vec<BrokerId>,
    partitions: Vec<(i32, &'a PartitionRecord)>,
}

pub(super) async fn show(cx: Context) -> Result<Response, PageError> {
    let sees_cluster = cx.allows(Operation::Describe, Resource::CLUSTER);
    let quorum = async {
        if sees_cluster {
            sources::reader(&cx).describe_quorum().await.ok()
        } else {
            None
        }
    };
    let stats = cx.stats()?;
    let (quorum, throughput, dirs, mirror_problems, reports) = tokio::join!(
        quorum,
        stats.throughput(),
        sources::log_dirs(&cx, &[]),
        mirrors::problems(&cx),
        sources::self_reports(&cx)
    );
    let image = cx.image();
    cx.set_unreachable(&throughput.unreachable);
    let mut controllers = quorum.as_ref().map(health::controllers).unwrap_or_default();
    controllers
        .retain(|id, status| *status != NodeStatus::NotVoter || !image.quorum.removed.contains(id));
    // An active controller that has lost its majority still describes the quorum for a moment.
    let lacks_quorum = sees_cluster && !Health::has_majority(&controllers);
    if lacks_quorum {
        cx.set_stale("no contact with the controller quorum".to_owned());
    }
    let brokers = image.brokers.values().map(|record| {
        let dir = dirs.iter().find(|(id, _)| *id == record.broker_id);
        BrokerRow {
            record,
            problem: health::broker_problem(&cx, record),
            leaders: 0,
            replicas: 0,
            free_bytes: dir.and_then(|(_, dir)| dir.usable_bytes),
        }
    });
    let bucket = cx.console.node.bucket().filter(|_| sees_cluster);
    let unusable = bucket.iter().filter(|bucket| !bucket.problems.is_empty());
    let bucket_problems = unusable
        .map(|bucket| (BrokerId(cx.console.node_id), bucket.problems.clone()))
        .collect();
    let mut page = Overview {
        cx: &cx,
        image: &image,
        has_mirrors: mirror_problems.is_some(),
        health: Health {
            brokers: image
                .brokers
                .iter()
                .map(|(id, record)| (*id, health::broker_status(&cx, record)))
                .collect(),
            lacks_quorum,
            controllers,
            bucket_problems,
            mirror_problems: mirror_problems.unwrap_or_default(),
            links: Vec::new(),
            ..reports.clone()
        },
        is_complete: sees_cluster,
        outage: health::nodes_are("broker", &throughput.unreachable, "not included"),
        charts: if sees_cluster {
            chart::throughput(&throughput.value)
        } else {
            Vec::new()
        },
        brokers: brokers.collect(),
        quorum,
        bucket,
        map: Vec::new(),
        topics: 0,
        partitions: 0,
    };
    page.survey_topics();
    if sees_cluster && cx.staleness().is_none() {
        add_links_and_blocked_moves(&cx, &mut page.health).await;
    }
    render(&page)
}

/// Adds to `health` the state of the network links between the brokers, and the reassignments that
/// make no progress.
async fn add_links_and_blocked_moves(cx: &Context, health: &mut Health) {
    let admin = sources::reader(cx);
    admin.add_links(health, LINKS_LIMIT).await;
    if cx.image().reassigning_partitions() > 0 {
        match admin.blocked_moves().await {
            Ok(blocked) => health.blocked_moves = blocked,
            Err(error) => health.unchecked.push(format!("the moves: {error}")),
        }
    }
}

impl Overview<'_> {
    /// Counts the partitions of the visible topics, and puts the least healthy topics on the map.
    fn survey_topics(&mut self) {
        let cx = self.cx;
        let image = self.image;
        let mut ranked = Vec::new();
        for topic in image
            .topics
            .values()
            .filter(|topic| sources::sees_topic(cx, &topic.name))
        {
            let statuses = topic
                .partitions
                .iter()
                .map(|(index, partition)| self.count(&topic.name, index.get(), partition));
            ranked.push((
                (
                    statuses.min(),
                    sources::is_internal(&topic.name),
                    &topic.name,
                ),
                topic,
            ));
        }
        self.topics = ranked.len();
        self.is_complete &= self.topics == image.topics.len();
        if ranked.len() > MAP_TOPICS_MAX {
            ranked.select_nth_unstable_by_key(MAP_TOPICS_MAX, |(rank, _)| *rank);
            ranked.truncate(MAP_TOPICS_MAX);
        }
        // Sort the chosen topics without regard to their health, so that they stay in place during
        // a failover.
        ranked.sort_unstable_by_key(|((_, is_internal, name), _)| (*is_internal, *name));
        self.map = ranked
            .into_iter()
            .map(|(_, topic)| MapTopic::new(cx, topic))
            .collect();
    }

    fn count(&mut self, topic: &str, index: i32, partition: &PartitionRecord) -> Status {
        self.partitions += 1;
        for replica in partition.replicas() {
            if let Ok(at) = self
                .brokers
                .binary_search_by_key(replica, |row| row.record.broker_id)
            {
                self.brokers[at].replicas += 1;
                self.brokers[at].leaders += usize::from(partition.leader() == Some(*replica));
            }
        }
        let status = replicas::status(self.cx, topic, partition);
        if status == Status::Unknown {
            if !self.health.lacks_quorum && self.health.unchecked.is_empty() {
                self.health.unchecked.push("every partition".to_owned());
            }
        } else if status < Status::Reassigning {
            self.health.partitions.push(PartitionHealth {
                partition: TopicPartition::new(topic, index),
                leader: partition.leader(),
                replicas: partition.replicas().to_vec(),
                isr: partition.isr().to_vec(),
                elr: partition.elr().to_vec(),
                min_isr: None,
                status,
            });
        }
        status
    }
}

impl<'a> MapTopic<'a> {
    fn new(cx: &Context, topic: &'a TopicImage) -> MapTopic<'a> {
        let mut partitions: Vec<_> = topic
            .partitions
            .iter()
            .map(|(index, state)| (index.get(), &**state))
            .collect();
        partitions.sort_by_cached_key(|(_, state)| replicas::status(cx, &topic.name, state));
        partitions.truncate(MAP_PARTITIONS_MAX);
        partitions.sort_unstable_by_key(|(index, _)| *index);
        let mut brokers: Vec<BrokerId> = partitions
            .iter()
            .flat_map(|(_, state)| state.replicas())
            .copied()
            .collect();
        brokers.sort_unstable();
        brokers.dedup();
        MapTopic {
            topic,
            brokers,
            partitions,
        }
    }
}
