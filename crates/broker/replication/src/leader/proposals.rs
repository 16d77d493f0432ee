//! Decides when the leader proposes to expand or shrink the ISR.

use std::collections::BTreeSet;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, MonotonicMs};

use super::{Follower, Leader};
use crate::{Effect, IsrProposal, isr::Members};

impl Leader {
    pub(super) fn propose(&mut self, now: MonotonicMs, effects: &mut Vec<Effect>) {
        if !self.isr.may_propose(now) {
            return;
        }
        let committed = self.isr.committed();
        let recovered = self.recovering && self.high_watermark >= self.epoch_start_offset;
        let followers = self.followers.iter();
        let mut joiners = followers
            .filter(|(broker, follower)| self.is_ready_to_join(now, **broker, follower))
            .map(|(broker, _)| *broker)
            .peekable();
        // Return early without allocating if nothing changes, which is almost always: this function
        // runs for every append and acknowledgement.
        let stays = |member: &BrokerId| !self.must_leave(now, *member) && !self.is_slow(*member);
        if !recovered && joiners.peek().is_none() && committed.iter().all(stays) {
            return;
        }
        let mut proposed: BTreeSet<BrokerId> = committed
            .iter()
            .copied()
            .filter(|member| !self.must_leave(now, *member))
            .chain(joiners)
            .collect();
        self.remove_slow(&mut proposed);
        if proposed.iter().eq(committed) && !recovered {
            return;
        }
        let isr = self.isr.propose(proposed, &self.registered);
        effects.push(self.proposal(isr));
    }

    /// To join the ISR, a follower must have reached the high watermark and the start of this epoch
    /// (guarantee `isr-completeness`). It must also be well within the lag limit. Otherwise a
    /// follower removed for lagging could rejoin before the high watermark has moved.
    fn is_ready_to_join(&self, now: MonotonicMs, broker: BrokerId, follower: &Follower) -> bool {
        let required = self.high_watermark.max(self.epoch_start_offset);
        !self.isr.committed().contains(&broker)
            && self.stored(broker).is_some_and(|stored| stored >= required)
            && self.may_join(broker, follower)
            && self.unconfirmed_ms(now, broker) <= self.settings.replica_lag_time_ms_max / 2
    }

    /// Removes demoted followers, the furthest behind first, as long as enough members remain
    /// (guarantee `slow-nodes-demoted`).
    fn remove_slow(&self, members: &mut BTreeSet<BrokerId>) {
        while members.len() > self.members_needed() || active(Mutant::DemotionIgnoresMinIsr) {
            let slow = members.iter().filter(|member| self.is_slow(**member));
            let Some(slowest) = slow.copied().min_by_key(|member| self.stored(*member)) else {
                return;
            };
            members.remove(&slowest);
        }
    }

    fn must_leave(&self, now: MonotonicMs, member: BrokerId) -> bool {
        if member == self.local {
            return false;
        }
        let no_space = self
            .followers
            .get(&member)
            .is_some_and(|follower| follower.no_space);
        no_space || self.unconfirmed_ms(now, member) > self.settings.replica_lag_time_ms_max
    }

    pub(super) fn proposal(&self, isr: Members) -> Effect {
        Effect::ProposeIsr(IsrProposal {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.isr.partition_epoch(),
            isr,
            recovered: self.recovering,
        })
    }
}
