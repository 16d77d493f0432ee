//! The partition's work as a follower: appending the leader's frames, and acting on its reports
//! that the logs diverge.

use bytes::Bytes;

use ottla_mutants::{Mutant, active};
use ottla_replication::{
    FrameAction, FrameHeader, FrameKind,
    reset::{BACK_OFF_MS, Request, Step},
};
use ottla_types::{BrokerId, FlushMode, LeaderEpoch, Offset, SubscriptionId};

use crate::{
    Now, Partition,
    context::Context,
    divergence,
    env::Env,
    import::{Copied, CopyError},
    input::Frame,
    log::log_offsets,
};

impl Partition {
    pub fn on_stream_up(&mut self, env: &dyn Env, now: Now, leader: BrokerId) {
        self.replica.on_stream_up(leader, &mut self.effects);
        self.perform(env, now);
    }

    pub fn follows(&self, leader: BrokerId) -> bool {
        self.follower.leader() == Some(leader)
    }

    pub fn on_stream_down(&mut self, leader: BrokerId) {
        self.replica.on_stream_down(leader);
    }

    /// Subscribes to the leader again, because a blocked shard's mailbox has dropped frames.
    pub fn on_frames_lost(&mut self, env: &dyn Env, now: Now) {
        // Stream up and down events were dropped too, so forget the state of all streams and look
        // up the leader's stream again.
        self.replica.on_all_streams_down();
        if let Some(leader) = self.follower.leader()
            && env.is_stream_up(leader)
        {
            self.on_stream_up(env, now, leader);
        }
    }

    pub(crate) fn subscribe(
        &mut self,
        env: &dyn Env,
        now: Now,
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
        subscription: SubscriptionId,
    ) {
        if let Some(request) = self.unfinished_reset() {
            // Finish the interrupted truncation before subscribing. Otherwise the leader would
            // count removed or corrupt records as replicated (guarantee `acked-means-replicated`).
            self.reset(env, now, request);
            return;
        }
        if let Err(error) = self.log_start.persist_lowered(&self.log) {
            self.on_log_error(env, &error);
            self.replica.back_off(now.at, BACK_OFF_MS);
            return;
        }
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let persisted_start = self.log_start.persisted();
        self.follower
            .subscribe(cx, leader, leader_epoch, subscription, persisted_start);
    }

    /// Handles a frame from the leader.
    pub fn on_frame(&mut self, env: &dyn Env, now: Now, input: &Frame) {
        if !self.follower.follows(input.leader) && !active(Mutant::EpochNotChecked) {
            env.metrics().replica_frames_dropped.inc();
            return;
        }
        let verdict =
            self.replica
                .on_frame(now.at, &input.header, self.log.epochs(), &mut self.effects);
        match verdict {
            FrameAction::Ignore => {
                env.metrics().replica_frames_dropped.inc();
                if self
                    .follower
                    .deletes_while_paused(&self.replica, &input.header)
                {
                    self.move_log_start(env, now, input.header.log_start_offset);
                }
            }
            FrameAction::Append => {
                self.follower.on_confirmation_round(input.confirm);
                self.append_frame(env, now, input);
            }
            FrameAction::Offsets => {
                self.follower.on_confirmation_round(input.confirm);
                self.apply_leader_offsets(env, now, &input.header);
            }
            FrameAction::Truncate { to } => self.on_diverged(env, now, input, to),
            FrameAction::RestartAt { offset } => self.on_out_of_range(env, now, input, offset),
        }
        self.perform(env, now);
    }

    fn append_frame(&mut self, env: &dyn Env, now: Now, input: &Frame) {
        let FrameKind::Data { base_offset, .. } = input.header.kind else {
            return;
        };
        let copied = Copied {
            batches: &input.records,
            base_offset,
            cleaner_marks: Some(input.cleaner_marks),
            writer: self.metadata.replica_writer(),
        };
        match self.append_copied(env, now, &copied) {
            Ok(()) => {
                let bytes = input.records.iter().map(Bytes::len).sum();
                env.metrics().replication_bytes_in.add_len(bytes);
            }
            Err(CopyError::Append(error)) => {
                let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
                if let Some(delay_ms) = self.follower.on_append_failed(cx, &error) {
                    self.replica.back_off(now.at, delay_ms);
                }
            }
            Err(CopyError::DiskFull) => {
                let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
                self.follower.pause(cx);
                return self.replica.back_off(now.at, BACK_OFF_MS);
            }
            Err(CopyError::MissedTombstones) => {
                self.reset(env, now, Request::MissedTombstones);
                return;
            }
            Err(
                CopyError::DiskStalled
                | CopyError::Checkpoint(_)
                | CopyError::Offline
                | CopyError::NotOpen
                | CopyError::NotReplaceable
                | CopyError::AlreadyInService
                | CopyError::ReplicaAway(_)
                | CopyError::NotReset,
            ) => return self.replica.back_off(now.at, BACK_OFF_MS),
        }
        self.on_log_changed(env, now);
        self.apply_leader_offsets(env, now, &input.header);
        if self.settings.flush_mode == FlushMode::PageCache || active(Mutant::ReportBeforeFlush) {
            self.follower.request_ack();
        }
    }

    fn apply_leader_offsets(&mut self, env: &dyn Env, now: Now, header: &FrameHeader) {
        let header = self.follower.merge_offsets(header);
        self.move_log_start(env, now, header.log_start_offset);
        self.replica.on_leader_offsets(&header, &mut self.effects);
        self.perform(env, now);
    }

    /// Handles the leader's report that it lacks the records from `to` on.
    fn on_diverged(&mut self, env: &dyn Env, now: Now, input: &Frame, to: Offset) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let verdict = divergence::judge_tail(cx, input, to);
        match self.reset(env, now, Request::Diverged { to, verdict }) {
            Step::RemoveLeader => {
                let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
                self.divergence.report_stale_leader(cx, input, to);
            }
            Step::CompareLogs { leader_end } => {
                self.move_log_start(env, now, input.header.log_start_offset);
                let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
                let persisted_start = self.log_start.persisted();
                self.divergence
                    .request_log_comparison(cx, input, leader_end, persisted_start);
            }
            _ => {}
        }
    }

    /// Handles the leader's report that this log is out of range: empties the log so that it begins
    /// at `start`, then adopts the leader's producer state (guarantee `idempotent-writes`). The two
    /// steps may need one subscription each.
    fn on_out_of_range(&mut self, env: &dyn Env, now: Now, input: &Frame, start: Offset) {
        // Choosing the records to keep and adopting producers call the disk too.
        if self.disk().is_stalled() {
            return self.replica.back_off(now.at, BACK_OFF_MS);
        }
        if !self.log.needs_producers_at(start) {
            let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
            let keep_from = divergence::uncompared_to_keep(cx, input);
            self.reset(env, now, Request::OutOfRange { start, keep_from });
        }
        if !self.log.needs_producers_at(start) {
            return;
        }
        let adopted = match self.log.get_mut() {
            Some(log) if !input.producers.is_empty() => log.adopt_producers(&input.producers),
            _ => Ok(()),
        };
        if let Err(error) = &adopted {
            self.on_log_error(env, error);
        }
        let offsets = self.log.get().map(log_offsets).filter(|_| adopted.is_ok());
        self.replica
            .on_producers_adopted(now.at, offsets, &mut self.effects);
        self.changes.view |= adopted.is_ok();
        self.changes.readable |= adopted.is_ok();
    }
}
