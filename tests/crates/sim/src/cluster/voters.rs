//! Simulates controllers that run on the nodes of the first three brokers.
//!
//! The metadata log itself is still ideal. But the active controller shares the network links,
//! pauses and first disk of its node, commits only together with another voter, and is replaced if
//! it reaches no other voter.

use ottla_metadata::sessions::ControllerNode;

use crate::{
    mix::Feature,
    net::Place,
    params::{HUNG, MS, Micros, SECOND},
    world::World,
};

pub(crate) const VOTERS: usize = 3;
/// For how long the voters keep a leader from which they hear nothing. `LEASE`, `STALL_MAX` and
/// `FAST_ELECTION` are the defaults of the production controller.
const LEASE: Micros = 300 * MS;
const ELECTION_JITTER: Micros = 150 * MS;
/// For how long the quorum's leader keeps its role while its disk hangs.
const STALL_MAX: Micros = 2 * SECOND;
/// The longest election after a handover, or after the leader's process has ended.
const FAST_ELECTION: Micros = 40 * MS;
const RETRY: Micros = 20 * MS;

impl World {
    /// Picks the node of the next active controller. Returns `None` if no voter can be elected.
    pub(crate) fn elect_voter(&mut self) -> Option<ControllerNode> {
        let successor = self.controllers.successor.take();
        let candidates = Vec::from_iter((0..self.voters()).filter_map(|voter| {
            let time = self.commit_time(voter).filter(|time| *time < HUNG)?;
            Some((
                Some(voter) != successor,
                time + self.rng.below(ELECTION_JITTER),
                voter,
            ))
        }));
        let (_, _, winner) = candidates.into_iter().min()?;
        self.net.controller_node = Some(winner);
        self.controllers.heard_at = self.now;
        self.controllers.synced_at = self.now;
        let at = &self.nodes[winner];
        let node_id = at.id;
        let resigned_at = at.resigned_at;
        self.trace
            .line(self.now, || format!("controller {node_id} is elected"));
        Some(ControllerNode {
            node_id,
            resigned_at,
        })
    }

    /// Starts an election if the other voters have not heard from the leader, or its disk hangs.
    pub(crate) fn check_lease(&mut self) {
        let Some(leader) = self.active_voter() else {
            return;
        };
        if self.commit_time(leader).is_some() {
            self.controllers.heard_at = self.now;
        }
        if self.nodes[leader].sync_delays[0] < HUNG {
            self.controllers.synced_at = self.now;
        }
        let heard_at = self.controllers.heard_at;
        let synced_at = self.controllers.synced_at;
        if self.now > (heard_at + LEASE).min(synced_at + STALL_MAX) {
            self.trace.reach("a controller lost its lease");
            let lasts = self.rng.below(ELECTION_JITTER);
            self.controllers_change(lasts);
        }
    }

    /// Starts an election if the process that ends has the active controller.
    pub(crate) fn end_voter(&mut self, node: usize, host_is_up: bool) {
        if self.active_voter() == Some(node) {
            let lasts = match host_is_up {
                true => self.rng.below(FAST_ELECTION),
                false => LEASE + self.rng.below(ELECTION_JITTER),
            };
            self.controllers_change(lasts);
        }
    }

    /// Hands the active controller's role to another voter, if its broker sessions call for that
    /// and a healthy voter exists.
    pub(crate) fn resign_if_due(&mut self) {
        let (Some(leader), now) = (self.active_voter(), self.instant()) else {
            return;
        };
        let sessions = self.controllers.sessions.as_mut();
        let Some(reason) = sessions.and_then(|sessions| sessions.resignation(now)) else {
            return;
        };
        if self.now < self.controllers.resign_after {
            return;
        }
        let is_fit = |voter: &usize| {
            let broker = self.controllers.image().broker(self.nodes[*voter].id);
            broker.is_none_or(|broker| broker.demotion().is_none())
        };
        let fit = self.followers(leader).filter(is_fit);
        let Some(successor) = fit.min_by_key(|voter| self.follower_time(leader, *voter)) else {
            self.controllers.resign_after = self.now + self.params.session_timeout;
            return;
        };
        self.trace.reach("a controller resigned");
        let id = self.nodes[leader].id;
        self.trace
            .line(self.now, || format!("controller {id} resigns: {reason}"));
        self.nodes[leader].resigned_at = Some(now);
        self.controllers.successor = Some(successor);
        let lasts = self.rng.below(FAST_ELECTION);
        self.controllers_change(lasts);
    }

    /// Runs `commit` once a majority has an entry that was proposed at `proposed_at`, unless the
    /// term ends first.
    pub(crate) fn when_replicated(
        &mut self,
        proposed_at: Micros,
        commit: impl FnOnce(&mut World) + 'static,
    ) {
        if self.is_replicated(proposed_at) {
            return commit(self);
        }
        let term = self.controllers.term;
        self.after(Place::Controllers, RETRY, move |world| {
            if world.controllers.term == term {
                world.when_replicated(proposed_at, commit);
            }
        });
    }

    /// Returns whether an entry that the active controller proposed at this time has reached a
    /// majority despite the faults.
    pub(crate) fn is_replicated(&self, proposed_at: Micros) -> bool {
        self.net.controller_node.is_none_or(|leader| {
            self.commit_time(leader)
                .is_some_and(|time| self.now >= proposed_at + time)
        })
    }

    /// Returns whether the node of the active controller, or of the last one, is paused or down.
    pub(crate) fn is_controller_stopped(&self) -> bool {
        self.net
            .controller_node
            .is_some_and(|node| !self.runs(node))
    }

    pub(crate) fn is_voter(&self, node: usize) -> bool {
        self.params.mix.has(Feature::Combined) && node < VOTERS
    }

    /// Returns the number of voters of a cluster with combined nodes.
    pub(crate) fn voters(&self) -> usize {
        VOTERS.min(self.nodes.len())
    }

    fn active_voter(&self) -> Option<usize> {
        self.controllers.active.and(self.net.controller_node)
    }

    /// The quorum forms at time zero, before the brokers have started.
    fn runs(&self, node: usize) -> bool {
        let at = &self.nodes[node];
        (at.broker.is_some() || at.incarnation == 0) && !at.paused
    }

    /// Returns the delay that faults add to a commit of this leader, or `None` if it reaches no
    /// majority.
    fn commit_time(&self, leader: usize) -> Option<Micros> {
        if self.voters() == 1 {
            return self
                .runs(leader)
                .then_some(self.nodes[leader].sync_delays[0]);
        }
        let followers = self.followers(leader).filter(|_| self.runs(leader));
        let fastest = followers.map(|voter| self.follower_time(leader, voter));
        Some(fastest.min()?.max(self.nodes[leader].sync_delays[0]))
    }

    fn followers(&self, leader: usize) -> impl Iterator<Item = usize> {
        (0..self.voters()).filter(move |voter| {
            *voter != leader
                && self.runs(*voter)
                && self
                    .net
                    .is_connected(Place::Broker(leader), Place::Broker(*voter))
        })
    }

    fn follower_time(&self, leader: usize, voter: usize) -> Micros {
        let from = Place::Broker(leader);
        let to = Place::Broker(voter);
        self.net.lag(from, to) + self.nodes[voter].sync_delays[0] + self.net.lag(to, from)
    }
}
