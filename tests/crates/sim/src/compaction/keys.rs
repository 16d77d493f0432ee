//! Checks which records compaction has removed from a replica and which it has kept (L-2 to L-6).

use std::collections::{BTreeMap, BTreeSet};

use ottla_invariants::{BatchFacts, Violation, batch_facts};
use ottla_records::BatchError;
use ottla_types::PartitionId;

use super::Compaction;
use crate::{
    check::ReplicaState,
    originals::Originals,
    params::{MS, Micros, NEVER_MS},
    world::World,
};

/// The latest record of a key within the range that the cleaner has processed.
#[derive(Clone, Copy)]
struct Latest {
    offset: i64,
    is_stored: bool,
}

impl Compaction {
    /// Returns the store of original batches, set to timestamp new batches with `now`.
    pub(crate) fn originals_at(&mut self, now: Micros) -> &mut Originals {
        self.originals.now = now;
        &mut self.originals
    }

    /// Finds the newest record that compaction wrongly removed or wrongly kept. Returns the
    /// invariant id, the offset and a description.
    fn find_violation(
        &self,
        id: PartitionId,
        seen: &ReplicaState,
        now: Micros,
    ) -> Option<(&'static str, i64, &str)> {
        let marks = seen.stored.marks;
        // Monotonic clocks run up to one percent slow, and delete horizons follow them (P-22).
        let retention =
            (self.params.config.delete_retention_ms * MS).saturating_sub(now / 100 + 2 * MS);
        let mut stored = seen.stored.offsets.iter().rev().peekable();
        let mut keys: BTreeMap<Option<u64>, Latest> = BTreeMap::new();
        for batch in self.originals.newest_first(id, &seen.batches) {
            for record in batch
                .records
                .iter()
                .rev()
                .take_while(|it| it.offset >= seen.log_start)
            {
                let offset = record.offset;
                let is_stored = stored.next_if_eq(&&offset).is_some();
                if offset >= marks.touched.get() {
                    if is_stored {
                        continue;
                    }
                    return Some(("L-5", offset, "is missing above the touched offset"));
                }
                if batch.is_aborted {
                    if is_stored && offset < marks.clean.get() {
                        return Some(("L-5", offset, "is aborted but kept below the clean offset"));
                    }
                    continue;
                }
                let later = keys.get(&record.key).copied();
                keys.entry(record.key)
                    .or_insert(Latest { offset, is_stored });
                let (statement, message) = match (is_stored, later) {
                    (false, None) if !record.is_tombstone => {
                        ("L-2", "is the latest of its key and is missing")
                    }
                    (false, None) if !self.clocks_jump && now < batch.appended + retention => {
                        ("L-4", "is a tombstone that was removed early")
                    }
                    (false, None) if offset >= marks.purged.get() => {
                        ("L-5", "is a tombstone missing above the purged offset")
                    }
                    (true, Some(later)) if !later.is_stored => {
                        ("L-3", "has outlived its tombstone")
                    }
                    (true, Some(later)) if later.offset < marks.clean.get() => {
                        ("L-5", "is superseded below the clean offset")
                    }
                    _ => continue,
                };
                return Some((statement, offset, message));
            }
        }
        None
    }

    /// Returns the offset of a record that compaction has yet to remove, considering only batches
    /// appended before `until`.
    fn uncleaned(&self, id: PartitionId, seen: &ReplicaState, until: Micros) -> Option<i64> {
        let tombstones_expire = self.params.config.delete_retention_ms != NEVER_MS;
        let batches = self
            .originals
            .newest_first(id, &seen.batches)
            .filter(|batch| batch.appended < until);
        let mut keys = BTreeSet::new();
        batches
            .flat_map(|batch| {
                batch
                    .records
                    .iter()
                    .rev()
                    .map(|record| (batch.is_aborted, record))
            })
            .filter(|(is_aborted, record)| {
                *is_aborted
                    || !keys.insert(record.key)
                    || (record.is_tombstone && tombstones_expire)
            })
            .map(|(_, record)| record.offset)
            .find(|offset| {
                *offset >= seen.log_start && seen.stored.offsets.binary_search(offset).is_ok()
            })
    }
}

impl World {
    /// Checks a compacted replica that has changed.
    pub(crate) fn check_keys(
        &mut self,
        node: usize,
        id: PartitionId,
        before: &ReplicaState,
        seen: &ReplicaState,
    ) {
        let Some(compaction) = self
            .compaction
            .as_mut()
            .filter(|_| seen.is_from(self.nodes[node].incarnation))
        else {
            return;
        };
        if compaction.params.retention_bytes.is_some() {
            self.clients.promises.deleting(id, seen.log_start);
        }
        let (broker, marks) = (self.nodes[node].id, seen.stored.marks);
        let touched = marks.touched.get();
        let mut found = std::mem::take(&mut compaction.originals.found);
        let highest = compaction.originals.highest.entry(id).or_default();
        highest.high_watermark = highest.high_watermark.max(seen.high_watermark);
        highest.purged = highest.purged.max(marks.purged.get());
        highest.touched = highest.touched.max(touched);
        highest.lost_replacements |= touched > self.losses.counted_up_to(id, node);
        if ![
            marks.purged.get(),
            marks.clean.get(),
            touched,
            highest.high_watermark,
        ]
        .is_sorted()
        {
            found.push(Violation::new(
                "L-5",
                format!("broker {broker} {id}: {marks:?}, {highest:?}"),
            ));
        }
        compaction.has_swapped |= seen.stored.is_rewritten;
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
            // A replica that is still catching up lacks the newer records that justify its gaps.
            // Those are committed, so it cannot be in the ISR.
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
    /// is compacted. Checks that the fetch skipped no stored record (P-40).
    pub(crate) fn fetched_facts(
        &mut self,
        node: usize,
        id: PartitionId,
        from: i64,
        bytes: &[u8],
        into: &mut Vec<BatchFacts>,
    ) -> Result<(), BatchError> {
        let Some(compaction) = &mut self.compaction else {
            return batch_facts(bytes, into);
        };
        let mut fetched = Vec::new();
        compaction
            .originals_at(self.now)
            .restore(id, from, bytes, into, &mut fetched)?;
        let mut found = std::mem::take(&mut compaction.originals.found);
        if let (Some(seen), Some(last)) = (self.seen.get(&(node, id)), into.last()) {
            let stored = &seen.stored.offsets;
            let stored = stored[stored.partition_point(|offset| *offset < from)..].iter();
            let mut due = stored.take_while(|offset| **offset < last.next);
            if let Some(skipped) = due.find(|offset| fetched.binary_search(offset).is_err()) {
                found.push(Violation::new(
                    "P-40",
                    format!("{id}: a fetch from {from} skips {skipped}"),
                ));
            }
        }
        self.found(found);
        Ok(())
    }

    /// Describes a replica that is not fully compacted yet. With `max.compaction.lag.ms`, all must
    /// get there without further writes (L-6).
    pub(crate) fn unfinished_compaction(&self) -> Option<String> {
        let compaction = self.compaction.as_ref().filter(|it| !it.clocks_jump)?;
        compaction.params.config.max_lag_ms?;
        self.seen.iter().find_map(|((node, id), seen)| {
            // Consumer groups keep writing to the offsets topic, so ignore its recent records.
            let until = if self.partitions.contains(id) {
                Micros::MAX
            } else {
                self.faults_ended_at
            };
            let offset = compaction.uncleaned(*id, seen, until)?;
            Some(format!(
                "broker {} {id} keeps the obsolete record at {offset} (L-6)",
                node + 1
            ))
        })
    }
}
