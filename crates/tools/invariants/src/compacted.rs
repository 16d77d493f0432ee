//! Checks for compacted replicas. They hold regardless of which records each replica's log cleaner
//! has removed.
//!
//! Replicas compact independently, so their batches differ. They must still agree on every record
//! that both have, and on the latest value of every key.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ottla_records::{BatchError, batches, decode_records, end_transaction};

use crate::{BatchFacts, ReplicaFacts, Violation};

/// Maximum decompressed batch size that a broker accepts (guarantee `bounded-resources`).
const BATCH_BYTES_MAX: usize = 256 << 20;

/// A record in a log. The hashes are comparable within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFacts {
    pub offset: i64,
    /// Hash of the record key; `None` for a null key.
    pub key: Option<u64>,
    /// Hash of the record's timestamp, value and headers.
    pub content: u64,
    pub is_tombstone: bool,
}

/// Appends the records of whole batches to `into`, without transaction markers.
///
/// # Errors
/// A batch is truncated or cannot be decoded. The records of the batches before it have been
/// appended.
pub fn record_facts(bytes: &[u8], into: &mut Vec<RecordFacts>) -> Result<(), BatchError> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    for batch in batches(bytes) {
        let (header, batch) = batch?;
        if header.attributes.is_control() {
            continue;
        }
        for record in decode_records(batch, BATCH_BYTES_MAX)? {
            let headers: Vec<_> = record.headers.iter().map(|h| (&h.key, &h.value)).collect();
            into.push(RecordFacts {
                offset: record.offset,
                key: record.key.as_ref().map(|key| hasher.hash_one(key)),
                content: hasher.hash_one((record.timestamp, &record.value, headers)),
                is_tombstone: record.value.is_none(),
            });
        }
    }
    Ok(())
}

/// Collects the records of a log, except those of aborted and open transactions.
#[derive(Debug, Default)]
pub struct CommittedRecords {
    committed: Vec<RecordFacts>,
    /// The records of each producer's open transaction.
    open: BTreeMap<i64, Vec<RecordFacts>>,
}

impl CommittedRecords {
    /// Adds the next whole batches of the log.
    ///
    /// # Errors
    /// A batch is truncated or cannot be decoded. The batches before it have been added.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BatchError> {
        for batch in batches(bytes) {
            let (header, batch) = batch?;
            if let Some(marker) = end_transaction(batch)? {
                let records = self
                    .open
                    .remove(&header.producer_id)
                    .filter(|_| marker.commit);
                self.committed.extend(records.unwrap_or_default());
            } else if header.attributes.is_transactional() {
                record_facts(batch, self.open.entry(header.producer_id).or_default())?;
            } else {
                record_facts(batch, &mut self.committed)?;
            }
        }
        Ok(())
    }

    /// Returns the committed records in offset order.
    #[must_use]
    pub fn finish(mut self) -> Vec<RecordFacts> {
        self.committed.sort_by_key(|record| record.offset);
        self.committed
    }
}

/// Like [`crate::check_batches`], for a compacted log: offsets and leader epochs never decrease,
/// and a gap in a producer's sequence numbers is no larger than the gap in the offsets.
pub fn check_compacted_batches(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    let mut report =
        |id, message| violations.push(Violation::new(id, format!("{}: {message}", replica.at())));
    let mut previous = None::<&BatchFacts>;
    let mut missing = 0;
    // For each producer: its next sequence number, and the count of missing offsets before its last
    // batch.
    let mut producers = BTreeMap::new();
    for batch in replica.batches {
        if let Some(previous) = previous.replace(batch) {
            if batch.base < previous.next {
                return report("crash-recovery", format!("{batch:?} overlaps {previous:?}"));
            }
            if batch.leader_epoch < previous.leader_epoch {
                report("log-matching", format!("{batch:?} follows {previous:?}"));
            }
            missing += batch.base - previous.next;
        }
        let producer = (batch.producer_id, batch.producer_epoch);
        let sequence = i64::from(batch.sequence);
        if sequence >= 0
            && let Some((next, missing_before)) =
                producers.insert(producer, (sequence + batch.count(), missing))
            && (sequence - next) & 0x7fff_ffff > missing - missing_before
        {
            report(
                "idempotent-writes",
                format!("{batch:?}, sequence {next} was next"),
            );
        }
    }
}

