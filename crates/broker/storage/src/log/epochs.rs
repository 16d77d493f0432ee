//! A log's leader epoch cache, and whether its checkpoint file is out of date (KIP-101, guarantee
//! `log-matching`).

use std::sync::Arc;

use arc_swap::ArcSwap;

use ottla_types::{LeaderEpoch, Offset};

use super::view::LogView;
use crate::derived::PendingEpochs;
use crate::dir_state::check_partition_read;
use crate::epoch_cache::{EpochCache, EpochEnd};
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::files::{is_unreadable, read_small_file};
use crate::partition_dir::PartitionDir;
use crate::segment::list::SegmentList;

/// Maximum size of `leader-epoch-checkpoint`. A larger file is treated as corrupt.
const EPOCHS_BYTES_MAX: usize = 64 << 20;

/// The leader epochs of a log, with a version that orders the writes of their checkpoint.
#[derive(Clone, Debug)]
pub(super) struct LeaderEpochs {
    cache: EpochCache,
    /// The copy of `cache` for other threads.
    published: Arc<ArcSwap<EpochCache>>,
    /// Below this offset, `cache` is known to be right: at first as far as the checkpoint file is,
    /// and everywhere once the log is open. A batch that differs there is corrupt, which a read then
    /// finds.
    confirmed_end: Offset,
    /// Incremented on every change to `cache`.
    version: u64,
}

impl LeaderEpochs {
    /// The version of the leader epochs right after the log was opened.
    pub(super) const OPENED_VERSION: u64 = 1;

    pub(super) fn new(published: Arc<ArcSwap<EpochCache>>) -> LeaderEpochs {
        LeaderEpochs {
            published,
            confirmed_end: Offset::ZERO,
            cache: EpochCache::default(),
            version: LeaderEpochs::OPENED_VERSION,
        }
    }

    #[inline]
    pub(super) fn cache(&self) -> &EpochCache {
        &self.cache
    }

    /// Encodes the leader epochs for the next write of `leader-epoch-checkpoint`.
    pub(super) fn pending(&self) -> PendingEpochs {
        PendingEpochs {
            version: self.version,
            text: self.cache.encode(),
        }
    }

    /// Makes the next write of the checkpoint replace the file, and shows the epochs to readers.
    pub(super) fn mark_changed(&mut self) {
        self.version += 1;
        self.publish();
    }

    fn publish(&self) {
        self.published.store(Arc::new(self.cache.clone()));
    }

    /// Records that `epoch` starts at `start_offset`. Returns whether that is a change.
    #[inline]
    pub(super) fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        let is_changed = self.cache.assign(epoch, start_offset);
        if is_changed {
            self.mark_changed();
        }
        is_changed
    }

    pub(super) fn truncate_from_end(&mut self, end_offset: Offset) {
        if self.cache.truncate_from_end(end_offset) {
            self.mark_changed();
        }
    }

    pub(super) fn truncate_from_start(&mut self, start_offset: Offset) {
        if self.cache.truncate_from_start(start_offset) {
            self.mark_changed();
        }
    }

    /// Loads the checkpointed epochs that lie within the log, without changing the version. Returns
    /// all epochs in the checkpoint file, or `None` if the file is missing or damaged.
    pub(super) fn load(
        &mut self,
        log: LogView<'_>,
        listed: &SegmentList,
    ) -> Result<Option<EpochCache>, DiskError> {
        let found = read_checkpoint(log.dir)?;
        self.cache = found.clone().unwrap_or_default();
        if found.is_some() && crc32c::crc32c(&self.cache.encode()) == listed.epochs_crc {
            self.confirmed_end = listed.epochs_end;
        }
        self.cache.truncate_from_end(log.end_offset());
        self.cache.truncate_from_start(log.start_offset);
        self.publish();
        Ok(found)
    }

    /// Adds the epoch of a stored batch that begins at `start`, if it is newer than the checkpoint
    /// file. Returns whether that is a change.
    pub(super) fn on_replayed(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        start >= self.confirmed_end
            && self.cache.latest() < Some(epoch)
            && self.assign(epoch, start)
    }

    /// Makes the cache match the batches that no checksummed file vouches for. `is_loaded` says
    /// whether there was a checkpoint file.
    pub(super) fn reconcile(&mut self, log: LogView<'_>, is_loaded: bool) -> Result<(), LogError> {
        let from = self.confirmed_end.max(log.start_offset);
        if !is_loaded || !self.matches(log, from)? {
            self.rebuild(log, from)?;
        }
        self.confirmed_end = Offset::MAX;
        Ok(())
    }

    /// Reports damage if the record before `end`, which was flushed, no longer has its epoch.
    pub(super) fn check_end(&mut self, log: LogView<'_>, end: EpochEnd) {
        let is_in_log = log.start_offset < end.offset && end.offset <= log.end_offset();
        if is_in_log && end.epoch.is_some() && self.cache.end_at(end.offset) != end {
            log.report_bad_epoch(end.offset.plus(-1));
            self.cache.remove_above(end);
            self.mark_changed();
        }
    }

    /// Rebuilds the leader epoch cache from the batch headers from offset `from` on (guarantee
    /// `log-matching`). Reports damage if an epoch is below its predecessor.
    pub(super) fn rebuild(&mut self, log: LogView<'_>, from: Offset) -> Result<(), LogError> {
        self.cache.truncate_from_end(from);
        // The start of the previous batch, if that began a new epoch.
        let mut epoch_began = None;
        let scanned = log.for_each_batch(from, |_, found, start| {
            let Some(epoch) = found.header.leader_epoch() else {
                return Ok(());
            };
            let start = start.max(log.start_offset);
            if self.cache.latest() <= Some(epoch) {
                epoch_began = self.cache.assign(epoch, start).then_some(start);
            } else if let Some(previous) = epoch_began.take() {
                // Of two batches that disagree, suspect the one whose epoch no other batch has.
                log.report_bad_epoch(previous);
                self.cache.truncate_from_end(previous);
                if self.cache.latest() < Some(epoch) {
                    self.cache.assign(epoch, previous);
                }
            } else {
                log.report_bad_epoch(start);
            }
            Ok(())
        });
        self.mark_changed();
        scanned
    }

    /// Returns whether the leader epoch cache matches the batches from offset `start` on. Epochs never
    /// decrease, so it is enough to check both ends and both sides of each epoch boundary.
    fn matches(&self, log: LogView<'_>, start: Offset) -> Result<bool, LogError> {
        let end = log.end_offset();
        if start >= end {
            return Ok(true);
        }
        let at = |offset: Offset| log.batch_epoch(offset);
        let listed = |cache: &EpochCache, offset| cache.epoch_at(offset);
        let mut offsets = vec![start, Offset::saturating(end.get() - 1)];
        for entry in self.cache.entries() {
            offsets.push(entry.start_offset);
            if entry.start_offset > start {
                offsets.push(Offset::saturating(entry.start_offset.get() - 1));
            }
        }
        for offset in offsets {
            if (start..end).contains(&offset)
                && at(offset)? != listed(&self.cache, offset)
                && !log.may_be_shifted(offset)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn read_checkpoint(dir: &PartitionDir) -> Result<Option<EpochCache>, DiskError> {
    let path = dir.join(names::EPOCHS);
    let text = match read_small_file(&*dir.state().files, &path, EPOCHS_BYTES_MAX) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => None,
        Err(error) if is_unreadable(&error) => None,
        Err(error) => check_partition_read("read", &path, Err(error))?,
    };
    Ok(text.as_deref().and_then(EpochCache::decode))
}
