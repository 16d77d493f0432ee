//! A replica's part in keeping records in the bucket (ADR 48).
//!
//! # Invariant (guarantee `upload-before-delete`)
//! The log of an uploaded partition loses only records that the metadata shows to be in the bucket,
//! or below the log start offset. The leader decides that, and followers follow its local start.

use std::sync::Arc;

use ottla_metadata::{PartitionRecord, RemoteLog};
use ottla_replication::Replica;
use ottla_storage::{Log, LogError, Retention};
use ottla_types::{BrokerId, Offset, TimeBounds};

use crate::{
    settings::TopicSettings,
    view::{RemoteState, Verification},
};

/// A replica's knowledge of the bucket. It is set if the partition has records there, or uploads them.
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

    /// Takes over the remote log of a new image, before `replica` takes the role in `record`.
    /// `has_producers` is false for internal topics and mirrors, which never wait for the bucket.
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
        // A quorum recovery may also have lost the config that tiered the topic.
        let is_needed = settings.is_uploaded
            || (may_block && log.may_be_outdated)
            || log.manifest.is_some()
            || log.start > replica.marks().log_start_offset;
        let continues = record.leader() == Some(local) && replica.leader().is_some();
        let marks = replica.marks();
        // Its lost markers do not count, until they are committed.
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

    /// Asks for a log start offset of at least `start`, because the start of an uploaded log moves
    /// only through the metadata. Returns whether that is a change.
    #[must_use]
    pub(super) fn request_start(&mut self, start: Offset) -> bool {
        let Some(remote) = self.0.as_mut().filter(|remote| remote.expired < start) else {
            return false;
        };
        Arc::make_mut(remote).expired = start;
        true
    }

    /// Applies a leader's retention as of `time` to the records below `below`, but deletes nothing. It
    /// asks for a new log start offset if the log `is_own`, which a mirror's is not. Returns the local
    /// log start offset that the local retention allows for what is in the bucket.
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
            // Older records in the bucket may have later timestamps.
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
                // Not the local start: the bucket may have a history that the metadata has forgotten.
                Arc::make_mut(remote).expired = Offset::ZERO;
            }
        }
        if settings.is_tiered {
            // This closes an expired segment, which the first upload may be waiting for.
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

    /// Returns the offset from which tombstones must stay, because the bucket may have older values.
    pub(super) fn purge_end(&self) -> Offset {
        self.get().map_or(Offset::MAX, |remote| remote.log.clean)
    }
}
