//! Admin calls for eligible leader replicas and each replica's log end offset.

use std::collections::BTreeMap;

use futures::future::join_all;

use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeTopicPartitionsRequest, ListOffsetsRequest,
        describe_topic_partitions_request::{Cursor, TopicRequest},
        describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition,
        list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    },
};

use super::{
    Admin, AdminError, check_item,
    route::{RetryPolicy, check_response, missing_in_response},
};
use crate::{leaders::wire_name, metadata::TopicPartition};

/// Kafka's debugging replica id, which lets a client read from any replica up to its log end
/// offset.
pub(super) const DEBUGGING_REPLICA_ID: i32 = -2;
/// Partitions requested per DescribeTopicPartitions page. Brokers may return fewer.
const PAGE: i32 = 2000;

/// A partition's leader and replica sets, including eligible leader replicas (KIP-966).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition leader, if any.
    pub leader: Option<BrokerId>,
    /// The current leader epoch.
    pub leader_epoch: Option<i32>,
    /// The assigned replicas.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Replicas outside the ISR that are guaranteed to have every committed record.
    pub eligible_leader_replicas: Vec<BrokerId>,
    /// Former eligible leader replicas that lost their eligibility in an unclean shutdown.
    pub last_known_elr: Vec<BrokerId>,
    /// Replicas on a failed log directory or an offline broker.
    pub offline_replicas: Vec<BrokerId>,
}

impl Admin {
    /// Describes all partitions of `topics`, following the response's pagination.
    ///
    /// # Errors
    /// The request failed, or a topic is unknown or returned another error.
    pub async fn describe_partitions(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<TopicPartition, PartitionDescription>, AdminError> {
        let mut partitions = BTreeMap::new();
        let mut cursor: Option<Cursor> = None;
        loop {
            let build = |_version: i16| {
                let topics = topics
                    .iter()
                    .map(|name| TopicRequest::default().with_name(wire_name(name)));
                DescribeTopicPartitionsRequest::default()
                    .with_topics(topics.collect())
                    .with_response_partition_limit(PAGE)
                    .with_cursor(cursor.clone())
            };
            let response = self
                .send_to_any(RetryPolicy::Always, build, |_| ErrorCode::None)
                .await?;
            let before = partitions.len();
            for topic in &response.topics {
                check_response(topic.error_code, None)?;
                let name = topic.name.as_ref().map(|name| name.0.as_str());
                for row in &topic.partitions {
                    let partition =
                        TopicPartition::new(name.unwrap_or_default(), row.partition_index);
                    partitions.insert(partition, described(row));
                }
            }
            let Some(next) = response.next_cursor else {
                return Ok(partitions);
            };
            if partitions.len() == before {
                return Err(missing_in_response("any new partition despite its cursor"));
            }
            cursor = Some(
                Cursor::default()
                    .with_topic_name(next.topic_name)
                    .with_partition_index(next.partition_index),
            );
        }
    }

    /// Queries each replica for its own log end offset. A broker that only serves ListOffsets as
    /// the leader returns an error.
    pub async fn replica_end_offsets(
        &self,
        partition: &TopicPartition,
        replicas: &[BrokerId],
    ) -> BTreeMap<BrokerId, Result<i64, AdminError>> {
        let calls = replicas.iter().map(|broker| async move {
            let end = self.replica_end_offset(partition, *broker).await;
            (*broker, end)
        });
        join_all(calls).await.into_iter().collect()
    }

    async fn replica_end_offset(
        &self,
        partition: &TopicPartition,
        broker: BrokerId,
    ) -> Result<i64, AdminError> {
        let build = |_version: i16| {
            let row = ListOffsetsPartition::default()
                .with_partition_index(partition.partition)
                .with_current_leader_epoch(-1)
                .with_timestamp(-1);
            let topic = ListOffsetsTopic::default()
                .with_name(wire_name(&partition.topic))
                .with_partitions(vec![row]);
            ListOffsetsRequest::default()
                .with_replica_id(DEBUGGING_REPLICA_ID.into())
                .with_topics(vec![topic])
        };
        let response = self.send_to_broker(broker, build).await?;
        let row = response
            .topics
            .first()
            .and_then(|topic| topic.partitions.first())
            .ok_or_else(|| missing_in_response(&partition.to_string()))?;
        check_item(row.error_code, None)?;
        Ok(row.offset)
    }
}

fn described(row: &DescribeTopicPartitionsResponsePartition) -> PartitionDescription {
    let ids = |nodes: &[ottla_wire::messages::BrokerId]| -> Vec<BrokerId> {
        nodes.iter().map(|node| BrokerId(node.0)).collect()
    };
    let optional = |nodes: &Option<Vec<ottla_wire::messages::BrokerId>>| {
        nodes.as_deref().map(ids).unwrap_or_default()
    };
    PartitionDescription {
        leader: BrokerId::new(row.leader_id.0),
        leader_epoch: (row.leader_epoch >= 0).then_some(row.leader_epoch),
        replicas: ids(&row.replica_nodes),
        isr: ids(&row.isr_nodes),
        eligible_leader_replicas: optional(&row.eligible_leader_replicas),
        last_known_elr: optional(&row.last_known_elr),
        offline_replicas: ids(&row.offline_replicas),
    }
}
