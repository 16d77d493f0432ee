//! A partition log and its single writer.
//!
//! Each part of the log's state has its own type, which does not depend on [`Log`]. This file has
//! the queries and the access to producer state. The modules `append`, `journal_sync`, `flush`,
//! `truncate` and `cleanup` coordinate changes that involve several parts, and `open` assembles the
//! parts.
//!
//! # Invariants
//! * `log_start_offset <= flushed_offset <= log_end_offset`, except that the log start offset may
//!   advance past unflushed data.
//! * Only the newest segment is written. The segments cover every offset from the log start offset
//!   on, unless the log reports damage (guarantee `corruption-detected`).
//! * Opening or truncating a log starts a new log generation. Flush completions from another
//!   generation are ignored (guarantee `acked-means-replicated`).

use std::{path::Path, sync::Arc};

use self::{
    compact::CleaningPlanner, epochs::LeaderEpochs, flush_state::FlushState,
    journaling::Journaling, page_cache::PageCursor, producer_state::ProducerState,
    rebuild::Rebuild, segments::Segments, start_file::LogStart, view::LogView,
};

use ottla_records::BatchHeader;
use ottla_types::{
    LeaderEpoch, LogGeneration, MonotonicMs, Offset, PartitionId, ProducerEpoch, ProducerId,
    TimeBounds,
};

use crate::{
    config::LogConfig,
    derived::{DerivedFiles, PendingSnapshot, producer_snapshot},
    dir_state::check_partition_read,
    epoch_cache::{EpochCache, EpochEnd},
    error::{DiskError, LogError},
    partition_dir::PartitionDir,
    producers::{ActiveProducer, SequenceVerdict},
    reader::{Damage, LogReader, Shared},
};

mod append;
mod cleanup;
mod compact;
mod dir_sync;
mod epochs;
mod flush;
mod flush_state;
mod journal_sync;
mod journaling;
mod marks_file;
mod open;
mod page_cache;
mod prepare;
mod producer_state;
mod rebuild;
mod retention;
mod segments;
mod start_file;
mod truncate;
mod view;

pub use append::Appended;
pub use flush::{FlushDone, FlushJob};
pub(crate) use journal_sync::Route;
pub use journal_sync::{JournalSyncDone, JournalSyncRequest};
pub use open::Recovery;
pub(crate) use open::{OpenLog, Origin};
pub use page_cache::OldPages;
pub use retention::{DeletedSegment, Retention};

/// A partition log. Only its owner modifies it; other threads read through [`Log::reader`].
#[derive(Debug)]
pub struct Log {
    topic: String,
    id: PartitionId,
    dir: PartitionDir,
    config: LogConfig,
    generation: LogGeneration,
    segments: Segments,
    start: LogStart,
    flushed: FlushState,
    journaling: Journaling,
    epochs: LeaderEpochs,
    producers: ProducerState,
    planner: CleaningPlanner,
    pages: PageCursor,
    /// During a repair, the end of the records that were committed before segments were quarantined.
    committed_before_damage: EpochEnd,
    /// What readers and the cleaner see of the log.
    shared: Arc<Shared>,
    derived: Arc<DerivedFiles>,
}

impl Log {
    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration, effective from the next append.
    pub fn set_config(&mut self, config: LogConfig) {
        self.flushed
            .set_counts_flushed_only(config.counts_flushed_only());
        self.config = config;
    }

    /// Returns the first readable offset.
    pub fn log_start_offset(&self) -> Offset {
        self.start.offset()
    }

    pub fn log_end_offset(&self) -> Offset {
        self.segments.end_offset()
    }

    pub fn flushed_offset(&self) -> Offset {
        self.flushed.offset()
    }

    /// Returns the log generation, which changes on every truncation. It is unique among all logs
    /// that this process has opened in the log directory.
    pub fn generation(&self) -> LogGeneration {
        self.generation
    }

    pub fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    /// Returns the number of segments, including the active segment.
    pub fn segment_count(&self) -> usize {
        self.segments.sealed().len() + 1
    }

    /// While `is_held` is true, appends do not roll the segment because of `segment.ms` or a full
    /// index. [`Log::maybe_roll`] still rolls a segment that is older than `segment.ms`.
    pub fn hold_early_rolls(&mut self, is_held: bool) {
        self.segments.hold_early_rolls(is_held);
    }

