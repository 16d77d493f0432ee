//! The broker's API for the uploads, backups and restores of `ottla-remote`.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use ottla_controller_client::ControllerError;
use ottla_metadata::{Command, CommandError, Image, Outcome, RemoteCommand};
use ottla_partition::{
    CopyError, DeleteRecordsError, Import, NotServed, PartitionHandle, ReplicaRole,
};
use ottla_replication::lineage::{self, EpochStart};
use ottla_storage::{AbortedTransaction, LogReader, ReadError};
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::{handle::BrokerHandle, mailbox::Input, policy::RemoteState};

/// Why a change of remote logs is not known to be in effect on this broker.
#[derive(Debug, thiserror::Error)]
pub enum ChangeRemoteError {
    /// The change may or may not have been made.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error(transparent)]
    Refused(#[from] CommandError),
    /// The change is committed, but this broker did not receive it before the deadline.
    #[error("the metadata is stale")]
    Stale,
}

/// A snapshot of a partition that this broker leads.
#[derive(Clone, Debug)]
pub struct LedLog {
    pub id: PartitionId,
    pub topic: Arc<str>,
    pub leader_epoch: LeaderEpoch,
    /// The partition's log in the bucket. `None` if it has no records there and does not upload
    /// any.
    pub remote: Option<RemoteState>,
    /// The log start offset that clients see, which may be in the bucket.
    pub log_start_offset: Offset,
    pub local_start: Offset,
    /// The last stable offset. For a mirrored partition it is capped so that a promotion never
    /// truncates records below it.
    pub last_stable_offset: Offset,
    pub is_mirrored: bool,
    pub high_watermark: Offset,
    /// Whether the high watermark is at least that of every earlier leader (guarantee
    /// `monotonic-offsets`).
    pub is_settled: bool,
    pub log_end_offset: Offset,
    pub reader: LogReader,
    local_epochs: Arc<[EpochStart]>,
    aborted_version: u64,
}

impl LedLog {
    fn of(handle: &PartitionHandle, image: &Image) -> Option<LedLog> {
        let view = handle.view.load();
        (view.role == ReplicaRole::Leader && !view.failed).then_some(())?;
        let mirror = image.mirror_bounds(handle.id);
        Some(LedLog {
            id: handle.id,
            topic: Arc::clone(&handle.topic),
            leader_epoch: view.leader_epoch,
            remote: RemoteState::of(&view),
            log_start_offset: view.first_offset(),
            local_start: view.log_start_offset,
            last_stable_offset: view
                .last_stable_offset()
                .min(mirror.map_or(Offset::MAX, |mirror| mirror.stable)),
            is_mirrored: mirror.is_some(),
            local_epochs: Arc::clone(&view.epochs),
            high_watermark: view.high_watermark,
            is_settled: Some(view.high_watermark) >= view.epoch_start_offset,
            log_end_offset: view.log_end_offset,
            reader: view.reader.clone()?,
            aborted_version: view.transactions.aborted_version,
        })
    }

    /// Returns the leader epoch of the last local record, if there is one.
    pub fn last_local_epoch(&self) -> Option<LeaderEpoch> {
        lineage::last_record_epoch(&self.local_epochs, self.local_start, self.log_end_offset)
    }

    /// Returns whether the local log continues, without diverging, a log in the bucket that has the
    /// leader epochs `epochs` and ends at `end`.
    pub fn continues(&self, epochs: &[EpochStart], end: Offset) -> bool {
        let last_epoch = lineage::last_record_epoch(epochs, Offset::ZERO, end);
        last_epoch.is_some()
            && lineage::contains(
                &self.local_epochs,
                self.local_start..self.log_end_offset,
                last_epoch,
                end,
            )
    }

    /// Returns the leader epoch history that the log in the bucket has after the local records at
    /// `offsets` are uploaded. `uploaded` is its history before the upload.
    pub fn epochs_after_upload(
        &self,
        uploaded: &[EpochStart],
        offsets: Range<Offset>,
    ) -> Vec<EpochStart> {
        lineage::join(
            uploaded,
            offsets.start,
            &self.local_epochs,
            self.log_start_offset..offsets.end,
        )
    }

    /// Returns the aborted transactions that overlap `offsets`, which were read after this
    /// snapshot.
    ///
    /// # Errors
    /// Fails if the log was truncated or compacted after this snapshot was taken.
    pub fn aborted(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.reader
            .aborted_transactions(self.aborted_version, offsets)
    }
}

impl BrokerHandle {
    pub fn led_log(&self, id: PartitionId) -> Option<LedLog> {
        LedLog::of(&*self.shared.registry.get(id)?, &self.image())
    }

