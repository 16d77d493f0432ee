//! Consistency checks for one replica and for a pair of replicas.

use std::collections::BTreeMap;

use ottla_types::{BrokerId, PartitionId};

use crate::{BatchFacts, Violation};

/// A snapshot of one replica. Offsets and epochs are plain integers, because they are only
/// compared.
#[derive(Clone, Debug)]
pub struct ReplicaFacts<'a> {
    pub broker: BrokerId,
    pub partition: PartitionId,
    pub leads: bool,
    pub leader_epoch: i32,
    pub log_start: i64,
    /// The last stable offset, or the high watermark if transaction state is unavailable.
    pub last_stable: i64,
    pub high_watermark: i64,
    pub log_end: i64,
    pub flushed: i64,
    /// The replica's leader epoch cache, as `(epoch, start offset)` pairs.
    pub epochs: &'a [(i32, i64)],
    /// All batches of the log, in order; the first may begin below `log_start`.
    pub batches: &'a [BatchFacts],
}

impl ReplicaFacts<'_> {
    pub(crate) fn at(&self) -> String {
        format!("broker {} {}", self.broker, self.partition)
    }
}

/// Runs all checks of a single replica: [`check_marks`] and [`check_batches`].
pub fn check_replica(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    check_marks(replica, violations);
    check_batches(replica, violations);
}

/// Checks a replica's batches for contiguous offsets, leader epochs and producer sequences
/// (guarantees `crash-recovery`, `log-matching`, `idempotent-writes`).
pub fn check_batches(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    check_contiguous(replica, violations);
    check_epochs(replica, violations);
    check_sequences(replica, violations);
}

/// Checks that log start, last stable offset, high watermark and log end are in order (guarantee
/// `monotonic-offsets`).
pub fn check_marks(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    let marks = [
        replica.log_start,
        replica.last_stable,
        replica.high_watermark,
        replica.log_end,
    ];
    if !marks.is_sorted() || replica.flushed > replica.log_end {
        let at = replica.at();
        let flushed = replica.flushed;
        violations.push(Violation::new(
            "monotonic-offsets",
            format!("{at}: marks {marks:?}, flushed {flushed}"),
        ));
    }
}

fn check_contiguous(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    let mut next = None;
    for batch in replica.batches {
        if next.is_some_and(|next| next != batch.base) || batch.next <= batch.base {
            let at = replica.at();
            violations.push(Violation::new(
                "crash-recovery",
                format!("{at}: a hole before {batch:?}, expected {next:?}"),
            ));
        }
        next = Some(batch.next);
    }
    let first = replica.batches.first().map_or(replica.log_end, |b| b.base);
    let last = next.unwrap_or(replica.log_start);
    if first > replica.log_start || last != replica.log_end {
        let at = replica.at();
        let start = replica.log_start;
        let end = replica.log_end;
        violations.push(Violation::new(
            "crash-recovery",
            format!("{at}: reports {start}..{end}, batches are {first}..{last}"),
        ));
    }
}

/// Returns the leader epochs found in the batches, with their start offsets.
fn scanned_epochs(batches: &[BatchFacts]) -> Vec<(i32, i64)> {
    let mut scanned: Vec<(i32, i64)> = Vec::new();
    for batch in batches {
        if scanned
            .last()
            .is_none_or(|(last, _)| *last != batch.leader_epoch)
        {
            scanned.push((batch.leader_epoch, batch.base));
        }
    }
    scanned
}

fn check_epochs(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    let listed = replica.epochs;
    let is_cache_sorted = listed
        .windows(2)
        .all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1);
    let scanned = scanned_epochs(replica.batches);
    let are_batches_sorted = scanned.windows(2).all(|pair| pair[0].0 < pair[1].0);
    // The epoch cache may have entries without batches: the newest epoch, if it has no records yet,
    // and epochs whose records were deleted.
    let with_batches = |(epoch, start): &&(i32, i64)| {
        *start < replica.log_end && scanned.iter().any(|(scanned, _)| scanned == epoch)
    };
    let kept: Vec<i32> = listed.iter().filter(with_batches).map(|e| e.0).collect();
    let has_same_epochs = kept.iter().eq(scanned.iter().map(|(epoch, _)| epoch));
    let has_same_starts = listed.iter().all(|(epoch, start)| {
        let first = scanned.iter().find(|(scanned, _)| scanned == epoch);
        first.is_none_or(|(_, base)| base == start || *start <= replica.log_start)
    });
    let trailing = listed.iter().filter(|e| e.1 >= replica.log_end).count();
    let is_sorted = is_cache_sorted && are_batches_sorted;
    let matches_batches = has_same_epochs && has_same_starts && trailing <= 1;
    if !is_sorted || !matches_batches {
        let at = replica.at();
        violations.push(Violation::new(
            "log-matching",
            format!("{at}: epochs {listed:?}, the batches show {scanned:?}"),
        ));
    }
}

/// Checks that each producer's sequence numbers have no gaps or duplicates.
fn check_sequences(replica: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
    let mut next: BTreeMap<(i64, i16), i64> = BTreeMap::new();
    for batch in replica.batches.iter().filter(|b| b.sequence >= 0) {
        let key = (batch.producer_id, batch.producer_epoch);
        let sequence = i64::from(batch.sequence);
        if next.get(&key).is_some_and(|next| *next != sequence) {
            let at = replica.at();
            let expected = next[&key];
            violations.push(Violation::new(
                "idempotent-writes",
                format!("{at}: {batch:?}, sequence {expected} was next"),
            ));
        }
        next.insert(key, (sequence + batch.count()) & 0x7fff_ffff);
    }
}

