//! The in-memory state of a transactional id that has an open transaction or unfinished requests.

use std::collections::{BTreeMap, VecDeque};

use ottla_ledger::Tenant;
use ottla_mutants::{Mutant, active};
use ottla_types::{LeaderEpoch, MonotonicMs, ProducerId, TxnState};

use crate::{
    effect::{CoordinatorError, Effect, Now, PersistToken, ReplyToken},
    memory::{Charges, Cost},
};

use super::{
    api::{Cluster, TxnError, TxnOutbound, TxnReply, TxnRequest, TxnRules},
    markers::PendingMarkers,
    metadata::TxnMetadata,
    record::TxnRecord,
    rules::{Decider, Decision},
};

/// How long a request waits for the previous transaction's markers or for a new producer id.
/// Rejecting it immediately would cost the client a retry backoff in nearly every transaction.
pub(super) const HOLD_MS: u64 = 1_000;
/// Delay before a failed write or producer id allocation is repeated.
pub(super) const RETRY_MS: u64 = 100;

type Response = Result<TxnReply, TxnError>;
pub(super) type TxnEffect = Effect<TxnRecord, Response, TxnOutbound>;

/// The effects of one leadership, and the transactional id to which each pending result belongs.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) coordinator_epoch: LeaderEpoch,
    /// The last number used as a write token or a marker sequence.
    pub(super) last_number: u64,
    pub(super) effects: Vec<TxnEffect>,
    pub(super) writes: BTreeMap<PersistToken, String>,
    pub(super) marker_sequences: BTreeMap<u64, String>,
    pub(super) id_allocations: VecDeque<String>,
}

impl Outbox {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// The context in which one transactional id handles an input.
pub(super) struct Step<'a> {
    pub(super) transactional_id: &'a str,
    pub(super) now: Now,
    pub(super) rules: TxnRules,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) charges: &'a Charges,
    pub(super) outbox: &'a mut Outbox,
}

/// The latest state of a transactional id, with its pending writes, markers and requests.
#[derive(Default)]
pub(super) struct Live {
    pub(super) current: Option<TxnMetadata>,
    /// The latest write of `current`, until it is committed.
    uncommitted: Option<PersistToken>,
    rewrite_at: Option<MonotonicMs>,
    /// Responses that are sent once the given write or a later one is committed.
    responses: Vec<(PersistToken, ReplyToken, Response)>,
    /// Requests that are not decided yet, with their deadlines, oldest first.
    held: Vec<(MonotonicMs, ReplyToken, TxnRequest)>,
    /// The time at which the ongoing transaction is aborted.
    timeout_at: Option<MonotonicMs>,
    pub(super) markers: Option<PendingMarkers>,
    fresh_id: Option<ProducerId>,
    is_allocating_id: bool,
    /// The tenant of the latest request that had a tenant.
    pub(super) caller: Option<Tenant>,
    /// The extra memory charged for `current` beyond the committed state, and the tenant charged.
    pub(super) charged: (Option<Tenant>, Cost),
}

impl Live {
    pub(super) fn new(now: Now, rules: TxnRules, committed: Option<TxnMetadata>) -> Live {
        let mut live = Live {
            current: committed,
            ..Live::default()
        };
        live.update_timeout(now, rules);
        live
    }

    /// Returns whether the transactional id has no open transaction or pending work, so that its
    /// committed record describes it completely.
    pub(super) fn is_idle(&self) -> bool {
        let is_open = self.current.as_ref().is_some_and(|txn| txn.state.is_open());
        !is_open && self.uncommitted.is_none() && self.held.is_empty() && !self.is_allocating_id
    }