    /// Returns the partitions that this broker leads, sorted by id, of the topics for which
    /// `selects` returns true.
    pub fn led_logs(&self, selects: impl Fn(&str) -> bool) -> Vec<LedLog> {
        let all = self.shared.registry.all();
        let image = self.image();
        let selected = all.values().filter(|handle| selects(&handle.topic));
        let mut logs = Vec::from_iter(selected.filter_map(|handle| LedLog::of(handle, &image)));
        logs.sort_unstable_by_key(|log| log.id);
        logs
    }

    /// Performs one step of filling a restored or mirrored partition. Returns the flushed offset
    /// for a restore step, and the log end offset for appended mirror batches or markers.
    ///
    /// # Errors
    /// Fails if the replica cannot take the step. The import must then start again.
    pub async fn import(&self, id: PartitionId, step: Import) -> Result<Offset, CopyError> {
        let (reply, response) = oneshot::channel();
        self.shared
            .router
            .of(id)
            .post(Input::Import(id, step, reply));
        response.await.map_err(|_| CopyError::NotOpen)?
    }

    /// Commits a change of remote logs, and waits until the views of the partitions show it.
    ///
    /// # Errors
    /// The change was refused, or may or may not have been made.
    pub async fn change_remote(
        &self,
        command: RemoteCommand,
        deadline: Instant,
    ) -> Result<(), ChangeRemoteError> {
        let ids = match &command {
            RemoteCommand::Commit { id, .. } | RemoteCommand::Adopt { id, .. } => vec![*id],
            RemoteCommand::Trim(starts) => Vec::from_iter(starts.iter().map(|(id, ..)| *id)),
            RemoteCommand::Downloaded { partitions, .. } => partitions.clone(),
            RemoteCommand::UseBucket(_)
            | RemoteCommand::Restore(..)
            | RemoteCommand::RestoreTopic { .. } => Vec::new(),
        };
        let executed = self.execute(Command::Remote(command), deadline).await;
        let (index, outcome) = executed?;
        if let Outcome::Refused(error) = outcome {
            return Err(error.into());
        }
        while self.shared.settings.load().image.index < index {
            if self.clock().instant() >= deadline {
                return Err(ChangeRemoteError::Stale);
            }
            self.clock().sleep(Duration::from_millis(1)).await;
        }
        let published = self.wait_for_views(&ids);
        let published = self.clock().timeout_at(deadline, published).await;
        published.map_err(|_| ChangeRemoteError::Stale)
    }

    /// Waits until the published views of these partitions reflect every input that was posted to
    /// them before this call. It waits only for their own shards, because another shard may be
    /// blocked (guarantee `disk-failure-isolation`).
    pub async fn wait_for_views(&self, ids: &[PartitionId]) {
        let router = &self.shared.router;
        // A shard responds to a barrier before it publishes the views of that round. The response
        // to a second barrier proves that the first round has ended.
        for _ in 0..2 {
            let mut replies = BTreeMap::new();
            for &id in ids {
                let group = router.of(id);
                let owner = router.of(id).owner(id);
                if let Entry::Vacant(shard) = replies.entry((router.group_of(id), owner)) {
                    let (reply, done) = oneshot::channel();
                    group.mailbox(owner).post(Input::Barrier(reply));
                    shard.insert(done);
                }
            }
            for done in replies.into_values() {
                let _ = done.await;
            }
        }
    }

    /// Commits a DeleteRecords request's log start offset to the metadata, if the partition has a
    /// log in the bucket. Returns the new log start offset, or `None` for a partition without such
    /// a log.
    pub(crate) async fn trim_remote(
        &self,
        id: PartitionId,
        before: Option<Offset>,
        deadline: Instant,
    ) -> Result<Option<Offset>, DeleteRecordsError> {
        let Some(log) = self.led_log(id) else {
            let leader = self
                .shared
                .registry
                .get(id)
                .map(|handle| handle.view.load());
            // This replica is not the leader, but may be by the time the request reaches the shard.
            // Fail now, or the shard would delete records without the commit to the metadata.
            let leader = leader
                .filter(|view| RemoteState::of(view).is_some())
                .map(|view| view.leader);
            return leader.map_or(Ok(None), |leader| Err(NotServed::NotLeader(leader).into()));
        };
        let Some(remote) = log.remote else {
            return Ok(None);
        };
        if remote.blocks_clients() {
            return Err(NotServed::NotLeader(None).into());
        }
        let start = remote.first_offset(log.local_start);
        let high_watermark = log.high_watermark;
        let before = before.unwrap_or(high_watermark);
        if before > high_watermark {
            return Err(DeleteRecordsError::OffsetOutOfRange { high_watermark });
        }
        if before > start {
            let trim = RemoteCommand::Trim(vec![(id, log.leader_epoch, before)]);
            let trimmed = self.change_remote(trim, deadline).await;
            trimmed.map_err(|_| {
                if self.clock().instant() < deadline {
                    NotServed::NotLeader(None).into()
                } else {
                    DeleteRecordsError::TimedOut
                }
            })?;
        }
        Ok(Some(before.max(start)))
    }
}
