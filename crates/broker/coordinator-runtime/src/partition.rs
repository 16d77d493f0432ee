//! One local partition of the internal topic: its role, its state machine and its pending work.

mod env;
mod responses;
mod state;
mod writes;

use tracing::{debug, error, info, warn};

use ottla_broker::CONFIRMATION_WAIT;
use ottla_coordinator::{CoordinatorError, Effect, ReplyToken};
use ottla_mutants::{Mutant, active};
use ottla_types::{LeaderEpoch, MonotonicMs, Offset, PartitionId};

use crate::{
    batch::{Batcher, WriteTransaction, acks},
    call::{AnyCall, CallState},
    checkpoint::{Checkpoint, DiskJob},
    machine::StateMachine,
    replay_read::{Position, ReadOutcome, ReplayResult},
    work::{Ticket, Work},
};

pub(crate) use self::env::Env;
use self::{responses::Responses, state::ReplayedState, writes::Writes};

/// Delay before a failed log read is retried.
const READ_BACKOFF_MS: u64 = 100;
/// The minimum interval between two leadership confirmations that timers start. Clients choose the
/// timeouts, so without this limit they could cause any number of confirmations.
const CONFIRM_INTERVAL_MS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A follower that replays committed records.
    Standby,
    /// The leader, while it still replays records of earlier epochs.
    Loading(LeaderEpoch),
    /// The leader, serving calls. The ticket identifies this activation in outbound requests.
    Active(LeaderEpoch, Ticket),
}

impl Role {
    fn epoch(self) -> Option<LeaderEpoch> {
        match self {
            Role::Standby => None,
            Role::Loading(epoch) | Role::Active(epoch, _) => Some(epoch),
        }
    }
}

pub(crate) struct Partition<S: StateMachine> {
    pub(crate) id: PartitionId,
    pub(crate) role: Role,
    pub(crate) state: ReplayedState<S>,
    writes: Writes<S::Record>,
    responses: Responses<S::Reply>,
    reading_checkpoint: bool,
    /// The earliest time for the next log read, after a failed one.
    read_after: MonotonicMs,
    failed_reads: ottla_tasks::RepeatedFailure,
    /// The earliest time at which a timer starts another leadership confirmation.
    confirm_after: MonotonicMs,
    /// Whether the partition had an input in this step and so may have effects to perform.
    dirty: bool,
}

impl<S: StateMachine> Partition<S> {
    pub(crate) fn new(id: PartitionId, env: &Env<S>) -> Partition<S> {
        Partition {
            id,
            role: Role::Standby,
            state: ReplayedState::new(env),
            writes: Writes::new(),
            responses: Responses::new(),
            reading_checkpoint: false,
            read_after: MonotonicMs(0),
            failed_reads: ottla_tasks::RepeatedFailure::default(),
            confirm_after: MonotonicMs(0),
            dirty: false,
        }
    }

    /// Returns the state machine if this partition is serving.
    pub(crate) fn active(&self) -> Option<&S> {
        matches!(self.role, Role::Active(..)).then_some(&self.state.machine)
    }

    /// Runs `input` on the state machine if this partition is serving.
    pub(crate) fn if_active(&mut self, input: impl FnOnce(&mut S)) {
        if self.active().is_some() {
            self.dirty = true;
            input(&mut self.state.machine);
        }
    }

    /// Updates the role from the metadata and the state of the local replica.
    ///
    /// # Panics
    /// If a write of an earlier leadership is still awaited. Its result would complete another write,
    /// because an activation may reuse its tokens.
    pub(crate) fn refresh_role(&mut self, env: &mut Env<S>) {
        let Some(status) = (env.replica_status)(self.id) else {
            return self.resign(env);
        };
        if self.state.position.is_none() && !self.reading_checkpoint {
            self.reading_checkpoint = true;
            env.work.push(Work::Disk(DiskJob::read(self.id)));
        }
        let epoch = env.leader_epoch(self.id, &status);
        if epoch != self.role.epoch() {
            self.resign(env);
            self.role = epoch.map_or(Role::Standby, Role::Loading);
        }
        if let Role::Loading(epoch) = self.role
            && (active(Mutant::AnswerBeforeLoaded) || self.state.is_loaded(&status))
        {
            let partition = self.id.partition;
            assert!(
                self.writes.is_empty(),
                "{}: a write waits across leaderships, in epoch {epoch} at offset {}",
                self.id,
                self.state.offset()
            );
            info!(coordinator = S::NAME, %partition, leader_epoch = %epoch, "became coordinator");
            self.role = Role::Active(epoch, env.ticket(self.id));
            self.state.machine.set_batch_bytes_max(env.batch_bytes_max);
            self.if_active(|machine| machine.activate(env.context(), epoch));
        }
    }

