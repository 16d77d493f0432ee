//! The follower's side of replication: subscribing, appending, truncating and acknowledging.

use std::sync::Arc;

use bytes::Bytes;
use tracing::{info, warn};

use ottla_mutants::{Mutant, active};
use ottla_replication::{Effect, FrameAction, FrameHeader, FrameKind, lineage};
use ottla_rpc::replication as rpc;
use ottla_storage::{AppendError, Log, LogError};
use ottla_types::{BrokerId, FlushMode, LeaderEpoch, Offset};

use crate::{api::CopyError, env::Env, mailbox::FrameInput};

use super::{Now, Partition, copy::Copied, damage::Repair, divergence::TailCopy, log_marks};

/// Delay before a follower resubscribes after a full disk or another transient storage error.
const NO_SPACE_BACK_OFF_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct FollowerState {
    /// The leader whose replica stream this partition holds a reference on.
    leader: Option<BrokerId>,
    /// The highest high watermark and log start offset received on the latest subscription.
    leader_marks: Option<FrameHeader>,
    /// The latest leadership confirmation round received on this subscription.
    pub(super) confirm_seen: u64,
    /// Whether to send an acknowledgement to the leader at the end of this shard round.
    pub(super) ack_due: bool,
    /// Whether replication is paused because an append found the disk full.
    pub(super) no_space: bool,
    /// Whether the disk was stalled at the last tick. A change is reported to the leader.
    pub(super) stalled: bool,
    /// The leader epoch in which a truncation was last rejected, so that retries are not logged.
    pub(super) stale_leader_epoch: Option<LeaderEpoch>,
    /// The copy that a truncation waits for.
    pub(super) tail_copy: Option<Arc<TailCopy>>,
}

impl Partition {
    /// Switches this partition to the replica stream of `leader`, and releases its previous stream.
    pub(super) fn follow(&mut self, env: &Env, leader: Option<BrokerId>) {
        if self.follower.leader == leader {
            return;
        }
        if let Some(old) = self.follower.leader.take() {
            env.peers.fetchers.release(old);
        }
        if let Some(new) = leader {
            env.peers.fetchers.acquire(new);
            let subscribed = self.replica.follower().is_some_and(|f| f.is_subscribed());
            if !subscribed && env.peers.fetchers.is_up(new) {
                self.replica.on_link_up(new, &mut self.effects);
            }
        }
        self.follower.leader = leader;
    }

    pub(crate) fn on_link_up(&mut self, env: &Env, now: Now, leader: BrokerId) {
        self.replica.on_link_up(leader, &mut self.effects);
        self.perform(env, now);
    }

    pub(crate) fn on_link_down(&mut self, leader: BrokerId) {
        self.replica.on_link_down(leader);
    }

    pub(super) fn subscribe(
        &mut self,
        env: &Env,
        now: Now,
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
        subscription: u64,
    ) {
        if self.damage.repair == Repair::TruncationDue {
            // Truncate the corrupt segments first, or the leader would count them as replicated. A
            // successful truncation resubscribes.
            self.quarantine_damage(env, now);
            return;
        }
        if let Err(error) = self.persist_lowered_log_start() {
            self.on_log_error(env, &error);
            self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
            return;
        }
        self.follower.confirm_seen = 0;
        let marks = self.replica.marks();
        let last_epoch =
            lineage::last_record_epoch(&self.epochs, marks.log_start_offset, marks.log_end_offset);
        let message = rpc::Subscribe {
            topic_id: self.handle.topic_id.clone(),
            partition: self.id.partition.get(),
            leader_epoch: leader_epoch.get(),
            subscription,
            log_end_offset: marks.log_end_offset.get(),
            last_epoch: last_epoch.map_or(-1, LeaderEpoch::get),
            flushed_offset: marks.flushed_offset.get(),
            log_start_offset: Some(self.persisted_log_start().get()),
            unsubscribe: false,
            no_space: self.follower.no_space,
            stalled: self.disk.space.stalled(),
            needs_producers: self.log.get().is_some_and(Log::needs_producers),
        };
        env.peers.fetchers.subscribe(leader, message);
    }

