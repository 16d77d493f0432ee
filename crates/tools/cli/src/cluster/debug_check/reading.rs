//! Reads one replica's offsets and batch summaries.

use ottla_client::{Admin, AdminError, BrokerId, ErrorCode, TopicPartition};
use ottla_invariants::{BatchFacts, CommittedRecords, RecordFacts, batch_facts};
use ottla_records::{batches, check_crc};

/// Maximum bytes per fetch request.
const PAGE_BYTES: i32 = 4 << 20;

/// A replica's offsets and batches, read over several requests.
pub(super) struct ReplicaSnapshot {
    pub(super) broker: BrokerId,
    pub(super) log_start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
    pub(super) log_end: i64,
    pub(super) batches: Vec<BatchFacts>,
    /// Record summaries; collected only for compacted topics.
    pub(super) records: Vec<RecordFacts>,
}

pub(super) enum ReadError {
    Damaged(String),
    Failed(AdminError),
}

impl From<AdminError> for ReadError {
    fn from(error: AdminError) -> ReadError {
        match error {
            AdminError::Rejected(rejection)
                if matches!(
                    rejection.code,
                    ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError
                ) =>
            {
                ReadError::Damaged(format!("cannot be read: {rejection}"))
            }
            error => ReadError::Failed(error),
        }
    }
}

/// Reads a replica's offsets. The log end offset is read last, so that concurrent appends cannot
/// make it appear below the high watermark.
pub(super) async fn read_offsets(
    admin: &Admin,
    partition: &TopicPartition,
    broker: BrokerId,
) -> Result<ReplicaSnapshot, ReadError> {
    let at = end(admin, partition, broker).await?;
    let found = admin.read_replica(partition, broker, at, 1).await?;
    Ok(ReplicaSnapshot {
        broker,
        log_start: found.log_start_offset,
        last_stable: found.last_stable_offset,
        high_watermark: found.high_watermark,
        log_end: end(admin, partition, broker).await?,
        batches: Vec::new(),
        records: Vec::new(),
    })
}

async fn end(
    admin: &Admin,
    partition: &TopicPartition,
    broker: BrokerId,
) -> Result<i64, AdminError> {
    let mut ends = admin.replica_end_offsets(partition, &[broker]).await;
    ends.remove(&broker)
        .unwrap_or(Err(AdminError::TimedOut(None)))
}

impl ReplicaSnapshot {
    /// Reads the replica's batches from offset `from` to its log end offset.
    pub(super) async fn fill(
        &mut self,
        admin: &Admin,
        partition: &TopicPartition,
        from: i64,
        is_compacted: bool,
    ) -> Result<(), ReadError> {
        let mut next = from.max(self.log_start);
        let mut records = CommittedRecords::default();
        while next < self.log_end {
            let page = admin
                .read_replica(partition, self.broker, next, PAGE_BYTES)
                .await?;
            let damaged = |error: &dyn std::fmt::Display| {
                ReadError::Damaged(format!("at offset {next} or later: {error}"))
            };
            for batch in batches(&page.records) {
                let (_, batch) = batch.map_err(|error| damaged(&error))?;
                if !check_crc(batch) {
                    return Err(damaged(&"the checksum is wrong"));
                }
            }
            batch_facts(&page.records, &mut self.batches).map_err(|error| damaged(&error))?;
            if is_compacted {
                records
                    .push(&page.records)
                    .map_err(|error| damaged(&error))?;
            }
            let reached = self.batches.last().map_or(next, |batch| batch.next);
            if reached <= next {
                // The log was truncated concurrently, so there is nothing more to read.
                break;
            }
            next = reached;
        }
        self.records = records.finish();
        Ok(())
    }
}
