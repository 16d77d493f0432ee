//! Keeps a voter whose store was restored from an older copy from electing a leader with an
//! incomplete log.
//!
//! Raft assumes that a voter remembers what it acknowledged. A restored voter does not, and could
//! form a majority with a lagging voter. This state machine has no I/O; [`super::probe`] drives it.
//!
//! # Invariants (guarantee `durable-metadata`)
//! * A voter supports no candidate, itself included, whose log ends before an entry that any
//!   controller reported as committed. Among intact voters such a candidate cannot win anyway.
//! * Each store has a generation counter, which is durable before peers learn of it, so a crash
//!   never looks stale. If a peer knows a later generation, the store is stale. The voter then
//!   abstains until it has caught up with a leader or has a report from every configured voter.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use ottla_metadata::QuorumRecord;
use ottla_types::BrokerId;

use super::quorum_state::QuorumState;
use super::types::{LogId, ReplicaKey};

/// The latest known generation counter of each controller's store, used to detect restored stores.
pub(super) type Generations = BTreeMap<ReplicaKey, u64>;

/// The commit position and store generations that controllers exchange in `Identify` and vote
/// messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The last entry that the sender has committed.
    committed: Option<LogId>,
    /// The sender's last entry, which `ottla quorum recover` compares with its own.
    pub(super) last_log: Option<LogId>,
    generations: Generations,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Abstention {
    #[error("this controller is still contacting the other voters")]
    Starting,
    #[error("this controller is stopping after an error")]
    Halted,
    #[error("this controller's store is stale; waiting for voters {0:?}")]
    Stale(Vec<i32>),
    #[error("the candidate lacks the committed entry at index {0}")]
    Behind(u64),
}

/// The peer reports from which a voter decides whether its store is current enough to vote.
pub(super) struct Freshness {
    me: ReplicaKey,
    /// The generation counter persisted in this voter's own store.
    generation: u64,
    known: Generations,
    /// Whether the known store generations have changed since they were last saved.
    dirty: bool,
    /// The highest entry that another controller reported as committed.
    committed: Option<LogId>,
    /// Configured voters that have not reported their commit position since this controller
    /// started.
    unreported: BTreeSet<BrokerId>,
    /// Whether this controller has tried to contact every configured voter at least once.
    probed: bool,
    /// Whether this controller has caught up with a leader since it started.
    caught_up: bool,
    halted: bool,
}

impl Freshness {
    pub(super) fn new(
        me: ReplicaKey,
        configured: impl Iterator<Item = BrokerId>,
        generation: u64,
        mut known: Generations,
    ) -> Freshness {
        let own = known.entry(me).or_default();
        *own = generation.max(*own);
        Freshness {
            me,
            generation,
            known,
            dirty: false,
            committed: None,
            unreported: configured.filter(|id| *id != me.node_id).collect(),
            probed: false,
            caught_up: false,
            halted: false,
        }
    }

    /// Applies the AddRaftVoter and RemoveRaftVoter requests that override the configured voters
    /// (guarantee `durable-metadata`). Call this before the first peer report.
    pub(super) fn apply_requests(&mut self, requests: &QuorumRecord) {
        self.unreported = requests.wanted(std::mem::take(&mut self.unreported));
        self.unreported.remove(&self.me.node_id);
    }

    /// Makes this voter abstain until its process has exited.
    pub(super) fn halt(&mut self) {
        self.halted = true;
    }

    pub(super) fn report(&self, state: &QuorumState) -> Report {
        Report {
            committed: state.committed,
            last_log: state.last_log,
            generations: self.known.clone(),
        }
    }

    /// Merges a peer's commit position and store generations, unless the peer belongs to another
    /// quorum.
    pub(super) fn on_report(&mut self, from: ReplicaKey, report: Report, state: &QuorumState) {
        self.unreported.remove(&from.node_id);
        let is_member = state.is_voter(from) || state.learners.contains(&from);
        if is_member || report.generations.contains_key(&self.me) {
            self.on_committed(report.committed);
            for (key, generation) in report.generations {
                self.raise(key, generation);
            }
        }
    }