/// Compares two compacted replicas, from offset `floor` up to the lower of their last stable
/// offsets. They must agree on batch headers, on the records that both have, and on the latest
/// record of each key.
///
/// Pass each replica with the result of [`CommittedRecords`] for its log from `floor` to its log
/// end offset.
pub fn check_compacted_pair(
    pair: [(&ReplicaFacts<'_>, &[RecordFacts]); 2],
    floor: i64,
    violations: &mut Vec<Violation>,
) {
    let [(one, ours), (other, theirs)] = pair;
    let common =
        floor.max(one.log_start).max(other.log_start)..one.last_stable.min(other.last_stable);
    let mut report = |id, x: &dyn std::fmt::Debug, y: &dyn std::fmt::Debug| {
        let message = format!(
            "{} has {x:?} where broker {} has {y:?}",
            one.at(),
            other.broker
        );
        violations.push(Violation::new(id, message));
    };
    for x in one.batches.iter().filter(|x| common.contains(&x.base)) {
        let at = other.batches.partition_point(|y| y.next <= x.base);
        if let Some(y) = other
            .batches
            .get(at)
            .filter(|y| y.base < x.next && !y.has_header_of(x))
        {
            return report("log-matching", x, y);
        }
    }
    for x in ours.iter().filter(|x| common.contains(&x.offset)) {
        if let Ok(at) = theirs.binary_search_by_key(&x.offset, |y| y.offset)
            && theirs[at] != *x
        {
            return report("compaction-keeps-latest", x, &theirs[at]);
        }
    }
    let mut latest: BTreeMap<u64, [Option<&RecordFacts>; 2]> = BTreeMap::new();
    for (side, records) in [ours, theirs].into_iter().enumerate() {
        for record in records
            .iter()
            .filter(|record| record.offset >= common.start)
        {
            if let Some(key) = record.key {
                latest.entry(key).or_default()[side] = Some(record);
            }
        }
    }
    for [x, y] in latest.into_values().filter(|[x, y]| x != y) {
        let newest = x.into_iter().chain(y).max_by_key(|record| record.offset);
        match newest.filter(|newest| newest.offset < common.end) {
            // The newest record of the key is a value that only one replica has. The other replica
            // has lost it, or this replica has resurrected it; without the tombstone that cannot be
            // told apart.
            Some(newest) if !newest.is_tombstone => {
                return report("compaction-keeps-latest", &x, &y);
            }
            Some(_) if x.into_iter().chain(y).any(|record| !record.is_tombstone) => {
                return report("deleted-keys-stay-deleted", &x, &y);
            }
            Some(_) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{BrokerId, PartitionId, PartitionIndex};

    use super::*;

    fn batch(base: i64, leader_epoch: i32, sequence: i32) -> BatchFacts {
        BatchFacts {
            base,
            next: base + 2,
            leader_epoch,
            crc: 7,
            producer_id: 9,
            producer_epoch: 0,
            sequence,
        }
    }

    fn replica(batches: &[BatchFacts]) -> ReplicaFacts<'_> {
        ReplicaFacts {
            broker: BrokerId(1),
            partition: PartitionId {
                topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap(),
                partition: PartitionIndex(0),
            },
            leads: false,
            leader_epoch: 3,
            log_start: 0,
            last_stable: 10,
            high_watermark: 10,
            log_end: 12,
            flushed: 12,
            epochs: &[],
            batches,
        }
    }

    fn first_id(check: impl FnOnce(&mut Vec<Violation>)) -> Option<&'static str> {
        let mut violations = Vec::new();
        check(&mut violations);
        violations.first().map(|violation| violation.id)
    }

    #[test]
    fn aborted_and_open_records_are_not_compared() {
        use ottla_records::{BatchBuilder, end_transaction_marker, stamp};
        use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

        let data = |id| {
            let mut builder = BatchBuilder::new(0).producer(ProducerId(id), ProducerEpoch::ZERO, 0);
            builder.push(0, Some(b"key"), None, &[]);
            builder.transactional().build()
        };
        let marker =
            |id, commit| end_transaction_marker(0, ProducerId(id), ProducerEpoch::ZERO, commit, 0);
        let mut records = CommittedRecords::default();
        for (offset, mut batch) in
            (0..).zip([data(1), data(2), data(3), marker(1, false), marker(2, true)])
        {
            stamp(&mut batch, Offset::saturating(offset), LeaderEpoch::ZERO);
            records.push(&batch).unwrap();
        }
        assert!(records.finish().iter().map(|record| record.offset).eq([1]));
    }

    #[test]
    fn a_sequence_gap_in_a_compacted_log_must_not_exceed_the_offset_gap() {
        let check = |second| {
            first_id(|violations| {
                check_compacted_batches(&replica(&[batch(0, 2, 0), second]), violations)
            })
        };
        assert_eq!(check(batch(6, 2, 2)), None);
        assert_eq!(check(batch(6, 3, 6)), None);
        assert_eq!(check(batch(6, 2, 7)), Some("idempotent-writes"));
        assert_eq!(check(batch(6, 2, 0)), Some("idempotent-writes"));
        assert_eq!(check(batch(6, 1, 2)), Some("log-matching"));
        assert_eq!(check(batch(1, 2, 2)), Some("crash-recovery"));
    }

    #[test]
    fn a_compacted_batch_must_have_the_same_header_on_every_replica() {
        let ours = [batch(0, 1, 0), batch(2, 1, 2)];
        let check = |theirs| {
            first_id(|violations| {
                check_compacted_pair(
                    [(&replica(&ours), &[]), (&replica(&[theirs]), &[])],
                    0,
                    violations,
                )
            })
        };
        assert_eq!(check(BatchFacts { crc: 8, ..ours[1] }), None);
        assert_eq!(check(batch(2, 2, 2)), Some("log-matching"));
        assert_eq!(check(batch(3, 1, 2)), Some("log-matching"));
    }

    #[test]
    fn replicas_agree_on_the_latest_value_however_far_each_has_cleaned() {
        let value = |offset| RecordFacts {
            offset,
            key: Some(1),
            content: 5,
            is_tombstone: false,
        };
        let tombstone = |offset| RecordFacts {
            is_tombstone: true,
            ..value(offset)
        };
        let changed = RecordFacts {
            content: 6,
            ..value(1)
        };
        let cases: [(&[RecordFacts], &[RecordFacts], _); 7] = [
            (&[value(1), value(4)], &[value(4)], None),
            (&[value(1), tombstone(4)], &[], None),
            (&[value(1)], &[value(10)], None),
            (
                &[value(1), value(4)],
                &[changed, value(4)],
                Some("compaction-keeps-latest"),
            ),
            (
                &[value(1), value(4)],
                &[value(1)],
                Some("compaction-keeps-latest"),
            ),
            (&[value(1)], &[], Some("compaction-keeps-latest")),
            (
                &[value(1)],
                &[tombstone(4)],
                Some("deleted-keys-stay-deleted"),
            ),
        ];
        let log = replica(&[]);
        for (one, other, expected) in cases {
            for pair in [[(&log, one), (&log, other)], [(&log, other), (&log, one)]] {
                assert_eq!(
                    first_id(|violations| check_compacted_pair(pair, 0, violations)),
                    expected,
                    "{one:?} {other:?}"
                );
            }
        }
    }
}
