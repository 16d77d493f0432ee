//! One stored batch, as far as invariants speak of it.

use ottla_records::{BatchError, BatchHeader, batches};

/// A batch in a log. Two batches are the same where all of this is: the checksum covers the records
/// and their producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchFacts {
    /// Offset of its first record.
    pub base: i64,
    /// The offset after its last record.
    pub next: i64,
    /// The epoch of the leader that took it in.
    pub leader_epoch: i32,
    /// Over everything but offset and leader epoch.
    pub crc: u32,
    /// Who produced it; negative for nobody in particular.
    pub producer_id: i64,
    /// Its producer's epoch.
    pub producer_epoch: i16,
    /// Number of its first record among those of its producer; negative for none.
    pub sequence: i32,
}

impl BatchFacts {
    /// The facts in a batch's header.
    #[must_use]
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

    /// Whether both are equal in everything that compaction preserves.
    #[must_use]
    pub fn has_header_of(&self, other: &BatchFacts) -> bool {
        *self
            == BatchFacts {
                crc: self.crc,
                ..*other
            }
    }

    /// How many records it held when it was appended.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.next - self.base
    }
}

/// The batches of some bytes of a log.
///
/// # Errors
/// Some batch does not parse.
pub fn batch_facts(bytes: &[u8], into: &mut Vec<BatchFacts>) -> Result<(), BatchError> {
    for batch in batches(bytes) {
        let (header, _) = batch?;
        into.push(BatchFacts::of(&header));
    }
    Ok(())
}
