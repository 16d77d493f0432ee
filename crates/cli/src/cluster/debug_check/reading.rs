//! What one replica says of itself: its marks, and a fact for each batch.

use ottla_client::{Admin, AdminError, BrokerId, ErrorCode, TopicPartition};
use ottla_invariants::{BatchFacts, RecordFacts, batch_facts, record_facts};
use ottla_records::{batches, check_crc};

/// Bytes asked for at a time.
const PAGE_BYTES: i32 = 4 << 20;

/// A replica at about one moment.
pub(super) struct Read {
    pub(super) broker: BrokerId,
    pub(super) log_start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
    pub(super) log_end: i64,
    pub(super) batches: Vec<BatchFacts>,
    /// Filled only for a compacted topic.
    pub(super) records: Vec<RecordFacts>,
}

/// Why there is nothing to compare.
pub(super) enum NotRead {
    /// It is not what was written.
    Damaged(String),
    /// The broker does not tell, or not now.
    Failed(AdminError),
}

impl From<AdminError> for NotRead {
    fn from(error: AdminError) -> NotRead {
        match error {
            AdminError::Refused(refusal)
                if matches!(
                    refusal.code,
                    ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError
                ) =>
            {
                NotRead::Damaged(format!("cannot be read: {refusal}"))
            }
            error => NotRead::Failed(error),
        }
    }
}

/// The marks first, the log's end after them: it can only have grown meanwhile.
pub(super) async fn marks(
    admin: &Admin,
    partition: &TopicPartition,
    broker: BrokerId,
) -> Result<Read, NotRead> {
    let at = end(admin, partition, broker).await?;
    let found = admin.read_replica(partition, broker, at, 1).await?;
    Ok(Read {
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
        .unwrap_or(Err(AdminError::NotInTime(None)))
}

impl Read {
    /// Reads the batches from an offset up to the log's end.
    pub(super) async fn fill(
        &mut self,
        admin: &Admin,
        partition: &TopicPartition,
        from: i64,
        is_compacted: bool,
    ) -> Result<(), NotRead> {
        let mut next = from.max(self.log_start);
        while next < self.log_end {
            let page = admin
                .read_replica(partition, self.broker, next, PAGE_BYTES)
                .await?;
            let damaged = |error: &dyn std::fmt::Display| {
                NotRead::Damaged(format!("at offset {next} or later: {error}"))
            };
            for batch in batches(&page.records) {
                let (_, batch) = batch.map_err(|error| damaged(&error))?;
                if !check_crc(batch) {
                    return Err(damaged(&"the checksum is wrong"));
                }
            }
            batch_facts(&page.records, &mut self.batches).map_err(|error| damaged(&error))?;
            if is_compacted {
                record_facts(&page.records, &mut self.records).map_err(|error| damaged(&error))?;
            }
            let reached = self.batches.last().map_or(next, |batch| batch.next);
            if reached <= next {
                // It was cut meanwhile: the next look tells more.
                break;
            }
            next = reached;
        }
        Ok(())
    }
}
