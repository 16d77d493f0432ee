//! Reads the log of a specific replica, leader or follower, including uncommitted records.

use bytes::Bytes;

use ottla_types::BrokerId;
use ottla_wire::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};

use super::{
    Admin, AdminError, check_item, replicas::DEBUGGING_REPLICA_ID, route::missing_in_response,
};
use crate::{cluster::ConnectionKind, leaders::wire_name, metadata::TopicPartition};

/// The last Fetch and Produce version that identifies topics by name.
pub(super) const LAST_BY_NAME: i16 = 12;

/// Records fetched from one replica, with the replica's offsets at the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLog {
    /// First offset still readable.
    pub log_start_offset: i64,
    /// The replica's last stable offset.
    pub last_stable_offset: i64,
    /// First offset that this replica does not know to be committed.
    pub high_watermark: i64,
    /// Complete batches, starting with the one that contains the requested offset. Empty at the log
    /// end.
    pub records: Bytes,
}

impl Admin {
    /// Fetches up to about `bytes_max` from one replica, starting at `offset`.
    ///
    /// # Errors
    /// The broker does not host the replica, cannot read it, or did not respond in time.
    pub async fn read_replica(
        &self,
        partition: &TopicPartition,
        broker: BrokerId,
        offset: i64,
        bytes_max: i32,
    ) -> Result<ReplicaLog, AdminError> {
        let build = |_version: i16| {
            fetch_request(partition, offset, bytes_max).with_replica_id(DEBUGGING_REPLICA_ID.into())
        };
        let deadline = self.deadline();
        self.brokers(deadline).await?;
        let response = self
            .cluster
            .call_capped(
                broker,
                ConnectionKind::Control,
                LAST_BY_NAME,
                deadline,
                build,
            )
            .await?;
        check_item(response.error_code, None)?;
        let topic = response.responses.into_iter().next();
        let row = topic.and_then(|topic| topic.partitions.into_iter().next());
        let row = row.ok_or_else(|| missing_in_response(&partition.to_string()))?;
        check_item(row.error_code, None)?;
        Ok(ReplicaLog {
            log_start_offset: row.log_start_offset,
            last_stable_offset: row.last_stable_offset,
            high_watermark: row.high_watermark,
            records: row.records.unwrap_or_default(),
        })
    }
}

/// Builds a consumer's Fetch request for one partition, without a session or a wait.
pub(super) fn fetch_request(
    partition: &TopicPartition,
    offset: i64,
    bytes_max: i32,
) -> FetchRequest {
    let mut row = FetchPartition::default()
        .with_partition(partition.partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(bytes_max);
    row.log_start_offset = -1;
    row.last_fetched_epoch = -1;
    row.current_leader_epoch = -1;
    let topic = FetchTopic::default()
        .with_topic(wire_name(&partition.topic))
        .with_partitions(vec![row]);
    let mut request = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(0)
        .with_min_bytes(0)
        .with_max_bytes(bytes_max)
        .with_topics(vec![topic]);
    request.session_id = 0;
    request.session_epoch = -1;
    request
}
