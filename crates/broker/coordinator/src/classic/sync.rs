//! The sync phase of a rebalance: stores the group leader's assignment, then distributes it.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    GenerationId, GroupError, ReplyToken, SyncRequest, Synced,
    outbox::{Outbox, Purpose},
};

use super::{ClassicGroup, ClassicState, Now, Step};

impl ClassicGroup {
    /// Handles a SyncGroup request. The group leader's request carries the assignments of all
    /// members.
    pub(crate) fn sync(&mut self, step: &mut Step<'_>, request: &SyncRequest, token: ReplyToken) {
        if let Err(error) = self.check_sync(request) {
            step.out.sync(token, Err(error));
            return;
        }
        let result = match self.state {
            ClassicState::Empty => Err(GroupError::UnknownMemberId),
            ClassicState::Dead => Err(GroupError::CoordinatorNotAvailable),
            ClassicState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            // No member has received this generation id yet, so the request cannot be valid.
            ClassicState::CompletingRebalance if !self.generation_stored => {
                Err(GroupError::IllegalGeneration)
            }
            ClassicState::CompletingRebalance => {
                self.await_assignment(step, request, token);
                return;
            }
            ClassicState::Stable => {
                self.pending_sync.remove(&request.member_id);
                self.assigned(step.now, &request.member_id)
            }
        };
        step.out.sync(token, result);
    }

    fn check_sync(&mut self, request: &SyncRequest) -> Result<(), GroupError> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        self.check_generation(request.generation)?;
        let differs = |requested: &Option<String>, ours: &Option<String>| {
            requested.is_some() && ours.is_some() && requested != ours
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn await_assignment(&mut self, step: &mut Step<'_>, request: &SyncRequest, token: ReplyToken) {
        self.pending_sync.remove(&request.member_id);
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.hold_sync(token, step.out);
        }
        // Accept only the leader's first assignment in a generation. A retried SyncGroup waits
        // until that assignment is committed.
        if !self.is_leader(&request.member_id) || self.assigning.is_some() {
            return;
        }
        let given: BTreeMap<&String, &Bytes> = request
            .assignments
            .iter()
            .map(|(member_id, bytes)| (member_id, bytes))
            .collect();
        let assignment_of = |id: &String| given.get(id).copied().cloned().unwrap_or_default();
        let assignments: BTreeMap<String, Bytes> = self
            .members
            .keys()
            .map(|id| (id.clone(), assignment_of(id)))
            .collect();
        let purpose = Purpose::Assignment {
            group_id: step.group_id.to_owned(),
            generation: self.generation,
        };
        self.persist(step, Some(&assignments), purpose);
        self.assigning = Some(assignments);
    }

    pub(crate) fn on_assignment_persisted(
        &mut self,
        step: &mut Step<'_>,
        generation: GenerationId,
        result: &Result<(), GroupError>,
    ) {
        if self.state != ClassicState::CompletingRebalance || self.generation != generation {
            return; // A newer rebalance has already failed the waiting SyncGroup requests.
        }
        let Some(assignments) = self.assigning.take() else {
            return;
        };
        let too_large = matches!(result, Err(GroupError::RecordTooLarge));
        for (member_id, assignment) in assignments {
            let Some(member) = self.members.get_mut(&member_id) else {
                continue;
            };
            if too_large {
                member.rejected_assignment_bytes = assignment.len();
            } else if result.is_ok() {
                member.assignment = assignment;
                member.rejected_assignment_bytes = 0;
            }
        }
        if let Err(error) = result {
            // No member received the assignment. Rebalance, evicting members if the record was too
            // large.
            let error = if too_large {
                &GroupError::RebalanceInProgress
            } else {
                error
            };
            self.end_sync_phase(error, step.out);
            self.rebalance_or_complete(step, crate::RebalanceCause::WriteFailed.of_group());
            return;
        }
        self.set_state(step.now, ClassicState::Stable);
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for member_id in ids {
            let synced = self.assigned(step.now, &member_id);
            let waiting = self
                .members
                .get_mut(&member_id)
                .and_then(|m| m.awaiting_sync.take());
            if let Some(token) = waiting {
                step.out.sync(token, synced);
            }
        }
    }

    fn assigned(&mut self, now: Now, member_id: &str) -> Result<Synced, GroupError> {
        let protocol_type = self.protocol_type.clone();
        let protocol = self.protocol.clone();
        let member = self
            .members
            .get_mut(member_id)
            .ok_or(GroupError::UnknownMemberId)?;
        member.renew_session(now.monotonic);
        Ok(Synced {
            protocol_type,
            protocol,
            assignment: member.assignment.clone(),
        })
    }

    /// Ends the sync phase and fails all waiting SyncGroup requests.
    pub(super) fn end_sync_phase(&mut self, error: &GroupError, out: &mut Outbox) {
        self.assigning = None;
        self.pending_sync.clear();
        self.sync_deadline = None;
        for member in self.members.values_mut() {
            if let Some(token) = member.awaiting_sync.take() {
                out.sync(token, Err(error.clone()));
            }
        }
    }
}
