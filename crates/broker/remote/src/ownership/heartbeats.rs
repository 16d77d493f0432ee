//! Tells a cluster from one that runs on copies of its disks, and so has the same claim (guarantee
//! `consistent-restore`).
//!
//! # Invariant
//! A broker writes heartbeats only while none come from outside its cluster, so the cluster that
//! started later is the one that yields.

use ottla_metadata::ObjectId;

/// This many heartbeats of an unknown broker show another cluster, and this many checks without one show none.
const EVIDENCE: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The last heartbeat is of an unknown process, which may be an earlier one of this cluster.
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
    /// Takes the newest heartbeat, and whether a live broker of this cluster wrote it.
    pub(super) fn observe(&mut self, newest: Option<ObjectId>, is_own: bool) -> Verdict {
        let last = std::mem::replace(&mut self.last, newest);
        let has_same_writer =
            last.map(|heartbeat| heartbeat.unique) == newest.map(|heartbeat| heartbeat.unique);
        // A broker that has just stopped may have written one more.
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

    /// Each heartbeat is a writer and a version. Writer 1 is a live broker during the first `live` checks.
    fn verdicts(heartbeats: &[(u128, u64)], live: usize) -> Vec<Verdict> {
        let mut state = Heartbeats::default();
        let observe = |(at, &(writer, version))| {
            let unique = Uuid::from_u128(writer);
            state.observe(Some(ObjectId { version, unique }), writer == 1 && at < live)
        };
        heartbeats.iter().enumerate().map(observe).collect()
    }

    #[test]
    fn only_continued_heartbeats_of_an_unknown_broker_show_a_copy() {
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