    /// Handles a frame from the leader. Dropping `input` returns the frame's flow-control credit.
    pub(crate) fn on_frame(&mut self, env: &Env, now: Now, input: &FrameInput) {
        if self.follower.leader != Some(input.leader) && !active(Mutant::EpochNotChecked) {
            env.metrics.replica_frames_dropped.inc();
            return;
        }
        let verdict = self
            .replica
            .on_frame(now.at, &input.header, &self.epochs, &mut self.effects);
        match verdict {
            FrameAction::Ignore => {
                env.metrics.replica_frames_dropped.inc();
                self.delete_while_disk_full(env, now, &input.header);
            }
            FrameAction::Append => {
                self.on_confirmation_round(input.confirm);
                self.append_frame(env, now, input);
            }
            FrameAction::Marks => {
                self.on_confirmation_round(input.confirm);
                self.apply_leader_marks(env, now, &input.header);
            }
            FrameAction::Truncate { .. } | FrameAction::RestartAt { .. }
                if self.waits_for_disk(now) => {}
            FrameAction::Truncate { to } => {
                if self.prepare_truncation(env, now, input, to) {
                    self.truncate(env, now, to);
                }
            }
            FrameAction::RestartAt { offset } => {
                if !self.needs_producers_at(offset) && self.prepare_restart(env, now) {
                    self.restart_at(env, now, offset);
                }
                if self.needs_producers_at(offset) {
                    self.adopt_producers(env, now, &input.producers);
                }
            }
        }
        self.perform(env, now);
    }

    fn needs_producers_at(&self, offset: Offset) -> bool {
        let log = self.log.get();
        log.is_some_and(|log| log.needs_producers() && log.log_end_offset() == offset)
    }

    /// Takes the leader's producer state, if it has sent any, and subscribes again (P-8).
    fn adopt_producers(&mut self, env: &Env, now: Now, encoded: &[u8]) {
        let outcome = match self.log.get_mut() {
            Some(log) if !encoded.is_empty() => log.adopt_producers(encoded),
            _ => Ok(()),
        };
        // One subscription suffices, also if the log was emptied for this frame.
        self.effects
            .retain(|effect| !matches!(effect, Effect::Subscribe { .. }));
        self.after_truncation(env, now, outcome);
    }

