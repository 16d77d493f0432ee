//! The leader's side of replication: subscriptions, pushes, catch-up reads, acknowledgements.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use tracing::{debug, warn};

use ottla_replication::{
    FollowerReport, Leader,
    lineage::{self, Position},
};
use ottla_rpc::replication as rpc;
use ottla_storage::Appended;
use ottla_types::{BrokerId, LeaderEpoch, Offset};

use crate::{
    env::Env,
    lane::Lane,
    mailbox::{AckInput, ChunkRead, Input, SubscribeInput},
    throttle::Grant,
};

use super::{
    Now, Partition,
    session::{CHUNK_BYTES, Session, State},
};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SubscribeOutcome {
    /// The subscription was accepted, rejected or ignored as stale.
    Handled,
    /// The follower has newer metadata than this broker. Retry the subscription after the next
    /// metadata update.
    Park,
}

impl Partition {
    /// Starts a new leader epoch and drops the subscriptions and confirmations of the previous one.
    pub(super) fn begin_epoch(&mut self, leader_epoch: LeaderEpoch, start: Offset) {
        self.leading.sessions.clear();
        self.transactions.markers.clear();
        self.leading.confirmations.reject();
        self.metadata.inherited.has_copied_open = true;
        let has_own_epochs = self.metadata.inherited.mirror.is_none();
        if let Some(log) = self.log.get_mut() {
            // After an error the log rejects writes, and each produce request retries the rebuild.
            let _ = log.ensure_producer_state();
            if has_own_epochs {
                log.assign_epoch(leader_epoch, start);
            }
        } else if self.is_unwritten() && has_own_epochs {
            self.epochs = Arc::new([(leader_epoch, start)]);
        }
        self.refresh_epochs();
        self.changes.readable = true;
    }

    pub(crate) fn on_subscribe(
        &mut self,
        env: &Env,
        now: Now,
        input: &SubscribeInput,
    ) -> SubscribeOutcome {
        let report = &input.report;
        let known = self.replica.leader_epoch();
        if known.is_none_or(|known| report.leader_epoch > known) {
            return SubscribeOutcome::Park;
        }
        let Some(leader) = self.replica.leader() else {
            self.reject(env, input, rpc::FrameError::NotLeader);
            return SubscribeOutcome::Handled;
        };
        if report.leader_epoch != leader.leader_epoch() {
            self.reject(env, input, rpc::FrameError::FencedLeaderEpoch);
            return SubscribeOutcome::Handled;
        }
        if !leader.replicas().contains(&report.broker_id) {
            self.reject(env, input, rpc::FrameError::UnknownPartition);
            return SubscribeOutcome::Handled;
        }
        // Ignore a late or duplicate subscription, because its offsets may be out of date.
        let stale = self
            .leading
            .sessions
            .get(&report.broker_id)
            .is_some_and(|session| {
                (session.incarnation, session.subscription)
                    >= (report.incarnation, input.subscription)
            });
        if stale {
            return SubscribeOutcome::Handled;
        }
        self.leading.sessions.remove(&report.broker_id);
        match self.follower_position(leader, input) {
            Position::Matches => self.accept(env, now, input),
            Position::Diverges { epoch, end } => {
                env.metrics.replica_subscriptions_refused.inc();
                let frame = rpc::Frame {
                    diverging: true,
                    diverging_epoch: epoch.get(),
                    diverging_end_offset: end.get(),
                    leader_log: Some(self.describe_log(epoch)),
                    ..self.frame(input.subscription)
                };
                input.lane.push_control(frame);
            }
            Position::OutOfRange => self.restart_follower(env, input),
        }
        SubscribeOutcome::Handled
    }

    /// Compares a subscribing follower's log with the leader's.
    fn follower_position(&self, leader: &Leader, input: &SubscribeInput) -> Position {
        let marks = self.replica.marks();
        let (start, end) = (marks.log_start_offset, marks.log_end_offset);
        let (follower, follower_end) = (input.report.broker_id, input.report.log_end_offset);
        // An empty follower log has no epoch to compare. An electable follower must keep its position.
        // Any other restarts at the leader's log start offset, even if that is lower than its own:
        // the leader has applied every acknowledged DeleteRecords.
        let is_electable =
            leader.maximal_isr().contains(&follower) || self.metadata.elr.contains(&follower);
        if input.last_epoch.is_none() && follower_end > start && !is_electable {
            return Position::OutOfRange;
        }
        // At the same offset, the follower only adopts the producer state (P-8).
        if input.needs_producers && follower_end == start {
            return Position::OutOfRange;
        }
        lineage::compare(&self.epochs, start, end, input.last_epoch, follower_end)
    }

