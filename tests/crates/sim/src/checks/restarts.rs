//! Checks what a crash leaves on disk, and what log recovery makes of it (guarantee
//! `crash-recovery`).

use ottla_invariants::Violation;

use super::Checker;
use crate::{
    disks::Disk,
    state::replicas::{ReplicaState, refreshed},
};

impl Checker<'_> {
    /// Checks that a recovered log equals the log before the restart, except for an unflushed tail,
    /// and that no truncated batch has returned (guarantee `crash-recovery`).
    ///
    /// If power failed in the middle of a shard's step, the exact earlier state is unknown. Then
    /// the committed records must still be present, without gaps.
    pub(crate) fn check_recovery(&mut self, node: usize, damaged: bool) {
        let mut found = Vec::new();
        let at = &self.nodes[node];
        let Some(broker) = &at.broker else { return };
        let incarnation = at.incarnation;
        let exact = at.exact_recovery;
        for replica in broker.replicas() {
            let Some(before) = self.checks.seen.get(&(node, replica.id)) else {
                continue;
            };
            if before.incarnation == incarnation
                || before.unreadable
                || self.params.mix.has_recovery()
            {
                continue;
            }
            let originals = self
                .checks
                .compaction
                .as_mut()
                .map(|compaction| compaction.originals_at(self.now));
            let after = refreshed(ReplicaState::default(), incarnation, &replica, originals);
            let broker = at.id;
            let id = replica.id;
            if after.unreadable && !replica.failed {
                let message = format!("broker {broker} {id} recovered an unreadable log");
                found.push(Violation::new("crash-recovery", message));
            }
            // Only injected corruption may remove flushed records (guarantee `crash-recovery`).
            let had_corruption = self.is_corrupt(node, id) || at.had_corruption.contains(&id);
            if damaged && had_corruption {
                continue;
            }
            let committed = before.flushed.min(before.high_watermark);
            let committed = committed.min(self.checks.losses.counted_up_to(id, node));
            let kept = if exact {
                before.flushed
            } else if had_corruption
                || committed <= self.clients.promises.deleted(id)
                || committed <= self.checks.remote.confirmed(id)
                || self.may_rereplicate(node, id, before)
            {
                // The interrupted step may have reset the log, because of corruption,
                // DeleteRecords, local retention or re-replication.
                0
            } else {
                committed
            };
            if after.log_end < kept {
                let end = after.log_end;
                let message =
                    format!("broker {broker} {id} recovered up to {end}, {kept} was on disk");
                found.push(Violation::new("crash-recovery", message));
            }
            let last = after.batches.last();
            if let Some(batch) = last.filter(|batch| exact && batch.next > before.log_end) {
                let end = before.log_end;
                let message =
                    format!("broker {broker} {id} recovered {batch:?} past its end {end}");
                found.push(Violation::new("crash-recovery", message));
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
                        "crash-recovery",
                        format!("broker {broker} {id} recovered {batch:?}, it was {was:?}"),
                    ));
                    break;
                }
            }
        }
        self.found(found);
    }

    /// Checks that a crashing broker leaves no clean-shutdown marker (guarantee `crash-recovery`).
    pub(crate) fn check_marker(&mut self, node: usize) {
        let has_marker = |disk: &Disk| {
            disk.files
                .content(&disk.path.join(".kafka_cleanshutdown"))
                .is_some()
        };
        let log_dirs = self.nodes[node]
            .broker
            .iter()
            .flat_map(|broker| broker.handle().log_dirs());
        let working = Vec::from_iter(log_dirs.filter(|dir| !dir.failed).map(|dir| dir.path));
        if self.nodes[node]
            .disks
            .iter()
            .any(|disk| working.contains(&disk.path) && has_marker(disk))
        {
            let id = self.nodes[node].id;
            self.violated(
                "crash-recovery",
                format!("broker {id} crashed with a clean marker"),
            );
        }
    }
}
