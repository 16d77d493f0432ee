//! Fetches of whole batches, for programs that copy a log or read Kafka's metadata log.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use uuid::Uuid;

use ottla_records::batches;
use ottla_types::{BrokerId, TopicId};
use ottla_wire::{
    ErrorCode,
    messages::{
        FetchRequest, FetchSnapshotRequest,
        fetch_request::{FetchPartition, FetchTopic},
        fetch_response::{PartitionData, SnapshotId},
        fetch_snapshot_request::{self, PartitionSnapshot, TopicSnapshot},
    },
};

use super::{Admin, AdminError, check_item, replica_log::LAST_BY_NAME, route::missing_in_response};
use crate::{
    cluster::ConnectionKind,
    connection::Connection,
    error::check,
    leaders::wire_name,
    metadata::{Metadata, TopicPartition},
};

const METADATA_TOPIC: &str = "__cluster_metadata";
const METADATA_BYTES: i32 = 8 << 20;
/// A snapshot counts as corrupt if this many bytes of it contain no complete batch.
const SNAPSHOT_BATCH_BYTES_MAX: usize = 64 << 20;

/// The position from which to continue copying one partition.
#[derive(Clone, Debug)]
pub struct LogPosition {
    /// The partition on the source cluster.
    pub partition: TopicPartition,
    /// The topic's id, which prevents reading from a recreated topic of the same name.
    pub topic_id: Option<TopicId>,
    /// The next offset to fetch.
    pub offset: i64,
    /// The leader epoch of the last batch before `offset`, used to detect truncation (KIP-320).
    pub last_epoch: Option<i32>,
}

/// The size and duration of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// Maximum bytes for all partitions together. The first batch is returned even if it is larger.
    pub bytes: i32,
    /// Maximum bytes for one partition. The response's first batch is returned even if it is
    /// larger.
    pub partition_bytes: i32,
    /// How long the broker waits for a record.
    pub wait: Duration,
}

/// One partition's part of a fetch under `read_uncommitted`.
#[derive(Clone, Debug)]
pub struct FetchedLog {
    /// The leader's high watermark.
    pub high_watermark: i64,
    /// Batches as they are stored. The last one may be incomplete.
    pub batches: Bytes,
    /// Set if the leader's log has diverged from the caller's copy. The logs differ from this
    /// offset on, or from an earlier offset (KIP-320).
    pub diverges_at: Option<i64>,
}

impl Admin {
    /// Refreshes and returns the leaders of these topics.
    ///
    /// # Errors
    /// No broker responded.
    pub async fn refresh_leaders(
        &self,
        topics: impl IntoIterator<Item = Arc<str>>,
    ) -> Result<Arc<Metadata>, AdminError> {
        self.cluster.keep_topics(topics.into_iter().collect());
        self.cluster.refresh(self.deadline()).await?;
        Ok(self.cluster.metadata())
    }

    /// Sends one Fetch without retries, and returns a result for each position.
    ///
    /// # Errors
    /// The request failed, or the broker is older than Kafka 2.7 and cannot report a divergence.
    pub async fn fetch_logs(
        &self,
        broker: BrokerId,
        positions: &[LogPosition],
        limits: FetchLimits,
    ) -> Result<Vec<Result<FetchedLog, ErrorCode>>, AdminError> {
        let deadline = self.deadline() + limits.wait;
        let connection = self
            .cluster
            .connect(broker, ConnectionKind::Data, deadline)
            .await?;
        let has_ids = positions.iter().all(|position| position.topic_id.is_some());
        let cap = if has_ids { i16::MAX } else { LAST_BY_NAME };
        let version = connection.version_of::<FetchRequest>(cap)?;
        if version < LAST_BY_NAME {
            return Err(missing_in_response(
                "leader epochs: it is older than Kafka 2.7",
            ));
        }
        let request = request(positions, limits, -1, version);
        let response = connection.call(version, &request, deadline).await?;
        check_item(response.error_code, None)?;
        let mut rows = HashMap::new();
        for topic in &response.responses {
            let key = |index| (topic.topic.as_str(), topic.topic_id, index);
            rows.extend(
                topic
                    .partitions
                    .iter()
                    .map(|row| (key(row.partition_index), row)),
            );
        }
        let result = |position: &LogPosition| {
            let (name, id) = topic_key(position, version);
            // A throttled fetch gets a response without any partitions.
            let Some(row) = rows.get(&(name, id, position.partition.partition)) else {
                return Err(ErrorCode::ThrottlingQuotaExceeded);
            };
            check(row.error_code).map(|()| FetchedLog {
                high_watermark: row.high_watermark,
                batches: row.records.clone().unwrap_or_default(),
                diverges_at: Some(row.diverging_epoch.end_offset).filter(|offset| *offset >= 0),
            })
        };
        Ok(positions.iter().map(result).collect())
    }