    /// Tells a follower to restart at the local log start offset. One that has emptied its log gets the
    /// producer state below that offset, as bulk data.
    fn restart_follower(&self, env: &Env, input: &SubscribeInput) {
        let mut lane = Arc::clone(&input.lane);
        let mut frame = rpc::Frame {
            out_of_range: true,
            ..self.frame(input.subscription)
        };
        if input.needs_producers
            && let Some(log) = self.log.get()
        {
            lane = env.peers.streams.catch_up_lane(&lane).unwrap_or(lane);
            if !lane.has_credit() {
                return self.reject(env, input, rpc::FrameError::NoCredit);
            }
            frame.producers = log.producers_below_start().into();
        }
        env.metrics.replica_subscriptions_refused.inc();
        lane.push_control(frame);
    }

    fn accept(&mut self, env: &Env, now: Now, input: &SubscribeInput) {
        debug!(topic = %self.handle.topic, partition = %self.id.partition, follower = %input.report.broker_id,
            offset = %input.report.log_end_offset, "follower subscribed");
        let session = Session::new(
            input.report.incarnation,
            input.subscription,
            Arc::clone(&input.lane),
            input.report.log_end_offset,
            now.at,
        );
        self.leading
            .sessions
            .insert(input.report.broker_id, session);
        // Always send the high watermark and log start offset, because earlier frames may have been
        // lost.
        input.lane.push_control(self.frame(input.subscription));
        self.report(env, now, input.report);
    }

    fn reject(&self, env: &Env, input: &SubscribeInput, error: rpc::FrameError) {
        env.metrics.replica_subscriptions_refused.inc();
        let frame = rpc::Frame {
            leader_epoch: input.report.leader_epoch.get(),
            error: error.into(),
            ..self.frame(input.subscription)
        };
        input.lane.push_control(frame);
    }

    /// Rejects a subscription whose leader epoch did not reach this broker's metadata in time.
    pub(crate) fn reject_parked(&self, env: &Env, input: &SubscribeInput) {
        self.reject(env, input, rpc::FrameError::UnknownLeaderEpoch);
    }

    pub(crate) fn on_unsubscribe(&mut self, follower: BrokerId, subscription: u64) {
        if self
            .leading
            .sessions
            .get(&follower)
            .is_some_and(|s| s.subscription == subscription)
        {
            self.leading.sessions.remove(&follower);
        }
    }

    pub(crate) fn on_ack(&mut self, env: &Env, now: Now, ack: &AckInput) {
        let Some(session) = self.leading.sessions.get_mut(&ack.report.broker_id) else {
            return;
        };
        // Ignore an acknowledgement from another subscription: the follower may have truncated its
        // log since.
        if session.subscription != ack.subscription || session.incarnation != ack.report.incarnation
        {
            return;
        }
        session.serves_from = ack.serves_from;
        session.acknowledged(ack.report.log_end_offset, now.at);
        self.leading
            .confirmations
            .record_echo(ack.report.broker_id, ack.confirm);
        self.report(env, now, ack.report);
    }

    /// Counts a follower's progress, and sends it more records.
    fn report(&mut self, env: &Env, now: Now, report: FollowerReport) {
        if let Err(error) = self.replica.on_report(now.at, report, &mut self.effects) {
            debug!(topic = %self.handle.topic, partition = %self.id.partition,
                follower = %report.broker_id, %error, "ignored follower progress report");
        }
        self.perform(env, now);
        let follower = report.broker_id;
        self.advance_session(env, follower);
        if (self.leading.sessions.get(&follower))
            .is_some_and(|session| session.grant == Grant::Wait)
        {
            (self.replica).on_follower_throttled(now.at, follower, &mut self.effects);
            self.perform(env, now);
        }
    }

    pub(crate) fn on_stream_closed(&mut self, env: &Env, now: Now, follower: BrokerId, lane: u64) {
        if self
            .leading
            .sessions
            .get(&follower)
            .is_some_and(|session| session.lane.number() == lane)
        {
            self.leading.sessions.remove(&follower);
            self.replica
                .on_follower_disconnected(now.at, follower, &mut self.effects);
            self.perform(env, now);
        }
    }

    /// Sends newly appended batches to the followers from memory, without waiting for the local
    /// flush.
    pub(super) fn push_appended(&mut self, env: &Env, appended: &[Appended]) {
        if self.leading.sessions.is_empty() || appended.is_empty() {
            return;
        }
        let batches: Vec<Bytes> = appended.iter().map(|batch| batch.bytes.clone()).collect();
        let first = appended[0].base_offset;
        let next = appended[appended.len() - 1].last_offset.next();
        self.push_batches(env, &batches, first..next);
    }