    fn raise(&mut self, key: ReplicaKey, generation: u64) {
        let known = self.known.entry(key).or_default();
        self.dirty |= generation > *known;
        *known = generation.max(*known);
    }

    pub(super) fn on_committed(&mut self, committed: Option<LogId>) {
        self.committed = self.committed.max(committed);
    }

    pub(super) fn on_probed(&mut self) {
        self.probed = true;
    }

    /// The highest entry that another controller reported as committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    /// Returns the store generation to persist once this voter has caught up with a leader.
    pub(super) fn next_generation(&self) -> u64 {
        self.known[&self.me].saturating_add(1)
    }

    pub(super) fn on_generation_stored(&mut self, generation: u64) {
        self.generation = generation;
        self.caught_up = true;
        self.raise(self.me, generation);
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.caught_up && !self.is_stale()
    }

    /// Returns the store generations to save, if they changed since the last call.
    pub(super) fn take_unsaved(&mut self) -> Option<Generations> {
        std::mem::take(&mut self.dirty).then(|| self.known.clone())
    }

    pub(super) fn is_stale(&self) -> bool {
        self.known[&self.me] > self.generation
    }

    /// Checks whether this voter may support a candidate whose log ends at `last_log`.
    pub(super) fn check_candidate(&self, last_log: Option<LogId>) -> Result<(), Abstention> {
        if self.halted {
            return Err(Abstention::Halted);
        }
        if !self.unreported.is_empty() {
            if self.is_stale() {
                return Err(Abstention::Stale(
                    self.unreported.iter().map(|id| id.get()).collect(),
                ));
            }
            if !self.probed {
                return Err(Abstention::Starting);
            }
        }
        match self.committed {
            Some(committed) if last_log < Some(committed) => {
                Err(Abstention::Behind(committed.index))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    /// Returns voter 1 of 3, whose store is at generation 5.
    fn voter(known: Generations) -> Freshness {
        Freshness::new(1.into(), (1..=3).map(BrokerId), 5, known)
    }

    fn hear(voter: &mut Freshness, from: u64, committed: u64, generation: u64) {
        let report = Report {
            committed: Some(log_id(1, committed)),
            last_log: None,
            generations: [(1.into(), generation)].into(),
        };
        voter.on_report(from.into(), report, &QuorumState::default());
    }

    fn supports(voter: &Freshness, last: u64) -> Result<(), Abstention> {
        voter.check_candidate(Some(log_id(1, last)))
    }

    #[test]
    fn a_voter_with_a_current_store_does_not_wait_for_an_unreachable_voter() {
        // The peer knows generation 4 if the voter crashed between persisting 5 and announcing it.
        for announced in [4, 5] {
            let mut voter = voter(Generations::new());
            hear(&mut voter, 2, 10, announced);
            assert_eq!(supports(&voter, 10), Err(Abstention::Starting));
            voter.on_probed();
            assert_eq!(supports(&voter, 10), Ok(()));
            assert_eq!(supports(&voter, 9), Err(Abstention::Behind(10)));
        }
    }

    #[test]
    fn a_stale_voter_waits_for_all_voters_and_supports_only_a_complete_log() {
        let mut stale = voter(Generations::new());
        stale.on_probed();
        hear(&mut stale, 2, 10, 6);
        assert_eq!(supports(&stale, 10), Err(Abstention::Stale(vec![3])));
        assert!(
            voter(stale.take_unsaved().unwrap()).is_stale(),
            "also after a restart"
        );
        hear(&mut stale, 3, 20, 8);
        assert_eq!(supports(&stale, 10), Err(Abstention::Behind(20)));
        assert_eq!(supports(&stale, 20), Ok(()));
        stale.on_generation_stored(stale.next_generation());
        assert!(!stale.is_stale());
    }

    #[test]
    fn another_quorums_commits_do_not_block_elections() {
        let mut voter = voter(Generations::new());
        voter.on_probed();
        let report = Report {
            committed: Some(log_id(9, 99)),
            ..Report::default()
        };
        voter.on_report(2.into(), report, &QuorumState::default());
        assert_eq!(supports(&voter, 1), Ok(()));
    }
}
