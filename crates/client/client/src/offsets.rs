//! ListOffsets and OffsetForLeaderEpoch requests.

use std::collections::BTreeMap;

use ottla_wire::{
    ErrorCode,
    messages::{
        ListOffsetsRequest, OffsetForLeaderEpochRequest,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
        offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
    },
};

use crate::{
    cluster::Cluster,
    error::{check, code},
    leaders::{Attempts, PartitionError, PartitionQuery, by_topic, query_leaders, wire_name},
    metadata::TopicPartition,
};

/// The offset to look up with ListOffsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset under `read_committed`.
    Latest,
    /// The record with the greatest timestamp.
    MaxTimestamp,
    /// The first offset on the leader's disk (KIP-405).
    EarliestLocal,
    /// The last offset in tiered storage (KIP-1005).
    LatestTiered,
    /// The first record with at least this timestamp, in Unix milliseconds.
    Timestamp(i64),
}

impl OffsetSpec {
    const fn to_wire(self) -> i64 {
        match self {
            OffsetSpec::Earliest => -2,
            OffsetSpec::Latest => -1,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::EarliestLocal => -4,
            OffsetSpec::LatestTiered => -5,
            OffsetSpec::Timestamp(timestamp) => timestamp,
        }
    }
}

/// `isolation.level`: which transactional records a consumer receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records below the high watermark.
    #[default]
    ReadUncommitted,
    /// Only non-transactional records and those of committed transactions.
    ReadCommitted,
}

impl IsolationLevel {
    pub(crate) const fn to_wire(self) -> i8 {
        match self {
            IsolationLevel::ReadUncommitted => 0,
            IsolationLevel::ReadCommitted => 1,
        }
    }
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; `None` if no record is at or after the requested timestamp.
    pub offset: Option<i64>,
    /// The record's timestamp, for lookups by timestamp.
    pub timestamp: Option<i64>,
    /// The leader epoch of the record.
    pub leader_epoch: Option<i32>,
}

type Results<T> = BTreeMap<TopicPartition, Result<T, PartitionError>>;

pub(crate) async fn list_offsets(
    cluster: &Cluster,
    wanted: BTreeMap<TopicPartition, OffsetSpec>,
    isolation: IsolationLevel,
    attempts: impl Into<Attempts>,
) -> Results<ListedOffset> {
    let build = |queries: &[PartitionQuery<OffsetSpec>], version: i16| {
        let topics = by_topic(queries.iter().map(|q| (q.partition.clone(), q)));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, query)| {
                let mut partition = ListOffsetsPartition::default()
                    .with_partition_index(index)
                    .with_timestamp(query.requested.to_wire());
                partition.current_leader_epoch = query.leader_epoch.unwrap_or(-1);
                partition
            });
            ListOffsetsTopic::default()
                .with_name(wire_name(&name))
                .with_partitions(partitions.collect())
        });
        let mut request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(topics.collect());
        if version >= 2 {
            request.isolation_level = isolation.to_wire();
        }
        request
    };
    let read = |response: ottla_wire::messages::ListOffsetsResponse| {
        let mut read = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let result = check(partition.error_code).map(|()| ListedOffset {
                    offset: (partition.offset >= 0).then_some(partition.offset),
                    timestamp: (partition.timestamp >= 0).then_some(partition.timestamp),
                    leader_epoch: (partition.leader_epoch >= 0).then_some(partition.leader_epoch),
                });
                let key = TopicPartition::new(&*topic.name.0, partition.partition_index);
                read.push((key, result));
            }
        }
        read
    };
    query_leaders(cluster, wanted, attempts, build, read).await
}

/// Resolves starting offsets, falling back to the log end if no record matches the timestamp. The
/// end is queried first, so that a record appended between the two requests is not skipped.
pub(crate) async fn find_beginnings(
    cluster: &Cluster,
    mut wanted: BTreeMap<TopicPartition, OffsetSpec>,
    isolation: IsolationLevel,
    attempts: Attempts,
) -> Results<ListedOffset> {
    let bounds = wanted.iter().map(|(partition, spec)| match spec {
        OffsetSpec::Earliest => (partition.clone(), OffsetSpec::Earliest),
        _ => (partition.clone(), OffsetSpec::Latest),
    });
    let mut results = list_offsets(cluster, bounds.collect(), isolation, attempts).await;
    wanted.retain(|partition, spec| {
        let is_bound = matches!(spec, OffsetSpec::Earliest | OffsetSpec::Latest);
        !is_bound && results.get(partition).is_some_and(Result::is_ok)
    });
    let mut found = list_offsets(cluster, wanted, isolation, attempts).await;
    found.retain(|_, found| !found.as_ref().is_ok_and(|found| found.offset.is_none()));
    results.extend(found);
    results
}

/// An OffsetForLeaderEpoch result: the largest epoch up to the requested epoch, and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochEnd {
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
}

pub(crate) async fn epoch_ends(
    cluster: &Cluster,
    epochs: BTreeMap<TopicPartition, i32>,
    attempts: impl Into<Attempts>,
) -> Results<EpochEnd> {
    let build = |queries: &[PartitionQuery<i32>], version: i16| {
        let topics = by_topic(queries.iter().map(|q| (q.partition.clone(), q)));
        let topics = topics.into_iter().map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, query)| {
                OffsetForLeaderPartition::default()
                    .with_partition(index)
                    .with_current_leader_epoch(query.leader_epoch.unwrap_or(-1))
                    .with_leader_epoch(query.requested)
            });
            OffsetForLeaderTopic::default()
                .with_topic(wire_name(&name))
                .with_partitions(partitions.collect())
        });
        let mut request = OffsetForLeaderEpochRequest::default().with_topics(topics.collect());
        if version >= 3 {
            request.replica_id = (-1).into(); // Replica id -1 identifies a consumer.
        }
        request
    };
    let read = |response: ottla_wire::messages::OffsetForLeaderEpochResponse| {
        let mut read = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let result = match code(partition.error_code) {
                    ErrorCode::None => Ok(EpochEnd {
                        epoch: partition.leader_epoch,
                        end_offset: partition.end_offset,
                    }),
                    error => Err(error),
                };
                let key = TopicPartition::new(&*topic.topic.0, partition.partition);
                read.push((key, result));
            }
        }
        read
    };
    query_leaders(cluster, epochs, attempts, build, read).await
}
