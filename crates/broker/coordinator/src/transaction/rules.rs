//! The transitions of one transactional id, as pure functions of its state and a request.

use std::collections::BTreeMap;

use ottla_ledger::Tenant;
use ottla_mutants::{Mutant, active};
use ottla_types::{PartitionId, PartitionIndex, ProducerId, TxnState, WallClockMs};

use crate::{effect::CoordinatorError, memory::Charges};

use super::{
    api::{
        AddPartitions, Cluster, EndTxn, IMPORTED, ImportProducer, InitProducer, TxnError, TxnReply,
        TxnRequest, TxnRules,
    },
    metadata::{Producer, TxnMetadata},
    record::batch_bytes_bound,
};

/// The coordinator's next step for a valid request.
pub(super) enum Decision {
    /// Respond without changing the state.
    Reply(TxnReply),
    /// Persist the new state, then respond.
    Update(TxnMetadata, TxnReply),
    /// Persist this abort, and decide the request again once its markers are written.
    AbortFirst(TxnMetadata),
    /// Decide the request again once the markers of the previous transaction are written.
    AwaitMarkers,
    /// Decide the request again once a new producer id is allocated.
    AwaitProducerId,
}

pub(super) struct Decider<'a> {
    pub(super) rules: TxnRules,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) now: WallClockMs,
    pub(super) charges: &'a Charges,
    /// The tenant that becomes the owner of the transactional id if it has none.
    pub(super) caller: Option<&'a Tenant>,
    /// The latest state of the transactional id, which may not be committed yet.
    pub(super) current: Option<&'a TxnMetadata>,
    /// An unused producer id, if one was allocated.
    pub(super) fresh_id: Option<ProducerId>,
}