    pub(super) fn push_batches(&mut self, env: &Env, batches: &[Bytes], offsets: Range<Offset>) {
        let followers: Vec<BrokerId> = self.leading.sessions.keys().copied().collect();
        for follower in followers {
            let Some(session) = self.leading.sessions.get_mut(&follower) else {
                continue;
            };
            match session.state {
                State::Live if session.next == offsets.start && !session.is_over_share() => {
                    self.send_live(env, follower, batches, offsets.end);
                }
                // The follower has fallen behind. Its next acknowledgement resumes the session.
                State::Live => session.state = State::Waiting,
                State::Reading { .. } => session.buffer(batches),
                State::Draining | State::Waiting => {}
            }
        }
    }

    fn send_live(&mut self, env: &Env, follower: BrokerId, batches: &[Bytes], next: Offset) {
        let bytes: usize = batches.iter().map(Bytes::len).sum();
        let Some(session) = self.leading.sessions.get(&follower) else {
            return;
        };
        let frame = rpc::Frame {
            records: batches.to_vec(),
            ..self.frame(session.subscription)
        };
        let lane = Arc::clone(&session.lane);
        let Some(session) = self.leading.sessions.get_mut(&follower) else {
            return;
        };
        if lane.push_data(frame, bytes, self.id) {
            session.sent(next, bytes);
            env.metrics.replication_bytes_out.add_len(bytes);
        } else {
            session.state = State::Waiting;
        }
    }

    pub(crate) fn on_credit(&mut self, env: &Env, follower: BrokerId) {
        self.advance_session(env, follower);
    }

    /// Advances a lagging follower's session: reads its next chunk from disk, or switches to live
    /// pushes once it has caught up.
    pub(super) fn advance_session(&mut self, env: &Env, follower: BrokerId) {
        let log_end = self.replica.marks().log_end_offset;
        let Some(session) = self.leading.sessions.get_mut(&follower) else {
            return;
        };
        match session.state {
            State::Live | State::Reading { .. } => return,
            State::Draining if session.catch_up_end.is_some() => return,
            State::Draining | State::Waiting => {}
        }
        if session.next >= log_end && session.catch_up_end.is_none() {
            session.state = State::Live;
            return;
        }
        if session.next >= log_end {
            session.state = State::Draining;
            return;
        }
        if session.is_over_share() {
            session.state = State::Waiting;
            return;
        }
        let Some(bytes) = self.catch_up_bytes(env, follower) else {
            return;
        };
        let (Some(log), Some(session)) = (self.log.get(), self.leading.sessions.get_mut(&follower))
        else {
            return;
        };
        let (reader, generation) = (log.reader(), log.generation());
        let cleaner_marks = log.cleaner_marks();
        session.state = State::Reading {
            until: log_end,
            pending: Vec::new(),
            pending_bytes: 0,
            overflow: false,
        };
        let (id, subscription, from) = (self.id, session.subscription, session.next);
        let mailbox = Arc::clone(&env.mailbox);
        self.disk.io_pool.submit(move || {
            let result = reader.read(from, log_end, bytes, true);
            let read = ChunkRead {
                id,
                follower,
                subscription,
                generation,
                cleaner_marks,
                from,
                result,
            };
            mailbox.post(Input::ChunkRead(read));
        });
    }

    pub(crate) fn on_chunk_read(&mut self, env: &Env, read: ChunkRead) {
        let follower = read.follower;
        let marks = read.cleaner_marks;
        let same_log = self
            .log
            .get()
            .is_some_and(|log| (log.generation(), log.cleaner_marks()) == (read.generation, marks));
        let Some(session) = self.leading.sessions.get_mut(&follower) else {
            return;
        };
        if session.subscription != read.subscription || session.next != read.from {
            return;
        }
        let state = std::mem::replace(&mut session.state, State::Waiting);
        let State::Reading {
            until,
            pending,
            overflow,
            ..
        } = state
        else {
            session.state = state;
            return;
        };
        if !same_log {
            // The log was truncated or compacted during the read, so read the chunk again.
            self.advance_session(env, follower);
            return;
        }
        let (chunk, next) = match read.result {
            Ok(read) => read,
            Err(error) => {
                self.on_chunk_failed(env, follower, &error);
                return;
            }
        };
        session.settle_throttle(env, self.id, chunk.len());
        let compacted = (read.from < marks.touched).then_some(rpc::Compacted {
            from_offset: read.from.get(),
            purged_offset: marks.purged.get(),
            clean_offset: marks.clean.get(),
            touched_offset: marks.touched.get(),
        });
        let at_tail =
            compacted.is_none() && next >= until && !overflow && session.catch_up_end.is_none();
        if at_tail {
            let log_end = self.replica.marks().log_end_offset;
            let mut batches = vec![chunk];
            batches.extend(pending);
            if let Some(session) = self.leading.sessions.get_mut(&follower) {
                session.state = State::Live;
            }
            self.send_live(env, follower, &batches, log_end);
            return;
        }
        self.send_catch_up(env, follower, chunk, next, compacted);
    }

