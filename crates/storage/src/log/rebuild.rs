//! Rebuilds the producer state and the leader epoch cache from the batches (S-3).

use std::sync::Arc;

use ottla_records::end_transaction;
use ottla_types::{LeaderEpoch, Offset};

use super::Log;
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::files::read_small_file;
use crate::names;
use crate::producer_snapshot;
use crate::producers::Producers;
use crate::scan::{HeaderScan, LocatedBatch, SCAN_CHUNK, ScanError, read_batch};
use crate::segment::Segment;

/// Size limit for reading a control batch. A real one takes fewer than 100 bytes.
const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a producer snapshot. A larger file is treated as corrupt.
const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

#[cfg(test)]
impl Log {
    /// Returns the leader epochs and producer state from a full scan that ignores snapshots.
    pub(crate) fn rebuild_derived_state(&mut self) -> (EpochCache, Vec<crate::ActiveProducer>) {
        let kept = (
            std::mem::take(&mut self.snapshots),
            self.epochs.clone(),
            self.producers.clone(),
            self.epochs_version,
        );
        let unsnapshotted_bytes = self.unsnapshotted_bytes;
        self.rebuild_producers().expect("the log can be read");
        self.rebuild_epochs().expect("the log can be read");
        let rebuilt = (self.epochs.clone(), self.producers());
        (
            self.snapshots,
            self.epochs,
            self.producers,
            self.epochs_version,
        ) = kept;
        self.unsnapshotted_bytes = unsnapshotted_bytes;
        rebuilt
    }
}

impl Log {
    fn all_segments(&self) -> Vec<Arc<Segment>> {
        self.sealed
            .iter()
            .cloned()
            .chain([Arc::clone(&self.active.segment)])
            .collect()
    }

    /// Rebuilds the producer state from the newest valid snapshot and the batches after it.
    pub(super) fn rebuild_producers(&mut self) -> Result<(), LogError> {
        let end = self.log_end_offset();
        let mut from = self.first_base_offset();
        let mut producers = Producers::default();
        let mut kafka_snapshot = None;
        for offset in self.snapshots.range(..=end).rev().copied() {
            let read = |suffix| {
                let path = self.dir.join(names::segment_file(offset, suffix));
                read_small_file(&*self.state.files, &path, SNAPSHOT_BYTES_MAX)
                    .ok()
                    .flatten()
            };
            if let Some(found) = read(names::PRODUCERS).and_then(|b| producer_snapshot::decode(&b))
            {
                (producers, from) = (found, offset);
                break;
            }
            if kafka_snapshot.is_none() {
                kafka_snapshot =
                    read(names::SNAPSHOT).and_then(|b| producer_snapshot::decode_kafka(&b));
            }
        }
        self.producers = producers;
        self.unsnapshotted_bytes = 0;
        self.for_each_batch(from, |log, segment, found, start| {
            if let Some(epoch) = found.header.leader_epoch()
                && found.header.last_offset() >= log.log_start_offset
                && log.epochs.latest().is_none_or(|latest| latest < epoch)
            {
                let start = start.max(log.log_start_offset);
                log.assign_epoch(epoch, start);
            }
            log.replay(segment, found)
        })?;
        // Fall back to Kafka's `.snapshot` (one batch per producer) for producers that the replay
        // did not see.
        for (id, producer) in kafka_snapshot.iter().flat_map(Producers::iter) {
            if !self.producers.contains(id) {
                self.producers.insert(id, producer.clone());
            }
        }
        self.producers.bound(self.config.producer_ids_max);
        Ok(())
    }

    fn replay(&mut self, segment: &Segment, found: &LocatedBatch) -> Result<(), ScanError> {
        let header = &found.header;
        let marker = if header.producer_id >= 0 && header.attributes.is_control() {
            let batch = read_batch(&*segment.file, found, CONTROL_BYTES_MAX)?;
            batch.and_then(|batch| end_transaction(&batch).ok().flatten())
        } else {
            None
        };
        self.producers.apply(header, marker);
        // Enforce the limit during replay too: a log can contain any number of producer ids.
        self.producers.bound(self.config.producer_ids_max);
        self.unsnapshotted_bytes += header.size_bytes() as u64;
        Ok(())
    }

    /// Calls `visit` for every batch from offset `from` on. Its last argument is the start offset of
    /// the batch, or of the compaction gap before it.
    fn for_each_batch(
        &mut self,
        from: Offset,
        mut visit: impl FnMut(&mut Log, &Segment, &LocatedBatch, Offset) -> Result<(), ScanError>,
    ) -> Result<(), LogError> {
        for segment in self.all_segments() {
            let end = segment.end();
            if end.offset <= from || end.position == 0 {
                continue;
            }
            let mut at = from.max(segment.base_offset);
            let first = self.check_scan(segment.find(from), &segment, at)?;
            let Some(first) = first else { continue };
            let mut scan =
                HeaderScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
            while let Some(found) = self.check_scan(scan.next(), &segment, at)? {
                let result = visit(self, &segment, &found, at.min(found.header.first_offset()));
                self.check_scan(result, &segment, found.header.first_offset())?;
                at = found.header.next_offset();
            }
        }
        Ok(())
    }

    /// Rebuilds the leader epoch cache from all batch headers.
    pub(super) fn rebuild_epochs(&mut self) -> Result<(), LogError> {
        self.epochs.clear();
        self.epochs_version += 1;
        self.for_each_batch(self.log_start_offset, |log, _, found, start| {
            if let Some(epoch) = found.header.leader_epoch() {
                let start = start.max(log.log_start_offset);
                log.epochs.assign(epoch, start);
            }
            Ok(())
        })
    }

    /// Returns whether the leader epoch cache matches the batches. Epochs never decrease, so it is
    /// enough to check both ends of the log and both sides of each epoch boundary.
    pub(super) fn epochs_match_log(&self) -> Result<bool, LogError> {
        let (start, end) = (self.log_start_offset, self.log_end_offset());
        if start >= end {
            return Ok(true);
        }
        let at = |offset: Offset| self.batch_epoch(offset);
        let listed = |cache: &EpochCache, offset| cache.epoch_at(offset);
        let mut offsets = vec![start, Offset::saturating(end.get() - 1)];
        for entry in self.epochs.entries() {
            offsets.push(entry.start_offset);
            if entry.start_offset > start {
                offsets.push(Offset::saturating(entry.start_offset.get() - 1));
            }
        }
        for offset in offsets {
            if offset < end && at(offset)? != listed(&self.epochs, offset) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the leader epoch of the batch that contains `offset`.
    fn batch_epoch(&self, offset: Offset) -> Result<Option<LeaderEpoch>, LogError> {
        for segment in self.all_segments() {
            if segment.end().offset > offset
                && let Some(found) = self.check_scan(segment.find(offset), &segment, offset)?
            {
                return Ok(found.header.leader_epoch());
            }
        }
        Ok(None)
    }
}
