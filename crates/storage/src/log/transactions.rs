//! Queries of a log's transaction state (KIP-98).

use ottla_types::{Offset, ProducerEpoch, ProducerId};

use super::Log;
use crate::producers::ActiveProducer;

impl Log {
    /// Reports the high watermark to the log and returns the last stable offset: the first offset of
    /// the oldest transaction without a marker below the high watermark (T-8). The result lies
    /// between the log start offset and the high watermark.
    pub fn advance_last_stable_offset(&mut self, high_watermark: Offset) -> Offset {
        if self.producers_stale {
            return self.log_start_offset.min(high_watermark);
        }
        let first = self.producers.unstable.advance(high_watermark);
        first.map_or(high_watermark, |first| {
            first.max(self.log_start_offset).min(high_watermark)
        })
    }

    /// Returns the first offset of the partition's oldest open transaction.
    #[must_use]
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.producers.unstable.first_open()
    }

    /// Returns the producers that have an open transaction, oldest transaction first.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        self.producers.open_transactions()
    }

    /// Returns the state of one producer.
    #[must_use]
    pub fn producer(&self, producer_id: i64) -> Option<ActiveProducer> {
        self.producers.describe_one(producer_id)
    }

    /// Returns the same value as [`crate::LogReader::aborted_version`].
    #[must_use]
    pub fn aborted_version(&self) -> u64 {
        self.shared.aborted.version()
    }
}