    /// Returns whether rolls for age or a full index are suspended by [`Log::hold_early_rolls`].
    pub fn holds_early_rolls(&self) -> bool {
        self.segments.holds_early_rolls()
    }

    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::clone(&self.shared))
    }

    /// Returns whether `reader` came from this log's [`Log::reader`].
    #[inline]
    pub fn is_read_by(&self, reader: &LogReader) -> bool {
        std::ptr::eq(&*self.shared, reader.shared())
    }

    /// Returns the first records that are known to be corrupt or missing, if any.
    pub fn damage(&self) -> Option<Damage> {
        self.reader().damage()
    }

    /// Returns the byte ranges, at least 2 MiB behind the log end, that can now be dropped from the
    /// page cache. Returns `None` for a compacted log, because the cleaner will read those bytes.
    pub fn take_old_pages(&mut self) -> Option<OldPages> {
        self.pages.advance(&self.segments, &self.config)
    }

    pub fn epochs(&self) -> &EpochCache {
        self.epochs.cache()
    }

    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs().latest()
    }

    /// Returns the largest known epoch up to `epoch` and its end offset, as in OffsetForLeaderEpoch
    /// (KIP-101).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs().end_offset(epoch, self.log_end_offset())
    }

    /// Records in the leader epoch cache that `epoch` starts at `start_offset`. The checkpoint file
    /// is written later.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if self.epochs.assign(epoch, start_offset) {
            self.producers.on_new_epoch();
        }
    }

    /// Checks a batch's producer epoch and sequence numbers before it is appended (KIP-98). Call
    /// [`Log::ensure_producer_state`] first.
    #[must_use]
    pub fn check_sequence(&self, header: &BatchHeader) -> SequenceVerdict {
        self.producers
            .check_sequence(header, self.epochs(), self.log_end_offset())
    }

    /// Returns whether the log has state for this producer.
    pub fn knows_producer(&self, producer_id: i64) -> bool {
        self.producers
            .current()
            .own(producer_id, self.imported_end())
            .is_some()
    }

    /// Returns whether a producer that looks new may have written batches of which this log has no
    /// trace.
    pub fn may_have_lost_producer(&self, producer_id: i64) -> bool {
        self.producers.current().forgotten.has_unknown_ids() && !self.knows_producer(producer_id)
    }

    /// Returns the state of one producer, ignoring batches that were imported from another cluster.
    pub fn producer(&self, producer_id: i64) -> Option<ActiveProducer> {
        self.producers
            .describe_own(producer_id, self.imported_end())
    }

    /// Returns the state of the partition's idempotent producers, sorted by id.
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.producers.current().describe()
    }

    /// Returns the number of producers, each of which takes up to [`crate::PRODUCER_BYTES`].
    pub fn producer_count(&self) -> usize {
        self.producers.current().len()
    }

    /// Returns whether the log has any producer state that [`Log::expire_producers`] could expire.
    pub fn has_producers(&self) -> bool {
        !self.producers.current().is_empty()
    }

    /// Expires producers that have been idle for `producer_id_expiration_ms`. Call it periodically:
    /// idle time is measured from the first call after a producer's last write. Returns whether it
    /// took a snapshot, which the next [`FlushJob`] writes.
    pub fn expire_producers(&mut self, now: MonotonicMs, time: TimeBounds) -> bool {
        let expiration_ms = self.config.producer_id_expiration_ms;
        self.producers
            .expire(&self.segments, now, time, expiration_ms)
    }

    /// Evicts the least recently active producers if more than `max` have no open transaction, and
    /// then takes a snapshot, so that recovery does not load them again. Returns the number of
    /// evicted producers, including those that appends have evicted since the last call.
    pub fn evict_producers(&mut self, max: usize) -> usize {
        self.producers.evict(&self.segments, max)
    }

    /// Takes a producer state snapshot for the next [`FlushJob`] to write, so that recovery replays
    /// only later batches.
    pub fn write_producer_snapshot(&mut self) {
        self.producers.begin_snapshot_interval(&self.segments);
    }

    /// Declares that the batches up to this leader epoch were imported by a mirror or a restore.
    /// Their producer ids may belong to another cluster, so they are ignored when new batches are
    /// checked for duplicates and fenced epochs (guarantee `ids-never-reused`).
    pub fn set_imported_epoch(&mut self, epoch: Option<LeaderEpoch>) {
        self.producers.set_imported_epoch(epoch);
    }

    /// Reports the high watermark to the log and returns the last stable offset: the first offset
    /// of the oldest transaction without a marker below the high watermark (guarantee
    /// `read-committed-isolation`). The result lies between the log start offset and the high
    /// watermark.
    pub fn advance_last_stable_offset(&mut self, high_watermark: Offset) -> Offset {
        self.producers
            .advance_last_stable_offset(self.start.offset(), high_watermark)
    }

    /// Returns the first offset of the partition's oldest open transaction.
    pub fn first_open_transaction(&self) -> Option<Offset> {
        self.producers.current().unstable.first_open()
    }

    /// Returns the producers that have an open transaction, oldest transaction first.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        self.producers.current().open_transactions()
    }

    /// Returns the version of the log's list of aborted transactions, the same value as
    /// [`crate::LogReader::aborted_version`].
    pub fn aborted_version(&self) -> u64 {
        self.shared.aborted.version()
    }

    /// Returns whether the producer state matches the log. While it does not, the last stable
    /// offset stays at the log start offset.
    pub fn has_producer_state(&self) -> bool {
        !self.producers.is_stale()
    }

    /// Ensures that the producer state matches the log, which a leader needs to accept batches. A
    /// disk error or corruption can prevent its rebuild after a truncation (guarantees
    /// `idempotent-writes`, `read-committed-isolation`).
    ///
    /// # Errors
    /// Fails if the log still cannot be read. `read_committed` consumers get no records until then.
    pub fn ensure_producer_state(&mut self) -> Result<(), DiskError> {
        self.retry_producer_rebuild()?;
        if self.producers.is_stale() {
            let corrupt = std::io::Error::other("the log is corrupt");
            return check_partition_read(
                "rebuild the producer state of",
                self.path(),
                Err(corrupt),
            );
        }
        Ok(())
    }

    /// Returns whether the log is empty and lacks the producer state of the records below its
    /// start. The leader then sends its [`Log::producers_below_start`].
    pub fn needs_producers(&self) -> bool {
        self.producers.needs_handover(&self.segments)
    }

    /// Encodes the producer state of the records below the log start offset, which a new replica
    /// cannot rebuild from the batches that it copies.
    pub fn producers_below_start(&self, high_watermark: Offset) -> Vec<u8> {
        self.producers
            .encode_handover(self.start.offset(), high_watermark)
    }

    /// Installs the leader's [`Log::producers_below_start`] in an empty log with the same start
    /// offset. The state is durable on return, because the replica may join the ISR without another
    /// flush.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be written. The log then still needs the leader's producer
    /// state.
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
            // Register the snapshot first: even a failed write may leave a file, which a truncation
            // must remove.
            self.producers.add_snapshot(offset);
            self.derived
                .write_snapshot(&self.shared, self.generation, &snapshot)?;
            self.dir.sync()?;
            self.producers.replace(snapshot.producers);
            self.producers
                .on_snapshot_durable(&self.dir, &self.segments, offset)?;
        }
        // Stop asking for the producer state even if it could not be decoded: the leader would only
        // send the same bytes again.
        self.producers.clear_missing();
        Ok(())
    }

    /// Stops in-flight flushes and compaction from writing to the partition directory.
    pub(crate) fn retire(&self) {
        self.derived.retire();
    }

    /// Runs `rename` on the partition directory. If that succeeds, in-flight flushes and compaction
    /// no longer write to the directory.
    pub(crate) fn retire_after<E>(&self, rename: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.derived.retire_after(rename)
    }

    /// Frees preallocated space, which nothing would account for once the log is dropped.
    pub(crate) fn release_preallocated(&mut self) {
        self.segments.active_mut().release_preallocated();
    }

    /// Returns the leader epochs and producer state from a full scan that ignores snapshots.
    #[cfg(test)]
    pub(crate) fn rebuild_derived_state(&mut self) -> (EpochCache, Vec<ActiveProducer>) {
        let producers = std::mem::take(&mut self.producers);
        let epochs = self.epochs.clone();
        self.rebuild()
            .rebuild_producers()
            .expect("the log can be read");
        let mut scanned = std::mem::replace(&mut self.epochs, epochs);
        scanned
            .rebuild(self.view(), self.start.offset())
            .expect("the log can be read");
        let rebuilt = (scanned.cache().clone(), self.producers());
        self.producers = producers;
        rebuilt
    }

    fn ensure_writable(&mut self) -> Result<(), DiskError> {
        if self.segments.is_detached() {
            // An interrupted truncation must be repeated before the log accepts writes. Return
            // `Busy` even if a full disk interrupted it, because `NoSpace` would pause the whole
            // log directory.
            return Err(DiskError::Busy);
        }
        self.dir.state().ensure_online()?;
        self.retry_producer_rebuild()
    }

    /// Retries a failed rebuild of the producer state. A damaged log keeps its stale producer
    /// state, and can still append as a follower until it is repaired.
    fn retry_producer_rebuild(&mut self) -> Result<(), DiskError> {
        if !self.producers.is_stale() || self.damage().is_some() {
            return Ok(());
        }
        match self.rebuild().rebuild_producers() {
            Ok(()) => self.producers.queue_snapshot(&self.segments),
            Err(LogError::Disk(error)) => return Err(error),
            Err(_) => {}
        }
        self.limit_cleaner_marks()
    }

    /// Returns the offset after the last imported batch; zero for a log that was not imported.
    fn imported_end(&self) -> i64 {
        self.producers
            .imported_end(self.epochs(), self.log_end_offset())
    }

    fn publish_segments(&self) {
        let snapshot = self.segments.snapshot(self.generation, self.start.offset());
        self.shared.snapshot.store(Arc::new(snapshot));
    }

    fn view(&self) -> LogView<'_> {
        LogView {
            dir: &self.dir,
            segments: &self.segments,
            start_offset: self.start.offset(),
            shared: &self.shared,
        }
    }

    fn rebuild(&mut self) -> Rebuild<'_> {
        // `self.view()` would borrow the epochs and the producers too.
        let log = LogView {
            dir: &self.dir,
            segments: &self.segments,
            start_offset: self.start.offset(),
            shared: &self.shared,
        };
        let ids_max = self.config.producer_ids_max;
        Rebuild::new(
            log,
            &self.derived,
            &mut self.epochs,
            &mut self.producers,
            ids_max,
        )
    }
}
