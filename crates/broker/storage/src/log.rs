//! A partition log and its single writer.
//!
//! # Invariants
//! * `log_start_offset <= flushed_offset <= log_end_offset`, except that the log start offset may
//!   advance past unflushed data.
//! * Only the newest segment is written. The segments cover every offset from the log start offset
//!   on, unless the log reports damage (S-24).
//! * Opening or truncating a log starts a new log generation. Flush completions from another
//!   generation are ignored.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_mutants::{Mutant, active};
use ottla_records::BatchHeader;
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId, TimeBounds};

use crate::active::ActiveSegment;
use crate::config::LogConfig;
use crate::derived::{DerivedFiles, PendingEpochs};
use crate::dir_state::{DirState, LiveOffsets};
use crate::epoch_cache::EpochCache;
use crate::error::{DiskError, LogError};
use crate::producers::{ActiveProducer, Producers, SequenceVerdict};
use crate::reader::{LogReader, Shared, Snapshot};
use crate::segment::Segment;

mod active_file;
mod append;
mod compact;
mod damage;
mod damage_files;
mod dir_sync;
mod flush;
mod handover;
mod journaling;
mod open;
mod open_inputs;
mod page_cache;
mod producer_state;
mod rebuild;
mod recover;
mod retention;
mod start_file;
mod transactions;
mod truncate;
mod unsaved;

pub use append::Appended;
pub(crate) use damage_files::write_damage_marker;
pub use flush::{FlushDone, FlushJob};
pub use open::Recovery;
pub(crate) use open_inputs::{Marks, OpenLog};
pub use page_cache::OldPages;
pub use retention::DeletedSegment;

/// A partition log. Only its owner modifies it; other threads read through [`Log::reader`].
#[derive(Debug)]
pub struct Log {
    topic: String,
    id: PartitionId,
    dir: PathBuf,
    state: Arc<DirState>,
    config: LogConfig,
    /// All segments except the active one, oldest first.
    sealed: Vec<Arc<Segment>>,
    active: ActiveSegment,
    holds_early_rolls: bool,
    log_start_offset: Offset,
    /// The offset in the name of the log start file, if that exists.
    recorded_start: Option<Offset>,
    active_file: active_file::ActiveFile,
    flushed_offset: Offset,
    generation: u64,
    epochs: EpochCache,
    /// Incremented on every change to `epochs`.
    epochs_version: u64,
    producers: producer_state::ProducerState,
    shared: Arc<Shared>,
    mark: Arc<LiveOffsets>,
    derived: Arc<DerivedFiles>,
    /// Sealed segments that are not known to be durable.
    unsynced: Vec<Arc<Segment>>,
    dir_sync: dir_sync::DirSync,
    journaling: journaling::Journaling,
    taken_pages: page_cache::Taken,
    /// Set while the `recovery-floor` file exists. The file can be removed once a checkpoint with a
    /// higher serial number than this is durable.
    floor: Option<u64>,
    /// Set if the segment files were removed but no new active segment could be created.
    detached: bool,
    first_seen: compact::FirstSeen,
}

impl Log {
    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    pub fn path(&self) -> &Path {
        &self.dir
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration, effective from the next append.
    pub fn set_config(&mut self, config: LogConfig) {
        self.mark
            .set_counts_flushed_only(config.counts_flushed_only());
        self.config = config;
    }

    /// Returns the first readable offset.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    pub fn log_end_offset(&self) -> Offset {
        self.active.end().offset
    }

    pub fn flushed_offset(&self) -> Offset {
        self.flushed_offset
    }

