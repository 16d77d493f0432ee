//! All transactional ids of one partition of `__transaction_state`: routes inputs and keeps timers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use ottla_ledger::Tenant;
use ottla_types::{LeaderEpoch, MonotonicMs};

use crate::{
    effect::{CoordinatorError, Effect, Now, PersistToken, ReplyToken},
    memory::{Charge, Charges, Cost, StateBudget},
};

use super::{
    api::{Cluster, TxnCompletion, TxnRequest, TxnRules},
    committed::CommittedIds,
    live::{Live, Outbox, Step, TxnEffect},
    markers::PendingMarkers,
    metadata::TxnMetadata,
    record::TxnRecord,
};

/// The transaction coordinator of one partition. A standby only applies records.
pub struct TxnCoordinator {
    rules: TxnRules,
    committed: CommittedIds,
    /// The transactional ids with unfinished work, whose state overrides `committed`.
    live: BTreeMap<String, Live>,
    timers: BTreeSet<(MonotonicMs, String)>,
    outbox: Outbox,
    charges: Charges,
    /// The tenant whose request is being served.
    caller: Option<Tenant>,
}

impl TxnCoordinator {
    /// Creates a standby coordinator for an empty partition. It charges its transactional ids to
    /// `budget`.
    pub fn new(rules: TxnRules, budget: StateBudget) -> TxnCoordinator {
        TxnCoordinator {
            rules,
            committed: CommittedIds::default(),
            live: BTreeMap::new(),
            timers: BTreeSet::new(),
            outbox: Outbox::default(),
            charges: Charges::new(budget),
            caller: None,
        }
    }

    /// Sets the tenant of the following requests. It becomes the owner of the transactional ids
    /// that they create.
    pub fn set_caller(&mut self, caller: Option<Tenant>) {
        self.caller = caller;
    }

