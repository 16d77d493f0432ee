//! Decides when the active controller hands its role to another voter
//! (docs/internals/replication.md#slow-nodes).
//!
//! # Invariant
//! Brokers that are really down are eventually fenced: a controller that has just resigned, and is
//! elected again, does not resign again for a while.

use std::{collections::BTreeMap, time::Instant};

use ottla_mutants::{Mutant, active};
use ottla_types::BrokerId;

use super::{Limits, session::Session};

/// For how many session timeouts after a resignation a controller does not resign again.
const PAUSE_SESSIONS: u32 = 6;

/// The node of the active controller, with what it needs to decide on a resignation.
#[derive(Clone, Copy, Debug)]
pub struct ControllerNode {
    pub node_id: BrokerId,
    /// When this process last resigned as the active controller.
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

    /// Returns the brokers that this controller has lost contact with, if the fault is probably its
    /// own. That is the case if they are most of the other brokers, or if at least two of them
    /// still answer their peers. Fencing those could take most replicas of a partition offline.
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
                // Ignore the bad links of a demoted broker: the detector has already blamed that
                // broker for them.
                true => session.demotion().is_none() && is_cut_off(id, session),
                false => session.is_missed(limits, now),
            };
            if !is_lost {
                continue;
            }
            let peer_reports = self.peer_reports(id, brokers, limits, now);
            lost.extend((peer_reports != PeerReports::Gone).then_some(id));
            reached += usize::from(peer_reports == PeerReports::Reached);
        }
        // If only one broker is lost and no peer reaches it, either end may be at fault, so do not
        // resign.
        let is_most = 2 * lost.len() > peers && (lost.len() > 1 || reached > 0);
        (is_most || reached > 1).then_some(lost)
    }

    /// Returns whether the live brokers on other nodes get responses to their pings of the broker
    /// `id`.
    pub(super) fn peer_reports(
        self,
        id: BrokerId,
        brokers: &BTreeMap<BrokerId, Session>,
        limits: &Limits,
        now: Instant,
    ) -> PeerReports {
        let mut peer_reports = PeerReports::None;
        for (other, witness) in brokers {
            if *other == self.node_id || !witness.is_live(limits, now) || !witness.pings(id) {
                continue;
            }
            if witness.has_waited_for(id, limits.quiet() / 2) {
                return PeerReports::Gone;
            }
            peer_reports = PeerReports::Reached;
        }
        peer_reports
    }
}

/// What other brokers report about a broker that the controller has lost contact with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerReports {
    None,
    Reached,
    /// The broker that the controller has lost does not respond to at least one other broker
    /// either.
    Gone,
}
