//! Partitions: offsets, deleting records, elections, reassignments, producers.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use ottla_types::{BrokerId, ProducerId};
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterPartitionReassignmentsRequest, DeleteRecordsRequest, DeleteRecordsResponse,
        DescribeProducersRequest, DescribeProducersResponse, ElectLeadersRequest,
        ListPartitionReassignmentsRequest,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        describe_producers_request::TopicRequest,
        elect_leaders_request::TopicPartitions,
    },
};

use super::{
    Admin, AdminError, BrokerError, check_item,
    route::{RetryPolicy, check_response, missing_in_response},
};
use crate::{
    error::{check, code},
    leaders::{PartitionQuery, by_topic, query_leaders, wire_name},
    metadata::TopicPartition,
    offsets::{self, IsolationLevel, ListedOffset, OffsetSpec},
};

/// The kind of leader election to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Elect the first assigned replica, if it is in sync.
    Preferred,
    /// Elect any live replica if none is in sync. Records may be lost.
    Unclean,
}

/// An ongoing partition reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The current replicas, including those being added or removed.
    pub replicas: Vec<BrokerId>,
    /// The replicas being added.
    pub adding: Vec<BrokerId>,
    /// The replicas being removed.
    pub removing: Vec<BrokerId>,
}

/// The state of a producer on a partition leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: i32,
    /// The last sequence number; `None` if no records were written in this epoch.
    pub last_sequence: Option<i32>,
    /// Timestamp of the producer's last batch, in Unix milliseconds.
    pub last_timestamp: i64,
    /// Coordinator epoch of the producer's last transaction marker.
    pub coordinator_epoch: Option<i32>,
    /// First offset of the producer's open transaction.
    pub transaction_start_offset: Option<i64>,
}

type PerPartition<T> = BTreeMap<TopicPartition, Result<T, AdminError>>;

