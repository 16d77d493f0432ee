//! The assignment of a partition, and the state of each of its replicas.

use std::fmt;

use ottla_types::BrokerId;

use crate::{DiskFault, MissedOutage};

/// What the controller knows about the records in a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaState {
    /// In the ISR.
    InSync,
    /// In the ELR: the replica left the ISR, and nothing has been committed since (KIP-966).
    Eligible,
    /// The replica may lack committed records.
    Behind,
    /// The replica has lost its log or durable records, and has not been in the ISR since
    /// (guarantee `safe-rolling-restart`).
    Rereplicating,
}

impl ReplicaState {
    /// Returns whether the replica has all committed records, so that its election is clean.
    pub(super) fn is_complete(self) -> bool {
        match self {
            ReplicaState::InSync | ReplicaState::Eligible => true,
            ReplicaState::Behind | ReplicaState::Rereplicating => false,
        }
    }
}

/// The state of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) broker_id: BrokerId,
    pub(super) state: ReplicaState,
    /// Whether the replica is in the last known ELR. This is independent of `state`, because a
    /// complete log may come back after all replicas have become candidates.
    pub(super) is_last_known: bool,
    pub(super) disk_fault: Option<Box<DiskFault>>,
    pub(super) missed_outage: Option<Box<MissedOutage>>,
}

impl Replica {
    /// Returns a replica about which nothing is known.
    fn new(broker_id: BrokerId) -> Replica {
        Replica {
            broker_id,
            state: ReplicaState::Behind,
            is_last_known: false,
            disk_fault: None,
            missed_outage: None,
        }
    }

    fn is_new(&self) -> bool {
        *self == Replica::new(self.broker_id)
    }

    /// Takes the replica out of the ISR or ELR.
    pub(super) fn mark_behind(&mut self) {
        if self.state.is_complete() {
            self.state = ReplicaState::Behind;
        }
    }

    pub(super) fn end_rereplication(&mut self) {
        if self.state == ReplicaState::Rereplicating {
            self.state = ReplicaState::Behind;
        }
    }
}

/// The assigned brokers and their replicas' states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Replicas {
    assigned: Vec<BrokerId>,
    /// The replicas whose state differs from `Replica::new`, ordered by broker id, so that equal
    /// states compare equal.
    states: Vec<Replica>,
}

impl Replicas {
    #[inline]
    pub(super) fn assigned(&self) -> &[BrokerId] {
        &self.assigned
    }

    /// Replaces the assignment. The caller must have reset the state of the dropped replicas.
    pub(super) fn assign(&mut self, brokers: Vec<BrokerId>) {
        self.assigned = brokers;
    }

    /// Returns a replica's state, or `None` if nothing is known about it.
    #[inline]
    pub(super) fn get(&self, broker_id: BrokerId) -> Option<&Replica> {
        self.iter().find(|replica| replica.broker_id == broker_id)
    }

    /// Iterates over the replicas about which something is known.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.states.iter()
    }

    /// Returns the replicas for which `is_member` is true. It must be false for `Replica::new`,
    /// because replicas in that state are not stored.
    #[inline]
    pub(super) fn members(&self, is_member: fn(&Replica) -> bool) -> Members<'_> {
        Members {
            replicas: self,
            is_member,
        }
    }

    pub(super) fn update(&mut self, broker_id: BrokerId, change: impl FnOnce(&mut Replica)) {
        let at = self
            .states
            .partition_point(|replica| replica.broker_id < broker_id);
        if self
            .states
            .get(at)
            .is_none_or(|replica| replica.broker_id != broker_id)
        {
            self.states.insert(at, Replica::new(broker_id));
        }
        change(&mut self.states[at]);
        if self.states[at].is_new() {
            self.states.remove(at);
        }
    }

    /// Changes every replica about which something is known.
    pub(super) fn update_known(&mut self, mut change: impl FnMut(&mut Replica)) {
        self.states.retain_mut(|replica| {
            change(replica);
            !replica.is_new()
        });
    }

    pub(super) fn set_state(&mut self, broker_id: BrokerId, state: ReplicaState) {
        self.update(broker_id, |replica| replica.state = state);
    }

    pub(super) fn set_disk_fault(&mut self, broker_id: BrokerId, fault: Option<DiskFault>) {
        self.update(broker_id, |replica| {
            replica.disk_fault = fault.map(Box::new);
        });
    }

    pub(super) fn set_last_known(&mut self, brokers: &[BrokerId]) {
        self.update_known(|replica| replica.is_last_known = false);
        for &broker_id in brokers {
            self.update(broker_id, |replica| replica.is_last_known = true);
        }
    }

    pub(super) fn set_all_last_known(&mut self) {
        self.set_last_known(&self.assigned.clone());
    }
}

/// Some of a partition's replicas, such as its ISR, in the order of the assignment. It reads like a
/// slice, and allocates nothing.
#[derive(Clone, Copy)]
pub struct Members<'a> {
    replicas: &'a Replicas,
    is_member: fn(&Replica) -> bool,
}

impl<'a> Members<'a> {
    #[inline]
    pub fn contains(self, broker_id: &BrokerId) -> bool {
        self.replicas.get(*broker_id).is_some_and(self.is_member)
    }

    #[inline]
    pub fn iter(self) -> impl Iterator<Item = &'a BrokerId> + Clone {
        self.replicas
            .assigned
            .iter()
            .filter(move |id| self.contains(id))
    }

    #[inline]
    pub fn len(self) -> usize {
        self.iter().count()
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    pub fn to_vec(self) -> Vec<BrokerId> {
        self.iter().copied().collect()
    }
}

impl<T: AsRef<[BrokerId]>> PartialEq<T> for Members<'_> {
    fn eq(&self, other: &T) -> bool {
        self.iter().eq(other.as_ref())
    }
}

impl PartialEq for Members<'_> {
    fn eq(&self, other: &Members<'_>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for Members<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