    /// Becomes a standby and fails all outstanding calls. In-flight writes that still commit are
    /// replayed from the log.
    pub(crate) fn resign(&mut self, env: &Env<S>) {
        if let Role::Active(..) = std::mem::replace(&mut self.role, Role::Standby) {
            info!(coordinator = S::NAME, partition = %self.id.partition, "resigned as coordinator");
            self.state.machine.deactivate();
            for effect in self.state.machine.take_effects() {
                if let Effect::Reply(token, reply) = effect {
                    self.responses.reply(env.step, token, reply);
                }
            }
        }
        self.responses.reject_all();
        self.writes = Writes::new();
    }

    /// Serves a call for a partition that this broker leads according to the metadata.
    pub(crate) fn serve(&mut self, env: &mut Env<S>, call: Box<dyn AnyCall<S>>) {
        let token = ReplyToken(env.ticket(self.id).number);
        let transaction = call.transaction();
        if transaction.is_some() {
            // A transaction's records need their own batches, after those of earlier calls.
            self.perform_effects(env, None);
        }
        let state = match self.role {
            Role::Active(..) => call.serve(&mut self.state.machine, env.context(), token),
            Role::Loading(_) => CallState::Done(call.serve_while_loading()),
            Role::Standby if call.waits_for_load() => {
                return call.reject(CoordinatorError::LoadInProgress);
            }
            // The local replica is not the leader yet, so leadership cannot be confirmed.
            Role::Standby => return call.reject(CoordinatorError::NotAvailable),
        };
        self.responses.add(env.step, token, state);
        if transaction.is_some() {
            self.perform_effects(env, transaction);
        }
        self.dirty = true;
    }

    /// Performs the effects of this step, and starts a leadership confirmation if one is needed.
    pub(crate) fn finish_step(&mut self, env: &mut Env<S>) {
        if !std::mem::take(&mut self.dirty) {
            return;
        }
        self.perform_effects(env, None);
        self.responses.send_unchanged(env.now.monotonic);
        if self.responses.has_unconfirmed() {
            self.confirm_leadership(env);
        }
    }