    fn append_frame(&mut self, env: &Env, now: Now, input: &FrameInput) {
        let FrameKind::Data { base_offset, .. } = input.header.kind else {
            return;
        };
        let copied = Copied {
            batches: &input.records,
            base_offset,
            cleaner_marks: Some(input.cleaner_marks),
            writer: self.replica_writer(),
        };
        match self.append_copied(env, now, copied) {
            Ok(()) => {
                let bytes = input.records.iter().map(Bytes::len).sum();
                env.metrics.replication_bytes_in.add_len(bytes);
            }
            Err(CopyError::Append(error)) => self.on_frame_rejected(env, now, &error),
            Err(CopyError::DiskFull) => return self.on_no_space(env, now),
            Err(CopyError::MissedTombstones) => {
                return self.refill(
                    env,
                    now,
                    "the follower missed expired tombstones or markers",
                );
            }
            Err(
                CopyError::DiskStalled
                | CopyError::Checkpoint(_)
                | CopyError::Offline
                | CopyError::NotOpen
                | CopyError::NotRestoring
                | CopyError::NotReset,
            ) => return self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS),
        }
        self.on_log_changed(env, now);
        self.apply_leader_marks(env, now, &input.header);
        if self.settings.flush_mode == FlushMode::Page || active(Mutant::ReportBeforeFlush) {
            self.follower.ack_due = true;
        }
    }

    /// Call this before a sync on the shard's thread. On a stalled disk it returns `true` and
    /// subscribes again later, because the sync would hold up the other disks' replicas (P-60).
    pub(super) fn waits_for_disk(&mut self, now: Now) -> bool {
        let is_stalled = self.disk.space.stalled();
        if is_stalled {
            self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
        }
        is_stalled
    }

    pub(super) fn is_replication_blocked(&self) -> bool {
        self.disk.space.is_blocked(self.replica_writer())
    }

    fn on_frame_rejected(&mut self, env: &Env, now: Now, error: &AppendError) {
        match error {
            AppendError::NoSpace => self.on_no_space(env, now),
            AppendError::TooManyFiles | AppendError::Busy => {
                warn!(topic = %self.handle.topic, partition = %self.id.partition, %error, "follower append failed");
                self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
            }
            // The replica is already offline.
            AppendError::Io(_) => {}
            AppendError::Corrupt(_)
            | AppendError::BatchTooLarge { .. }
            | AppendError::OutOfOrder { .. }
            | AppendError::EpochRegressed { .. }
            | AppendError::OffsetsExhausted => {
                warn!(topic = %self.handle.topic, partition = %self.id.partition, %error,
                    "rejected invalid records from the leader");
                env.metrics.corrupt_batches.inc();
                self.replica.back_off(now.at, 0);
            }
        }
    }

    /// Pauses replication until the disk has free space, and notifies the leader so that it can
    /// shrink the ISR.
    fn on_no_space(&mut self, env: &Env, now: Now) {
        if !self.follower.no_space {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, "no space to replicate");
        }
        env.metrics.no_space_rejections.inc();
        self.follower.no_space = true;
        self.follower.ack_due = true;
        self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
    }

    fn apply_leader_marks(&mut self, env: &Env, now: Now, header: &FrameHeader) {
        // A high watermark or log start offset can arrive before the records it covers and is not
        // resent, so keep the highest values received.
        let previous = self.follower.leader_marks.take().filter(|previous| {
            previous.leader_epoch == header.leader_epoch
                && previous.subscription == header.subscription
        });
        let previous = previous.unwrap_or(*header);
        let header = FrameHeader {
            high_watermark: header.high_watermark.max(previous.high_watermark),
            log_start_offset: header.log_start_offset.max(previous.log_start_offset),
            ..*header
        };
        self.follower.leader_marks = Some(header);
        self.move_log_start(env, now, header.log_start_offset);
        self.replica.on_leader_marks(&header, &mut self.effects);
        self.perform(env, now);
    }

    pub(super) fn truncate(&mut self, env: &Env, now: Now, to: Offset) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
        if to <= log.log_start_offset() {
            self.restart_at(env, now, to);
            return;
        }
        self.record_truncation(env, to);
        let Some(log) = self.log.get_mut() else {
            return;
        };
        // Compaction may have removed older values in favor of the records being truncated. Compare
        // with the highest compacted offset, which can exceed the high watermark after a restart.
        // An electable replica is exempt, because it truncates only uncommitted records.
        let touched = log.cleaner_marks().touched.min(log.log_end_offset());
        if to < touched && !self.metadata.is_electable {
            return self.refill(env, now, "records that replaced older values are truncated");
        }
        let outcome = log.truncate_to(to);
        self.after_truncation(env, now, outcome);
    }

    pub(super) fn restart_at(&mut self, env: &Env, now: Now, offset: Offset) {
        if let Err(error) = self.open_log(env) {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, %error, "could not open log");
            return self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
        }
        self.record_truncation(env, offset);
        let Some(log) = self.log.get_mut() else {
            return;
        };
        let outcome = log.truncate_fully_and_start_at(offset);
        let outcome = outcome.and_then(|()| self.persist_reset_log_start(offset));
        self.after_truncation(env, now, outcome);
    }

    fn record_truncation(&self, env: &Env, to: Offset) {
        let (end, high_watermark) = (
            self.replica.marks().log_end_offset,
            self.replica.high_watermark(),
        );
        info!(topic = %self.handle.topic, partition = %self.id.partition, %to, %end, "truncating log");
        env.metrics.truncations.inc();
        if to < high_watermark {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, %to, %high_watermark,
                "truncation below the high watermark");
            env.metrics.truncations_below_high_watermark.inc();
        }
    }

    pub(super) fn after_truncation(&mut self, env: &Env, now: Now, outcome: Result<(), LogError>) {
        if let Err(error) = outcome {
            self.on_log_error(env, &error);
            // A failed truncation may still have shortened the log. If so, the state machine must
            // learn the new offsets.
            let known = self.replica.marks().log_end_offset;
            let is_truncated = |log: &Log| log.log_end_offset() < known;
            if !self.log.get().is_some_and(is_truncated) {
                self.replica.back_off(now.at, NO_SPACE_BACK_OFF_MS);
                return;
            }
        }
        self.flush.unflushed_since = None;
        self.refresh_epochs();
        self.decide_undecided(now);
        if let Some(log) = self.log.get() {
            self.replica.on_truncated(log_marks(log), &mut self.effects);
        }
        self.changes.view = true;
        self.changes.readable = true;
    }

    /// Reports this follower's progress to the leader, at most once per shard round.
    pub(super) fn send_ack(&mut self, env: &Env) {
        if !std::mem::take(&mut self.follower.ack_due) {
            return;
        }
        let Some(follower) = self.replica.follower() else {
            return;
        };
        let Some(leader) = self.follower.leader else {
            return;
        };
        if !follower.is_subscribed() && !self.follower.no_space {
            return;
        }
        let marks = self.replica.marks();
        let ack = rpc::Ack {
            topic_id: self.handle.topic_id.clone(),
            partition: self.id.partition.get(),
            leader_epoch: follower.leader_epoch().get(),
            subscription: follower.subscription(),
            log_end_offset: marks.log_end_offset.get(),
            flushed_offset: if active(Mutant::ReportBeforeFlush) {
                marks.log_end_offset.get()
            } else {
                marks.flushed_offset.get()
            },
            no_space: self.follower.no_space,
            stalled: self.disk.space.stalled(),
            confirm: self.follower.confirm_seen,
            serves_from: self.read_replicas.serves_from.map(Offset::get),
            log_start_offset: Some(self.persisted_log_start().get()),
        };
        env.peers.fetchers.ack(leader, self.id, ack);
    }
}