impl Admin {
    /// Looks up the earliest, latest or timestamp-based offset of each partition.
    pub async fn list_offsets(
        &self,
        wanted: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> PerPartition<ListedOffset> {
        let results = offsets::list_offsets(&self.cluster, wanted, isolation, self.deadline());
        translate(results.await)
    }

    /// Returns, for each partition, the offset at which the given leader epoch ends in the leader's
    /// log. The offset is -1 if the log has neither that epoch nor a later epoch (KIP-101).
    pub async fn epoch_end_offsets(
        &self,
        epochs: BTreeMap<TopicPartition, i32>,
    ) -> PerPartition<i64> {
        let ends = offsets::epoch_ends(&self.cluster, epochs, self.deadline()).await;
        let offsets = ends
            .into_iter()
            .map(|(partition, end)| (partition, end.map(|end| end.end_offset)));
        translate(offsets.collect())
    }

    /// Deletes the records below each offset (`None` means the current end), and returns the new
    /// log start offsets.
    pub async fn delete_records(
        &self,
        before: BTreeMap<TopicPartition, Option<i64>>,
    ) -> PerPartition<i64> {
        let deadline = self.deadline();
        // Resolve the end offsets once. Retrying with offset -1 would also delete newer records.
        let (ends, mut results) = self.resolve_end_offsets(&before).await;
        let resolved: BTreeSet<TopicPartition> = ends.keys().cloned().collect();
        let known = before.into_iter();
        let known = known.filter_map(|(partition, offset)| Some((partition, offset?)));
        let below = known.chain(ends).collect();
        let timeout_ms = self.timeout_ms();
        let build = |queries: &[PartitionQuery<i64>], _version: i16| {
            delete_request(queries).with_timeout_ms(timeout_ms)
        };
        let read = |response: DeleteRecordsResponse| {
            let mut read = Vec::new();
            for topic in response.topics {
                for row in topic.partitions {
                    let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
                    let result = match check(row.error_code) {
                        // A new leader's high watermark may still lag, so make the error retriable.
                        Err(ErrorCode::OffsetOutOfRange) if resolved.contains(&partition) => {
                            Err(ErrorCode::OffsetNotAvailable)
                        }
                        checked => checked.map(|()| row.low_watermark),
                    };
                    read.push((partition, result));
                }
            }
            read
        };
        let deleted = query_leaders(&self.cluster, below, deadline, build, read).await;
        results.extend(translate(deleted));
        results
    }

    /// Looks up the end offsets of the partitions that have no explicit offset, and returns them
    /// with the failures. Uses at most half of the timeout, leaving the rest for the deletion.
    async fn resolve_end_offsets(
        &self,
        before: &BTreeMap<TopicPartition, Option<i64>>,
    ) -> (BTreeMap<TopicPartition, i64>, PerPartition<i64>) {
        let all = before.iter().filter(|(_, offset)| offset.is_none());
        let wanted = all.map(|(partition, _)| (partition.clone(), OffsetSpec::Latest));
        let isolation = IsolationLevel::ReadUncommitted;
        let deadline = Instant::now() + self.timeout / 2;
        let listed = offsets::list_offsets(&self.cluster, wanted.collect(), isolation, deadline);
        let mut ends = BTreeMap::new();
        let mut failed = BTreeMap::new();
        for (partition, found) in translate(listed.await) {
            let missing = || missing_in_response(&format!("the end of {partition}"));
            match found.and_then(|found| found.offset.ok_or_else(missing)) {
                Ok(end) => {
                    ends.insert(partition, end);
                }
                Err(error) => {
                    failed.insert(partition, Err(error));
                }
            }
        }
        (ends, failed)
    }

    /// Returns the active producers of each partition.
    pub async fn describe_producers(
        &self,
        partitions: &[TopicPartition],
    ) -> PerPartition<Vec<ProducerState>> {
        let build = |queries: &[PartitionQuery<()>], _version: i16| {
            let rows = queries.iter().map(|q| (q.partition.clone(), ()));
            let topics = by_topic(rows).into_iter().map(|(name, rows)| {
                TopicRequest::default()
                    .with_name(wire_name(&name))
                    .with_partition_indexes(rows.into_iter().map(|(index, ())| index).collect())
            });
            DescribeProducersRequest::default().with_topics(topics.collect())
        };
        let wanted = partitions
            .iter()
            .map(|partition| (partition.clone(), ()))
            .collect();
        translate(query_leaders(&self.cluster, wanted, self.deadline(), build, producers).await)
    }

    /// Elects leaders for `partitions`, or for all partitions if `None`. A partition that needs no
    /// election returns `ELECTION_NOT_NEEDED`, or is omitted in the `None` case.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), BrokerError>>, AdminError> {
        let build = |_version: i16| {
            let topics = partitions.map(|all| {
                let topics = by_topic(all.iter().map(|partition| (partition.clone(), ())));
                let rows = topics.into_iter().map(|(name, rows)| {
                    TopicPartitions::default()
                        .with_topic(wire_name(&name))
                        .with_partitions(rows.into_iter().map(|(index, ())| index).collect())
                });
                rows.collect()
            });
            // Version 0 has only preferred elections, so it fails to encode an unclean one.
            let election_type = match election {
                ElectionType::Preferred => 0,
                ElectionType::Unclean => 1,
            };
            ElectLeadersRequest::default()
                .with_election_type(election_type)
                .with_topic_partitions(topics)
                .with_timeout_ms(self.timeout_ms())
        };
        let error_of =
            |response: &ottla_wire::messages::ElectLeadersResponse| code(response.error_code);
        let response = self
            .send_to_any(RetryPolicy::Always, build, error_of)
            .await?;
        let mut results = BTreeMap::new();
        for topic in &response.replica_election_results {
            for row in &topic.partition_result {
                let partition = TopicPartition::new(&*topic.topic.0, row.partition_id);
                results.insert(
                    partition,
                    check_item(row.error_code, row.error_message.as_ref()),
                );
            }
        }
        Ok(results)
    }

