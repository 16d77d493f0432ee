//! A replica's part in keeping records in the bucket (ADR 48).
//!
//! # Invariant (P-62)
//! The log of an uploaded partition loses only records that the metadata shows to be in the bucket,
//! or below the log start offset. The leader decides that, and followers follow its local start.

use std::sync::Arc;

use ottla_metadata::{Image, PartitionRecord};
use ottla_storage::{DeletedSegment, LogError};
use ottla_types::{Offset, TimeBounds};

use super::Partition;
use crate::{env::Env, view::RemoteState};

impl Partition {
    /// Returns the log start offset that clients see.
    pub(super) fn first_offset(&self) -> Offset {
        let local = self.replica.marks().log_start_offset;
        self.metadata
            .remote
            .as_ref()
            .map_or(local, |remote| remote.first_offset(local))
    }

    /// Takes over the remote log of a new image, before the replica takes the role in `record`.
    pub(super) fn learn_remote_log(&mut self, env: &Env, image: &Image, record: &PartitionRecord) {
        let log = image.remote_log(self.id).unwrap_or_default();
        let marks = self.replica.marks();
        let is_needed = self.settings.is_uploaded
            || log.manifest.is_some()
            || log.start > marks.log_start_offset;
        let leads = record.leader() == Some(env.config.broker_id);
        let continues = leads && self.replica.leader().is_some();
        let state = is_needed.then(|| RemoteState {
            log,
            is_verified: log.is_verified(record),
            expired: (self.metadata.remote.as_ref().filter(|_| continues))
                .map_or(Offset::ZERO, |remote| remote.expired),
        });
        if state != self.metadata.remote.as_deref().copied() {
            if self.metadata.remote.is_none() {
                // An earlier process may have kept tombstones.
                self.cleaning.purge_end = Offset::ZERO;
            }
            self.metadata.remote = state.map(Arc::new);
            self.changes.readable = true;
        }
    }

    /// Applies retention as of `time` to the records below `below`. For an uploaded log, it only asks
    /// for a new log start offset, and applies the local retention to what is in the bucket.
    pub(super) fn expire(
        &mut self,
        time: TimeBounds,
        below: Offset,
    ) -> Result<Vec<DeletedSegment>, LogError> {
        let Some(log) = self.log.get_mut() else {
            return Ok(Vec::new());
        };
        // A mirror deletes only what its source has deleted.
        let is_own = self.metadata.inherited.mirror.is_none();
        let Some(remote) = &mut self.metadata.remote else {
            return if is_own {
                log.apply_retention(time, below)
            } else {
                log.set_log_start_offset(log.log_start_offset())
            };
        };
        let mut start = log.log_start_offset();
        if self.replica.leader().is_some() {
            let (total, topic) = (&self.settings.log, &self.settings.config);
            if total.cleanup_delete && is_own {
                // Older records in the bucket may have later timestamps.
                let is_whole = remote.first_offset(start) >= start;
                let retention_ms = total.retention_ms.filter(|_| is_whole);
                let expired =
                    log.expired_offset(time, below, retention_ms, total.retention_bytes)?;
                if is_whole || expired > start {
                    Arc::make_mut(remote).expired = expired;
                }
            }
            if self.settings.is_tiered {
                // This closes an expired segment, which the first upload may be waiting for.
                let expired = log.expired_offset(
                    time,
                    below,
                    topic.local_retention_ms,
                    topic.local_retention_bytes,
                )?;
                if remote.log.is_tiered && remote.is_verified {
                    start = start.max(expired.min(remote.log.end));
                }
            }
        }
        log.set_log_start_offset(start)
    }

    /// Returns the offset from which tombstones must stay, because the bucket may have older values.
    pub(super) fn current_purge_end(&self) -> Offset {
        self.metadata
            .remote
            .as_ref()
            .map_or(Offset::MAX, |remote| remote.log.clean)
    }
}
