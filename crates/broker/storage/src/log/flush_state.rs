//! Tracks which parts of a log are durable, and what the next flush must still sync (guarantee
//! `crash-recovery`).
//!
//! # Invariant
//! A truncation first lowers the flushed offset that the checkpoint writer reads, and only then
//! writes the `recovery-floor` file.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_types::Offset;

use super::dir_sync::DirSync;
use super::segments::Segments;
use crate::dir_state::{DirState, LiveOffsets};
use crate::error::DiskError;
use crate::partition_dir::PartitionDir;
use crate::partition_dir::recovery_floor::RecoveryFloor;
use crate::segment::Segment;

/// A log's flushed offset, and the segments and directory entries that wait for an fsync.
#[derive(Debug)]
pub(super) struct FlushState {
    offset: Offset,
    /// The journal syncs that end above `offset`, oldest first. Each starts where the previous one
    /// ends.
    syncs: VecDeque<PendingSync>,
    /// The copy of the log's offsets that the checkpoint writer reads from another thread.
    live: Arc<LiveOffsets>,
    /// Sealed segments that are not known to be durable.
    unsynced: Vec<Arc<Segment>>,
    dir_sync: DirSync,
    floor: RecoveryFloor,
}

#[derive(Debug)]
struct PendingSync {
    up_to: Offset,
    is_durable: bool,
}

impl FlushState {
    /// Returns the state of a log that is durable up to its end, `offset`.
    pub(super) fn new(offset: Offset, live: Arc<LiveOffsets>, floor: RecoveryFloor) -> FlushState {
        FlushState {
            offset,
            syncs: VecDeque::new(),
            live,
            unsynced: Vec::new(),
            dir_sync: DirSync::default(),
            floor,
        }
    }

    /// Returns the offset below which the records are durable.
    #[inline]
    pub(super) fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns what the flushed offset will be once the journal syncs in flight have completed.
    #[inline]
    pub(super) fn expected_offset(&self) -> Offset {
        self.syncs.back().map_or(self.offset, |sync| sync.up_to)
    }

    pub(super) fn on_journal_sync_begun(&mut self, up_to: Offset) {
        self.syncs.push_back(PendingSync {
            up_to,
            is_durable: false,
        });
    }

    /// Records the result of a journal sync. The flushed offset advances only once all earlier
    /// journal syncs have succeeded too. After a failed journal sync, only a flush can advance it
    /// further.
    pub(super) fn on_journal_sync_ended(&mut self, up_to: Offset, is_durable: bool) {
        let Some(at) = self.syncs.iter().position(|sync| sync.up_to == up_to) else {
            return;
        };
        if !is_durable {
            return self.syncs.truncate(at);
        }
        self.syncs[at].is_durable = true;
        self.advance_to(if active(Mutant::CommitsCountOutOfOrder) {
            up_to
        } else {
            self.offset
        });
    }

    /// Stops waiting for the journal syncs in flight, because their log generation has ended.
    pub(super) fn forget_journal_syncs(&mut self) {
        self.syncs.clear();
    }

    fn advance_to(&mut self, offset: Offset) {
        self.offset = self.offset.max(offset);
        while let Some(next) = self.syncs.front()
            && (next.is_durable || next.up_to <= self.offset)
        {
            self.offset = self.offset.max(next.up_to);
            self.syncs.pop_front();
        }
        self.publish();
    }

    /// Returns the sealed segments that are not known to be durable, oldest first.
    #[inline]
    pub(super) fn unsynced(&self) -> &[Arc<Segment>] {
        &self.unsynced
    }

    #[inline]
    pub(super) fn dir_sync(&self) -> &DirSync {
        &self.dir_sync
    }

    pub(super) fn has_floor(&self) -> bool {
        self.floor.exists()
    }

    /// Returns whether a sealed segment or the directory needs an fsync, or an obsolete
    /// `recovery-floor` file must be removed.
    #[inline]
    pub(super) fn has_file_work(&self, state: &DirState) -> bool {
        !self.unsynced.is_empty() || self.dir_sync.is_due() || self.floor.is_obsolete(state)
    }

    /// Changes the flushed offset. Checkpoints see it after [`FlushState::publish`].
    pub(super) fn set_offset(&mut self, offset: Offset) {
        self.offset = offset;
    }

    /// Like [`FlushState::set_offset`], but only lowers the offset.
    pub(super) fn limit_offset(&mut self, end: Offset) {
        self.offset = self.offset.min(end);
    }

    pub(super) fn publish(&self) {
        self.live.set(self.offset);
    }

    /// Sets whether checkpoints cap the high watermark at the flushed offset.
    pub(super) fn set_counts_flushed_only(&self, only: bool) {
        self.live.set_counts_flushed_only(only);
    }

    /// Records that a file was created, renamed or removed.
    pub(super) fn on_dir_changed(&mut self) {
        self.dir_sync.on_changed();
    }

    /// Records that `sealed` was followed by a new segment file.
    pub(super) fn on_rolled(&mut self, sealed: Arc<Segment>) {
        self.dir_sync.on_changed();
        self.unsynced.push(sealed);
    }

    /// Records a successful flush of the records below `up_to`, of the `sealed` segments and of the
    /// directory as of `dir_changes`.
    pub(super) fn on_flushed(&mut self, up_to: Offset, sealed: &[Arc<Segment>], dir_changes: u64) {
        // Match segments by identity, not by offset: a segment that was sealed during the flush may
        // end at `up_to`, but still has unsynced indexes.
        self.unsynced
            .retain(|segment| !sealed.iter().any(|synced| Arc::ptr_eq(synced, segment)));
        self.dir_sync.on_synced(dir_changes);
        self.advance_to(up_to);
    }

    /// Forgets what a truncation to `end` has removed. The log now consists of `segments`.
    pub(super) fn on_truncated(&mut self, segments: &Segments, end: Offset) {
        self.limit_offset(segments.end_offset());
        self.publish();
        self.unsynced.retain(|segment| segment.end().offset <= end);
        self.unsynced
            .retain(|kept| segments.index_of_sealed(kept).is_some());
    }

    /// Tells checkpoints that the log was closed cleanly, with everything below `end` durable.
    pub(super) fn on_closed(&self, end: Offset) {
        self.live.set(end);
        self.live.set_closed();
    }

    /// Syncs the directory after a change. If the sync fails, the next flush repeats it.
    pub(super) fn sync_changed_dir(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        self.dir_sync.on_changed();
        dir.sync()?;
        self.dir_sync.on_synced(self.dir_sync.changes());
        Ok(())
    }

    #[inline]
    pub(super) fn truncations(&self) -> u32 {
        self.live.truncations()
    }

    /// Counts the start of a truncation. See [`LiveOffsets::begin_truncation`] for the result.
    pub(super) fn begin_truncation(&self) -> Offset {
        self.live.begin_truncation()
    }

    /// Caps the checkpointed offsets at `offset`, both those on disk and future ones.
    pub(super) fn lower_floor(
        &mut self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<(), DiskError> {
        // Lower the flushed offset first, so that every later checkpoint sees it.
        self.live.set(self.offset.min(offset));
        self.live
            .cap_submitted(offset, || self.floor.lower_to(dir, offset))
    }

    /// Removes the `recovery-floor` file once a newer checkpoint has superseded it.
    pub(super) fn remove_obsolete_floor(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        if self.floor.is_obsolete(dir.state()) {
            self.floor.remove(dir)?;
            self.dir_sync.on_changed();
        }
        Ok(())
    }
}
