//! Passes the producer state to a replica that starts after records which were deleted, or which are
//! only in the bucket (P-8).

use super::Log;
use crate::{derived::PendingSnapshot, error::LogError, producer_snapshot, txn_index::Manifest};

/// The most producers that are passed on, the most recently active first. About 15 MiB.
const PRODUCERS_MAX: usize = 100_000;

impl Log {
    /// Returns whether the log is empty and should get its leader's [`Log::producers_below_start`].
    pub fn needs_producers(&self) -> bool {
        !self.detached && self.producers.is_missing_below(self.log_end_offset())
    }

    /// Returns whether a producer that looks new may have written batches of which this log has no trace.
    pub fn may_have_lost_producer(&self, producer_id: i64) -> bool {
        self.producers.current.forgotten.has_unknown_ids() && !self.knows_producer(producer_id)
    }

    /// Encodes what a replica cannot learn about the producers from the batches of this log.
    pub fn producers_below_start(&self) -> Vec<u8> {
        let mut producers = self.producers.current.below(self.log_start_offset);
        producers.bound(PRODUCERS_MAX);
        producer_snapshot::encode(&producers, &Manifest::default())
    }

    /// Takes over the result of [`Log::producers_below_start`] in a log that is empty at that start.
    /// It is durable on return, because the replica may join the ISR without another flush.
    ///
    /// # Errors
    /// The snapshot cannot be written. The log then still needs the state.
    pub fn adopt_producers(&mut self, encoded: &[u8]) -> Result<(), LogError> {
        if self.size_bytes() == 0
            && let Some((producers, _)) = producer_snapshot::decode(encoded)
        {
            let offset = self.log_end_offset();
            let snapshot = PendingSnapshot {
                offset,
                producers,
                is_rewrite: false,
            };
            // Even a failure may leave a file, which a truncation must remove.
            self.producers.add_snapshot(offset);
            self.derived
                .write_snapshot(&self.shared, self.generation, &snapshot)?;
            self.state.sync_dir(&self.dir)?;
            self.producers.current = snapshot.producers;
            self.on_snapshot_durable(offset)?;
        }
        // Asking again would not help if the leader has nothing that this release can read.
        self.producers.clear_missing();
        Ok(())
    }
}