    fn send_catch_up(
        &mut self,
        env: &Env,
        follower: BrokerId,
        chunk: Bytes,
        next: Offset,
        compacted: Option<rpc::Compacted>,
    ) {
        let Some(session) = self.leading.sessions.get(&follower) else {
            return;
        };
        let live = Arc::clone(&session.lane);
        let lane: Arc<Lane> = env.peers.streams.catch_up_lane(&live).unwrap_or(live);
        let bytes = chunk.len();
        let frame = rpc::Frame {
            records: vec![chunk],
            compacted,
            ..self.frame(session.subscription)
        };
        let separate = lane.number() != session.lane.number();
        if !lane.push_data(frame, bytes, self.id) {
            // The stream is out of flow-control credit. The chunk is read again when credit
            // returns.
            return;
        }
        env.metrics.replication_bytes_out.add_len(bytes);
        if let Some(session) = self.leading.sessions.get_mut(&follower) {
            session.sent(next, bytes);
            if separate {
                session.catch_up_end = Some(next);
            }
        }
        self.advance_session(env, follower);
    }

    /// Ends a follower's session after a failed catch-up read, and sends the error to the follower.
    fn on_chunk_failed(&mut self, env: &Env, follower: BrokerId, error: &ottla_storage::ReadError) {
        if matches!(error, ottla_storage::ReadError::OutOfRange { .. }) {
            // The follower's next offset was deleted, so it must restart at the log start offset.
            if let Some(session) = self.leading.sessions.remove(&follower) {
                let frame = rpc::Frame {
                    out_of_range: true,

                    ..self.frame(session.subscription)
                };
                session.lane.push_control(frame);
            }
            return;
        }
        if !matches!(error, ottla_storage::ReadError::Corrupt { .. }) {
            warn!(topic = %self.handle.topic, partition = %self.id.partition, %follower, %error,
                "read for a follower failed");
        } else if self.damage.report.is_none() {
            // Count corruption only until it is known. `damage.rs` logs and reports it.
            env.metrics.corrupt_batches.inc();
        }
        let Some(session) = self.leading.sessions.remove(&follower) else {
            return;
        };
        let frame = rpc::Frame {
            error: rpc::FrameError::Storage.into(),
            ..self.frame(session.subscription)
        };
        session.lane.push_control(frame);
    }

    /// Sends the current high watermark and log start offset to every subscribed follower.
    pub(super) fn send_marks(&self) {
        if self.replica.leader().is_none() {
            return;
        }
        for session in self.leading.sessions.values() {
            session
                .lane
                .push_marks(self.id, self.frame(session.subscription));
        }
    }

    /// Builds a replication frame with the leader's current offsets and no records.
    pub(super) fn frame(&self, subscription: u64) -> rpc::Frame {
        rpc::Frame {
            topic_id: self.handle.topic_id.clone(),
            partition: self.id.partition.get(),
            leader_epoch: self.leader_epoch().get(),
            subscription,
            high_watermark: self.replica.high_watermark().get(),
            log_start_offset: self.replica.marks().log_start_offset.get(),
            confirm: self.leading.confirmations.last_round(),
            ..rpc::Frame::default()
        }
    }

    /// Returns the size of a follower's next catch-up read, or `None` if the follower must wait.
    fn catch_up_bytes(&mut self, env: &Env, follower: BrokerId) -> Option<usize> {
        let session = self.leading.sessions.get_mut(&follower)?;
        // A proposed ISR member already holds back the high watermark, so it is exempt too.
        let leader = self.replica.leader();
        session.grant = if leader.is_some_and(|leader| leader.maximal_isr().contains(&follower)) {
            Grant::Unlimited
        } else {
            let log_bytes = usize::try_from(self.log.get()?.size_bytes()).unwrap_or(usize::MAX);
            env.peers
                .throttle
                .reserve((self.id, follower), env.clock.now(), log_bytes, CHUNK_BYTES)
        };
        match session.grant {
            Grant::Unlimited => Some(CHUNK_BYTES),
            Grant::Reserved(bytes) => Some(bytes),
            Grant::Wait => {
                session.state = State::Waiting;
                // A throttled follower is not stuck, so compaction must keep its tombstones.
                session.progressed_at = env.clock.now();
                None
            }
        }
    }

    /// Iterates over the followers whose next read waits for the throttle.
    pub(super) fn throttled_followers(&self) -> impl Iterator<Item = BrokerId> {
        let waiting = self
            .leading
            .sessions
            .iter()
            .filter(|(_, session)| session.grant == Grant::Wait);
        waiting.map(|(follower, _)| *follower)
    }
}
