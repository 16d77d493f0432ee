//! The start page: health, throughput, the replica map, brokers and the controller quorum.

use askama::Template;
use axum::response::Response;

use ottla_access::{Operation, Resource};
use ottla_client::{BrokerId, QuorumDescription};
use ottla_metadata::{BrokerRecord, Image, PartitionRecord, TopicImage};
use ottla_stats::{Rates, ThroughputSample};

use super::{
    chart::Chart,
    health::{self, Health},
    replicas::{self, Status},
    sources,
};
use crate::{
    context::Context,
    error::{PageError, render},
    format::Figure,
};

const MAP_TOPICS_MAX: usize = 12;
const MAP_PARTITIONS_MAX: usize = 24;

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    cx: &'a Context,
    image: &'a Image,
    health: Health,
    charts: Vec<Chart>,
    /// Sorted by id.
    brokers: Vec<BrokerRow<'a>>,
    quorum: Option<QuorumDescription>,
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
        match sees_cluster {
            true => sources::reader(&cx).describe_quorum().await.ok(),
            false => None,
        }
    };
    let stats = cx.stats()?;
    let (quorum, throughput, dirs) =
        tokio::join!(quorum, stats.throughput(), sources::log_dirs(&cx, &[]));
    let image = cx.image();
    let brokers = image.brokers.values().map(|record| {
        let dir = dirs.iter().find(|(id, _)| *id == record.broker_id);
        BrokerRow {
            record,
            problem: health::broker_problem(record, &throughput.unreachable),
            leaders: 0,
            replicas: 0,
            free_bytes: dir.and_then(|(_, dir)| dir.usable_bytes),
        }
    });
    let mut page = Overview {
        cx: &cx,
        image: &image,
        health: Health {
            lacks_quorum: sees_cluster && quorum.is_none(),
            ..Health::default()
        },
        charts: if sees_cluster {
            charts(&throughput.value)
        } else {
            Vec::new()
        },
        brokers: brokers.collect(),
        quorum,
        map: Vec::new(),
        topics: 0,
        partitions: 0,
    };
    page.survey_nodes();
    page.survey_topics();
    render(&page)
}

impl Overview<'_> {
    fn survey_nodes(&mut self) {
        for row in &self.brokers {
            if let Some(problem) = row.problem {
                self.health
                    .brokers
                    .entry(problem)
                    .or_default()
                    .push(row.record.broker_id.get());
            }
        }
        if let Some(quorum) = &self.quorum {
            let silent = quorum
                .voters
                .iter()
                .filter(|voter| !health::is_reachable(quorum, voter));
            self.health.unreachable_voters = silent.map(|voter| voter.id.get()).collect();
            // An active controller that has lost its majority still describes the quorum.
            self.health.lacks_quorum =
                2 * self.health.unreachable_voters.len() >= quorum.voters.len();
        }
    }

    /// Counts the partitions of the visible topics, and puts the least healthy topics on the map.
    fn survey_topics(&mut self) {
        let (cx, image) = (self.cx, self.image);
        let mut ranked = Vec::new();
        for topic in image
            .topics
            .values()
            .filter(|topic| sources::sees_topic(cx, &topic.name))
        {
            let statuses = topic
                .partitions
                .values()
                .map(|partition| self.count(&topic.name, partition));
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
        if ranked.len() > MAP_TOPICS_MAX {
            ranked.select_nth_unstable_by_key(MAP_TOPICS_MAX, |(rank, _)| *rank);
            ranked.truncate(MAP_TOPICS_MAX);
        }
        // The order ignores health, so that topics stay in place during a failover.
        ranked.sort_unstable_by_key(|((_, is_internal, name), _)| (*is_internal, *name));
        self.map = ranked
            .into_iter()
            .map(|(_, topic)| MapTopic::new(image, topic))
            .collect();
    }

    fn count(&mut self, topic: &str, partition: &PartitionRecord) -> Status {
        self.partitions += 1;
        for replica in &partition.replicas {
            if let Ok(at) = self
                .brokers
                .binary_search_by_key(replica, |row| row.record.broker_id)
            {
                self.brokers[at].replicas += 1;
                self.brokers[at].leaders += usize::from(partition.leader == Some(*replica));
            }
        }
        let status = Status::of(self.image, topic, partition);
        if status < Status::Reassigning {
            *self.health.partitions.entry(status).or_default() += 1;
        }
        status
    }
}

impl<'a> MapTopic<'a> {
    fn new(image: &Image, topic: &'a TopicImage) -> MapTopic<'a> {
        let mut partitions: Vec<_> = topic
            .partitions
            .iter()
            .map(|(index, state)| (index.get(), state))
            .collect();
        partitions.sort_by_cached_key(|(_, state)| Status::of(image, &topic.name, state));
        partitions.truncate(MAP_PARTITIONS_MAX);
        partitions.sort_unstable_by_key(|(index, _)| *index);
        let mut brokers: Vec<BrokerId> = partitions
            .iter()
            .flat_map(|(_, state)| &state.replicas)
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

fn charts(samples: &[ThroughputSample]) -> Vec<Chart> {
    let series = |pick: fn(Rates) -> f64| {
        samples
            .iter()
            .map(|sample| (sample.time_ms, pick(sample.rates)))
            .collect()
    };
    vec![
        Chart::new(
            "Produced per second",
            series(|rates| rates.bytes_in),
            Figure::byte_size,
        ),
        Chart::new(
            "Consumed per second",
            series(|rates| rates.bytes_out),
            Figure::byte_size,
        ),
        Chart::new(
            "Records produced per second",
            series(|rates| rates.records_in),
            Figure::grouped,
        ),
    ]
}
