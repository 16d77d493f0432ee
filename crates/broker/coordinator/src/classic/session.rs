//! Heartbeats, session expiry and the other timers of a group.

use ottla_mutants::{Mutant, active};
use ottla_types::MonotonicMs;

use crate::{GroupError, HeartbeatRequest, RebalanceCause};

use super::{ClassicGroup, ClassicState, Now, Step, rebalance::JoinTimer};

impl ClassicGroup {
    /// Extends the member's session. Returns `RebalanceInProgress` if the member must rejoin.
    pub(crate) fn heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        if active(Mutant::RevokedKept) {
            return Ok(());
        }
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        self.check_generation(request.generation)?;
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.renew_session(now.monotonic);
        }
        match self.state {
            ClassicState::Empty => Err(GroupError::UnknownMemberId),
            ClassicState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            ClassicState::CompletingRebalance | ClassicState::Stable => Ok(()),
            ClassicState::Dead => Err(GroupError::CoordinatorNotAvailable),
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        let sessions = self.members.values().map(|member| member.session_deadline);
        sessions
            .chain(self.pending_until)
            .chain(self.join_timer.map(JoinTimer::at))
            .chain(self.sync_deadline)
            .min()
    }

    /// Fires the group's due timers: pending member ids, sessions, and the join and sync deadlines.
    pub(crate) fn on_time(&mut self, step: &mut Step<'_>) {
        if self
            .pending_until
            .is_some_and(|at| at <= step.now.monotonic)
        {
            self.pending_members
                .retain(|_, until| *until > step.now.monotonic);
            self.pending_until = self.pending_members.values().min().copied();
        }
        self.complete_if_all_joined(step);
        let expired = self.remove_expired_members(step);
        if !expired.is_empty() {
            self.rebalance_or_complete(step, RebalanceCause::SessionTimeout.of(expired));
        }
        if self
            .join_timer
            .is_some_and(|timer| timer.at() <= step.now.monotonic)
        {
            self.on_join_timer(step);
        }
        if self
            .sync_deadline
            .is_some_and(|at| at <= step.now.monotonic)
        {
            self.on_sync_deadline(step);
        }
    }

    fn remove_expired_members(&mut self, step: &mut Step<'_>) -> Vec<String> {
        let mut expired = Vec::new();
        for member in self.members.values_mut() {
            if member.is_expired(step.now.monotonic) {
                expired.push(member.member_id.clone());
            } else if member.session_deadline <= step.now.monotonic {
                // The member's request is waiting here, so it cannot send heartbeats.
                member.renew_session(step.now.monotonic);
            }
        }
        for member_id in &expired {
            self.remove_member(member_id, step.out);
        }
        expired
    }

    /// Removes the members that did not send SyncGroup within the rebalance timeout, and
    /// rebalances.
    fn on_sync_deadline(&mut self, step: &mut Step<'_>) {
        self.sync_deadline = None;
        let missing = std::mem::take(&mut self.pending_sync);
        if missing.is_empty() {
            return;
        }
        for member_id in &missing {
            self.remove_member(member_id, step.out);
        }
        self.rebalance_or_complete(step, RebalanceCause::RebalanceTimeout.of(missing));
    }

    /// Extends every member's session by the length of a process stall.
    pub(crate) fn extend_sessions(&mut self, ms: u64) {
        for member in self.members.values_mut() {
            member.session_deadline = member.session_deadline.plus_ms(ms);
        }
    }
}
