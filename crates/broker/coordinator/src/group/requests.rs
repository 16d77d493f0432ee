//! The requests and timers that both classic and broker-assigned groups handle.

use ottla_mutants::{Mutant, active};
use ottla_types::MonotonicMs;

use crate::{
    CommitKind, CommitRequest, GroupError, GroupRules, HeartbeatRequest, LeavingMember,
    MembershipKey, Now, Topics,
    classic::{ClassicGroup, Step},
    outbox::Outbox,
};

use super::{Group, Kind};

impl Group {
    /// Returns the classic group and the context for one state change, or `None` for another type.
    pub(crate) fn classic_step<'a>(
        &'a mut self,
        now: Now,
        rules: &'a GroupRules,
        out: &'a mut Outbox,
    ) -> Option<(&'a mut ClassicGroup, Step<'a>)> {
        let Kind::Classic(group) = &mut self.kind else {
            return None;
        };
        let step = Step {
            now,
            rules,
            out,
            group_id: &self.id,
            has_stale_header: self.writes.contains(&MembershipKey::Header),
        };
        Some((group, step))
    }

    pub(crate) fn check_alive(&self) -> Result<(), GroupError> {
        if self.is_dead() {
            Err(GroupError::CoordinatorNotAvailable)
        } else {
            Ok(())
        }
    }

    /// Checks that the sender may commit offsets now (guarantee `one-owner-per-partition`).
    pub(crate) fn check_commit(
        &mut self,
        now: Now,
        request: &CommitRequest,
        kind: CommitKind,
        topics: &dyn Topics,
    ) -> Result<(), GroupError> {
        self.check_alive()?;
        if active(Mutant::RevokedKept) {
            return Ok(());
        }
        match &mut self.kind {
            Kind::Classic(group) => group.check_commit(now, request, kind),
            Kind::Managed(group) => group.membership.check_commit(request, kind, topics),
        }
    }

    /// Extends the member's session. Returns `RebalanceInProgress` if the member must rejoin.
    pub(crate) fn heartbeat(
        &mut self,
        now: Now,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        self.check_alive()?;
        match &mut self.kind {
            Kind::Classic(group) => group.heartbeat(now, request),
            Kind::Managed(group) => group.membership.classic_heartbeat(now, request),
        }
    }

    /// Removes the members, and returns one result per member.
    pub(crate) fn leave(
        &mut self,
        now: Now,
        rules: &GroupRules,
        leaving: &[LeavingMember],
        out: &mut Outbox,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        self.check_alive()?;
        let mut results = Vec::new();
        if let Some((group, mut step)) = self.classic_step(now, rules, out) {
            results = group.leave(&mut step, leaving);
        } else if let Some(membership) = self.membership_mut() {
            results.extend(
                leaving
                    .iter()
                    .map(|member| membership.classic_leave(member)),
            );
            self.on_departures(now, rules);
        }
        Ok(results)
    }

    pub(crate) fn next_deadline(&self) -> Option<MonotonicMs> {
        let members = match &self.kind {
            Kind::Classic(group) => group.next_deadline(),
            Kind::Managed(group) => group.membership.next_deadline(),
        };
        members.into_iter().chain(self.writes.retry_at).min()
    }

    pub(crate) fn on_time(&mut self, now: Now, rules: &GroupRules, out: &mut Outbox) {
        self.writes.retry_at.take_if(|at| *at <= now.monotonic);
        if let Some((group, mut step)) = self.classic_step(now, rules, out) {
            group.on_time(&mut step);
        } else if let Some(membership) = self.membership_mut() {
            membership.on_time(now);
            self.on_departures(now, rules);
        }
    }

    /// Extends every member's session by the length of a process stall.
    pub(crate) fn extend_sessions(&mut self, ms: u64) {
        match &mut self.kind {
            Kind::Classic(group) => group.extend_sessions(ms),
            Kind::Managed(group) => group.membership.extend_sessions(ms),
        }
    }
}