    /// Changes [`TxnRules::batch_bytes_max`] for later requests.
    pub fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.rules.batch_bytes_max = bytes;
    }

    pub fn apply(&mut self, record: TxnRecord) {
        let id = record.transactional_id;
        let value = record.value;
        let old = self.committed.get(&id);
        self.charges
            .replace(charge(&id, old.as_deref()), charge(&id, value.as_ref()));
        self.committed.set(id, value);
    }

    /// Returns the committed state of the transactional ids after `after`, or of all, in order.
    pub fn committed<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, Cow<'a, TxnMetadata>)> + use<'a> {
        self.committed.after(after)
    }

    pub fn id_count(&self) -> usize {
        self.committed.len()
    }

    /// Returns each ongoing or prepared transaction with its number of unwritten markers.
    pub fn unfinished(&self) -> impl Iterator<Item = (&TxnMetadata, usize)> {
        self.live.values().filter_map(|live| {
            let txn = live.current.as_ref().filter(|txn| txn.state.is_open())?;
            Some((
                txn,
                live.markers.as_ref().map_or(0, PendingMarkers::remaining),
            ))
        })
    }

    /// Starts serving: resumes the timeouts and markers that the previous coordinator left.
    pub fn activate(&mut self, now: Now, cluster: &dyn Cluster, epoch: LeaderEpoch) {
        self.outbox.coordinator_epoch = epoch;
        // Marker sequences must keep increasing if the state is reloaded within one leader epoch.
        self.outbox.last_number = now.monotonic.0 << 20;
        for id in self.committed.open_ids() {
            self.step(now, cluster, &id, |_, _| {});
        }
    }

    /// Stops serving and drops all uncommitted state. Unfinished requests get no response.
    pub fn deactivate(&mut self) {
        for (owner, cost) in std::mem::take(&mut self.live)
            .into_values()
            .map(|live| live.charged)
        {
            self.charges
                .replace(Charge::new(owner.as_ref(), cost), Charge::default());
        }
        self.timers.clear();
        self.outbox = Outbox::default();
    }

    /// Removes and returns the effects emitted since the last call, in order.
    pub fn take_effects(&mut self) -> Vec<TxnEffect> {
        std::mem::take(&mut self.outbox.effects)
    }

    /// Handles a request. The response is emitted as an [`Effect::Reply`] with `token`.
    pub fn handle(
        &mut self,
        now: Now,
        cluster: &dyn Cluster,
        request: TxnRequest,
        token: ReplyToken,
    ) {
        let id = request.transactional_id().to_owned();
        match request {
            // Answer a verification at once, without waiting for a write in flight. The runtime
            // then confirms the leadership, which a write that started before the request would not
            // prove.
            TxnRequest::Add(request) if request.verify_only => {
                let committed = self.committed.get(&id).map(Cow::into_owned);
                self.step(now, cluster, &id, |live, step| {
                    let response = live.decider(step).verify(&request, committed.as_ref());
                    step.outbox.effects.push(Effect::Reply(token, response));
                });
            }
            request => self.step(now, cluster, &id, |live, _| {
                live.enqueue(now, token, request)
            }),
        }
    }

    /// Handles the result of an [`Effect::Persist`]. A committed record must be applied first.
    pub fn on_persisted(
        &mut self,
        now: Now,
        cluster: &dyn Cluster,
        token: PersistToken,
        result: Result<(), CoordinatorError>,
    ) {
        if let Some(id) = self.outbox.writes.remove(&token) {
            self.step(now, cluster, &id, |live, step| {
                live.on_persisted(step, token, result)
            });
        }
    }

    /// Handles the result of an [`Effect::Send`].
    pub fn on_completed(&mut self, now: Now, cluster: &dyn Cluster, completion: TxnCompletion) {
        match completion {
            TxnCompletion::ProducerId(allocated) => {
                if let Some(id) = self.outbox.id_allocations.pop_front() {
                    self.step(now, cluster, &id, |live, step| {
                        live.on_producer_id(step, allocated)
                    });
                }
            }
            TxnCompletion::Markers(results) => {
                // All markers of one request belong to the same transaction.
                let sequences = &self.outbox.marker_sequences;
                let id = results
                    .first()
                    .and_then(|(marker, _)| sequences.get(&marker.sequence));
                let Some(id) = id.cloned() else { return };
                self.step(now, cluster, &id, |live, _| {
                    if let Some(markers) = &mut live.markers {
                        for (marker, result) in results {
                            markers.on_result(now.monotonic, cluster, &marker, result);
                        }
                    }
                });
            }
        }
    }

    /// Reroutes unwritten markers after a change of the cluster metadata.
    pub fn on_metadata(&mut self, now: Now, cluster: &dyn Cluster) {
        for id in self.outbox.marker_sequences.clone().into_values() {
            self.step(now, cluster, &id, |_, _| {});
        }
    }

    pub fn next_deadline(&self) -> Option<MonotonicMs> {
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    pub fn on_time(&mut self, now: Now, cluster: &dyn Cluster) {
        let later = self
            .timers
            .split_off(&(now.monotonic.plus_ms(1), String::new()));
        for (_, id) in std::mem::replace(&mut self.timers, later) {
            self.step(now, cluster, &id, |_, _| {});
        }
    }

    /// Deletes the transactional ids that were idle for `transactional.id.expiration.ms`.
    pub fn expire(&mut self, now: Now, cluster: &dyn Cluster) {
        let cutoff = now
            .wall
            .0
            .saturating_sub_unsigned(now.uncertainty_ms)
            .saturating_sub_unsigned(self.rules.id_expiration_ms);
        let idle = self
            .committed(None)
            .filter(|(id, txn)| txn.updated_at.0 <= cutoff && !self.live.contains_key(*id));
        for id in Vec::from_iter(idle.map(|(id, _)| id.to_owned())) {
            self.step(now, cluster, &id, |live, step| live.update(step, None));
        }
    }

    /// Passes an input to one transactional id, advances it, and updates its timer.
    fn step(
        &mut self,
        now: Now,
        cluster: &dyn Cluster,
        id: &str,
        input: impl FnOnce(&mut Live, &mut Step<'_>),
    ) {
        let load = || Live::new(now, self.rules, self.committed.get(id).map(Cow::into_owned));
        let live = self.live.entry(id.to_owned()).or_insert_with(load);
        if let Some(deadline) = live.next_deadline() {
            self.timers.remove(&(deadline, id.to_owned()));
        }
        let mut step = Step {
            transactional_id: id,
            now,
            rules: self.rules,
            cluster,
            charges: &self.charges,
            outbox: &mut self.outbox,
        };
        live.caller = self.caller.clone().or(live.caller.take());
        input(live, &mut step);
        live.advance(&mut step);
        if let Some(deadline) = live.next_deadline() {
            self.timers.insert((deadline, id.to_owned()));
        }
        let Charge { owner, mut cost } = charge(id, live.current.as_ref());
        cost = if live.is_idle() {
            Cost::default()
        } else {
            cost - charge(id, self.committed.get(id).as_deref()).cost
        };
        let old = Charge::new(live.charged.0.as_ref(), live.charged.1);
        self.charges.replace(old, Charge { owner, cost });
        live.charged = (owner.cloned(), cost);
        if live.is_idle() {
            self.live.remove(id);
        }
    }
}

fn charge<'a>(id: &str, txn: Option<&'a TxnMetadata>) -> Charge<'a> {
    txn.map_or_else(Charge::default, |txn| {
        Charge::new(txn.tenant.as_ref(), txn.cost(id))
    })
}
