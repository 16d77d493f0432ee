//! The properties of a stored batch that the invariants check.

use ottla_records::{BatchError, BatchHeader, batches};

/// The identity of a batch in a log. Equal values mean identical batches, because the CRC covers
/// the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchFacts {
    pub base: i64,
    /// The offset after the batch's last record.
    pub next: i64,
    pub leader_epoch: i32,
    /// The batch CRC, which does not cover the base offset and leader epoch.
    pub crc: u32,
    /// The producer id; negative for a non-idempotent producer.
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The base sequence number; negative if there is none.
    pub sequence: i32,
}

impl BatchFacts {
    pub fn of(header: &BatchHeader) -> BatchFacts {
        BatchFacts {
            base: header.base_offset,
            next: header.next_offset().get(),
            leader_epoch: header.partition_leader_epoch,
            crc: header.crc,
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            sequence: header.base_sequence,
        }
    }

    /// Returns whether the two batches are equal in all header fields that compaction preserves.
    pub fn has_header_of(&self, other: &BatchFacts) -> bool {
        *self
            == BatchFacts {
                crc: self.crc,
                ..*other
            }
    }

    /// Returns the number of records the batch had before any compaction.
    pub fn count(&self) -> i64 {
        self.next - self.base
    }
}

/// Parses the batches in `bytes` and appends their identities to `into`.
///
/// # Errors
/// A batch is truncated or has an invalid header. The batches before it have been appended.
pub fn batch_facts(bytes: &[u8], into: &mut Vec<BatchFacts>) -> Result<(), BatchError> {
    for batch in batches(bytes) {
        let (header, _) = batch?;
        into.push(BatchFacts::of(&header));
    }
    Ok(())
}
