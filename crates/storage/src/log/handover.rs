//! Passes the producer state to a replica that starts after records which were deleted, or which are
//! only in the bucket (P-8).

use super::Log;
use crate::{producer_snapshot, txn_index::Manifest};

/// The most producers that are passed on, the most recently active first. About 15 MiB.
const PRODUCERS_MAX: usize = 100_000;

impl Log {
    /// Returns whether the log is empty and should get its leader's [`Log::producers_below_start`].
    pub fn needs_producers(&self) -> bool {
        !self.detached && self.lacks_producers_below == Some(self.log_end_offset())
    }

    /// Encodes what a replica cannot learn about the producers from the batches of this log.
    pub fn producers_below_start(&self) -> Vec<u8> {
        let mut producers = self.producers.below(self.log_start_offset);
        producers.bound(PRODUCERS_MAX);
        producer_snapshot::encode(&producers, &Manifest::default())
    }

    /// Takes over the result of [`Log::producers_below_start`] in a log that is empty at that start.
    /// The next flush stores it.
    pub fn adopt_producers(&mut self, encoded: &[u8]) {
        // Asking again would not help if the leader has nothing that this release can read.
        self.lacks_producers_below = None;
        if self.size_bytes() == 0
            && let Some((producers, _)) = producer_snapshot::decode(encoded)
        {
            self.producers = producers;
            self.queue_snapshot();
        }
    }
}
