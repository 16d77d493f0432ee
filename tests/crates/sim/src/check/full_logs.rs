//! Checks of entire logs, run after log recovery and at the end of a simulation.

use std::path::Path;

use ottla_invariants::{Violation, check_pair, check_replica};
use ottla_types::{PartitionId, StrayKind};

use crate::{
    state::replicas::{ReplicaState, facts_of, refreshed},
    world::World,
};

impl World {
    /// Checks that a recovered log equals the log before the restart, except for an unflushed tail
    /// (S-1), and that no truncated batch has returned (S-22).
    ///
    /// If power failed in the middle of a shard's step, the exact earlier state is unknown. Then
    /// the committed records must still be present, without gaps (S-9).
    pub(crate) fn check_recovery(&mut self, node: usize, damaged: bool) {
        let mut found = Vec::new();
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let incarnation = at.incarnation;
        let exact = at.exact_recovery;
        for replica in broker.replicas() {
            let Some(before) = self.seen.get(&(node, replica.id)) else {
                continue;
            };
            if before.incarnation == incarnation
                || before.unreadable
                || self.params.mix.has_recovery()
            {
                continue;
            }
            let originals = self
                .compaction
                .as_mut()
                .map(|compaction| compaction.originals_at(self.now));
            let after = refreshed(ReplicaState::default(), incarnation, &replica, originals);
            let (broker, id) = (at.id, replica.id);
            if after.unreadable && !replica.failed {
                let message = format!("broker {broker} {id} recovered an unreadable log");
                found.push(Violation::new("S-1", message));
            }
            // Only injected corruption may remove flushed records (S-2).
            let had_corruption = self.is_corrupt(node, id) || at.had_corruption.contains(&id);
            if damaged && had_corruption {
                continue;
            }
            let committed = before.flushed.min(before.high_watermark);
            let committed = committed.min(self.losses.counted_up_to(id, node));
            let kept = if exact {
                before.flushed
            } else if had_corruption
                || committed <= self.clients.promises.deleted(id)
                || committed <= self.objects.confirmed(id)
                || self.may_refill(node, id, before)
            {
                // The interrupted step may have reset the log: for corruption, DeleteRecords, local
                // retention or a refill.
                0
            } else {
                committed
            };
            if after.log_end < kept {
                let (statement, end) = (if exact { "S-1" } else { "S-9" }, after.log_end);
                let message =
                    format!("broker {broker} {id} recovered up to {end}, {kept} was on disk");
                found.push(Violation::new(statement, message));
            }
            let last = after.batches.last();
            if let Some(batch) = last.filter(|batch| exact && batch.next > before.log_end) {
                let end = before.log_end;
                let message =
                    format!("broker {broker} {id} recovered {batch:?} past its end {end}");
                found.push(Violation::new("S-22", message));
            }
            let first = before.batches.first().map_or(0, |batch| batch.base);
            let mut old = before.batches.iter().peekable();
            for batch in &after.batches {
                while old.peek().is_some_and(|b| b.base < batch.base) {
                    old.next();
                }
                // Batches before `first` may reappear if their deletion had not been persisted yet.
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
            // Keep tracking corruption that recovery did not read; the broker may find it later.
            let corrupt = &at.corrupt;
            let is_corrupt = |id: &PartitionId| corrupt.iter().any(|bad| bad.id == *id);
            at.had_corruption.retain(is_corrupt);
        }
    }

    /// Checks the whole log of every replica, on its own and against all other replicas.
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
        for node in self.nodes.iter().filter(|_| !self.may_have_strays) {
            let paths = node.paths();
            if let Some(path) = paths
                .iter()
                .find(|path| stray_kind(path) == Some(StrayKind::WholeLog))
            {
                let message = format!("broker {} kept {}", node.id, path.display());
                found.push(Violation::new("S-20", message));
            }
        }
        self.found(found);
    }
}

/// Returns the kind of the stray that a file belongs to, if any.
fn stray_kind(file: &Path) -> Option<StrayKind> {
    let id = file
        .parent()?
        .extension()?
        .to_str()?
        .strip_suffix("-stray")?;
    Some(StrayKind::of(id.parse().ok()?))
}
