//! Checks the responses that clients received against the records that are later consumed.

use std::collections::BTreeMap;

use ottla_invariants::{BatchFacts, Violation};
use ottla_types::PartitionId;

/// Identifies a produced batch by producer id, producer epoch and base sequence.
pub(crate) type Value = (i64, i16, i32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Number of produce attempts that are in flight or have an unknown outcome. Zero means that
    /// all were definitely rejected.
    Possible(u32),
    /// The batch was acknowledged at this offset with `acks=all`.
    Acked(i64),
}

#[derive(Clone, Debug, Default)]
struct Partition {
    outcomes: BTreeMap<Value, Outcome>,
    /// The consumed batches, by base offset.
    read: BTreeMap<i64, BatchFacts>,
    at: BTreeMap<Value, i64>,
    /// The highest end offset returned to any client.
    end: i64,
    /// The highest offset requested in DeleteRecords. Records below it may be deleted.
    deleted: i64,
    /// The highest offset acknowledged by DeleteRecords. Records below it must stay deleted.
    deletion_acked: i64,
}

/// The results that clients have observed, per partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Promises {
    partitions: BTreeMap<PartitionId, Partition>,
}

/// Identifies a batch without a producer id. Two tombstones of a key can have the same CRC.
pub(crate) fn plain_value(crc: u32, base_offset: i64) -> Value {
    (base_offset, -1, crc.cast_signed())
}

fn value_of(batch: &BatchFacts) -> Value {
    if batch.producer_id < 0 {
        return plain_value(batch.crc, batch.base);
    }
    (batch.producer_id, batch.producer_epoch, batch.sequence)
}

impl Promises {
    /// Records a produce attempt, which may succeed unless it is definitely rejected.
    pub(crate) fn sent(&mut self, id: PartitionId, value: Value) {
        let outcome = &mut self.partitions.entry(id).or_default().outcomes;
        if let Outcome::Possible(attempts) = outcome.entry(value).or_insert(Outcome::Possible(0)) {
            *attempts += 1;
        }
    }

    /// Records that one produce attempt failed with an error that guarantees nothing was written
    /// (guarantee `rejected-means-not-written`).
    pub(crate) fn refused(
        &mut self,
        id: PartitionId,
        value: Value,
        violations: &mut Vec<Violation>,
    ) {
        let partition = self.partitions.entry(id).or_default();
        let Some(Outcome::Possible(attempts)) = partition.outcomes.get_mut(&value) else {
            return;
        };
        *attempts = attempts.saturating_sub(1);
        if let Some(at) = partition.at.get(&value).filter(|_| *attempts == 0) {
            violations.push(Violation::new(
                "rejected-means-not-written",
                format!("{id}: {value:?} was definitely rejected but had been read at {at}"),
            ));
        }
    }

    /// Returns whether every attempt to produce the batch was definitely rejected.
    #[must_use]
    pub(crate) fn is_rejected(&self, id: PartitionId, value: Value) -> bool {
        let partition = self.partitions.get(&id);
        let outcome = partition.and_then(|partition| partition.outcomes.get(&value));
        outcome.is_none_or(|outcome| *outcome == Outcome::Possible(0))
    }

    /// Records an `acks=all` acknowledgement at `offset`, and checks that the offset agrees with
    /// earlier responses (guarantee `acked-records-survive`).
    pub(crate) fn acked(
        &mut self,
        id: PartitionId,
        value: Value,
        offset: i64,
        violations: &mut Vec<Violation>,
    ) {
        let partition = self.partitions.entry(id).or_default();
        let outcome = partition.outcomes.insert(value, Outcome::Acked(offset));
        if let Some(Outcome::Acked(before)) =
            outcome.filter(|outcome| *outcome != Outcome::Acked(offset))
        {
            violations.push(Violation::new(
                "acked-records-survive",
                format!("{id}: {value:?} acknowledged at {before} and at {offset}"),
            ));
        }
        if let Some(at) = partition.at.get(&value).filter(|at| **at != offset) {
            violations.push(Violation::new(
                "acked-records-survive",
                format!("{id}: {value:?} acknowledged at {offset}, read at {at}"),
            ));
        }
    }

    /// Checks that a committed batch is stored once, even if the first copy was deleted unread.
    pub(crate) fn stored(
        &mut self,
        id: PartitionId,
        batch: &BatchFacts,
        violations: &mut Vec<Violation>,
    ) {
        if batch.sequence < 0 {
            return;
        }
        let partition = self.partitions.entry(id).or_default();
        let value = value_of(batch);
        let at = *partition.at.entry(value).or_insert(batch.base);
        if at != batch.base {
            violations.push(Violation::new(
                "idempotent-writes",
                format!("{id}: {value:?} is stored at both {at} and {}", batch.base),
            ));
        }
    }

