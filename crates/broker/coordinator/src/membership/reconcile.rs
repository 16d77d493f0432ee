//! The last step of a heartbeat: reconciliation. A member first revokes the partitions or tasks
//! that are not in its target assignment. Then it enters the target epoch, and receives each new
//! partition or task as soon as the previous holder has released it.
//!
//! A client starts using a partition before it reports it as owned, and repeats its old report
//! after an error. So a member is asked to revoke a partition only after it has reported it. From
//! then on, a report without the partition proves the revocation (guarantee
//! `one-owner-per-partition`).

use std::collections::BTreeSet;

use crate::{GroupError, MembershipKey, Now, Topics};

use super::{
    Assigned, GroupType, JOIN_EPOCH, Member, MemberHeartbeat, Membership, Role, Unit, Units,
    storage, unit::UnitLocks,
};

impl Membership {
    /// Starts to revoke the partitions of topics that are deleted or no longer subscribed. It waits
    /// neither for a new target assignment nor for the client to report those partitions, which the
    /// client may be unable to do.
    pub(crate) fn revoke_unsubscribed(&mut self, now: Now, member_id: &str, topics: &dyn Topics) {
        let member = self.members.get_mut(member_id);
        let Some(member) = member.filter(|member| !member.is_reconciled(self.header.epoch)) else {
            return;
        };
        let names = member.profile.subscribed();
        let sources = BTreeSet::from_iter(
            names.filter_map(|name| Some(topics.topic_id(name)?.uuid().as_u128())),
        );
        member.target.retain(|unit| sources.contains(&unit.source));
        if member.start_revocation(|unit| !sources.contains(&unit.source)) {
            member.start_rebalance(now);
            self.changes
                .insert(MembershipKey::Assignment(member_id.to_owned()));
        }
    }

    /// Moves an admitted member towards its target assignment, and returns its response.
    pub(crate) fn reconcile(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
    ) -> Result<Assigned, GroupError> {
        let member = self.members.get_mut(&beat.member_id);
        let Some(member) = member.filter(|_| beat.epoch >= JOIN_EPOCH) else {
            return Ok(Assigned {
                epoch: beat.epoch,
                units: None,
            });
        };
        let mut changed = member.on_report(beat);
        match &beat.owned {
            Some(owned) if owned.iter().copied().eq(member.assigned()) => {
                member.knows_assignment = true
            }
            _ => member.knows_assignment &= beat.epoch == member.epoch(),
        }
        let target_epoch = self.header.target_epoch;
        if !member.is_reconciled(target_epoch) {
            if storage::assignment_bytes_max(&member.target) > self.value_bytes_max {
                return Err(GroupError::InvalidRequest(
                    "the assignment exceeds message.max.bytes",
                ));
            }
            changed |= member.advance(now, beat, target_epoch, &mut self.unit_locks);
        }
        if changed {
            self.changes
                .insert(MembershipKey::Assignment(beat.member_id.clone()));
        }
        let is_known = member.knows_assignment && !beat.is_full && beat.epoch != JOIN_EPOCH;
        // Keep sending a consumer its assignment until it reports that assignment. After a timeout,
        // librdkafka may not ask again for the response that it lost.
        member.knows_assignment |= self.header.group_type != GroupType::Consumer;
        let assigned = Assigned {
            epoch: member.epoch(),
            units: (!is_known).then(|| member.assigned().collect()),
        };
        let deadline = member.deadline();
        self.wake_by(deadline);
        Ok(assigned)
    }
}

impl Member {
    /// Records which partitions or tasks the heartbeat reports as owned. Returns `true` if it
    /// reports the last ones that were still unreported.
    fn on_report(&mut self, beat: &MemberHeartbeat) -> bool {
        let unreported = &mut self.holding.unreported;
        let Some(owned) = beat.owned.as_ref().filter(|_| !unreported.is_empty()) else {
            return false;
        };
        unreported.retain(|unit| !owned.contains(unit));
        if unreported.is_empty() && self.holding.revoking.is_empty() {
            self.rebalance_deadline = None;
        }
        unreported.is_empty()
    }

    /// Revokes and assigns partitions or tasks to move the member towards its target assignment.
    /// Returns whether its epoch or assignment changed.
    fn advance(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        target_epoch: i32,
        unit_locks: &mut UnitLocks,
    ) -> bool {
        if !self.has_revoked(beat) {
            return false;
        }
        let mut changed = !self.holding.revoking.is_empty() && self.finish_revocation(unit_locks);
        // Do not revoke what the member has not reported yet. A join is exempt, because it lists
        // everything that the member uses, as does every request of a classic member.
        if beat.epoch != JOIN_EPOCH && !self.holding.unreported.is_subset(&self.target) {
            self.start_rebalance(now);
            return changed;
        }
        let lost = Units::from_iter(self.assigned().filter(|unit| !self.target.contains(unit)));
        self.start_revocation(|unit| lost.contains(unit));
        if !self.has_revoked(beat) {
            self.start_rebalance(now);
            return true;
        }
        changed |= self.finish_revocation(unit_locks);
        if self.holding.epoch != target_epoch {
            self.holding.previous_epoch = beat.epoch;
            self.holding.epoch = target_epoch;
            changed = true;
        }
        for unit in &self.target {
            if self.held_since(unit).is_none()
                && unit_locks.acquire(*unit, &self.profile.process_id)
            {
                self.holding.assigned.insert(*unit, target_epoch);
                if unit.role == Role::Active {
                    self.holding.unreported.insert(*unit);
                }
                self.knows_assignment = false;
                changed = true;
            }
        }
        changed
    }

    /// Returns whether the heartbeat shows that the member has given up everything it must revoke.
    fn has_revoked(&self, beat: &MemberHeartbeat) -> bool {
        let revoking = self.holding.revoking.keys();
        revoking
            .filter(|unit| unit.role != Role::Shared)
            .all(|unit| {
                beat.owned
                    .as_ref()
                    .is_some_and(|owned| !owned.contains(unit))
            })
    }

    /// Asks the member to revoke the partitions or tasks for which `is_lost` holds. Returns whether
    /// there were any.
    fn start_revocation(&mut self, is_lost: impl Fn(&Unit) -> bool) -> bool {
        let holding = &mut self.holding;
        let before = holding.revoking.len();
        let lost = holding.assigned.iter().filter(|(unit, _)| is_lost(unit));
        holding.revoking.extend(lost);
        holding.assigned.retain(|unit, _| !is_lost(unit));
        holding.unreported.retain(|unit| !is_lost(unit));
        let has_lost = holding.revoking.len() > before;
        self.knows_assignment &= !has_lost;
        has_lost
    }

    /// Releases the partitions or tasks that were being revoked. Returns whether there were any.
    pub(super) fn finish_revocation(&mut self, unit_locks: &mut UnitLocks) -> bool {
        self.rebalance_deadline = None;
        let revoked = std::mem::take(&mut self.holding.revoking);
        for unit in revoked.keys() {
            unit_locks.release(*unit, &self.profile.process_id);
        }
        !revoked.is_empty()
    }
}
