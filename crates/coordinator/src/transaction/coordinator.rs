//! All transactional ids of one partition of `__transaction_state`: routes inputs and keeps timers.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use ottla_budget::Tenant;
use ottla_types::{LeaderEpoch, MonotonicMs};

use crate::{
    effect::{CoordinatorError, Effect, Now, PersistToken, ReplyToken},
    memory::{Charges, Cost, StateBudget},
};

use super::{
    api::{Cluster, TxnCompletion, TxnRequest, TxnRules},
    live::{Live, Outbox, Step, TxnEffect},
    markers::PendingMarkers,
    metadata::TxnMetadata,
    record::TxnRecord,
};

/// The transaction coordinator of one partition. A standby only applies records.
pub struct TxnCoordinator {
    rules: TxnRules,
    committed: BTreeMap<String, TxnMetadata>,
    /// The transactional ids with unfinished work, whose state overrides `committed`.
    live: BTreeMap<String, Live>,
    timers: BTreeSet<(MonotonicMs, String)>,
    outbox: Outbox,
    charges: Charges,
    /// The tenant whose request is being served.
    caller: Option<Tenant>,
}

impl TxnCoordinator {
    /// Creates the standby of an empty partition, which charges its transactional ids to `budget`.
    pub fn new(rules: TxnRules, budget: StateBudget) -> TxnCoordinator {
        TxnCoordinator {
            rules,
            committed: BTreeMap::new(),
            live: BTreeMap::new(),
            timers: BTreeSet::new(),
            outbox: Outbox::default(),
            charges: Charges::new(budget),
            caller: None,
        }
    }

    /// Names the tenant whose requests follow, which owns the transactional ids that they create.
    pub fn set_caller(&mut self, caller: Option<Tenant>) {
        self.caller = caller;
    }

    /// Changes [`TxnRules::batch_bytes_max`] for later requests.
    pub fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.rules.batch_bytes_max = bytes;
    }

    pub fn apply(&mut self, record: TxnRecord) {
        let (id, mut value) = (record.transactional_id, record.value);
        if let Some(txn) = &mut value {
            txn.tenant = txn.tenant.take().map(|tenant| self.charges.intern(tenant));
        }
        let old = charge(&id, self.committed.get(&id));
        self.charges.replace(old, charge(&id, value.as_ref()));
        match value {
            Some(value) => self.committed.insert(id, value),
            None => self.committed.remove(&id),
        };
    }

    /// Returns the committed state of the transactional ids after `after`, or of all, in order.
    pub fn committed<'a>(
        &'a self,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a TxnMetadata)> + use<'a> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = self.committed.range::<str, _>((start, Bound::Unbounded));
        range.map(|(id, txn)| (id.as_str(), txn))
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
        for id in self.ids_where(|_, txn| txn.state.is_open()) {
            self.step(now, cluster, &id, |_, _| {});
        }
    }

    /// Stops serving and drops all uncommitted state. Unfinished requests get no response.
    pub fn deactivate(&mut self) {
        for (owner, cost) in std::mem::take(&mut self.live)
            .into_values()
            .map(|it| it.charged)
        {
            self.charges
                .replace((owner.as_ref(), cost), (None, Cost::default()));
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
            // A verification responds immediately, so the runtime confirms the leadership for it.
            // A write that started before the request arrived would not prove the leadership.
            TxnRequest::Add(request) if request.verify_only => {
                let committed = self.committed.get(&id).cloned();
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
        for id in
            self.ids_where(|id, txn| txn.updated_at.0 <= cutoff && !self.live.contains_key(id))
        {
            self.step(now, cluster, &id, |live, step| live.update(step, None));
        }
    }

    fn ids_where(&self, predicate: impl Fn(&str, &TxnMetadata) -> bool) -> Vec<String> {
        let matching = self.committed(None).filter(|(id, txn)| predicate(id, txn));
        matching.map(|(id, _)| id.to_owned()).collect()
    }

    /// Passes an input to one transactional id, advances it, and updates its timer.
    fn step(
        &mut self,
        now: Now,
        cluster: &dyn Cluster,
        id: &str,
        input: impl FnOnce(&mut Live, &mut Step<'_>),
    ) {
        let load = || Live::new(now, self.committed.get(id).cloned());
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
        let (owner, mut cost) = charge(id, live.current.as_ref());
        cost = match live.is_idle() {
            true => Cost::default(),
            false => cost - charge(id, self.committed.get(id)).1,
        };
        let old = (live.charged.0.as_ref(), live.charged.1);
        self.charges.replace(old, (owner, cost));
        live.charged = (owner.cloned(), cost);
        if live.is_idle() {
            self.live.remove(id);
        }
    }
}

fn charge<'a>(id: &str, txn: Option<&'a TxnMetadata>) -> (Option<&'a Tenant>, Cost) {
    txn.map_or_else(Default::default, |txn| (txn.tenant.as_ref(), txn.cost(id)))
}
