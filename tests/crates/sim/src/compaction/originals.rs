//! Every batch as it was first appended, from which a compacted log is restored to its full history.
//!
//! The invariants of replication and of clients are checked on the restored log, so they are as strict
//! as without compaction. `keys.rs` judges the difference between that and what is stored.

use std::collections::BTreeMap;

use ottla_invariants::{BatchFacts, RecordFacts, Violation, record_facts};
use ottla_records::{BatchError, batches};
use ottla_storage::CleanerMarks;
use ottla_types::PartitionId;

use crate::params::Micros;

pub(super) struct Original {
    facts: BatchFacts,
    pub(super) records: Vec<RecordFacts>,
    pub(super) appended: Micros,
}

/// What a compacted log, or a fetch from it, really holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    /// The offsets of its records, ascending.
    pub(crate) offsets: Vec<i64>,
    pub(crate) marks: CleanerMarks,
    pub(crate) size_bytes: u64,
    /// Its size changed by something other than an append.
    pub(crate) is_rewritten: bool,
}

/// The highest offsets that any replica of a partition has shown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Highest {
    pub(super) high_watermark: i64,
    pub(super) purged: i64,
    pub(super) touched: i64,
    /// A power loss in mode `page` took records that had already replaced older ones (P-13).
    pub(super) lost_replacements: bool,
}

/// The batches of all partitions.
#[derive(Default)]
pub(crate) struct Originals {
    /// By leader epoch and base offset, which identify a batch.
    batches: BTreeMap<PartitionId, BTreeMap<(i32, i64), Original>>,
    pub(super) highest: BTreeMap<PartitionId, Highest>,
    /// The time at which unknown batches count as appended.
    pub(super) now: Micros,
    /// Violations met while restoring.
    pub(super) found: Vec<Violation>,
}

impl Originals {
    /// Appends to `restored` the originals of `bytes`, which were read from offset `from`, and of the
    /// gaps before them. Appends to `offsets` the records that are really there (L-1).
    pub(crate) fn restore(
        &mut self,
        id: PartitionId,
        mut from: i64,
        bytes: &[u8],
        restored: &mut Vec<BatchFacts>,
        offsets: &mut Vec<i64>,
    ) -> Result<(), BatchError> {
        let known = self.batches.entry(id).or_default();
        for batch in batches(bytes) {
            let (header, batch) = batch?;
            let facts = BatchFacts::of(&header);
            let place = (facts.leader_epoch, facts.base);
            // A gap belongs to the epoch of the batch after it; otherwise a hole remains (S-1).
            let earlier = known.range((facts.leader_epoch, 0)..place).rev();
            let gap_begins = restored.len();
            restored.extend(
                earlier
                    .map(|(_, it)| it.facts)
                    .take_while(|it| it.next > from),
            );
            restored[gap_begins..].reverse();

            let mut records = Vec::new();
            match known.get(&place).filter(|original| original.facts == facts) {
                Some(unchanged) => records.clone_from(&unchanged.records),
                None => record_facts(batch, &mut records)?,
            }
            let original = known.entry(place).or_insert_with(|| Original {
                facts,
                records: records.clone(),
                appended: self.now,
            });
            let is_subset = records
                .iter()
                .all(|record| original.records.contains(record))
                && records.is_sorted_by(|a, b| a.offset < b.offset);
            if !is_subset || !facts.has_header_of(&original.facts) {
                let what = format!(
                    "{id}: {facts:?} with {records:?} was appended as {:?} with {:?}",
                    original.facts, original.records
                );
                self.found.push(Violation::new("L-1", what));
            }
            offsets.extend(records.iter().map(|record| record.offset));
            restored.push(original.facts);
            from = facts.next;
        }
        Ok(())
    }

    /// The originals of a restored log, newest first.
    pub(super) fn newest_first(
        &self,
        id: PartitionId,
        restored: &[BatchFacts],
    ) -> impl Iterator<Item = &Original> {
        let known = self.batches.get(&id);
        restored
            .iter()
            .rev()
            .filter_map(move |batch| known?.get(&(batch.leader_epoch, batch.base)))
    }

    /// Whether a replica that ends at `log_end` can have a reason to refill.
    pub(crate) fn may_refill(&self, id: PartitionId, log_end: i64) -> bool {
        self.highest
            .get(&id)
            .is_some_and(|it| it.purged > log_end || it.lost_replacements)
    }

    /// A power loss took everything from `end` on.
    pub(crate) fn lose_from(&mut self, id: PartitionId, end: i64) {
        let highest = self.highest.entry(id).or_default();
        highest.lost_replacements |= end < highest.touched;
    }
}
