//! Decides when the active controller hands its role to another voter (ADR 58).
//!
//! # Invariant
//! Brokers that are really gone are fenced in the end: a controller that has just resigned, and is
//! elected again, keeps its role.

use std::{collections::BTreeMap, time::Instant};

use ottla_mutants::{Mutant, active};
use ottla_types::BrokerId;

use super::{Limits, session::Session};

/// For how many session timeouts after a resignation a controller does not resign again.
const PAUSE_SESSIONS: u32 = 6;

/// The node of the active controller.
#[derive(Clone, Copy, Debug)]
pub struct ControllerNode {
    pub node_id: BrokerId,
    /// When this process last handed over the role.
    pub resigned_at: Option<Instant>,
}

impl ControllerNode {
    /// Returns whether the pause after the last resignation is over.
    pub fn may_resign(self, limits: &Limits, now: Instant) -> bool {
        !active(Mutant::ControllerNeverResigns)
            && self
                .resigned_at
                .is_none_or(|at| now >= at + limits.session * PAUSE_SESSIONS)
    }

    /// Returns the brokers that this node has lost, if the fault is likely to be its own: they are most
    /// of its peers, or several that others still reach, which could be most replicas of a partition.
    pub(super) fn lost_majority(
        self,
        brokers: &BTreeMap<BrokerId, Session>,
        limits: &Limits,
        now: Instant,
    ) -> Option<Vec<BrokerId>> {
        let is_cut_off = |id, session: &Session| {
            let own = brokers.get(&self.node_id);
            own.is_some_and(|own| own.has_waited_for(id, limits.quiet()))
                || session.has_waited_for(self.node_id, limits.quiet())
        };
        let mut peers = 0;
        let mut lost = Vec::new();
        let mut reached = 0;
        for (&id, session) in brokers {
            if id == self.node_id || !session.is_expected() {
                continue;
            }
            peers += 1;
            let is_lost = match session.is_live(limits, now) {
                // The detector has already blamed the other end of a demoted broker's links.
                true => session.demotion().is_none() && is_cut_off(id, session),
                false => session.is_missed(limits, now),
            };
            if !is_lost {
                continue;
            }
            let testimony = self.testimony(id, brokers, limits, now);
            lost.extend((testimony != Testimony::Gone).then_some(id));
            reached += usize::from(testimony == Testimony::Reached);
        }
        // One lost broker alone says nothing about which end is at fault.
        let is_most = 2 * lost.len() > peers && (lost.len() > 1 || reached > 0);
        (is_most || reached > 1).then_some(lost)
    }

    /// Returns what the brokers on other nodes report about a broker.
    pub(super) fn testimony(
        self,
        id: BrokerId,
        brokers: &BTreeMap<BrokerId, Session>,
        limits: &Limits,
        now: Instant,
    ) -> Testimony {
        let mut testimony = Testimony::None;
        for (other, witness) in brokers {
            if *other == self.node_id || !witness.is_live(limits, now) || !witness.pings(id) {
                continue;
            }
            if witness.has_waited_for(id, limits.quiet() / 2) {
                return Testimony::Gone;
            }
            testimony = Testimony::Reached;
        }
        testimony
    }
}

/// What third parties know about a broker that the controller has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Testimony {
    None,
    Reached,
    /// One of them has lost it too.
    Gone,
}