    /// Passes each committed batch of Apache Kafka's metadata log to `visit`, starting with the
    /// batches of the latest snapshot. `address` is the controller listener of the active
    /// controller. The caller needs the CLUSTER_ACTION permission.
    ///
    /// # Errors
    /// The controller is not the active controller, rejects the request, or does not respond.
    pub async fn read_metadata_log(
        &self,
        address: &str,
        mut visit: impl FnMut(&[u8]) + Send,
    ) -> Result<(), AdminError> {
        let connection = self
            .cluster
            .connect_to(address, ConnectionKind::Data, self.deadline())
            .await?;
        let version = connection.version_of::<FetchRequest>(i16::MAX)?;
        let mut position = LogPosition {
            partition: TopicPartition::new(METADATA_TOPIC, 0),
            topic_id: TopicId::new(Uuid::from_u128(1)),
            offset: 0,
            last_epoch: Some(0),
        };
        let limits = FetchLimits {
            bytes: METADATA_BYTES,
            partition_bytes: METADATA_BYTES,
            wait: Duration::ZERO,
        };
        let mut epoch = 0;
        let mut end = i64::MAX;
        while position.offset < end {
            let request = request(std::slice::from_ref(&position), limits, epoch, version);
            let mut response = connection.call(version, &request, self.deadline()).await?;
            check_item(response.error_code, None)?;
            let row = response
                .responses
                .pop()
                .and_then(|mut topic| topic.partitions.pop());
            let row: PartitionData = row.ok_or_else(|| missing_in_response(METADATA_TOPIC))?;
            if row.current_leader.leader_epoch > epoch {
                epoch = row.current_leader.leader_epoch;
                continue;
            }
            check_item(row.error_code, None)?;
            let before = position.offset;
            if row.snapshot_id.end_offset > before {
                let id = row.snapshot_id;
                self.read_snapshot(&connection, epoch, &id, &mut visit)
                    .await?;
                position.offset = id.end_offset;
                position.last_epoch = Some(id.epoch);
                continue;
            }
            end = end.min(row.high_watermark);
            for (header, batch) in batches(&row.records.unwrap_or_default()).map_while(Result::ok) {
                if header.base_offset < end && header.next_offset().get() > position.offset {
                    position.offset = header.next_offset().get();
                    position.last_epoch = Some(header.partition_leader_epoch);
                    visit(batch);
                }
            }
            if end < 0 || (position.offset == before && before < end) {
                return Err(missing_in_response("the committed metadata"));
            }
        }
        Ok(())
    }

    async fn read_snapshot(
        &self,
        connection: &Connection,
        epoch: i32,
        id: &SnapshotId,
        visit: &mut (impl FnMut(&[u8]) + Send),
    ) -> Result<(), AdminError> {
        let version = connection.version_of::<FetchSnapshotRequest>(i16::MAX)?;
        let mut unread = BytesMut::new();
        let mut position = 0;
        loop {
            let id = fetch_snapshot_request::SnapshotId::default()
                .with_end_offset(id.end_offset)
                .with_epoch(id.epoch);
            let partition = PartitionSnapshot::default()
                .with_current_leader_epoch(epoch)
                .with_snapshot_id(id)
                .with_position(position);
            let topic = TopicSnapshot::default()
                .with_name(wire_name(METADATA_TOPIC))
                .with_partitions(vec![partition]);
            let request = FetchSnapshotRequest::default()
                .with_max_bytes(METADATA_BYTES)
                .with_topics(vec![topic]);
            let mut response = connection.call(version, &request, self.deadline()).await?;
            check_item(response.error_code, None)?;
            let row = response
                .topics
                .pop()
                .and_then(|mut topic| topic.partitions.pop());
            let row = row.ok_or_else(|| missing_in_response(METADATA_TOPIC))?;
            check_item(row.error_code, None)?;
            unread.extend_from_slice(&row.unaligned_records);
            position += i64::try_from(row.unaligned_records.len()).unwrap_or(0);
            let whole = batches(&unread).map_while(Result::ok).map(|batch| batch.1);
            let visited = whole.inspect(|batch| visit(batch)).map(<[u8]>::len).sum();
            drop(unread.split_to(visited));
            if position >= row.size && unread.is_empty() {
                return Ok(());
            }
            if row.unaligned_records.is_empty() || unread.len() >= SNAPSHOT_BATCH_BYTES_MAX {
                return Err(missing_in_response("a whole snapshot"));
            }
        }
    }
}

/// Returns the topic name and topic id fields for a Fetch of this `version`. Only one of the two
/// identifies the topic, and the other is empty.
fn topic_key(position: &LogPosition, version: i16) -> (&str, Uuid) {
    match position.topic_id.filter(|_| version > LAST_BY_NAME) {
        Some(id) => ("", id.uuid()),
        None => (&position.partition.topic, Uuid::nil()),
    }
}

/// Builds a Fetch request that lists the partitions in the order of `positions`. The order matters,
/// because the broker serves partitions in that order until the response is full.
fn request(
    positions: &[LogPosition],
    limits: FetchLimits,
    epoch: i32,
    version: i16,
) -> FetchRequest {
    let runs = positions.chunk_by(|a, b| a.partition.topic == b.partition.topic);
    let topics = runs.map(|run| {
        let partitions = run.iter().map(|position| {
            FetchPartition::default()
                .with_partition(position.partition.partition)
                .with_current_leader_epoch(epoch)
                .with_fetch_offset(position.offset)
                .with_last_fetched_epoch(position.last_epoch.unwrap_or(-1))
                .with_partition_max_bytes(limits.partition_bytes)
        });
        let (name, id) = topic_key(&run[0], version);
        FetchTopic::default()
            .with_topic(wire_name(name))
            .with_topic_id(id)
            .with_partitions(partitions.collect())
    });
    FetchRequest::default()
        .with_max_wait_ms(limits.wait.as_millis().try_into().unwrap_or(i32::MAX))
        .with_min_bytes(1)
        .with_max_bytes(limits.bytes)
        .with_topics(topics.collect())
}
