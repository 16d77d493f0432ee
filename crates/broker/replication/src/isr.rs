//! The leader's view of the ISR: the committed members and the pending proposal.
//!
//! # Invariants (guarantee `isr-completeness`)
//! * At most one proposal is in flight. It is a compare-and-set on the partition epoch.
//! * [`Isr::maximal`] contains every member that a pending proposal could commit. An addition
//!   counts immediately, a removal only once committed.
//! * A retried proposal keeps the broker epochs at which its members were in sync, because a
//!   restarted broker may have lost its log (guarantee `isr-completeness`).

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, MonotonicMs, PartitionEpoch};

use crate::{BrokerMap, Registered};

/// Delay before an ISR proposal with an unknown outcome is resent.
const RETRY_MS: u64 = 100;
/// Delay before the next ISR proposal after the controller rejected one.
const HOLD_OFF_MS: u64 = 500;

/// Proposed ISR members, each with its broker epoch.
pub(crate) type Members = Vec<(BrokerId, Option<BrokerEpoch>)>;

/// An ISR proposal whose outcome is not known yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending {
    /// The ISR last proposed.
    proposed: Members,
    /// Every member of any proposal on this partition epoch that the controller may still commit.
    possible_members: BTreeSet<BrokerId>,
    /// Whether an earlier attempt had an unknown outcome and may still be committed.
    earlier_unknown: bool,
    /// When to resend the proposal, or `None` while waiting for the controller's response.
    retry_at: Option<MonotonicMs>,
}

/// The ISR of one partition, as its leader tracks it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Isr {
    /// The members that the controller has committed, in ascending order.
    committed: Vec<BrokerId>,
    partition_epoch: PartitionEpoch,
    pending: Option<Pending>,
    /// Earliest time for the next ISR proposal.
    hold_until: MonotonicMs,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IsrDelta {
    pub(crate) joined: Vec<BrokerId>,
    pub(crate) left: Vec<BrokerId>,
}

impl IsrDelta {
    pub(crate) fn is_empty(&self) -> bool {
        self.joined.is_empty() && self.left.is_empty()
    }
}

impl Isr {
    pub(crate) fn new(committed: &[BrokerId], partition_epoch: PartitionEpoch) -> Isr {
        Isr {
            committed: BTreeSet::from_iter(committed)
                .into_iter()
                .copied()
                .collect(),
            partition_epoch,
            pending: None,
            hold_until: MonotonicMs(0),
        }
    }

    pub(crate) fn committed(&self) -> &[BrokerId] {
        &self.committed
    }

    pub(crate) fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// Returns the maximal ISR: the committed members plus those that a pending proposal may add.
    pub(crate) fn maximal(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let possible_members = self
            .pending
            .iter()
            .flat_map(|pending| pending.possible_members.iter());
        let added = possible_members.filter(|member| !self.committed.contains(member));
        let stays = |member: &&BrokerId| {
            !active(Mutant::PendingRemovalCounts)
                || self
                    .pending
                    .as_ref()
                    .is_none_or(|pending| pending.proposed.iter().any(|(id, _)| id == *member))
        };
        self.committed.iter().filter(stays).chain(added).copied()
    }

    pub(crate) fn in_maximal(&self, broker: BrokerId) -> bool {
        self.committed.contains(&broker)
            || self
                .pending
                .as_ref()
                .is_some_and(|pending| pending.possible_members.contains(&broker))
    }

    pub(crate) fn may_propose(&self, now: MonotonicMs) -> bool {
        self.pending.is_none() && now >= self.hold_until
    }

    /// Marks `proposed` as pending and returns its members with their current broker epochs.
    ///
    /// # Panics
    /// If a proposal is pending. The controller could still commit it, and the high watermark would
    /// no longer wait for its members.
    pub(crate) fn propose(
        &mut self,
        proposed: BTreeSet<BrokerId>,
        registered: &BrokerMap<Registered>,
    ) -> Members {
        assert!(
            self.pending.is_none(),
            "the ISR {proposed:?} would replace a pending proposal on partition epoch {}: {:?}",
            self.partition_epoch,
            self.pending
        );
        let members = as_registered(&proposed, registered);
        self.pending = Some(Pending {
            proposed: members.clone(),
            possible_members: proposed,
            earlier_unknown: false,
            retry_at: None,
        });
        members
    }

    /// Returns the pending proposal if it is due to be resent.
    pub(crate) fn retry(&mut self, now: MonotonicMs) -> Option<Members> {
        let pending = self.pending.as_mut()?;
        if pending.retry_at.is_none_or(|at| now < at) {
            return None;
        }
        pending.retry_at = None;
        Some(pending.proposed.clone())
    }

    /// Returns when the next retry is due, or when the back-off after a rejection ends.
    pub(crate) fn next_deadline(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        match &self.pending {
            Some(pending) => pending.retry_at,
            None if self.hold_until > now => Some(self.hold_until),
            None => None,
        }
    }

    /// Applies an ISR committed by the controller. Ignores it unless the partition epoch is newer.
    pub(crate) fn on_committed(
        &mut self,
        partition_epoch: PartitionEpoch,
        isr: &[BrokerId],
    ) -> IsrDelta {
        if partition_epoch <= self.partition_epoch {
            return IsrDelta::default();
        }
        // A proposal based on the older partition epoch has either been committed or can no longer
        // be.
        self.pending = None;
        self.partition_epoch = partition_epoch;
        let isr: BTreeSet<BrokerId> = isr.iter().copied().collect();
        let before = BTreeSet::from_iter(self.committed.drain(..));
        let delta = IsrDelta {
            joined: isr.difference(&before).copied().collect(),
            left: before.difference(&isr).copied().collect(),
        };
        self.committed.extend(isr);
        delta
    }

    pub(crate) fn on_rejected(&mut self, now: MonotonicMs, registered: &BrokerMap<Registered>) {
        let Some(pending) = self.pending.as_mut() else {
            return;
        };
        if !pending.earlier_unknown {
            self.pending = None;
            self.hold_until = now.plus_ms(HOLD_OFF_MS);
            return;
        }
        // An earlier attempt may still be committed, so its members stay in the maximal ISR.
        // Proposing the committed ISR on the same partition epoch resolves this, because only one
        // of the two can succeed.
        let committed = self.committed.iter().copied().collect();
        pending.proposed = as_registered(&committed, registered);
        pending.retry_at = Some(now.plus_ms(RETRY_MS));
    }

    /// Schedules a retry of a proposal whose outcome is unknown.
    pub(crate) fn on_unknown(&mut self, now: MonotonicMs) {
        if let Some(pending) = self.pending.as_mut() {
            pending.earlier_unknown = true;
            pending.retry_at = Some(now.plus_ms(RETRY_MS));
        }
    }

    /// Handles a stale-epoch response. The proposed members stay in the maximal ISR until the newer
    /// metadata arrives.
    pub(crate) fn on_outdated(&mut self, now: MonotonicMs) {
        if let Some(pending) = self.pending.as_mut() {
            pending.earlier_unknown = true;
            pending.retry_at = Some(now.plus_ms(HOLD_OFF_MS));
        }
    }
}

fn as_registered(members: &BTreeSet<BrokerId>, registered: &BrokerMap<Registered>) -> Members {
    let epoch_of = |member| registered.get(member).map(|registered| registered.epoch);
    members.iter().map(|id| (*id, epoch_of(id))).collect()
}