/// Checks log matching (guarantee `log-matching`): if two replicas have a batch with the same base
/// offset and leader epoch, they must agree on it and on all earlier batches. Offsets below `floor`
/// were checked earlier and are skipped.
pub fn check_pair(
    one: &ReplicaFacts<'_>,
    other: &ReplicaFacts<'_>,
    floor: i64,
    violations: &mut Vec<Violation>,
) {
    let mut left = one.batches.iter().rev();
    let mut right = other.batches.iter().rev();
    let mut a = left.next();
    let mut b = right.next();
    let mut has_common_batch = false;
    while let (Some(x), Some(y)) = (a, b) {
        if x.next.max(y.next) <= floor {
            return;
        }
        if x.base != y.base && !has_common_batch {
            if x.base > y.base {
                a = left.next();
            } else {
                b = right.next();
            }
            continue;
        }
        has_common_batch |= x.leader_epoch == y.leader_epoch;
        if has_common_batch && x != y {
            report(one, other, x, y, violations);
            return;
        }
        a = left.next();
        b = right.next();
    }
}

fn report(
    one: &ReplicaFacts<'_>,
    other: &ReplicaFacts<'_>,
    x: &BatchFacts,
    y: &BatchFacts,
    violations: &mut Vec<Violation>,
) {
    let a = one.at();
    let b = other.broker;
    violations.push(Violation::new(
        "log-matching",
        format!("{a} has {x:?} where broker {b} has {y:?}"),
    ));
}

#[cfg(test)]
mod tests {
    use ottla_types::{PartitionIndex, TopicId};

    use super::*;

    fn batch(base: i64, next: i64, leader_epoch: i32) -> BatchFacts {
        BatchFacts {
            base,
            next,
            leader_epoch,
            crc: 7,
            producer_id: -1,
            producer_epoch: -1,
            sequence: -1,
        }
    }

    fn replica<'a>(epochs: &'a [(i32, i64)], batches: &'a [BatchFacts]) -> ReplicaFacts<'a> {
        let end = batches.last().map_or(0, |batch| batch.next);
        ReplicaFacts {
            broker: BrokerId(1),
            partition: PartitionId {
                topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse::<TopicId>().unwrap(),
                partition: PartitionIndex(0),
            },
            leads: false,
            leader_epoch: 3,
            log_start: 0,
            last_stable: 0,
            high_watermark: 0,
            log_end: end,
            flushed: end,
            epochs,
            batches,
        }
    }

    fn ids(violations: &[Violation]) -> Vec<&'static str> {
        violations.iter().map(|violation| violation.id).collect()
    }

    fn checked(replica: &ReplicaFacts<'_>) -> Vec<&'static str> {
        let mut violations = Vec::new();
        check_replica(replica, &mut violations);
        ids(&violations)
    }

    #[test]
    fn valid_replica_passes_and_each_violation_is_identified() {
        let batches = [batch(0, 2, 1), batch(2, 3, 1), batch(3, 5, 3)];
        let epochs = [(1, 0), (3, 3), (4, 5)];
        assert!(checked(&replica(&epochs, &batches)).is_empty());
        assert_eq!(checked(&replica(&[(1, 0)], &batches)), ["log-matching"]);
        assert_eq!(
            checked(&replica(&[(1, 0), (3, 2)], &batches)),
            ["log-matching"]
        );
        let mut marks = replica(&epochs, &batches);
        marks.high_watermark = 6;
        assert_eq!(checked(&marks), ["monotonic-offsets"]);
        let hole = [batch(0, 2, 1), batch(3, 5, 1)];
        assert_eq!(checked(&replica(&[(1, 0)], &hole)), ["crash-recovery"]);
        let with_sequence = |base, sequence| BatchFacts {
            producer_id: 9,
            sequence,
            ..batch(base, base + 1, 1)
        };
        let repeated = [
            with_sequence(0, 0),
            with_sequence(1, 1),
            with_sequence(2, 1),
        ];
        assert_eq!(
            checked(&replica(&[(1, 0)], &repeated)),
            ["idempotent-writes"]
        );
    }

    #[test]
    fn replicas_that_share_a_batch_must_agree_on_all_earlier_batches() {
        let check = |one: &[BatchFacts], other: &[BatchFacts]| {
            let mut violations = Vec::new();
            check_pair(&replica(&[], one), &replica(&[], other), 0, &mut violations);
            ids(&violations)
        };
        let left = [batch(0, 2, 1), batch(2, 3, 1), batch(3, 5, 3)];
        assert!(check(&left, &left[..2]).is_empty());
        // Replicas may differ in an uncommitted tail.
        assert!(check(&left, &[batch(0, 2, 1), batch(2, 4, 2)]).is_empty());
        let mut other = left;
        other[1].crc = 8;
        assert_eq!(check(&left, &other), ["log-matching"]);
        assert_eq!(
            check(&left, &[batch(0, 3, 2), batch(3, 5, 3)]),
            ["log-matching"]
        );
    }
}