impl Decider<'_> {
    pub(super) fn decide(&self, request: &TxnRequest) -> Result<Decision, TxnError> {
        match request {
            TxnRequest::Init(request) => self.init(request),
            TxnRequest::Add(request) => self.add(request),
            TxnRequest::End(request) => self.end(request),
            TxnRequest::Import(request) => self.import(request),
            TxnRequest::Describe(_) => {
                let current = self.current.ok_or(TxnError::NotFound)?;
                Ok(Decision::Reply(TxnReply::Metadata(current.clone())))
            }
        }
    }

    fn init(&self, request: &InitProducer) -> Result<Decision, TxnError> {
        if !(1..=self.rules.timeout_ms_max).contains(&request.timeout_ms) {
            return Err(TxnError::InvalidTimeout);
        }
        if request
            .current
            .is_some_and(|producer| self.cluster.predates_restore(producer.id))
        {
            return Err(TxnError::ProducerFenced);
        }
        let previous = self.current.and_then(|current| current.previous);
        let is_retry = request.current.is_some() && request.current == previous;
        if let Some(current) = self.current {
            let is_from_old_producer = request
                .current
                .is_some_and(|producer| producer != current.owner());
            if is_from_old_producer && !is_retry {
                return Err(TxnError::ProducerFenced);
            }
            if current.state.is_prepared() {
                return Ok(Decision::AwaitMarkers);
            }
            if is_retry && current.state != TxnState::CompleteAbort {
                return Ok(Decision::Reply(TxnReply::Producer(current.producer)));
            }
            if current.state == TxnState::Ongoing {
                let abort = self.prepare_with_bump(current, false, request.current);
                return Ok(abort.map_or(Decision::AwaitProducerId, Decision::AbortFirst));
            }
        }
        let owner = self.current.and_then(|current| current.tenant.as_ref());
        let is_imported = owner.is_some_and(|owner| owner.as_str() == IMPORTED);
        let has_epochs = |producer: Producer| {
            !is_imported && !producer.is_exhausted() && !self.cluster.predates_restore(producer.id)
        };
        let producer = match (self.current, self.fresh_id) {
            // The abort that the first attempt started has already bumped the epoch.
            (Some(current), _) if is_retry => current.producer,
            (Some(current), _) if has_epochs(current.producer) => current.producer.bumped(),
            (_, Some(id)) => Producer::first(id),
            (_, None) => return Ok(Decision::AwaitProducerId),
        };
        let next = TxnMetadata {
            producer,
            previous: request.current,
            next_producer_id: None,
            timeout_ms: request.timeout_ms,
            state: TxnState::Empty,
            partitions: BTreeMap::new(),
            started_at: None,
            updated_at: self.now,
            client_version: 0,
            tenant: owner.filter(|_| !is_imported).or(self.caller).cloned(),
        };
        self.check_size(&request.transactional_id, &next)?;
        Ok(Decision::Update(next, TxnReply::Producer(producer)))
    }

    fn import(&self, request: &ImportProducer) -> Result<Decision, TxnError> {
        let next = request.state();
        let is_newer = |own: &&TxnMetadata| {
            if own.producer.id == next.producer.id {
                own.producer.epoch >= next.producer.epoch
            } else {
                own.updated_at >= next.updated_at
            }
        };
        if let Some(own) = self
            .current
            .filter(|own| own.state.is_open() || is_newer(own))
        {
            return Ok(Decision::Reply(TxnReply::Producer(own.owner())));
        }
        self.check_size(&request.transactional_id, &next)?;
        let reply = TxnReply::Producer(next.producer);
        Ok(Decision::Update(next, reply))
    }

    fn add(&self, request: &AddPartitions) -> Result<Decision, TxnError> {
        let partitions = self.resolve(&request.partitions)?;
        let current = self.owned_by(request.producer)?;
        let reply = TxnReply::Missing(Vec::new());
        if partitions
            .iter()
            .all(|(topic, index)| current.includes(topic, *index))
        {
            return Ok(Decision::Reply(reply));
        }
        if current.state.is_prepared() {
            return Ok(Decision::AwaitMarkers);
        }
        let mut next = current.clone();
        if current.state != TxnState::Ongoing {
            next.state = TxnState::Ongoing;
            next.started_at = Some(self.now);
            next.previous = None;
        }
        for (topic, index) in partitions {
            next.partitions
                .entry(topic.to_owned())
                .or_default()
                .insert(index);
        }
        self.check_size(&request.transactional_id, &next)?;
        Ok(Decision::Update(next, reply))
    }

    /// Returns the requested partitions that are not in the ongoing transaction. Fails with
    /// `Concurrent` if a partition is in the transaction but not yet in its `committed` state,
    /// because a later coordinator might then send it no marker (guarantee `atomic-transactions`).
    pub(super) fn verify(
        &self,
        request: &AddPartitions,
        committed: Option<&TxnMetadata>,
    ) -> Result<TxnReply, TxnError> {
        let partitions = self.resolve(&request.partitions)?;
        let current = self.owned_by(request.producer)?;
        let mut missing = Vec::new();
        for (id, (topic, index)) in request.partitions.iter().zip(partitions) {
            if !current.includes(topic, index) {
                missing.push(*id);
            } else if !committed.is_some_and(|committed| committed.includes(topic, index)) {
                return Err(TxnError::Concurrent);
            }
        }
        Ok(TxnReply::Missing(missing))
    }

    fn end(&self, request: &EndTxn) -> Result<Decision, TxnError> {
        let current = self.current.ok_or(TxnError::InvalidProducerIdMapping)?;
        let decision = current.state.decision();
        let is_bump_retry =
            request.bump_epoch && decision.is_some() && current.previous == Some(request.producer);
        if !is_bump_retry && !active(Mutant::EndTxnEpochNotChecked) {
            self.owned_by(request.producer)?;
        }
        let is_ongoing = current.state == TxnState::Ongoing;
        let is_retry = is_bump_retry || (!request.bump_epoch && !is_ongoing);
        if is_retry {
            if decision != Some(request.commit) {
                return Err(if self.cluster.predates_restore(request.producer.id) {
                    TxnError::ProducerFenced
                } else {
                    TxnError::InvalidState
                });
            }
            return Ok(Decision::Reply(TxnReply::Producer(current.owner())));
        }
        // In transaction version 2 a client may abort without an open transaction, to fence its own
        // writes that are still in flight. It may not commit.
        if request.commit && !is_ongoing {
            return Err(TxnError::InvalidState);
        }
        if current.state.is_prepared() {
            return Ok(Decision::AwaitMarkers);
        }
        let next = if request.bump_epoch {
            self.prepare_with_bump(current, request.commit, Some(current.producer))
        } else {
            Some(self.prepare(current, request.commit))
        };
        Ok(next.map_or(Decision::AwaitProducerId, |mut next| {
            next.client_version = if request.bump_epoch { 2 } else { 0 };
            let reply = TxnReply::Producer(next.owner());
            Decision::Update(next, reply)
        }))
    }

    /// Returns the abort of a timed-out transaction (guarantee `transactions-time-out`), or `None`
    /// if it needs a new producer id.
    pub(super) fn time_out(&self) -> Option<TxnMetadata> {
        let current = self.current?;
        self.prepare_with_bump(current, false, Some(current.producer))
    }

    fn prepare(&self, current: &TxnMetadata, commit: bool) -> TxnMetadata {
        let mut next = current.clone();
        next.state = if commit {
            TxnState::PrepareCommit
        } else {
            TxnState::PrepareAbort
        };
        if current.state != TxnState::Ongoing {
            next.started_at = Some(self.now);
        }
        next
    }

    /// Returns the prepared state of a commit or abort with a bumped epoch, so that its markers
    /// fence the old epoch. Returns `None` if the epoch is exhausted and no new producer id is
    /// available yet.
    fn prepare_with_bump(
        &self,
        current: &TxnMetadata,
        commit: bool,
        previous: Option<Producer>,
    ) -> Option<TxnMetadata> {
        let mut next = self.prepare(current, commit);
        if current.producer.is_exhausted() {
            next.next_producer_id = Some(self.fresh_id?);
        }
        next.producer = current.producer.bumped();
        next.previous = previous;
        Some(next)
    }

    /// Returns the current state if `producer` is the current holder of the transactional id.
    fn owned_by(&self, producer: Producer) -> Result<&TxnMetadata, TxnError> {
        match self.current {
            _ if self.cluster.predates_restore(producer.id) => Err(TxnError::ProducerFenced),
            Some(current) if current.owner() == producer => Ok(current),
            Some(current)
                if current.owner().id == producer.id || current.previous == Some(producer) =>
            {
                Err(TxnError::ProducerFenced)
            }
            _ => Err(TxnError::InvalidProducerIdMapping),
        }
    }

    fn resolve(&self, partitions: &[PartitionId]) -> Result<Vec<(&str, PartitionIndex)>, TxnError> {
        let named = partitions
            .iter()
            .map(|id| Some((self.cluster.topic_name(*id)?, id.partition)));
        named
            .collect::<Option<_>>()
            .ok_or(TxnError::UnknownPartition)
    }

    /// Rejects a state that is too large for a batch or exceeds the memory limit. This must be
    /// checked beforehand, because an accepted transition cannot be undone.
    fn check_size(&self, transactional_id: &str, next: &TxnMetadata) -> Result<(), TxnError> {
        if batch_bytes_bound(transactional_id, next) > self.rules.batch_bytes_max {
            return Err(CoordinatorError::RecordTooLarge.into());
        }
        let old = self.current.map(|current| current.cost(transactional_id));
        let growth = next.cost(transactional_id) - old.unwrap_or_default();
        let tenant = self.charges.payer(next.tenant.as_ref());
        let admitted = self.charges.budget.check(tenant, growth);
        admitted.map_err(|_| TxnError::OverLimit)
    }
}
