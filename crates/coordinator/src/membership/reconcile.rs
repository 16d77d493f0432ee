//! The last step of a heartbeat. A member first revokes what is not in its target. Then it enters
//! the target epoch and receives each new unit as soon as its holder has released it.

use crate::{GroupError, MembershipKey, Now};

use super::{
    Assigned, GroupType, JOIN_EPOCH, Member, MemberHeartbeat, Membership, Role, storage,
    unit::Claims,
};

impl Membership {
    /// Moves an admitted member towards its target and returns its response.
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
        if beat.epoch == JOIN_EPOCH {
            member.reported.clear();
        }
        let reported = beat.owned.iter().flatten();
        member
            .reported
            .extend(reported.filter(|unit| member.holding.assigned.contains_key(unit)));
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
            if member.advance(now, beat, target_epoch, &mut self.claims) {
                self.changes
                    .insert(MembershipKey::Assignment(beat.member_id.clone()));
            }
        }
        let is_known = member.knows_assignment && !beat.is_full && beat.epoch != JOIN_EPOCH;
        // A consumer gets its assignment until it reports it: after a timeout, librdkafka may not ask
        // for the response that it lost.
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
    /// Returns whether the member's epoch or units changed.
    fn advance(
        &mut self,
        now: Now,
        beat: &MemberHeartbeat,
        target_epoch: i32,
        claims: &mut Claims,
    ) -> bool {
        if !self.has_revoked(beat) {
            return false;
        }
        let mut changed = self.finish_revocation(claims);
        (self.holding.assigned, self.holding.revoking) = std::mem::take(&mut self.holding.assigned)
            .into_iter()
            .partition(|(unit, _)| self.target.contains(unit));
        self.knows_assignment &= self.holding.revoking.is_empty();
        if !self.has_revoked(beat) {
            self.start_rebalance(now);
            return true;
        }
        changed |= self.finish_revocation(claims);
        if self.holding.epoch != target_epoch {
            self.holding.previous_epoch = beat.epoch;
            self.holding.epoch = target_epoch;
            changed = true;
        }
        for unit in &self.target {
            if self.held_since(unit).is_none() && claims.acquire(*unit, &self.profile.process_id) {
                self.holding.assigned.insert(*unit, target_epoch);
                self.knows_assignment = false;
                changed = true;
            }
        }
        changed
    }

    /// Returns whether the heartbeat shows that the member uses none of the units being revoked.
    ///
    /// A consumer starts on a partition before it first reports it. So a report without that
    /// partition counts only if it has caught up with the rest of the assignment.
    fn has_revoked(&self, beat: &MemberHeartbeat) -> bool {
        let mut revoking = self
            .holding
            .revoking
            .keys()
            .filter(|unit| unit.role != Role::Shared);
        let Some(owned) = &beat.owned else {
            return revoking.next().is_none();
        };
        let may_lag = beat.group_type == GroupType::Consumer
            && beat.epoch != JOIN_EPOCH
            && self
                .assigned()
                .any(|unit| self.target.contains(&unit) && !owned.contains(&unit));
        revoking.all(|unit| !owned.contains(unit) && (!may_lag || self.reported.contains(unit)))
    }

    /// Releases the units being revoked, and returns whether there were any.
    pub(super) fn finish_revocation(&mut self, claims: &mut Claims) -> bool {
        self.rebalance_deadline = None;
        let revoked = std::mem::take(&mut self.holding.revoking);
        for unit in revoked.keys() {
            self.reported.remove(unit);
            claims.release(*unit, &self.profile.process_id);
        }
        !revoked.is_empty()
    }
}
