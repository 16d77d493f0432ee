//! Detects a second cluster that runs on copies of this cluster's disks, and so matches the same
//! ownership record (guarantee `consistent-restore`).
//!
//! # Invariant
//! A broker writes heartbeats only while no heartbeats come from outside its cluster, so the
//! cluster that started later is the one that stops using the bucket.

use ottla_metadata::ObjectId;

/// This many new heartbeats from an unknown broker prove that another cluster is running. This many
/// checks without a new heartbeat prove that none is.
const EVIDENCE: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The last heartbeat comes from an unknown process, which may be an earlier incarnation of a
    /// broker of this cluster.
    Unknown,
    Alone,
    IsCopy,
}

#[derive(Default)]
pub(super) struct Heartbeats {
    last: Option<ObjectId>,
    was_own: bool,
    foreign: u32,
    silent: u32,
}

impl Heartbeats {
    /// Updates the verdict with the `newest` heartbeat in the bucket. `is_own` says whether a live
    /// broker of this cluster wrote that heartbeat.
    pub(super) fn observe(&mut self, newest: Option<ObjectId>, is_own: bool) -> Verdict {
        let last = std::mem::replace(&mut self.last, newest);
        let has_same_writer =
            last.map(|heartbeat| heartbeat.unique) == newest.map(|heartbeat| heartbeat.unique);
        // A broker of this cluster that has just stopped may have written one last heartbeat, which
        // is not foreign.
        let was_own = std::mem::replace(&mut self.was_own, is_own) && has_same_writer;
        if newest.is_none() || is_own || was_own {
            self.silent = EVIDENCE;
        } else if newest == last {
            self.silent = self.silent.saturating_add(1);
        } else {
            self.foreign = if has_same_writer { self.foreign + 1 } else { 1 };
            self.silent = 0;
        }
        if self.silent >= EVIDENCE {
            self.foreign = 0;
            return Verdict::Alone;
        }
        match self.foreign {
            ..EVIDENCE => Verdict::Unknown,
            _ => Verdict::IsCopy,
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::{Verdict::*, *};

    /// Each heartbeat is a writer and a version. Writer 1 is a live broker during the first `live`
    /// checks.
    fn verdicts(heartbeats: &[(u128, u64)], live: usize) -> Vec<Verdict> {
        let mut state = Heartbeats::default();
        let observe = |(at, &(writer, version))| {
            let unique = Uuid::from_u128(writer);
            state.observe(Some(ObjectId { version, unique }), writer == 1 && at < live)
        };
        heartbeats.iter().enumerate().map(observe).collect()
    }

    #[test]
    fn only_repeated_heartbeats_from_an_unknown_broker_prove_a_second_cluster() {
        let copy = [(1, 1), (1, 2), (1, 2), (1, 3)];
        assert_eq!(verdicts(&copy, 0), [Unknown, Unknown, Unknown, IsCopy]);
        assert_eq!(verdicts(&copy, 4), [Alone; 4]);
        let restart = [(1, 1); 4];
        assert_eq!(verdicts(&restart, 0), [Unknown, Unknown, Unknown, Alone]);
        let failover = [(1, 1), (1, 2), (1, 2)];
        assert_eq!(verdicts(&failover, 1), [Alone; 3]);
        let crash_loop = [(2, 1), (3, 2), (4, 3)];
        assert_eq!(verdicts(&crash_loop, 0), [Unknown; 3]);
    }
}
