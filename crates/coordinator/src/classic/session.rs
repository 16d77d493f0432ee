//! Heartbeats, session expiry and the other timers of a group.

use ottla_mutants::{Mutant, active};
use ottla_types::MonotonicMs;

use crate::{GroupError, GroupRules, HeartbeatRequest, outbox::Outbox};

use super::{Group, GroupState, Now, rebalance::JoinTimer};

impl Group {
    /// Extends the member's session. Returns `RebalanceInProgress` if the member must rejoin.
    pub(crate) fn heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        let state = self.state;
        if state == GroupState::Dead {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        if let Some(membership) = &mut self.membership {
            return membership.classic_heartbeat(now, request);
        }
        if active(Mutant::RevokedKept) {
            return Ok(());
        }
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        self.check_generation(request.generation)?;
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.renew_session(now.monotonic);
        }
        match state {
            GroupState::Empty => Err(GroupError::UnknownMemberId),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
            GroupState::Dead => Err(GroupError::CoordinatorNotAvailable),
        }
    }

    /// Returns the group's earliest timer deadline.
    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        let sessions = self.members.values().map(|member| member.session_deadline);
        sessions
            .chain(self.pending_until)
            .chain(self.join_timer.map(JoinTimer::at))
            .chain(self.sync_deadline)
            .chain(self.writes.retry_at)
            .chain(
                self.membership
                    .as_ref()
                    .and_then(|membership| membership.next_deadline()),
            )
            .min()
    }

    /// Fires the group's due timers: pending member ids, sessions, and the join and sync deadlines.
    pub(crate) fn on_time(&mut self, now: Now, rules: &GroupRules, out: &mut Outbox) {
        self.writes.retry_at.take_if(|at| *at <= now.monotonic);
        if let Some(membership) = &mut self.membership {
            membership.on_time(now);
            return self.on_departures(now, rules);
        }
        if self.pending_until.is_some_and(|at| at <= now.monotonic) {
            self.pending_members
                .retain(|_, until| *until > now.monotonic);
            self.pending_until = self.pending_members.values().min().copied();
        }
        self.complete_if_all_joined(now, rules, out);
        if self.remove_expired_members(now, out) {
            self.rebalance_or_complete(now, rules, out);
        }
        if self
            .join_timer
            .is_some_and(|timer| timer.at() <= now.monotonic)
        {
            self.on_join_timer(now, rules, out);
        }
        if self.sync_deadline.is_some_and(|at| at <= now.monotonic) {
            self.on_sync_deadline(now, rules, out);
        }
    }

    fn remove_expired_members(&mut self, now: Now, out: &mut Outbox) -> bool {
        let mut expired = Vec::new();
        for member in self.members.values_mut() {
            if member.is_expired(now.monotonic) {
                expired.push(member.member_id.clone());
            } else if member.session_deadline <= now.monotonic {
                member.renew_session(now.monotonic); // A parked member cannot send heartbeats.
            }
        }
        for member_id in &expired {
            self.remove_member(member_id, out);
        }
        !expired.is_empty()
    }

    /// Removes the members that did not send SyncGroup within the rebalance timeout, and
    /// rebalances.
    fn on_sync_deadline(&mut self, now: Now, rules: &GroupRules, out: &mut Outbox) {
        self.sync_deadline = None;
        let missing = std::mem::take(&mut self.pending_sync);
        if missing.is_empty() {
            return;
        }
        for member_id in &missing {
            self.remove_member(member_id, out);
        }
        self.rebalance_or_complete(now, rules, out);
    }

    /// Extends every member's session by the length of a process stall.
    pub(crate) fn extend_sessions(&mut self, ms: u64) {
        if let Some(membership) = &mut self.membership {
            membership.extend_sessions(ms);
        }
        for member in self.members.values_mut() {
            member.session_deadline = member.session_deadline.plus_ms(ms);
        }
    }
}
