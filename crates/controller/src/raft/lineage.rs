//! Keeps apart the histories that `ottla quorum recover` separates.
//!
//! A lineage is the id of a quorum's formation followed by the ids of its recoveries, 16 bytes each.
//!
//! # Invariants (C-16)
//! * A raft message from another lineage has no effect.
//! * A controller that meets a descendant of its own lineage stops, and its store never starts again.

use super::quorum::Quorum;

const ID_BYTES: usize = 16;

/// How a peer's lineage relates to this controller's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    Same,
    /// One side has no metadata yet, or the quorums were formed independently.
    Unrelated,
    /// The peer has metadata from before one of this quorum's recoveries.
    Ancestor,
    /// The peer's quorum was recovered from this one.
    Descendant,
    /// Both were recovered, from different survivors.
    Diverged,
}

impl Relation {
    pub(crate) fn of(own: &[u8], peer: &[u8]) -> Relation {
        if own.is_empty() || own.get(..ID_BYTES) != peer.get(..ID_BYTES) {
            Relation::Unrelated
        } else if own == peer {
            Relation::Same
        } else if own.starts_with(peer) {
            Relation::Ancestor
        } else if peer.starts_with(own) {
            Relation::Descendant
        } else {
            Relation::Diverged
        }
    }

    /// Returns whether a recovery separates the two controllers.
    pub(super) fn is_separated(self) -> bool {
        !matches!(self, Relation::Same | Relation::Unrelated)
    }
}

impl Quorum {
    /// Stops this controller if it must give way to `peer`. Of two diverged quorums, the one that
    /// is `starting` does.
    pub(super) async fn give_way(&self, peer: i32, relation: Relation, starting: bool) {
        const REMEDY: &str = "to join that quorum as a new voter, move __cluster_metadata out of \
            this node's metadata directory and start it again";
        if relation == Relation::Descendant {
            let reason = format!(
                "the quorum was recovered without this controller (controller {peer} has the \
                 recovered metadata), so its store is out of date for good; {REMEDY}"
            );
            self.shared.freshness.lock().halt();
            let stored = reason.clone();
            let saved = self.disk.run(move |store| store.save_superseded(&stored));
            if let Err(error) = saved.await {
                tracing::warn!(%error, "could not mark the store as out of date");
            }
            self.fail(reason);
        } else if relation == Relation::Diverged && starting {
            self.fail(format!(
                "the quorum was recovered twice, from different survivors, and controller {peer} \
                 runs with the other result; only one may be used: {REMEDY}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_longer_lineage_of_the_same_formation_is_a_descendant() {
        let lineage = |ids: &[u8]| ids.iter().flat_map(|id| [*id; 16]).collect::<Vec<_>>();
        for (own, peer, expected) in [
            (&[][..], &[][..], Relation::Unrelated),
            (&[], &[1, 2], Relation::Unrelated),
            (&[1, 2], &[], Relation::Unrelated),
            (&[1], &[9, 2], Relation::Unrelated),
            (&[1, 2], &[1, 2], Relation::Same),
            (&[1], &[1, 2, 3], Relation::Descendant),
            (&[1, 2], &[1], Relation::Ancestor),
            (&[1, 2], &[1, 3, 4], Relation::Diverged),
        ] {
            assert_eq!(Relation::of(&lineage(own), &lineage(peer)), expected);
        }
    }
}