    /// Reassigns partitions to the given replicas. `None` cancels a reassignment.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn alter_reassignments(
        &self,
        moves: &BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), BrokerError>>, AdminError> {
        let build = |_version: i16| {
            let topics = by_topic(moves.iter().map(|(partition, to)| (partition.clone(), to)));
            let topics = topics.into_iter().map(|(name, rows)| {
                let rows = rows.into_iter().map(|(index, replicas)| {
                    let replicas = replicas.as_ref().map(|replicas| {
                        replicas.iter().map(|broker| broker.get().into()).collect()
                    });
                    ReassignablePartition::default()
                        .with_partition_index(index)
                        .with_replicas(replicas)
                });
                ReassignableTopic::default()
                    .with_name(wire_name(&name))
                    .with_partitions(rows.collect())
            });
            AlterPartitionReassignmentsRequest::default()
                .with_timeout_ms(self.timeout_ms())
                .with_topics(topics.collect())
        };
        let error_of = |response: &ottla_wire::messages::AlterPartitionReassignmentsResponse| {
            match code(response.error_code) {
                ErrorCode::NotController => ErrorCode::NotController,
                _ => ErrorCode::None, // Other errors are returned below, with their message.
            }
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, error_of)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let mut results = BTreeMap::new();
        for topic in &response.responses {
            for row in &topic.partitions {
                let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
                results.insert(
                    partition,
                    check_item(row.error_code, row.error_message.as_ref()),
                );
            }
        }
        Ok(results)
    }

    /// Lists the ongoing partition reassignments.
    ///
    /// # Errors
    /// The request failed.
    pub async fn list_reassignments(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Reassignment>, AdminError> {
        let build = |_version: i16| {
            ListPartitionReassignmentsRequest::default()
                .with_timeout_ms(self.timeout_ms())
                .with_topics(None)
        };
        let response = self
            .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
            .await?;
        check_response(response.error_code, response.error_message.as_ref())?;
        let ids = |nodes: &[ottla_wire::messages::BrokerId]| -> Vec<BrokerId> {
            nodes.iter().map(|node| BrokerId(node.0)).collect()
        };
        let mut moving = BTreeMap::new();
        for topic in &response.topics {
            for row in &topic.partitions {
                let reassignment = Reassignment {
                    replicas: ids(&row.replicas),
                    adding: ids(&row.adding_replicas),
                    removing: ids(&row.removing_replicas),
                };
                let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
                moving.insert(partition, reassignment);
            }
        }
        Ok(moving)
    }
}

fn delete_request(queries: &[PartitionQuery<i64>]) -> DeleteRecordsRequest {
    let rows = queries.iter().map(|q| (q.partition.clone(), q.requested));
    let topics = by_topic(rows).into_iter().map(|(name, rows)| {
        let rows = rows.into_iter().map(|(index, offset)| {
            DeleteRecordsPartition::default()
                .with_partition_index(index)
                .with_offset(offset)
        });
        DeleteRecordsTopic::default()
            .with_name(wire_name(&name))
            .with_partitions(rows.collect())
    });
    DeleteRecordsRequest::default().with_topics(topics.collect())
}

fn producers(
    response: DescribeProducersResponse,
) -> Vec<(TopicPartition, Result<Vec<ProducerState>, ErrorCode>)> {
    let mut read = Vec::new();
    for topic in response.topics {
        for row in topic.partitions {
            let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
            let states = row.active_producers.iter().map(|state| ProducerState {
                producer_id: ProducerId(state.producer_id.0),
                producer_epoch: state.producer_epoch,
                last_sequence: (state.last_sequence >= 0).then_some(state.last_sequence),
                last_timestamp: state.last_timestamp,
                coordinator_epoch: Some(state.coordinator_epoch).filter(|epoch| *epoch >= 0),
                transaction_start_offset: (state.current_txn_start_offset >= 0)
                    .then_some(state.current_txn_start_offset),
            });
            read.push((partition, check(row.error_code).map(|()| states.collect())));
        }
    }
    read
}

fn translate<T>(
    results: BTreeMap<TopicPartition, Result<T, crate::leaders::PartitionError>>,
) -> PerPartition<T> {
    let rows = results
        .into_iter()
        .map(|(partition, result)| (partition, result.map_err(AdminError::from)));
    rows.collect()
}
