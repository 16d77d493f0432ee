//! The join phase of a rebalance, from the first JoinGroup request to the new generation.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::MonotonicMs;

use crate::{GenerationId, GroupError, Rebalance, RebalanceCause, outbox::Purpose};

use super::{ClassicGroup, ClassicState, Now, Step};

#[derive(Clone, Copy, Debug)]
pub(super) enum JoinTimer {
    /// The initial rebalance delay of a previously empty group, extended while new members keep
    /// arriving.
    Initial {
        at: MonotonicMs,
        remaining_ms: u64,
        new_member_added: bool,
    },
    /// The rebalance timeout, by which existing members must rejoin.
    Rebalance { at: MonotonicMs },
}

impl JoinTimer {
    pub(super) fn at(self) -> MonotonicMs {
        match self {
            JoinTimer::Initial { at, .. } | JoinTimer::Rebalance { at } => at,
        }
    }
}

impl ClassicGroup {
    pub(super) fn joined_count(&self) -> usize {
        self.members
            .values()
            .filter(|member| member.awaiting_join.is_some())
            .count()
    }

    fn all_joined(&self) -> bool {
        self.pending_members.is_empty()
            && self
                .members
                .values()
                .all(|member| member.awaiting_join.is_some())
    }

    /// Starts a rebalance, or completes the current join phase if all members have joined.
    pub(super) fn rebalance_or_complete(&mut self, step: &mut Step<'_>, cause: Rebalance) {
        use RebalanceCause::{Joined, Rejoined, SubscriptionChanged};
        let is_join = matches!(cause.cause, Joined | Rejoined | SubscriptionChanged);
        if !(is_join && self.state == ClassicState::PreparingRebalance) {
            step.out.rebalances.push((step.group_id.to_owned(), cause));
        }
        match self.state {
            ClassicState::Empty | ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.prepare_rebalance(step);
            }
            ClassicState::PreparingRebalance => self.complete_if_all_joined(step),
            ClassicState::Dead => {}
        }
    }

    /// Completes the join phase if all members have joined, unless the initial rebalance delay is
    /// running.
    pub(super) fn complete_if_all_joined(&mut self, step: &mut Step<'_>) {
        let initial = matches!(self.join_timer, Some(JoinTimer::Initial { .. }));
        if self.state == ClassicState::PreparingRebalance && !initial && self.all_joined() {
            self.complete_join(step);
        }
    }

    fn prepare_rebalance(&mut self, step: &mut Step<'_>) {
        let initial = self.state == ClassicState::Empty;
        self.end_sync_phase(&GroupError::RebalanceInProgress, step.out);
        self.set_state(step.now, ClassicState::PreparingRebalance);
        if initial {
            let delay = step.rules.initial_rebalance_delay_ms;
            self.join_timer = Some(JoinTimer::Initial {
                at: step.now.monotonic.plus_ms(delay),
                remaining_ms: self.rebalance_timeout_ms().saturating_sub(delay),
                new_member_added: false,
            });
            return;
        }
        self.restart_join_timer(step.now);
        self.complete_if_all_joined(step);
    }

    pub(super) fn restart_join_timer(&mut self, now: Now) {
        let at = now.monotonic.plus_ms(self.rebalance_timeout_ms());
        self.join_timer = Some(JoinTimer::Rebalance { at });
    }

    pub(super) fn prolong_initial_delay(&mut self) {
        if let Some(JoinTimer::Initial {
            new_member_added, ..
        }) = &mut self.join_timer
        {
            *new_member_added = true;
        }
    }

    /// Handles expiry of the join timer by extending the initial delay or completing the join
    /// phase.
    pub(super) fn on_join_timer(&mut self, step: &mut Step<'_>) {
        match self.join_timer {
            Some(JoinTimer::Initial {
                remaining_ms,
                new_member_added: true,
                ..
            }) if remaining_ms > 0 => {
                let delay = step.rules.initial_rebalance_delay_ms.min(remaining_ms);
                self.join_timer = Some(JoinTimer::Initial {
                    at: step.now.monotonic.plus_ms(delay),
                    remaining_ms: remaining_ms.saturating_sub(delay),
                    new_member_added: false,
                });
            }
            Some(_) => self.complete_join(step),
            None => {}
        }
    }

    /// Ends the join phase and forms the next generation, which is committed before any member
    /// receives it (guarantee `one-owner-per-partition`).
    fn complete_join(&mut self, step: &mut Step<'_>) {
        self.join_timer = None;
        let late: Vec<String> = self
            .members
            .values()
            .filter(|member| member.awaiting_join.is_none() && member.group_instance_id.is_none())
            .map(|member| member.member_id.clone())
            .collect();
        if !late.is_empty() {
            let cause = RebalanceCause::RebalanceTimeout.of(&late);
            step.out.rebalances.push((step.group_id.to_owned(), cause));
        }
        for member_id in late {
            self.remove_member(&member_id, step.out);
        }
        self.evict_members_over_size_limit(step);
        if !self.members.is_empty() && !self.elect_leader() {
            // Only static members remain and none has rejoined. Wait until they rejoin or their
            // sessions expire.
            self.restart_join_timer(step.now);
            return;
        }
        self.generation = self.generation.next();
        if self.members.is_empty() {
            self.protocol = None;
            self.leader = None;
            self.set_state(step.now, ClassicState::Empty);
            self.persist(step, Some(&BTreeMap::new()), Purpose::EmptyGeneration);
            return;
        }
        self.protocol = self.select_protocol();
        self.generation_stored = false;
        self.set_state(step.now, ClassicState::CompletingRebalance);
        let purpose = Purpose::Generation {
            group_id: step.group_id.to_owned(),
            generation: self.generation,
        };
        self.persist(step, None, purpose);
    }

    /// Keeps the group leader if it rejoined, or else picks the oldest member that did. Returns
    /// false if no member has rejoined.
    fn elect_leader(&mut self) -> bool {
        let joined = |id: &String| {
            self.members
                .get(id)
                .is_some_and(|member| member.awaiting_join.is_some())
        };
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let first = self
            .members
            .values()
            .filter(|member| member.awaiting_join.is_some())
            .min_by_key(|member| member.join_order);
        match first {
            Some(member) => {
                self.leader = Some(member.member_id.clone());
                true
            }
            None => false,
        }
    }

    pub(super) fn common_protocols(&self) -> BTreeSet<&str> {
        let mut members = self.members.values();
        let first = members.next().into_iter();
        let names = first.flat_map(|member| &member.protocols);
        let mut common = names.map(|protocol| protocol.name.as_str()).collect();
        for member in members {
            member.keep_supported(&mut common);
        }
        common
    }

    /// Selects the group's protocol. Each member votes for its favorite among the protocols that
    /// all members support.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let common = self.common_protocols();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let mut preferred = member
                .protocols
                .iter()
                .map(|protocol| protocol.name.as_str());
            if let Some(name) = preferred.find(|name| common.contains(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        // Break ties by protocol name so that the result is deterministic.
        let best = votes.into_iter().rev().max_by_key(|(_, count)| *count);
        best.map(|(name, _)| name.to_owned())
    }

    pub(crate) fn on_generation_persisted(
        &mut self,
        step: &mut Step<'_>,
        generation: GenerationId,
        result: &Result<(), GroupError>,
    ) {
        let current = self.state == ClassicState::CompletingRebalance
            && self.generation == generation
            && !self.generation_stored;
        if !current {
            return; // A newer rebalance has superseded this generation.
        }
        match result {
            Ok(()) => self.send_join_responses(step),
            Err(error) => {
                // The failed write may still be in the log, so the next rebalance uses a higher
                // generation id.
                for member in self.members.values_mut() {
                    member.is_new = false;
                    member.renew_session(step.now.monotonic);
                    member.fail(error, step.out);
                }
                self.set_state(step.now, ClassicState::PreparingRebalance);
                self.restart_join_timer(step.now);
            }
        }
    }

    fn send_join_responses(&mut self, step: &mut Step<'_>) {
        self.generation_stored = true;
        self.pending_sync = self.members.keys().cloned().collect();
        self.sync_deadline = Some(step.now.monotonic.plus_ms(self.rebalance_timeout_ms()));
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for member_id in ids {
            let joined = self.joined(&member_id, false);
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
                member.renew_session(step.now.monotonic);
                if let Some(token) = member.awaiting_join.take() {
                    step.out.join(token, Ok(joined));
                }
            }
        }
    }
}
