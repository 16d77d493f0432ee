//! Compares the lineages of two controllers: the ids of their quorum's formation and recoveries
//! (see `raft/lineage.rs`).

const ID_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    Same,
    /// One side has no metadata yet, or the quorums were formed independently.
    Unrelated,
    /// The peer has metadata from before one of this quorum's recoveries.
    Ancestor,
    /// The peer's quorum was recovered from this controller's quorum.
    Descendant,
    /// Both quorums were recovered from the same quorum, but from different survivors.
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
    pub(crate) fn is_separated(self) -> bool {
        !matches!(self, Relation::Same | Relation::Unrelated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_a_descendant_only_with_the_same_formation_and_further_recoveries() {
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
