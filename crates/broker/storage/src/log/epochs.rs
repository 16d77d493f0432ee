//! A log's leader epoch cache, and whether its checkpoint file is out of date (KIP-101, guarantee
//! `log-matching`).

use ottla_types::{LeaderEpoch, Offset};

use super::partition_dir::PartitionDir;
use super::view::LogView;
use crate::derived::PendingEpochs;
use crate::dir_state::check_partition_read;
use crate::epoch_cache::EpochCache;
use crate::error::{DiskError, LogError};
use crate::files::{is_unreadable, read_small_file};
use crate::names;

/// Maximum size of `leader-epoch-checkpoint`. A larger file is treated as corrupt.
const EPOCHS_BYTES_MAX: usize = 64 << 20;

/// The leader epochs of a log, with a version that orders the writes of their checkpoint.
#[derive(Clone, Debug)]
pub(super) struct LeaderEpochs {
    cache: EpochCache,
    /// Incremented on every change to `cache`.
    version: u64,
}

impl LeaderEpochs {
    /// The version of the leader epochs right after the log was opened.
    pub(super) const OPENED_VERSION: u64 = 1;

    pub(super) fn new() -> LeaderEpochs {
        LeaderEpochs {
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

    /// Makes the next write of the checkpoint replace the file.
    pub(super) fn mark_changed(&mut self) {
        self.version += 1;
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
    pub(super) fn load(&mut self, log: LogView<'_>) -> Result<Option<EpochCache>, DiskError> {
        let found = read_checkpoint(log.dir)?;
        self.cache = found.clone().unwrap_or_default();
        self.cache.truncate_from_end(log.end_offset());
        self.cache.truncate_from_start(log.start_offset);
        Ok(found)
    }

    /// Rebuilds the leader epoch cache from all batch headers (guarantee `log-matching`).
    pub(super) fn rebuild(&mut self, log: LogView<'_>) -> Result<(), LogError> {
        self.cache.clear();
        self.mark_changed();
        log.for_each_batch(log.start_offset, |_, found, start| {
            if let Some(epoch) = found.header.leader_epoch() {
                let start = start.max(log.start_offset);
                self.cache.assign(epoch, start);
            }
            Ok(())
        })
    }

    /// Returns whether the leader epoch cache matches the batches. Epochs never decrease, so it is
    /// enough to check both ends of the log and both sides of each epoch boundary.
    pub(super) fn matches(&self, log: LogView<'_>) -> Result<bool, LogError> {
        let start = log.start_offset;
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
            if offset < end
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
