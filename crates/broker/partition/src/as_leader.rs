//! Coordinates a leader's work: appends for producers, its followers' progress,
//! and DeleteRecords.

use tracing::debug;

use ottla_mutants::{Mutant, active};
use ottla_replication::{FollowerReport, IsrProposal, IsrResponse};
use ottla_types::{BrokerId, FlushMode, LeaderEpoch, StreamNumber, SubscriptionId};

use crate::{
    Now, Partition,
    api::ProduceError,
    confirm::Reply,
    context::Context,
    env::Env,
    input::{AckInput, ChunkRead, DeleteRecordsInput, ProduceInput, SubscribeInput},
    lead::SubscribeOutcome,
    log_start::deletion_offset,
    produce::{self, BatchVerdict, produce_error},
    rejected::{BatchSequence, UnclaimedBatches},
    stream::Rejection,
    write_group::{Relation, WriteGroup, Written},
};

impl Partition {
    /// Queues a batch for [`Partition::append_queued`], which the shard calls once per round.
    pub fn queue(&mut self, input: ProduceInput) {
        self.produces.queue(input);
    }

    pub fn record_rejected(&mut self, now: Now, batch: BatchSequence) {
        self.checks.rejected().record(now.at, batch);
    }

    /// Takes over the rejections that the shard recorded before it could identify this partition
    /// (guarantee `idempotent-writes`).
    pub fn claim_rejected(&mut self, now: Now, unclaimed: &mut UnclaimedBatches) {
        unclaimed.claim(
            now.at,
            self.log.id(),
            &self.log.handle().topic,
            self.checks.rejected(),
        );
    }

    pub fn has_queued(&self) -> bool {
        self.produces.has_queued()
    }

    /// Appends the queued batches in order, in as few writes as the sequence checks allow. Batches
    /// that exceed the flush window stay queued until a flush ends, which slows their producers to
    /// the speed of the disk.
    pub fn append_queued(&mut self, env: &dyn Env, now: Now) {
        let mut group = WriteGroup::default();
        let may_append = self.append_owed_markers(env, now);
        let is_paced =
            self.replica.leader().is_some() && self.settings.flush_mode == FlushMode::Fsync;
        let taken = match self.log.owner().filter(|_| is_paced) {
            Some(owner) => self
                .produces
                .take_first(self.flush.appendable_bytes(), env, owner),
            None => self.produces.take_all(),
        };
        let replicas = self.replica.leader().map(|leader| leader.replicas().len());
        for (position, mut queued) in taken.batches.into_iter().enumerate() {
            let acks = &mut queued.ticket.acks;
            *acks = acks.in_effect(self.settings.flush_mode, replicas.unwrap_or(0));
            let may_append = may_append && position < taken.accepted;
            let checked = self.check_may_append(env, &queued);
            let checked = checked.and(may_append.then_some(()).ok_or(ProduceError::Throttled));
            if checked
                .as_ref()
                .is_err_and(|error| *error != ProduceError::BatchTooLargeForSegment)
            {
                self.checks.on_rejected(now.at, &queued.header);
            }
            match checked.and_then(|()| self.check_batch(env, now, &mut group, &queued)) {
                Ok(BatchVerdict::New(marker)) => group.push(queued, marker),
                Ok(BatchVerdict::Duplicate {
                    original,
                    end_offset,
                }) => {
                    self.produces
                        .hold(&self.replica, queued.ticket, original, end_offset);
                }
                Err(error) => {
                    let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
                    produce::count_failed(cx, 1);
                    queued.ticket.complete(Err(error));
                }
            }
            if group.is_full() {
                self.append_group(env, now, &mut group);
            }
        }
        self.append_group(env, now, &mut group);
    }

    fn check_may_append(
        &mut self,
        env: &dyn Env,
        queued: &ProduceInput,
    ) -> Result<(), ProduceError> {
        let log = &mut self.log;
        let replica = &self.replica;
        if !log.is_offline() && replica.leader().is_none() && active(Mutant::EpochNotChecked) {
            return Ok(());
        }
        produce::check_may_append(env, log, replica, &self.metadata, &self.settings, queued)?;
        self.open_log(env).map_err(|error| produce_error(&error))
    }

    fn check_batch(
        &mut self,
        env: &dyn Env,
        now: Now,
        group: &mut WriteGroup,
        input: &ProduceInput,
    ) -> Result<BatchVerdict, ProduceError> {
        let relation = group.relation(input);
        if relation == Relation::AfterWrite {
            self.append_group(env, now, group);
        }
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let continues = relation == Relation::Continues;
        self.checks
            .check(cx, now.at, input, continues, &mut self.transactions)
    }

    fn append_group(&mut self, env: &dyn Env, now: Now, group: &mut WriteGroup) {
        let epoch = self.replica.leader_epoch().unwrap_or_default();
        if let Some(written) = group.write(now, self.log.get_mut(), epoch, &mut self.transactions) {
            self.on_written(env, now, written);
        }
    }

