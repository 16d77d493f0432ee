//! LeaveGroup handling.

use crate::{GroupError, LeavingMember, RebalanceCause, outbox::Outbox};

use super::{ClassicGroup, Step};

impl ClassicGroup {
    /// Removes the members and rebalances if any was removed. Returns one result per member.
    pub(crate) fn leave(
        &mut self,
        step: &mut Step<'_>,
        leaving: &[LeavingMember],
    ) -> Vec<Result<(), GroupError>> {
        let before = self.members.len();
        let responses: Vec<_> = leaving
            .iter()
            .map(|member| self.leave_one(member, step.out))
            .collect();
        if self.members.len() < before {
            let left = leaving
                .iter()
                .zip(&responses)
                .filter(|(_, result)| result.is_ok());
            let ids = left.filter_map(|(member, _)| {
                member
                    .member_id
                    .as_ref()
                    .or(member.group_instance_id.as_ref())
            });
            self.rebalance_or_complete(step, RebalanceCause::Left.of(ids));
        } else {
            // Removing only a pending member id needs no rebalance, but may let the join phase
            // complete.
            self.complete_if_all_joined(step);
        }
        responses
    }

    fn leave_one(&mut self, leaving: &LeavingMember, out: &mut Outbox) -> Result<(), GroupError> {
        let instance = leaving.group_instance_id.as_deref();
        let member_id = match &leaving.member_id {
            // An admin client identifies a static member by its instance id alone.
            None => {
                let holder = instance.and_then(|instance| self.static_members.get(instance));
                holder.cloned().ok_or(GroupError::UnknownMemberId)?
            }
            Some(member_id) => {
                if self.pending_members.remove(member_id).is_some() {
                    return Ok(());
                }
                self.check_member(member_id, instance)?.member_id.clone()
            }
        };
        self.remove_member(&member_id, out);
        Ok(())
    }
}
