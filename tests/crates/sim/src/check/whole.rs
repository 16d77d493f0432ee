//! Looks at whole logs: after a recovery, and at the end.

use std::path::Path;

use ottla_invariants::{Violation, check_pair, check_replica};
use ottla_types::PartitionId;

use super::{
    Seen,
    seen::{facts_of, refreshed},
};
use crate::world::World;

impl World {
    /// A log after recovery is what it was, up to a tail that was never said to be durable (S-1). Of a
    /// turn that was cut short nobody saw what it did: then what was committed is still there, without
    /// a hole (S-9).
    pub(crate) fn check_recovery(&mut self, node: usize, damaged: bool) {
        let mut found = Vec::new();
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let life = at.life;
        let exact = at.exact_recovery;
        for replica in broker.replicas() {
            let Some(before) = self.seen.get(&(node, replica.id)) else {
                continue;
            };
            if before.life == life || before.unreadable {
                continue;
            }
            let originals = self.compaction.as_mut().map(|it| it.originals_at(self.now));
            let after = refreshed(Seen::default(), life, &replica, originals);
            let (broker, id) = (at.id, replica.id);
            if after.unreadable && !replica.failed {
                let what = format!("broker {broker} {id} recovered what cannot be read");
                found.push(Violation::new("S-1", what));
            }
            // Only what was planted may take anything from what was on disk (S-2).
            let had_rot = self.is_rotten(node, id) || at.had_rot.contains(&id);
            if damaged && had_rot {
                continue;
            }
            let committed = before.flushed.min(before.high_watermark);
            let committed = committed.min(self.losses.counted_up_to(id, node));
            let kept = if exact {
                before.flushed
            } else if had_rot
                || committed <= self.clients.promises.deleted(id)
                || self.may_refill(node, id, before)
            {
                0 // The log may have been restarted in that turn: for damage, deletion or a refill.
            } else {
                committed
            };
            if after.log_end < kept {
                let (statement, end) = (if exact { "S-1" } else { "S-9" }, after.log_end);
                let what =
                    format!("broker {broker} {id} recovered up to {end}, {kept} was on disk");
                found.push(Violation::new(statement, what));
            }
            let first = before.batches.first().map_or(0, |batch| batch.base);
            let mut old = before.batches.iter().peekable();
            for batch in &after.batches {
                while old.peek().is_some_and(|b| b.base < batch.base) {
                    old.next();
                }
                // Below, records were deleted, and that was not on disk yet.
                if let Some(was) = old.peek()
                    && (exact || was.next <= kept)
                    && batch.base >= first
                    && *was != batch
                {
                    found.push(Violation::new(
                        "S-1",
                        format!("broker {broker} {id} recovered {batch:?}, it was {was:?}"),
                    ));
                    break;
                }
            }
        }
        self.found(found);
        if !damaged {
            let at = &mut self.nodes[node];
            // What recovery does not read still rots: it may be replaced before it looks again.
            let rotten = &at.rotten;
            let rots = |id: &PartitionId| rotten.iter().any(|bad| bad.id == *id);
            at.had_rot.retain(rots);
        }
    }

    /// Every replica by itself, and beside every other, from its first record on.
    pub(crate) fn check_all(&mut self) {
        let mut found = Vec::new();
        let current: Vec<_> = self
            .seen
            .iter()
            .filter(|((node, _), seen)| self.is_current(*node, seen))
            .map(|((node, id), seen)| facts_of(seen, self.nodes[*node].id, *id))
            .collect();
        for (place, one) in current.iter().enumerate() {
            check_replica(one, &mut found);
            let same =
                |other: &&ottla_invariants::ReplicaFacts<'_>| other.partition == one.partition;
            for other in current[..place].iter().filter(same) {
                check_pair(one, other, 0, &mut found);
            }
        }
        // The controllers never forget here, so every deletion must have come with its evidence.
        for node in &self.nodes {
            let paths = node.files.paths(Path::new("/"));
            if let Some(path) = paths.iter().find(|path| path.ends_with("ottla-stray")) {
                let what = format!("broker {} kept {}", node.id, path.display());
                found.push(Violation::new("S-20", what));
            }
        }
        self.found(found);
    }
}
