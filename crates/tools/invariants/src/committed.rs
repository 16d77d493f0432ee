//! Tracks committed batches. Once a leader's high watermark passes a batch, the batch must never
//! change.

use std::collections::BTreeMap;

use ottla_types::PartitionId;

use crate::{BatchFacts, ReplicaFacts, Violation};

#[derive(Clone, Debug, Default)]
struct Ledger {
    batches: Vec<BatchFacts>,
    /// The offset below which all batches are committed.
    end: i64,
    /// The highest log start offset seen. Records below it may have been deleted.
    start: i64,
}

impl Ledger {
    /// Checks that the leader's last committed batch matches the batch already committed at that
    /// offset. By log matching, this covers all earlier batches (guarantee `log-matching`).
    fn check_last(&self, leader: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
        let upper = leader.high_watermark.min(self.end);
        let below = leader.batches.partition_point(|batch| batch.next <= upper);
        let Some(last) = below.checked_sub(1).map(|at| &leader.batches[at]) else {
            return;
        };
        let at = self.batches.partition_point(|b| b.next < last.next);
        if let Some(expected) = self.batches.get(at).filter(|expected| *expected != last) {
            let broker = leader.broker;
            let partition = leader.partition;
            let message =
                format!("broker {broker} {partition} commits {last:?}, expected {expected:?}");
            violations.push(Violation::new("epoch-fencing", message));
        }
    }
}

/// The batches that leaders have committed in each partition, against which later observations are
/// checked.
#[derive(Clone, Debug, Default)]
pub struct Committed {
    ledgers: BTreeMap<PartitionId, Ledger>,
}

impl Committed {
    /// Records the batches below a leader's high watermark. A conflict between two leaders means
    /// that one lacked a committed record (guarantee `leader-completeness`) or committed after
    /// losing leadership (guarantee `epoch-fencing`).
    pub fn observe(&mut self, leader: &ReplicaFacts<'_>, violations: &mut Vec<Violation>) {
        let ledger = self.ledgers.entry(leader.partition).or_default();
        ledger.start = ledger.start.max(leader.log_start);
        ledger.check_last(leader, violations);
        if leader.high_watermark <= ledger.end {
            return;
        }
        let from = leader.batches.partition_point(|b| b.next <= ledger.end);
        for batch in &leader.batches[from..] {
            if batch.next > leader.high_watermark {
                break;
            }
            if batch.base < ledger.end {
                let broker = leader.broker;
                let partition = leader.partition;
                let end = ledger.end;
                violations.push(Violation::new(
                    "epoch-fencing",
                    format!(
                        "broker {broker} {partition} commits {batch:?} over what was committed \
                         up to {end}"
                    ),
                ));
            }
            ledger.batches.push(*batch);
            ledger.end = batch.next;
        }
    }

    /// Checks that an ISR member (guarantee `isr-completeness`) or leader (guarantee
    /// `leader-completeness`) has all committed batches. Offsets below `floor` were checked earlier
    /// and are skipped.
    pub fn check_holds(
        &self,
        id: &'static str,
        replica: &ReplicaFacts<'_>,
        floor: i64,
        violations: &mut Vec<Violation>,
    ) {
        let Some(ledger) = self.ledgers.get(&replica.partition) else {
            return;
        };
        let broker = replica.broker;
        let partition = replica.partition;
        if replica.log_end < ledger.end {
            let log_end = replica.log_end;
            let end = ledger.end;
            violations.push(Violation::new(
                id,
                format!("broker {broker} {partition} ends at {log_end}, committed up to {end}"),
            ));
            return;
        }
        let mut own = replica.batches.iter().rev().peekable();
        for batch in ledger.batches.iter().rev() {
            if batch.base < replica.log_start.max(floor) {
                return;
            }
            while own.peek().is_some_and(|b| b.base > batch.base) {
                own.next();
            }
            if own.next() != Some(batch) {
                violations.push(Violation::new(
                    id,
                    format!("broker {broker} {partition} lacks or differs in committed {batch:?}"),
                ));
                return;
            }
        }
    }

    /// Returns the offset up to which a partition is committed.
    pub fn end(&self, partition: PartitionId) -> i64 {
        self.ledgers.get(&partition).map_or(0, |ledger| ledger.end)
    }

    /// Returns a partition's committed batches, including those deleted since.
    pub fn batches(&self, partition: PartitionId) -> &[BatchFacts] {
        self.ledgers
            .get(&partition)
            .map_or(&[], |ledger| &ledger.batches)
    }

    /// Stops expecting the batches above `end`. Call this after a power loss has destroyed data
    /// that was acknowledged without fsync.
    pub fn forget_above(&mut self, partition: PartitionId, end: i64) {
        if let Some(ledger) = self.ledgers.get_mut(&partition) {
            ledger.batches.retain(|batch| batch.next <= end);
            ledger.end = ledger.end.min(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{BrokerId, PartitionIndex, TopicId};

    use super::*;

    fn batch(base: i64, leader_epoch: i32) -> BatchFacts {
        BatchFacts {
            base,
            next: base + 1,
            leader_epoch,
            crc: 7,
            producer_id: -1,
            producer_epoch: -1,
            sequence: -1,
        }
    }

    fn leader(high_watermark: i64, batches: &[BatchFacts]) -> ReplicaFacts<'_> {
        let log_end = batches.last().map_or(0, |batch| batch.next);
        ReplicaFacts {
            broker: BrokerId(1),
            partition: PartitionId {
                topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse::<TopicId>().unwrap(),
                partition: PartitionIndex(0),
            },
            leads: true,
            leader_epoch: 3,
            log_start: 0,
            last_stable: high_watermark,
            high_watermark,
            log_end,
            flushed: log_end,
            epochs: &[],
            batches,
        }
    }

    #[test]
    fn conflicting_commit_by_a_deposed_leader_is_detected() {
        let expected = [batch(0, 1), batch(1, 2), batch(2, 2)];
        let own = [batch(0, 1), batch(1, 1), batch(2, 1)];
        let check = |deposed: &ReplicaFacts<'_>| {
            let mut committed = Committed::default();
            let mut violations = Vec::new();
            committed.observe(&leader(3, &expected), &mut violations);
            committed.observe(deposed, &mut violations);
            violations
                .iter()
                .map(|violations| violations.id)
                .collect::<Vec<_>>()
        };
        assert!(check(&leader(1, &own)).is_empty(), "common prefix");
        assert_eq!(check(&leader(2, &own)), ["epoch-fencing"]);
        assert_eq!(check(&leader(3, &own)), ["epoch-fencing"]);
    }

    #[test]
    fn an_isr_member_that_lacks_a_committed_batch_is_detected() {
        let expected = [batch(0, 1), batch(1, 2)];
        let mut committed = Committed::default();
        let mut violations = Vec::new();
        committed.observe(&leader(2, &expected), &mut violations);
        let member = |batches| ReplicaFacts {
            leads: false,
            ..leader(0, batches)
        };
        committed.check_holds("isr-completeness", &member(&expected), 0, &mut violations);
        assert!(violations.is_empty());
        committed.check_holds(
            "isr-completeness",
            &member(&expected[..1]),
            0,
            &mut violations,
        );
        committed.check_holds(
            "isr-completeness",
            &member(&[batch(0, 1), batch(1, 1)]),
            0,
            &mut violations,
        );
        assert_eq!(violations.len(), 2);
    }
}
