//! Keeps every batch as first appended, to reconstruct the full history of a compacted log.
//!
//! Replication and client invariants are checked on the reconstructed log, so they are as strict as
//! without compaction. `checks/compaction.rs` checks the difference between the reconstructed log
//! and the stored one.

use std::collections::BTreeMap;

use ottla_invariants::{BatchFacts, RecordFacts, Violation, record_facts};
use ottla_records::{BatchError, batches};
use ottla_storage::CleanerMarks;
use ottla_types::PartitionId;

use crate::params::Micros;

#[derive(Clone)]
pub(crate) struct Original {
    facts: BatchFacts,
    pub(crate) records: Vec<RecordFacts>,
    pub(crate) appended: Micros,
    /// Whether an abort marker for the batch is committed.
    pub(crate) is_aborted: bool,
}

/// The records that a compacted log actually stores.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    /// Offsets of the stored records, ascending.
    pub(crate) offsets: Vec<i64>,
    pub(crate) marks: CleanerMarks,
    pub(crate) size_bytes: u64,
    /// Whether the log's size changed other than by an append.
    pub(crate) is_rewritten: bool,
}

/// The highest offsets observed on any replica of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Highest {
    pub(crate) high_watermark: i64,
    pub(crate) purged: i64,
    pub(crate) touched: i64,
    /// Whether a power loss without fsync lost records after compaction had removed the older
    /// records of their keys.
    pub(crate) lost_replacements: bool,
}

/// The batches of all partitions as first appended, before any compaction.
#[derive(Default)]
pub(crate) struct Originals {
    /// Batches keyed by leader epoch and base offset, which together are unique (guarantee
    /// `log-matching`).
    batches: BTreeMap<PartitionId, BTreeMap<(i32, i64), Original>>,
    pub(crate) highest: BTreeMap<PartitionId, Highest>,
    /// Append time to assign to batches seen for the first time.
    pub(crate) now: Micros,
    /// Violations found while reconstructing logs.
    pub(crate) found: Vec<Violation>,
}

impl Originals {
    /// Reconstructs the uncompacted form of `bytes`, which were read from offset `from` (guarantee
    /// `compaction-keeps-latest`).
    ///
    /// Appends the original batches, including fully removed ones, to `restored`, and the offsets
    /// of the surviving records to `offsets`.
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
            // Fill an offset gap only from the next batch's leader epoch. Any other gap violates
            // `crash-recovery`.
            let earlier = known.range((facts.leader_epoch, 0)..place).rev();
            let gap_begins = restored.len();
            restored.extend(
                earlier
                    .map(|(_, original)| original.facts)
                    .take_while(|batch| batch.next > from),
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
                is_aborted: false,
            });
            let is_subset = records
                .iter()
                .all(|record| original.records.contains(record))
                && records.is_sorted_by(|a, b| a.offset < b.offset);
            if !is_subset || !facts.has_header_of(&original.facts) {
                let message = format!(
                    "{id}: {facts:?} with {records:?} was appended as {:?} with {:?}",
                    original.facts, original.records
                );
                self.found
                    .push(Violation::new("compaction-keeps-latest", message));
            }
            offsets.extend(records.iter().map(|record| record.offset));
            restored.push(original.facts);
            from = facts.next;
        }
        Ok(())
    }

    /// Gives an imported partition the history of the `former` one.
    pub(crate) fn inherit(&mut self, former: PartitionId, id: PartitionId, last_epoch: i32) {
        let mut batches = self.batches.get(&former).cloned().unwrap_or_default();
        batches.retain(|(epoch, _), _| *epoch <= last_epoch);
        self.batches.insert(id, batches);
        let highest = self.highest.get(&former).copied().unwrap_or_default();
        self.highest.insert(id, highest);
    }

    /// Marks batches as aborted. Compaction must remove them, and they supersede no record.
    pub(crate) fn abort(&mut self, id: PartitionId, aborted: &[BatchFacts]) {
        let known = self.batches.entry(id).or_default();
        for batch in aborted {
            known
                .entry((batch.leader_epoch, batch.base))
                .and_modify(|original| original.is_aborted = true);
        }
    }

    /// Returns the original batches of a reconstructed log, newest first.
    pub(crate) fn newest_first(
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

    /// Returns whether a replica ending at `log_end` may have missed a tombstone and need to copy
    /// the log again.
    pub(crate) fn may_rereplicate(&self, id: PartitionId, log_end: i64) -> bool {
        self.highest
            .get(&id)
            .is_some_and(|highest| highest.purged > log_end || highest.lost_replacements)
    }

    /// Records that a power failure lost the partition's records from offset `end` on.
    pub(crate) fn lose_from(&mut self, id: PartitionId, end: i64) {
        let highest = self.highest.entry(id).or_default();
        highest.lost_replacements |= end < highest.touched;
    }
}
