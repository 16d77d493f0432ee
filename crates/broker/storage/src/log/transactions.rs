//! Queries of a log's transaction state (KIP-98).

use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::Log;
use crate::producers::ActiveProducer;

impl Log {
    /// Reports the high watermark to the log and returns the last stable offset: the first offset of
    /// the oldest transaction without a marker below the high watermark (T-8). The result lies
    /// between the log start offset and the high watermark.
    pub fn advance_last_stable_offset(&mut self, high_watermark: Offset) -> Offset {
        if self.producers.is_stale() {
            return self.log_start_offset.min(high_watermark);
        }
        let first = self.producers.current.unstable.advance(high_watermark);
        first.map_or(high_watermark, |first| {
            first.max(self.log_start_offset).min(high_watermark)
        })
    }

    /// Returns whether the producer state matches the log. If not, no record is stable.
    pub fn has_producer_state(&self) -> bool {
        !self.producers.is_stale()
    }

    /// Returns the first offset of the partition's oldest open transaction.
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.producers.current.unstable.first_open()
    }

    /// Returns the producers that have an open transaction, oldest transaction first.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        self.producers.current.open_transactions()
    }

    /// Returns the state of one producer, without what was imported.
    pub fn producer(&self, producer_id: i64) -> Option<ActiveProducer> {
        let end = self.imported_end();
        self.producers.current.own(producer_id, end)?;
        let mut producer = self.producers.current.describe_one(producer_id)?;
        if producer
            .last_marker_offset
            .is_some_and(|marker| marker.get() < end)
        {
            producer.coordinator_epoch = None;
        }
        Some(producer)
    }

    /// Declares the batches up to this leader epoch as imported. Their producer ids may be another
    /// cluster's, so they make no new batch a duplicate and fence no producer (C-19).
    pub fn set_imported_epoch(&mut self, epoch: Option<LeaderEpoch>) {
        self.producers.set_imported_epoch(epoch);
    }

    /// Returns the offset after the last imported batch; zero for a log that was not imported.
    pub(super) fn imported_end(&self) -> i64 {
        self.producers
            .imported_end(&self.epochs, self.log_end_offset())
    }

    /// Returns the same value as [`crate::LogReader::aborted_version`].
    pub fn aborted_version(&self) -> u64 {
        self.shared.aborted.version()
    }
}