    /// Makes an imported partition inherit the acknowledgements that clients received from the
    /// `former` partition.
    pub(crate) fn inherit(&mut self, former: PartitionId, id: PartitionId) {
        let partition = self.partitions.get(&former).cloned().unwrap_or_default();
        self.partitions.insert(id, partition);
    }

    /// Checks a consumed batch against earlier reads and produce responses.
    pub(crate) fn read(
        &mut self,
        id: PartitionId,
        batch: &BatchFacts,
        violations: &mut Vec<Violation>,
    ) {
        self.stored(id, batch, violations);
        let partition = self.partitions.entry(id).or_default();
        let value = value_of(batch);
        let known = partition.read.insert(batch.base, *batch);
        if let Some(known) = known.filter(|known| known != batch) {
            violations.push(Violation::new(
                "ordered-reads",
                format!("{id}: offset {} was {known:?} and is {batch:?}", batch.base),
            ));
        }
        if batch.sequence < 0 {
            return;
        }
        match partition.outcomes.get(&value) {
            Some(Outcome::Acked(offset)) if *offset != batch.base => {
                violations.push(Violation::new(
                    "acked-records-survive",
                    format!(
                        "{id}: {value:?} acknowledged at {offset}, read at {}",
                        batch.base
                    ),
                ))
            }
            Some(Outcome::Possible(0)) => violations.push(Violation::new(
                "rejected-means-not-written",
                format!(
                    "{id}: {value:?} was definitely rejected but was read at {}",
                    batch.base
                ),
            )),
            Some(Outcome::Acked(_) | Outcome::Possible(_)) => {}
            None => violations.push(Violation::new(
                "ordered-reads",
                format!("{id}: no producer sent {batch:?}"),
            )),
        }
    }

    /// Returns the highest end offset reported so far. Later requests must not return a lower one.
    #[must_use]
    pub(crate) fn end(&self, id: PartitionId) -> i64 {
        self.partitions
            .get(&id)
            .map_or(0, |partition| partition.end)
    }

    /// Checks an end offset returned to a client (guarantee `monotonic-offsets`). `before` is
    /// [`Promises::end`] from when the request was sent.
    pub(crate) fn end_offset_returned(
        &mut self,
        id: PartitionId,
        end: i64,
        before: i64,
        violations: &mut Vec<Violation>,
    ) {
        if end < before {
            violations.push(Violation::new(
                "monotonic-offsets",
                format!("{id}: the end offset decreased from {before} to {end}"),
            ));
        }
        let partition = self.partitions.entry(id).or_default();
        partition.end = partition.end.max(end);
    }

    /// Records a DeleteRecords request for the offsets below `before`.
    pub(crate) fn deleting(&mut self, id: PartitionId, before: i64) {
        let partition = self.partitions.entry(id).or_default();
        partition.deleted = partition.deleted.max(before);
    }

    /// Returns the offset below which records may have been deleted.
    #[must_use]
    pub(crate) fn deleted(&self, id: PartitionId) -> i64 {
        self.partitions
            .get(&id)
            .map_or(0, |partition| partition.deleted)
    }

    /// Records a successful DeleteRecords response for the offsets under `below`.
    pub(crate) fn deletion_acknowledged(&mut self, id: PartitionId, below: i64) {
        let partition = self.partitions.entry(id).or_default();
        partition.deletion_acked = partition.deletion_acked.max(below);
    }

    /// Checks that a leader's log start offset is not below an acknowledged DeleteRecords offset
    /// (guarantee `monotonic-offsets`).
    pub(crate) fn led_from(
        &self,
        id: PartitionId,
        log_start: i64,
        violations: &mut Vec<Violation>,
    ) {
        let deletion_acked = self
            .partitions
            .get(&id)
            .map_or(0, |partition| partition.deletion_acked);
        if log_start < deletion_acked {
            violations.push(Violation::new(
                "monotonic-offsets",
                format!("{id}: leader's log starts at {log_start}, below deleted offset {deletion_acked}"),
            ));
        }
    }

    /// Returns the number of acknowledged batches.
    #[must_use]
    pub(crate) fn acked_count(&self) -> usize {
        let outcome = self.partitions.values().flat_map(|p| p.outcomes.values());
        outcome
            .filter(|outcome| matches!(outcome, Outcome::Acked(_)))
            .count()
    }

