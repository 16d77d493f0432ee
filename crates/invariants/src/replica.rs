//! One replica by itself, and two of them side by side.

use std::collections::BTreeMap;

use ottla_types::{BrokerId, PartitionId};

use crate::{BatchFacts, Violation};

/// A replica at one moment. Offsets and epochs are plain numbers: they are compared, not used.
#[derive(Clone, Debug)]
pub struct ReplicaFacts<'a> {
    /// Whose replica.
    pub broker: BrokerId,
    /// Of which partition.
    pub partition: PartitionId,
    /// It leads.
    pub leads: bool,
    /// The newest epoch in which it has a role.
    pub leader_epoch: i32,
    /// First offset still readable.
    pub log_start: i64,
    /// First offset not yet stable, where transactions are known; else the high watermark.
    pub last_stable: i64,
    /// First offset not known to be committed.
    pub high_watermark: i64,
    /// The offset the next record gets.
    pub log_end: i64,
    /// All below is on disk.
    pub flushed: i64,
    /// Leader epochs with their start offsets, as the replica lists them.
    pub epochs: &'a [(i32, i64)],
    /// All batches of the log, in order; the first may begin below `log_start`.
    pub batches: &'a [BatchFacts],
}

impl ReplicaFacts<'_> {
    pub(crate) fn at(&self) -> String {
        format!("broker {} {}", self.broker, self.partition)
    }
}

/// What is wrong with a replica by itself.
pub fn check_replica(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    check_marks(replica, found);
    check_batches(replica, found);
}

/// What is wrong with its batches, whatever its marks say (S-1, R-9, R-16).
pub fn check_batches(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    check_contiguous(replica, found);
    check_epochs(replica, found);
    check_sequences(replica, found);
}

/// What is wrong with its marks, whatever the log holds.
pub fn check_marks(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    let marks = [
        replica.log_start,
        replica.last_stable,
        replica.high_watermark,
        replica.log_end,
    ];
    if !marks.is_sorted() || replica.flushed > replica.log_end {
        let (at, flushed) = (replica.at(), replica.flushed);
        found.push(Violation::new(
            "R-17",
            format!("{at}: marks {marks:?}, flushed {flushed}"),
        ));
    }
}

fn check_contiguous(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    let mut next = None;
    for batch in replica.batches {
        if next.is_some_and(|next| next != batch.base) || batch.next <= batch.base {
            let at = replica.at();
            found.push(Violation::new(
                "S-1",
                format!("{at}: a hole before {batch:?}, expected {next:?}"),
            ));
        }
        next = Some(batch.next);
    }
    let first = replica.batches.first().map_or(replica.log_end, |b| b.base);
    let last = next.unwrap_or(replica.log_start);
    if first > replica.log_start || last != replica.log_end {
        let at = replica.at();
        let (start, end) = (replica.log_start, replica.log_end);
        found.push(Violation::new(
            "S-1",
            format!("{at}: says {start}..{end}, batches are {first}..{last}"),
        ));
    }
}

/// The epochs that the batches show, with the offset at which each begins.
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

fn check_epochs(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    let listed = replica.epochs;
    let rises = listed
        .windows(2)
        .all(|pair| pair[0].0 < pair[1].0 && pair[0].1 <= pair[1].1);
    let scanned = scanned_epochs(replica.batches);
    let rising = scanned.windows(2).all(|pair| pair[0].0 < pair[1].0);
    // Entries without batches: one at the end, and what deleted records leave at the start.
    let with_batches = |(epoch, start): &&(i32, i64)| {
        *start < replica.log_end && scanned.iter().any(|(scanned, _)| scanned == epoch)
    };
    let kept: Vec<i32> = listed.iter().filter(with_batches).map(|e| e.0).collect();
    let same = kept.iter().eq(scanned.iter().map(|(epoch, _)| epoch));
    let starts = listed.iter().all(|(epoch, start)| {
        let first = scanned.iter().find(|(scanned, _)| scanned == epoch);
        first.is_none_or(|(_, base)| base == start || *start <= replica.log_start)
    });
    let trailing = listed.iter().filter(|e| e.1 >= replica.log_end).count();
    if !(rises && rising && same && starts) || trailing > 1 {
        let at = replica.at();
        found.push(Violation::new(
            "R-9",
            format!("{at}: epochs {listed:?}, the batches show {scanned:?}"),
        ));
    }
}