    pub(super) fn next_deadline(&self) -> Option<MonotonicMs> {
        let held = self.held.first().map(|(deadline, ..)| *deadline);
        let markers = self
            .markers
            .as_ref()
            .and_then(PendingMarkers::next_deadline);
        [held, markers, self.rewrite_at, self.timeout_at]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn enqueue(&mut self, now: Now, token: ReplyToken, request: TxnRequest) {
        self.held
            .push((now.monotonic.plus_ms(HOLD_MS), token, request));
    }

    /// Does all work that is possible now. Called after every input.
    pub(super) fn advance(&mut self, step: &mut Step<'_>) {
        let now = step.now.monotonic;
        let is_orphan = |txn: &TxnMetadata| step.cluster.predates_restore(txn.producer.id);
        if self
            .timeout_at
            .is_some_and(|at| at <= now || self.current.as_ref().is_some_and(is_orphan))
        {
            if let Some(abort) = self.decider(step).time_out() {
                self.update(step, Some(abort));
            } else {
                self.timeout_at = Some(now.plus_ms(RETRY_MS));
                self.allocate_id(step);
            }
        }
        self.advance_markers(step);
        for (deadline, token, request) in std::mem::take(&mut self.held) {
            if deadline <= now {
                step.outbox
                    .effects
                    .push(Effect::Reply(token, Err(TxnError::Concurrent)));
                continue;
            }
            match (self.serve(step, &request), self.uncommitted) {
                (None, _) => self.held.push((deadline, token, request)),
                (Some(response), Some(write)) => self.responses.push((write, token, response)),
                (Some(response), None) => step.outbox.effects.push(Effect::Reply(token, response)),
            }
        }
        if active(Mutant::MarkerBeforeDecision) {
            self.advance_markers(step);
        }
        if self.rewrite_at.is_some_and(|at| at <= now) {
            self.write(step);
        }
    }

    pub(super) fn decider<'a>(&'a self, step: &Step<'a>) -> Decider<'a> {
        Decider {
            rules: step.rules,
            cluster: step.cluster,
            now: step.now.wall,
            charges: step.charges,
            caller: self.caller.as_ref(),
            current: self.current.as_ref(),
            fresh_id: self.fresh_id,
        }
    }

    /// Decides a request. Returns `None` if it must wait for markers or a new producer id.
    fn serve(&mut self, step: &mut Step<'_>, request: &TxnRequest) -> Option<Response> {
        match self.decider(step).decide(request) {
            Err(error) => return Some(Err(error)),
            Ok(Decision::Reply(reply)) => return Some(Ok(reply)),
            Ok(Decision::Update(next, reply)) => {
                self.update(step, Some(next));
                return Some(Ok(reply));
            }
            Ok(Decision::AbortFirst(abort)) => self.update(step, Some(abort)),
            Ok(Decision::AwaitMarkers) => {}
            Ok(Decision::AwaitProducerId) => self.allocate_id(step),
        }
        None
    }

    /// Sends the markers of a committed decision, and completes the transaction after the last one.
    fn advance_markers(&mut self, step: &mut Step<'_>) {
        let Some(prepared) = self.current.as_ref().filter(|txn| txn.state.is_prepared()) else {
            return;
        };
        if self.uncommitted.is_some() && !active(Mutant::MarkerBeforeDecision) {
            return;
        }
        let now = step.now.monotonic;
        let outbox = &mut *step.outbox;
        let markers = self.markers.get_or_insert_with(|| {
            let sequence = outbox.next_number();
            outbox
                .marker_sequences
                .insert(sequence, step.transactional_id.to_owned());
            PendingMarkers::new(now, prepared, outbox.coordinator_epoch, sequence)
        });
        let requests = markers.dispatch(now, step.cluster, prepared);
        outbox.effects.extend(requests.map(Effect::Send));
        if markers.remaining() == 0 {
            outbox.marker_sequences.remove(&markers.sequence);
            self.markers = None;
            self.update(step, Some(prepared.completed()));
        }
    }

    /// Replaces the state and writes it, without waiting for earlier writes.
    ///
    /// # Panics
    /// If the outcome of a prepared transaction would change, because some partitions may already
    /// have its marker (guarantee `atomic-transactions`).
    pub(super) fn update(&mut self, step: &mut Step<'_>, next: Option<TxnMetadata>) {
        if let (Some(current), Some(next)) = (&self.current, &next) {
            assert!(
                !current.state.is_prepared() || current.state.decision() == next.state.decision(),
                "the transaction of {:?} would go from {:?} to {:?}",
                current.producer,
                current.state,
                next.state
            );
        }
        self.current = next;
        if let Some(current) = &mut self.current {
            current.updated_at = step.now.wall;
            self.fresh_id.take_if(|id| *id == current.owner().id);
        }
        self.update_timeout(step.now, step.rules);
        self.write(step);
    }

    /// Starts or cancels the transaction timeout. A new coordinator deducts the transaction's age,
    /// so a wrong wall clock can shorten the wait but never extend it beyond one timeout (guarantee
    /// `transactions-time-out`).
    ///
    /// As in Kafka, the abort is delayed until the next periodic check. Clients rely on that delay,
    /// because with their defaults two request timeouts add up to the transaction timeout
    /// (docs/internals/replication.md#no-worse-than-kafka).
    fn update_timeout(&mut self, now: Now, rules: TxnRules) {
        let ongoing = self
            .current
            .as_ref()
            .filter(|txn| txn.state == TxnState::Ongoing);
        self.timeout_at = ongoing.map(|txn| {
            let timeout_ms = u64::try_from(txn.timeout_ms).unwrap_or(0);
            let remaining_ms = timeout_ms.saturating_sub(txn.age_ms(now.wall));
            let due = now.monotonic.plus_ms(remaining_ms);
            self.timeout_at
                .unwrap_or(MonotonicMs(due.0.next_multiple_of(rules.abort_interval_ms)))
        });
    }

    fn write(&mut self, step: &mut Step<'_>) {
        let token = PersistToken(step.outbox.next_number());
        let record = TxnRecord {
            transactional_id: step.transactional_id.to_owned(),
            value: self.current.clone(),
        };
        step.outbox
            .writes
            .insert(token, record.transactional_id.clone());
        step.outbox
            .effects
            .push(Effect::Persist(token, vec![record]));
        self.uncommitted = Some(token);
        self.rewrite_at = None;
    }

    /// Handles the result of a write. Every record holds the whole state, so a failed write is
    /// repeated only if no later write is in flight.
    pub(super) fn on_persisted(
        &mut self,
        step: &mut Step<'_>,
        write: PersistToken,
        result: Result<(), CoordinatorError>,
    ) {
        if self.uncommitted == Some(write) {
            match result {
                Ok(()) => self.uncommitted = None,
                Err(_) => self.rewrite_at = Some(step.now.monotonic.plus_ms(RETRY_MS)),
            }
        }
        let count = self
            .responses
            .partition_point(|(awaited, ..)| *awaited <= write);
        for (_, token, response) in self.responses.drain(..count) {
            let response = result.map_err(TxnError::from).and(response);
            step.outbox.effects.push(Effect::Reply(token, response));
        }
    }

    fn allocate_id(&mut self, step: &mut Step<'_>) {
        if !std::mem::replace(&mut self.is_allocating_id, true) {
            step.outbox
                .id_allocations
                .push_back(step.transactional_id.to_owned());
            step.outbox
                .effects
                .push(Effect::Send(TxnOutbound::ProducerId));
        }
    }

    pub(super) fn on_producer_id(&mut self, step: &mut Step<'_>, id: Option<ProducerId>) {
        self.is_allocating_id = false;
        self.fresh_id = id;
        if id.is_none() {
            // Kafka returns the same retriable error while it waits for a block of producer ids.
            let error = TxnError::from(CoordinatorError::LoadInProgress);
            for (_, token, _) in self.held.drain(..) {
                step.outbox.effects.push(Effect::Reply(token, Err(error)));
            }
        }
    }
}