    /// Stops expecting the records from `end` on, after a power loss of data that was acknowledged
    /// without fsync.
    pub(crate) fn forget_above(&mut self, id: PartitionId, end: i64) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.read.split_off(&end);
            partition.at.retain(|_, at| *at < end);
            partition.end = partition.end.min(end);
            // The surviving replica with the longest log may have missed the last DeleteRecords.
            partition.deletion_acked = 0;
            for outcome in partition.outcomes.values_mut() {
                if matches!(outcome, Outcome::Acked(offset) if *offset >= end) {
                    *outcome = Outcome::Possible(1);
                }
            }
        }
    }

    /// Checks the final log, read from `start`: it must contain every acknowledged or consumed
    /// batch that was not deleted.
    pub(crate) fn finish(
        &mut self,
        id: PartitionId,
        start: i64,
        batches: &[BatchFacts],
        violations: &mut Vec<Violation>,
    ) {
        for batch in batches {
            self.read(id, batch, violations);
        }
        let Some(partition) = self.partitions.get(&id) else {
            return;
        };
        if start > partition.deleted {
            let deleted = partition.deleted;
            violations.push(Violation::new(
                "acked-records-survive",
                format!("{id}: log starts at {start}, but deletion was requested up to {deleted}"),
            ));
        }
        let stored: BTreeMap<i64, &BatchFacts> = batches.iter().map(|b| (b.base, b)).collect();
        for (value, outcome) in &partition.outcomes {
            let Outcome::Acked(offset) = *outcome else {
                continue;
            };
            let is_stored = stored.get(&offset).is_some_and(|b| value_of(b) == *value);
            if offset >= partition.deleted.max(start) && !is_stored {
                violations.push(Violation::new(
                    "acked-records-survive",
                    format!("{id}: {value:?} was acknowledged at {offset} but is missing"),
                ));
            }
        }
        for (offset, seen) in &partition.read {
            if *offset >= start && stored.get(offset) != Some(&seen) {
                violations.push(Violation::new(
                    "ordered-reads",
                    format!("{id}: {seen:?} was read but is missing"),
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{PartitionIndex, TopicId};

    use super::*;

    fn id() -> PartitionId {
        PartitionId {
            topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse::<TopicId>().unwrap(),
            partition: PartitionIndex(0),
        }
    }

    fn batch(base: i64, sequence: i32) -> BatchFacts {
        BatchFacts {
            base,
            next: base + 1,
            leader_epoch: 1,
            crc: 5,
            producer_id: 9,
            producer_epoch: 0,
            sequence,
        }
    }

    fn ids(act: impl FnOnce(&mut Promises, &mut Vec<Violation>)) -> Vec<&'static str> {
        let mut promises = Promises::default();
        let mut violations = Vec::new();
        promises.sent(id(), (9, 0, 0));
        promises.sent(id(), (9, 0, 1));
        act(&mut promises, &mut violations);
        violations.iter().map(|violation| violation.id).collect()
    }

    #[test]
    fn acknowledged_batches_must_be_in_the_final_log() {
        let end = |batches: Vec<BatchFacts>| {
            ids(|promises, violations| {
                promises.acked(id(), (9, 0, 0), 0, violations);
                promises.finish(id(), 0, &batches, violations);
            })
        };
        assert!(end(vec![batch(0, 0), batch(1, 1)]).is_empty());
        assert!(
            end(vec![batch(0, 0)]).is_empty(),
            "an unacknowledged batch may be missing"
        );
        assert_eq!(end(vec![]), ["acked-records-survive"]);
    }

    #[test]
    fn rejected_duplicated_and_changed_batches_are_detected() {
        let read = |batches: Vec<BatchFacts>| {
            ids(|promises, violations| {
                promises.refused(id(), (9, 0, 1), violations);
                for batch in batches {
                    promises.read(id(), &batch, violations);
                }
            })
        };
        assert!(read(vec![batch(0, 0), batch(0, 0)]).is_empty());
        assert_eq!(read(vec![batch(0, 0), batch(3, 0)]), ["idempotent-writes"]);
        assert_eq!(read(vec![batch(0, 1)]), ["rejected-means-not-written"]);
        assert_eq!(read(vec![batch(0, 5)]), ["ordered-reads"]);
        let late = ids(|promises, violations| {
            promises.read(id(), &batch(0, 1), violations);
            promises.refused(id(), (9, 0, 1), violations);
        });
        assert_eq!(late, ["rejected-means-not-written"]);
        let changed = BatchFacts {
            leader_epoch: 2,
            ..batch(0, 0)
        };
        assert_eq!(read(vec![batch(0, 0), changed]), ["ordered-reads"]);
    }

    #[test]
    fn deleted_records_must_not_reappear() {
        let led_from = |start| {
            ids(|promises, violations| {
                promises.deletion_acknowledged(id(), 5);
                promises.led_from(id(), start, violations);
            })
        };
        assert!(led_from(5).is_empty());
        assert_eq!(led_from(4), ["monotonic-offsets"]);
    }

    #[test]
    fn end_offset_never_decreases() {
        let outcome = |ends: &[i64]| {
            ids(|promises, violations| {
                for end in ends {
                    let before = promises.end(id());
                    promises.end_offset_returned(id(), *end, before, violations);
                }
            })
        };
        assert!(outcome(&[3, 3, 4]).is_empty());
        assert_eq!(outcome(&[3, 2]), ["monotonic-offsets"]);
    }
}
