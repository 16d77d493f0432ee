//! A replica's state for tiered storage and backup, which keep its records in the bucket (ADR 48).
//!
//! # Invariant (guarantee `upload-before-delete`)
//! The local log of an uploaded partition deletes only records that the metadata shows to be in the
//! bucket, or below the log start offset. The leader decides what to delete, and the followers
//! adopt its local log start offset.

use std::sync::Arc;

use ottla_metadata::{PartitionRecord, RemoteLog};
use ottla_replication::Replica;
use ottla_storage::{Log, LogError, Retention};
use ottla_types::{BrokerId, Offset, TimeBounds};

use crate::{
    config::settings::TopicSettings,
    published::view::{RemoteState, Verification},
};

/// A replica's view of its partition's log in the bucket. It is `None` unless the partition has
/// records in the bucket or uploads them.
#[derive(Default)]
pub(super) struct Remote(Option<Arc<RemoteState>>);

/// How a metadata update has changed a [`Remote`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RemoteChange {
    Unchanged,
    /// The replica had no remote log before.
    Added,
    Changed,
}

impl Remote {
    pub(super) fn get(&self) -> Option<&Arc<RemoteState>> {
        self.0.as_ref()
    }

    pub(super) fn blocks_clients(&self) -> bool {
        self.0.as_deref().is_some_and(RemoteState::blocks_clients)
    }

    /// Applies the state of the remote log from a new metadata image. Call it before `replica`
    /// takes the role in `record`. `has_producers` is false for internal topics and mirrors, whose
    /// leaders never block clients while they compare their log with the bucket.
    pub(super) fn update(
        &mut self,
        local: BrokerId,
        log: RemoteLog,
        record: &PartitionRecord,
        replica: &Replica,
        settings: &TopicSettings,
        has_producers: bool,
    ) -> RemoteChange {
        let may_block = has_producers && settings.has_bucket;
        // Track a possibly outdated remote log even if the topic does not upload, because a quorum
        // recovery may also have lost the config that enabled tiering.
        let is_needed = settings.is_uploaded
            || (may_block && log.may_be_outdated)
            || log.manifest.is_some()
            || log.start > replica.marks().log_start_offset;
        let continues = record.leader() == Some(local) && replica.leader().is_some();
        let marks = replica.marks();
        // A leader that already blocks clients may have appended the transaction markers that the
        // bucket lacks. Its log then ends beyond the bucket's, but that must not unblock clients
        // before the markers are committed.
        let goes_further = !(continues && self.blocks_clients())
            && marks.log_start_offset < log.end
            && log.end < marks.log_end_offset;
        let verification = if log.is_verified(record) {
            Verification::Done
        } else if may_block && (log.may_be_outdated || !goes_further) {
            Verification::Blocking
        } else {
            Verification::Pending
        };
        let state = is_needed.then(|| RemoteState {
            log,
            verification,
            expired: self
                .get()
                .filter(|_| continues)
                .map_or(Offset::ZERO, |remote| remote.expired),
        });
        if state == self.0.as_deref().copied() {
            return RemoteChange::Unchanged;
        }
        match std::mem::replace(&mut self.0, state.map(Arc::new)) {
            None => RemoteChange::Added,
            Some(_) => RemoteChange::Changed,
        }
    }

    /// Requests a log start offset of at least `start`. The start of an uploaded log advances only
    /// when the controller commits it, so this only records the request. Returns whether the
    /// request changed.
    #[must_use]
    pub(super) fn request_start(&mut self, start: Offset) -> bool {
        let Some(remote) = self.0.as_mut().filter(|remote| remote.expired < start) else {
            return false;
        };
        Arc::make_mut(remote).expired = start;
        true
    }

    /// Evaluates retention on the leader at `time`, for the records below `below`, without deleting
    /// anything. If `is_own` is set, which is not the case for a mirror, total retention may
    /// request a new log start offset. Returns the offset to which `local.retention.*` lets the
    /// local log start advance, given what is already in the bucket.
    pub(super) fn expire(
        &mut self,
        log: &mut Log,
        settings: &TopicSettings,
        time: TimeBounds,
        below: Offset,
        is_own: bool,
    ) -> Result<Offset, LogError> {
        let mut start = log.log_start_offset();
        let Some(remote) = &mut self.0 else {
            return Ok(start);
        };
        let total = &settings.log;
        let topic = &settings.config;
        if total.cleanup_delete && is_own && !remote.blocks_clients() {
            // Apply `retention.ms` here only if all records are local. Records that are only in the
            // bucket come first, and may have later timestamps that have not expired.
            let is_whole = remote.first_offset(start) >= start;
            let retention = Retention {
                ms: total.retention_ms.filter(|_| is_whole),
                bytes: total.retention_bytes,
                is_local: false,
            };
            let expired = log.expired_offset(time, below, retention)?;
            if expired > start {
                Arc::make_mut(remote).expired = expired;
            } else if is_whole {
                // Nothing has expired, so request no deletion. Requesting the local log start
                // offset could delete older records in the bucket that the metadata has lost track
                // of.
                Arc::make_mut(remote).expired = Offset::ZERO;
            }
        }
        if settings.is_tiered {
            // Call this even before the first upload: it also rolls an expired active segment,
            // which that upload may be waiting for.
            let expired = log.expired_offset(
                time,
                below,
                Retention {
                    ms: topic.local_retention_ms,
                    bytes: topic.local_retention_bytes,
                    is_local: true,
                },
            )?;
            if remote.log.is_tiered && remote.is_verified() {
                start = start.max(expired.min(remote.log.end));
            }
        }
        Ok(start)
    }

    /// Returns the offset from which compaction must keep tombstones, because the bucket may still
    /// have older values of their keys.
    pub(super) fn purge_end(&self) -> Offset {
        self.get().map_or(Offset::MAX, |remote| remote.log.clean)
    }
}