    pub(crate) fn on_written(&mut self, env: &dyn Env, now: Now, written: Written) {
        let Written { tickets, outcome } = written;
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let appended = match outcome {
            Ok(appended) => appended,
            Err(error) => {
                self.checks.reject_all(cx, now.at, tickets, &error);
                return self.on_append_failed(env, &error);
            }
        };
        // Transaction markers that the leader writes on its own have no request, and so no ticket.
        assert!(
            tickets.is_empty() || tickets.len() == appended.len(),
            "{}: {} requests would get the offsets of {} batches",
            self.log.id(),
            tickets.len(),
            appended.len()
        );
        produce::count_appended(cx, &tickets, &appended);
        self.leading.push_appended(cx, &appended);
        self.produces.on_appended(cx, tickets, &appended);
        let bytes = appended.iter().map(|batch| batch.bytes.len()).sum();
        self.flush
            .on_appended(env, now.at, &mut self.log, &self.settings, bytes);
        self.on_log_changed(env, now);
    }

    /// On a leader, moves the log start offset and appends the markers that the policy demands.
    pub(crate) fn enforce_policy(&mut self, env: &dyn Env, now: Now) {
        if self.replica.leader().is_none() {
            return;
        }
        let deletion = &self.metadata.policy.deletion;
        if let Some(proposals) = &deletion.proposals {
            self.changes.view |= self.retention.propose_start(proposals.start_min);
        }
        self.move_log_start(env, now, deletion.start);
        self.append_owed_markers(env, now);
    }

    pub fn on_subscribe(
        &mut self,
        env: &dyn Env,
        now: Now,
        input: &SubscribeInput,
    ) -> SubscribeOutcome {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        let outcome = self.leading.on_subscribe(cx, now.at, input);
        if outcome == SubscribeOutcome::Accepted {
            self.on_report(env, now, input.report);
        }
        outcome
    }

    /// Rejects a subscription whose leader epoch did not reach this broker's metadata in time.
    pub fn reject_waiting_subscription(&self, env: &dyn Env, input: &SubscribeInput) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading
            .reject(cx, input, Rejection::UnknownLeaderEpoch);
    }

    pub fn on_unsubscribe(&mut self, follower: BrokerId, subscription: SubscriptionId) {
        self.leading.on_unsubscribe(follower, subscription);
    }

    pub fn on_ack(&mut self, env: &dyn Env, now: Now, ack: &AckInput) {
        if active(Mutant::AckCallsDisk) {
            let _ = self.disk().log_dir().recount_strays();
        }
        if self.leading.on_ack(now.at, ack) {
            self.on_report(env, now, ack.report);
        }
    }

    /// Passes a follower's reported offsets to the replication state machine, and sends the
    /// follower more records if it lags.
    fn on_report(&mut self, env: &dyn Env, now: Now, report: FollowerReport) {
        let follower = report.broker_id;
        if let Err(error) = self.replica.on_report(now.at, report, &mut self.effects) {
            let (topic, partition) = self.log.name();
            debug!(%topic, %partition, %follower, %error, "ignored follower progress report");
        }
        self.perform(env, now);
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading.advance(cx, follower);
        if self.leading.is_throttled(follower) {
            self.replica
                .on_follower_throttled(now.at, follower, &mut self.effects);
            self.perform(env, now);
        }
    }

    /// Handles the end of a follower's replica stream. Returns whether the follower was subscribed
    /// to this partition on that stream.
    pub fn on_stream_closed(
        &mut self,
        env: &dyn Env,
        now: Now,
        follower: BrokerId,
        stream_number: StreamNumber,
    ) -> bool {
        let had_session = self.leading.on_stream_closed(follower, stream_number);
        if had_session {
            self.replica
                .on_follower_disconnected(now.at, follower, &mut self.effects);
            self.perform(env, now);
        }
        had_session
    }

    pub fn on_credit(&mut self, env: &dyn Env, follower: BrokerId) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading.advance(cx, follower);
    }

    pub fn on_chunk_read(&mut self, env: &dyn Env, read: ChunkRead) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        self.leading.on_chunk_read(cx, read, self.damage.is_known());
    }

    pub fn on_isr_response(
        &mut self,
        env: &dyn Env,
        now: Now,
        proposal: &IsrProposal,
        response: &IsrResponse,
    ) {
        if !matches!(response, IsrResponse::Committed { .. }) {
            env.metrics().failed_isr_updates.inc();
        }
        self.replica
            .on_isr_response(now.at, proposal, response, &mut self.effects);
        self.perform(env, now);
    }

    /// Queues a request to confirm that this replica still leads in `leader_epoch`.
    pub fn on_confirm(&mut self, leader_epoch: LeaderEpoch, reply: Reply) {
        self.leading.on_confirm(&self.replica, leader_epoch, reply);
    }

    /// Handles DeleteRecords. The log start offset advances immediately, and the response waits for
    /// all live replicas.
    pub fn on_delete_records(&mut self, env: &dyn Env, now: Now, input: DeleteRecordsInput) {
        let cx = Context::new(env, &self.log, &self.replica, &self.metadata);
        match deletion_offset(cx, input.before) {
            Ok(before) => {
                self.move_log_start(env, now, before);
                self.log_start.await_deletion(before, input.reply);
            }
            Err(error) => {
                let _ = input.reply.send(Err(error));
            }
        }
    }
}