    /// Returns the log generation, which changes on every truncation. It is unique among all logs
    /// that this process has opened in the log directory.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn size_bytes(&self) -> u64 {
        self.sealed
            .iter()
            .map(|segment| segment.size_bytes())
            .sum::<u64>()
            + self.active.end().position
    }

    pub fn epochs(&self) -> &EpochCache {
        &self.epochs
    }

    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest()
    }

    /// Returns the largest known epoch up to `epoch` and its end offset, as in OffsetForLeaderEpoch
    /// (KIP-101).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_offset(epoch, self.log_end_offset())
    }

    /// Records in the leader epoch cache that `epoch` starts at `start_offset`. The checkpoint file
    /// is written later.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if self.epochs.assign(epoch, start_offset) {
            self.epochs_version += 1;
            if active(Mutant::ProducersForgotten) {
                self.producers.current = Producers::default();
            }
        }
    }

    /// Checks a batch's producer epoch and sequence numbers before it is appended (KIP-98). Call
    /// [`Log::ensure_producer_state`] first.
    #[must_use]
    pub fn check_sequence(&self, header: &BatchHeader) -> SequenceVerdict {
        self.producers
            .check_sequence(header, &self.epochs, self.log_end_offset())
    }

    /// Returns whether the log has state for this producer.
    pub fn knows_producer(&self, producer_id: i64) -> bool {
        self.producers
            .current
            .own(producer_id, self.imported_end())
            .is_some()
    }

    /// Returns the state of the partition's idempotent producers, sorted by id.
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.producers.current.describe()
    }

    /// Returns the number of producers, each of which takes up to [`crate::PRODUCER_BYTES`].
    pub fn producer_count(&self) -> usize {
        self.producers.current.len()
    }

    /// Returns whether [`Log::expire_producers`] has anything to look at.
    pub fn has_producers(&self) -> bool {
        !self.producers.current.is_empty()
    }

    /// Expires producers that have been idle for `producer_id_expiration_ms`. Call it periodically:
    /// idle time is measured from the first call after a producer's last write. Returns whether it
    /// took a snapshot, which the next [`FlushJob`] writes.
    pub fn expire_producers(&mut self, now: MonotonicMs, time: TimeBounds) -> bool {
        let expiration_ms = self.config.producer_id_expiration_ms;
        let is_snapshot_due = self.producers.current.expire(now, time, expiration_ms);
        if is_snapshot_due {
            self.queue_snapshot();
        }
        is_snapshot_due
    }

    /// Forgets the least recently active producers if more than `max` have no open transaction. It
    /// then takes a snapshot, so that recovery does not load them again. Returns their number, plus
    /// the number that appends have evicted since the last call.
    pub fn evict_producers(&mut self, max: usize) -> usize {
        let evicted = self.producers.current.bound(max);
        if evicted > 0 {
            self.queue_snapshot();
        }
        evicted + self.producers.take_evictions()
    }

    /// Includes the active segment.
    pub fn segment_count(&self) -> usize {
        self.sealed.len() + 1
    }

    /// While set, an append starts no segment because of `segment.ms` or a full index.
    /// [`Log::maybe_roll`] still does.
    pub fn hold_early_rolls(&mut self, is_held: bool) {
        self.holds_early_rolls = is_held;
    }

    /// See [`Log::hold_early_rolls`].
    pub fn holds_early_rolls(&self) -> bool {
        self.holds_early_rolls
    }

    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::clone(&self.shared))
    }

    /// Takes a producer state snapshot for the next [`FlushJob`] to write, so that recovery replays
    /// only later batches.
    pub fn write_producer_snapshot(&mut self) {
        if self
            .producers
            .begin_snapshot_interval(self.log_end_offset())
        {
            self.queue_snapshot();
        }
    }

    /// Takes a producer snapshot even if there is one at the log end offset. Writing a snapshot also
    /// brings the `.txnindex` files up to date.
    fn queue_snapshot(&mut self) {
        if !self.needs_producers() {
            self.producers.queue_snapshot(self.log_end_offset());
        }
    }

    /// Stops in-flight flushes and compaction from writing to the partition directory.
    pub(crate) fn retire(&self) {
        self.derived.retire();
    }

    /// Frees preallocated space, which nothing would account for once the log is dropped.
    pub(crate) fn release_preallocated(&mut self) {
        self.active.release_preallocated();
    }

    /// Closes the log cleanly. Syncs all data, so that the next startup has nothing to replay.
    ///
    /// # Errors
    /// The log cannot be written or synced. The next startup runs recovery.
    pub fn close(mut self) -> Result<(), LogError> {
        self.release_preallocated();
        self.sync_files()?;
        // A compaction pass in flight must not write after the clean-shutdown marker.
        self.retire();
        self.state.sync_dir(&self.dir)?;
        self.mark.set(self.log_end_offset());
        self.mark.set_closed();
        Ok(())
    }

    /// Puts the files in the state that [`Log::close`] leaves, but keeps the log open.
    pub(crate) fn sync_all(&mut self) -> Result<(), LogError> {
        let synced = self.sync_files();
        // Even a failure may have left a snapshot, which a truncation must remove.
        if !self.needs_producers() {
            self.producers.add_snapshot(self.log_end_offset());
        }
        synced?;
        Ok(self.state.sync_dir(&self.dir)?)
    }

    /// Runs `rename` on the partition directory, and retires the log if that succeeds.
    pub(crate) fn retire_after<E>(&self, rename: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.derived.retire_after(rename)
    }

    fn sync_files(&mut self) -> Result<(), LogError> {
        self.ensure_writable()?;
        self.active.sync_all()?;
        for segment in &self.unsynced {
            flush::sync_sealed(&self.state, &self.dir, segment)?;
        }
        self.remove_links()?;
        self.ensure_producer_state()?;
        self.epochs_version += 1;
        let epochs = self.pending_epochs();
        self.derived.write_epochs(&epochs)?;
        // With a snapshot, the next process would not ask its leader for the producer state.
        if self.needs_producers() && !active(Mutant::MissingProducersSnapshotted) {
            return Ok(());
        }
        let snapshot = self.producers.snapshot(self.log_end_offset());
        Ok((self.derived).write_snapshot(&self.shared, self.generation, &snapshot)?)
    }

    fn ensure_writable(&mut self) -> Result<(), DiskError> {
        if self.detached {
            // The interrupted truncation must be repeated first. Its cause may be a full disk, but
            // `NoSpace` would pause the whole directory.
            return Err(DiskError::Busy);
        }
        self.state.ensure_online()?;
        self.retry_producer_rebuild()
    }

    fn pending_epochs(&self) -> PendingEpochs {
        PendingEpochs {
            version: self.epochs_version,
            text: self.epochs.encode(),
        }
    }

    /// Returns whether enough bytes were appended to justify another producer snapshot.
    fn snapshot_is_due(&self) -> bool {
        self.producers
            .is_snapshot_due(self.config.producer_snapshot_bytes)
    }

    fn publish_segments(&self) {
        let active = Arc::clone(&self.active.segment);
        let segments = self.sealed.iter().cloned().chain([active]).collect();
        let snapshot = Snapshot::new(self.generation, segments, self.log_start_offset);
        self.shared.snapshot.store(Arc::new(snapshot));
    }

    fn publish_log_start_offset(&self) {
        self.shared
            .log_start_offset
            .store(self.log_start_offset.get(), Ordering::Release);
    }

    fn first_base_offset(&self) -> Offset {
        self.sealed
            .first()
            .map_or(self.active.base_offset(), |segment| segment.base_offset)
    }
}
