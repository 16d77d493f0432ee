//! Checks which records compaction has removed from a replica and which it has kept (guarantees
//! `compaction-keeps-latest`, `deleted-keys-stay-deleted`, `no-early-expiry`).

pub(crate) mod model;

use ottla_invariants::{BatchFacts, Violation, batch_facts};
use ottla_records::BatchError;
use ottla_types::PartitionId;

use super::{Checker, LogChange};
use crate::{params::Micros, state::replicas::ReplicaState};

impl Checker<'_> {
    /// Counts a node's compaction passes and log re-replications since the last call. Returns
    /// whether a log was re-replicated.
    pub(super) fn count_cleaning(&mut self, node: usize) -> bool {
        let at = &self.nodes[node];
        let (Some(compaction), Some(broker)) = (&mut self.checks.compaction, &at.broker) else {
            return false;
        };

        let metrics = broker.handle().metrics();
        let passes = metrics.cleaner_passes.get();
        let rereplications = metrics.cleaner_rereplications.get();
        let before = compaction
            .counted
            .insert((node, at.incarnation), [passes, rereplications])
            .unwrap_or_default();
        (before[0]..passes).for_each(|_| self.trace.reach("a compaction pass completed"));
        (before[1]..rereplications)
            .for_each(|_| self.trace.reach("a compacted replica was re-replicated"));
        before[1] < rereplications
    }

    /// Checks a compacted replica that has changed.
    pub(super) fn check_keys(
        &mut self,
        node: usize,
        id: PartitionId,
        before: &ReplicaState,
        seen: &ReplicaState,
    ) {
        let Some(compaction) = self
            .checks
            .compaction
            .as_mut()
            .filter(|_| seen.is_from(self.nodes[node].incarnation))
        else {
            return;
        };
        let broker = self.nodes[node].id;
        let marks = seen.stored.marks;
        let touched = marks.touched.get();
        let mut found = std::mem::take(&mut compaction.originals.found);
        let highest = compaction.originals.highest.entry(id).or_default();
        highest.high_watermark = highest.high_watermark.max(seen.high_watermark);
        highest.purged = highest.purged.max(marks.purged.get());
        highest.touched = highest.touched.max(touched);
        highest.lost_replacements |= touched > self.checks.losses.counted_up_to(id, node);
        // Only a replica that has lost its marks assumes more than it knows, and those that copy it.
        // Its assumption reaches to the end of its log, which may not be committed yet.
        let is_in_order = match self.nodes.iter().any(|node| node.has_lost_cleaner_marks) {
            true => {
                marks.purged.max(marks.clean) <= marks.touched
                    && marks.clean.get() <= highest.high_watermark
            }
            false => {
                [marks.purged, marks.clean, marks.touched].is_sorted()
                    && touched <= highest.high_watermark
            }
        };
        if !is_in_order {
            found.push(Violation::new(
                "compaction-keeps-latest",
                format!("broker {broker} {id}: {marks:?}, {highest:?}"),
            ));
        }
        if seen.stored.is_rewritten {
            self.log_changes.push(LogChange::Compacted);
        }
        if seen.was_reset
            || seen.stored.is_rewritten
            || marks != before.stored.marks
            || before.log_end < touched
        {
            let count = seen.stored.offsets.len();
            self.trace.mix(&[21, count as u64]);
            self.trace.line(self.now, || {
                format!("broker {broker} {id} stores {count} records, {marks:?}")
            });
            // A replica that is still catching up lacks the newer records that justify its
            // compaction gaps. Those records are committed, so the replica cannot be in the ISR.
            if touched <= seen.log_end
                && !highest.lost_replacements
                && let Some((statement, offset, message)) =
                    compaction.find_violation(id, seen, self.now)
            {
                let message =
                    format!("broker {broker} {id}: the record at {offset} {message}; {marks:?}");
                found.push(Violation::new(statement, message));
            }
        }
        self.found(found);
    }

    /// Appends the batches fetched from offset `from` to `into`, in their original form if the log
    /// is compacted. Checks that the fetch skipped no stored record (guarantee `ordered-reads`).
    pub(crate) fn fetched_facts(
        &mut self,
        node: usize,
        id: PartitionId,
        from: i64,
        bytes: &[u8],
        into: &mut Vec<BatchFacts>,
    ) -> Result<(), BatchError> {
        if self.is_remote(node, id, from) {
            let (end, _) = self.check_uploaded("ordered-reads", id, from, bytes);
            let committed = self.checks.committed.batches(id);
            let position = |offset| committed.partition_point(|batch| batch.next <= offset);
            into.extend(&committed[position(from)..position(end).max(position(from))]);
            return Ok(());
        }
        let Some(compaction) = &mut self.checks.compaction else {
            return batch_facts(bytes, into);
        };
        let mut fetched = Vec::new();
        compaction
            .originals_at(self.now)
            .restore(id, from, bytes, into, &mut fetched)?;
        let mut found = std::mem::take(&mut compaction.originals.found);
        if let (Some(seen), Some(last)) = (self.checks.seen.get(&(node, id)), into.last()) {
            let stored = &seen.stored.offsets;
            let stored = stored[stored.partition_point(|offset| *offset < from)..].iter();
            let mut due = stored.take_while(|offset| **offset < last.next);
            if let Some(skipped) = due.find(|offset| fetched.binary_search(offset).is_err()) {
                found.push(Violation::new(
                    "ordered-reads",
                    format!("{id}: a fetch from {from} skips {skipped}"),
                ));
            }
        }
        self.found(found);
        Ok(())
    }

    /// Describes a replica that is not fully compacted yet. With `max.compaction.lag.ms`, every
    /// replica must become fully compacted without further writes (guarantee
    /// `compaction-keeps-latest`).
    pub(crate) fn unfinished_compaction(&mut self) -> Option<String> {
        let compaction = self
            .checks
            .compaction
            .as_ref()
            .filter(|compaction| !compaction.clocks_jump)?;
        compaction.params.config.max_lag_ms?;
        let local = self.checks.seen.iter().find_map(|((node, id), seen)| {
            // Consumer groups keep writing to the offsets topic, so ignore its recent records.
            let until = if self.partitions.contains(id) {
                Micros::MAX
            } else {
                self.faults.ended_at
            };
            let offset = compaction.uncleaned(*id, seen, until)?;
            Some(format!(
                "broker {} {id} keeps the obsolete record at {offset}",
                node + 1
            ))
        });
        local.or_else(|| {
            self.partitions.iter().find_map(|&id| {
                let whole = self.both_tiers(id)?;
                let offset = self
                    .checks
                    .compaction
                    .as_ref()?
                    .uncleaned(id, &whole, Micros::MAX)?;
                Some(format!(
                    "the bucket keeps the obsolete record at {offset} of {id}"
                ))
            })
        })
    }
}