    /// Returns the time at which [`Partition::fire_timers`] must next be called. Returns `None` if
    /// there is no timer, or if the next timer waits for a leadership confirmation in flight.
    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        let deadline = self.active()?.next_deadline()?;
        if self.may_fire(deadline) {
            return Some(deadline);
        }
        (!self.responses.is_confirming()).then_some(deadline.max(self.confirm_after))
    }

    /// Fires the due timers, or starts the leadership confirmation that they wait for.
    pub(crate) fn fire_timers(&mut self, env: &mut Env<S>) {
        match self.next_deadline().filter(|at| *at <= env.now.monotonic) {
            Some(deadline) if self.may_fire(deadline) => {
                self.if_active(|machine| machine.on_time(env.context()));
            }
            Some(_) => {
                self.confirm_after = env.now.monotonic.plus_ms(CONFIRM_INTERVAL_MS);
                self.confirm_leadership(env);
            }
            None => {}
        }
    }

    fn may_fire(&self, deadline: MonotonicMs) -> bool {
        !S::CONFIRMS_TIMERS || self.responses.is_confirmed_since(deadline)
    }

    /// Starts a leadership confirmation, unless one is in flight.
    fn confirm_leadership(&mut self, env: &mut Env<S>) {
        if let Some(epoch) = self.role.epoch()
            && !self.responses.is_confirming()
        {
            let ticket = env.ticket(self.id);
            let deadline = env
                .now
                .monotonic
                .plus_ms(CONFIRMATION_WAIT.as_secs() * 1_000);
            self.responses.start_confirmation(ticket, env.now.monotonic);
            env.work.push(Work::Confirm(ticket, epoch, deadline));
        }
    }

    fn perform_effects(&mut self, env: &mut Env<S>, transaction: Option<WriteTransaction>) {
        let Role::Active(epoch, activation) = self.role else {
            return;
        };
        let machine = &mut self.state.machine;
        let mut batcher = Batcher::<S>::new(
            self.id,
            epoch,
            env.write_bytes_max,
            env.now.wall,
            transaction,
        );
        let mut effects = machine.take_effects();
        while !effects.is_empty() {
            for effect in effects {
                match effect {
                    Effect::Reply(token, reply) => self.responses.reply(env.step, token, reply),
                    Effect::Persist(token, records) if records.is_empty() => {
                        machine.on_persisted(env.context(), token, Ok(()));
                    }
                    Effect::Persist(token, records) => {
                        if let Err(error) = batcher.add(token, records) {
                            machine.on_persisted(env.context(), token, Err(error));
                        }
                    }
                    Effect::Send(outbound) => env.work.push(Work::Send(activation, outbound)),
                }
            }
            effects = machine.take_effects();
        }
        machine.report(&env.machine_config);
        let deadline = env.now.monotonic.plus_ms(env.config.write_timeout_ms);
        for batch in batcher.finish() {
            let ticket = env.ticket(self.id);
            self.writes.push(ticket, batch.entries, batch.tokens);
            env.work
                .push(Work::Append(ticket, batch.encoded, acks(), deadline));
        }
    }

    /// Handles an append's result. Returns true if the log must be read, because earlier records or
    /// a transaction marker have not been applied yet.
    pub(crate) fn on_appended(
        &mut self,
        env: &Env<S>,
        ticket: Ticket,
        result: Result<Offset, CoordinatorError>,
    ) -> bool {
        self.writes.set_result(ticket, result);
        self.apply_writes(env);
        self.writes.has_gap() || self.awaits_marker()
    }

    /// Returns whether this partition is serving and has records that wait for a transaction
    /// marker.
    pub(crate) fn awaits_marker(&self) -> bool {
        self.active().is_some_and(S::awaits_marker)
    }

    fn apply_writes(&mut self, env: &Env<S>) {
        self.writes
            .apply(env.context(), self.role.epoch(), &mut self.state);
        self.dirty = true;
    }

    pub(crate) fn on_confirmed(&mut self, ticket: Ticket, leads: bool) {
        let was_awaited = self.responses.finish_confirmation(ticket, leads);
        if was_awaited && !leads && S::CONFIRMS_TIMERS {
            // This broker is no longer the leader. Fail the waiting calls now: otherwise they would
            // wait for timers that no longer fire, or for a second confirmation (guarantee
            // `groups-stabilize`).
            self.responses.reject_all();
        }
        self.dirty = true;
    }

    pub(crate) fn on_completed(&mut self, env: &Env<S>, ticket: Ticket, completion: S::Completion) {
        if matches!(self.role, Role::Active(_, activation) if activation == ticket) {
            self.if_active(|machine| machine.on_completed(env.context(), completion));
        }
    }

    pub(crate) fn on_checkpoint_read(
        &mut self,
        env: &mut Env<S>,
        checkpoint: Option<Checkpoint<S::Record>>,
    ) {
        if std::mem::take(&mut self.reading_checkpoint)
            && let Some(status) = (env.replica_status)(self.id)
        {
            self.state.restore(env.now, &status, checkpoint);
            self.refresh_role(env);
        }
    }

    /// Returns the position to read the log from, if a read is needed. An active coordinator reads
    /// only records that did not come from its own successful appends.
    pub(crate) fn read_position(&self, now: MonotonicMs, is_behind: bool) -> Option<Position> {
        let needed = self.active().is_none()
            || self.writes.has_gap()
            || self.awaits_marker()
            || (is_behind && self.writes.is_empty());
        self.state
            .position
            .filter(|_| needed && self.read_after <= now)
    }

    /// Handles the result of a log read. Returns true if the next read should start immediately.
    pub(crate) fn on_read(&mut self, env: &Env<S>, result: ReplayResult<S::Record>) -> bool {
        if self.state.position.is_none() || self.state.offset() < result.from {
            return true; // The read started before this replica was removed and added again.
        }
        let status = (env.replica_status)(self.id);
        let partition = self.id;
        let offset = self.state.offset();
        let retry_at = env.now.monotonic.plus_ms(READ_BACKOFF_MS);
        match result.outcome {
            ReadOutcome::Batches(batches) => {
                let committed = status.as_ref().map(|status| status.high_watermark);
                if status.is_some_and(|status| self.state.may_miss_tombstones(&status)) {
                    self.reload(env, "tombstones expired before they were applied");
                    return true;
                }
                let progressed = !batches.is_empty();
                self.state.replay(env.now, batches);
                self.apply_writes(env);
                // A standby that has caught up pauses until the next poll. Otherwise every commit
                // would cost each follower a new read over all of its partitions.
                let pauses = self.role == Role::Standby && committed <= Some(self.state.offset());
                return (progressed && !pauses) || self.awaits_marker();
            }
            ReadOutcome::OutOfRange { log_start } => {
                if offset < log_start || status.is_some_and(|status| status.log_end_offset < offset)
                {
                    self.reload(env, "the log no longer has the applied offset");
                } else {
                    // A new leader's high watermark can briefly lag behind the applied offset.
                    self.read_after = retry_at;
                }
            }
            ReadOutcome::Diverged => self.reload(env, "the log diverged from the applied records"),
            ReadOutcome::Failed(error) => {
                if self.failed_reads.on_failure(env.now.monotonic.0) {
                    warn!(%partition, %error, "reads of an internal topic keep failing");
                } else {
                    debug!(%partition, %error, "read of internal topic failed");
                }
                self.read_after = retry_at;
            }
            ReadOutcome::Damaged(error) => {
                error!(%partition, %error, "internal topic is damaged");
                self.read_after = retry_at.plus_ms(10 * READ_BACKOFF_MS);
            }
        }
        false
    }

    /// Discards the state machine and replays the log from its start.
    fn reload(&mut self, env: &Env<S>, reason: &str) {
        let partition = self.id.partition;
        warn!(coordinator = S::NAME, %partition, reason, "reloading coordinator state");
        self.resign(env);
        self.state = ReplayedState::new(env);
        if let Some(status) = (env.replica_status)(self.id) {
            self.state.restore(env.now, &status, None);
        }
    }
}