/// Sequences of each producer go on without a gap or a repeat.
fn check_sequences(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
    let mut next: BTreeMap<(i64, i16), i64> = BTreeMap::new();
    for batch in replica.batches.iter().filter(|b| b.sequence >= 0) {
        let key = (batch.producer_id, batch.producer_epoch);
        let sequence = i64::from(batch.sequence);
        if next.get(&key).is_some_and(|next| *next != sequence) {
            let (at, expected) = (replica.at(), next[&key]);
            found.push(Violation::new(
                "R-16",
                format!("{at}: {batch:?}, sequence {expected} was next"),
            ));
        }
        next.insert(key, (sequence + batch.count()) & 0x7fff_ffff);
    }
}

/// What is wrong between two replicas of one partition: where both hold a batch with the same base
/// offset and epoch, they agree there and on all below that both still have, down to `floor`, below
/// which they are known to agree.
pub fn check_pair(
    one: &ReplicaFacts<'_>,
    other: &ReplicaFacts<'_>,
    floor: i64,
    found: &mut Vec<Violation>,
) {
    let (mut left, mut right) = (one.batches.iter().rev(), other.batches.iter().rev());
    let (mut a, mut b) = (left.next(), right.next());
    let mut joined = false;
    while let (Some(x), Some(y)) = (a, b) {
        if x.next.max(y.next) <= floor {
            return;
        }
        if x.base > y.base {
            if joined {
                report(one, other, x, y, found);
                return;
            }
            a = left.next();
            continue;
        }
        if y.base > x.base {
            if joined {
                report(one, other, x, y, found);
                return;
            }
            b = right.next();
            continue;
        }
        joined |= x.leader_epoch == y.leader_epoch;
        if joined && x != y {
            report(one, other, x, y, found);
            return;
        }
        (a, b) = (left.next(), right.next());
    }
}

fn report(
    one: &ReplicaFacts<'_>,
    other: &ReplicaFacts<'_>,
    x: &BatchFacts,
    y: &BatchFacts,
    found: &mut Vec<Violation>,
) {
    let (a, b) = (one.at(), other.broker);
    found.push(Violation::new(
        "R-2",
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

    fn ids(found: &[Violation]) -> Vec<&'static str> {
        found.iter().map(|violation| violation.id).collect()
    }

    fn checked(replica: &ReplicaFacts<'_>) -> Vec<&'static str> {
        let mut found = Vec::new();
        check_replica(replica, &mut found);
        ids(&found)
    }

    #[test]
    fn a_sound_replica_passes_and_each_fault_is_named() {
        let batches = [batch(0, 2, 1), batch(2, 3, 1), batch(3, 5, 3)];
        let epochs = [(1, 0), (3, 3), (4, 5)];
        assert!(checked(&replica(&epochs, &batches)).is_empty());
        assert_eq!(checked(&replica(&[(1, 0)], &batches)), ["R-9"]);
        assert_eq!(checked(&replica(&[(1, 0), (3, 2)], &batches)), ["R-9"]);
        let mut marks = replica(&epochs, &batches);
        marks.high_watermark = 6;
        assert_eq!(checked(&marks), ["R-17"]);
        let hole = [batch(0, 2, 1), batch(3, 5, 1)];
        assert_eq!(checked(&replica(&[(1, 0)], &hole)), ["S-1"]);
        let of = |base, sequence| BatchFacts {
            producer_id: 9,
            sequence,
            ..batch(base, base + 1, 1)
        };
        let repeated = [of(0, 0), of(1, 1), of(2, 1)];
        assert_eq!(checked(&replica(&[(1, 0)], &repeated)), ["R-16"]);
    }

    #[test]
    fn r2_equal_epochs_mean_equal_pasts() {
        let check = |one: &[BatchFacts], other: &[BatchFacts]| {
            let mut found = Vec::new();
            check_pair(&replica(&[], one), &replica(&[], other), 0, &mut found);
            ids(&found)
        };
        let left = [batch(0, 2, 1), batch(2, 3, 1), batch(3, 5, 3)];
        assert!(check(&left, &left[..2]).is_empty());
        // A tail that was never committed may differ.
        assert!(check(&left, &[batch(0, 2, 1), batch(2, 4, 2)]).is_empty());
        let mut other = left;
        other[1].crc = 8;
        assert_eq!(check(&left, &other), ["R-2"]);
        assert_eq!(check(&left, &[batch(0, 3, 2), batch(3, 5, 3)]), ["R-2"]);
    }
}
