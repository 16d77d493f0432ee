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
            && (self.resigned_at).is_none_or(|at| now >= at + limits.session * PAUSE_SESSIONS)
    }

    /// Returns the brokers on other nodes that this one has lost, if they are the majority of those,
    /// or several that others still reach: two could be most replicas of a partition.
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
        let witnesses = || {
            let others = brokers.iter().filter(|(id, _)| **id != self.node_id);
            (others.map(|(_, session)| session)).filter(|session| session.is_live(limits, now))
        };
        let is_gone_for_others =
            |id| witnesses().any(|witness| witness.has_waited_for(id, limits.quiet() / 2));
        let is_reached_by_others =
            |id: &&BrokerId| !is_gone_for_others(**id) && witnesses().any(|one| one.pings(**id));
        let (mut peers, mut lost) = (0, Vec::new());
        for (&id, session) in brokers {
            if id == self.node_id || !session.is_expected() {
                continue;
            }
            peers += 1;
            let is_lost = match session.is_live(limits, now) {
                true => is_cut_off(id, session),
                false => session.is_missed(limits, now) && !is_gone_for_others(id),
            };
            lost.extend(is_lost.then_some(id));
        }
        let reached = lost.iter().filter(is_reached_by_others).count();
        (2 * lost.len() > peers || reached > 1).then_some(lost)
    }
}
