//! Compares the replicas of one partition.

use std::collections::BTreeSet;

use ottla_client::{Admin, BrokerId, Metadata, PartitionDescription, TopicId, TopicPartition};
use ottla_invariants::{
    Committed, ReplicaFacts, Violation, Watch, check_batches, check_compacted_batches,
    check_compacted_pair, check_marks, check_pair,
};
use ottla_types::{PartitionId, PartitionIndex};

use super::reading::{ReadError, ReplicaSnapshot, read_offsets};
use crate::items::show_ids;

#[derive(Default)]
pub(super) struct CheckResult {
    /// The leaders and offsets seen so far. `recheck_offsets` later compares new offsets with them.
    watch: Watch,
    topic_id: Option<TopicId>,
    leader_epoch: Option<i32>,
    pub(super) replicas: usize,
    pub(super) batches: u64,
    pub(super) violations: Vec<Violation>,
    pub(super) unchecked: Vec<String>,
}

impl CheckResult {
    pub(super) fn passed(&self) -> bool {
        self.violations.is_empty() && self.unchecked.is_empty()
    }

    fn violated(&mut self, id: &'static str, what: impl Into<String>) {
        self.violations.push(Violation::new(id, what));
    }
}

pub(super) struct PartitionCheck<'a> {
    pub(super) id: Option<TopicId>,
    pub(super) partition: &'a TopicPartition,
    pub(super) description: &'a PartitionDescription,
    /// Number of most recent records to compare.
    pub(super) last: i64,
    pub(super) is_compacted: bool,
}

impl PartitionCheck<'_> {
    /// Reads and compares all replicas. `views` holds each broker's Metadata response.
    pub(super) async fn check(&self, admin: &Admin, views: &[Metadata]) -> CheckResult {
        let mut checked = CheckResult {
            topic_id: self.id,
            ..CheckResult::default()
        };
        self.check_placement(&mut checked);
        self.check_leaders(views, &mut checked);
        let Some(leader) = self.description.leader else {
            checked.violated("recovery-after-faults", "no leader");
            return checked;
        };
        if self.description.isr.len() < self.description.replicas.len() {
            let isr = show_ids(&self.description.isr);
            let replicas = show_ids(&self.description.replicas);
            checked.violated(
                "recovery-after-faults",
                format!("under-replicated: ISR {isr}, replicas {replicas}"),
            );
        }
        // Read the leader first: everything below its high watermark must be on every ISR member
        // that is read later.
        let others = self.description.replicas.iter().copied();
        let replicas = [leader]
            .into_iter()
            .chain(others.filter(|id| *id != leader));
        let mut read = Vec::new();
        let mut from = 0;
        for broker in replicas {
            let found = async {
                let mut found = read_offsets(admin, self.partition, broker).await?;
                if broker == leader {
                    from = found.high_watermark.saturating_sub(self.last).max(0);
                }
                found
                    .fill(admin, self.partition, from, self.is_compacted)
                    .await?;
                Ok::<ReplicaSnapshot, ReadError>(found)
            };
            match found.await {
                Ok(found) => read.push(found),
                Err(ReadError::Damaged(reason)) => {
                    checked.violated(
                        "corruption-detected",
                        format!("the replica of broker {broker} {reason}"),
                    );
                }
                Err(ReadError::Failed(error)) => {
                    checked.unchecked.push(format!("broker {broker}: {error}"));
                }
            }
        }
        self.check_logs(leader, &read, from, &mut checked);
        checked
    }

    /// Checks that the leader, ISR, ELR and replica list are consistent (guarantee
    /// `consistent-metadata`).
    fn check_placement(&self, checked: &mut CheckResult) {
        let known = self.description;
        let set = |ids: &[BrokerId]| ids.iter().copied().collect::<BTreeSet<_>>();
        let replicas = set(&known.replicas);
        let isr = set(&known.isr);
        let elr = set(&known.eligible_leader_replicas);
        let is_consistent = replicas.len() == known.replicas.len()
            && isr.is_subset(&replicas)
            && elr.is_subset(&replicas)
            && isr.is_disjoint(&elr)
            && known.leader.is_none_or(|leader| isr.contains(&leader));
        if !is_consistent {
            checked.violated("consistent-metadata", format!("{known:?}"));
        }
    }

    fn partition_id(&self) -> Option<PartitionId> {
        Some(PartitionId {
            // Use a placeholder id for clusters that have no topic ids.
            topic_id: self.id.or_else(|| "AAAAAAAAAAAAAAAAAAAAAQ".parse().ok())?,
            partition: PartitionIndex(self.partition.partition),
        })
    }

    /// Checks that all brokers report the same leader for a given leader epoch (guarantee
    /// `epoch-fencing`).
    fn check_leaders(&self, views: &[Metadata], checked: &mut CheckResult) {
        let Some(id) = self.partition_id() else {
            return;
        };
        for view in views {
            let topic = view.topic(&self.partition.topic);
            let known = topic.and_then(|topic| topic.partitions.get(&self.partition.partition));
            if let Some(known) = known
                && let Some(epoch) = known.leader_epoch
            {
                let found = &mut checked.violations;
                checked.watch.named(id, epoch, known.leader, found);
            }
        }
    }

    fn check_logs(
        &self,
        leader: BrokerId,
        read: &[ReplicaSnapshot],
        from: i64,
        checked: &mut CheckResult,
    ) {
        let Some(partition) = self.partition_id() else {
            return;
        };
        let found = &mut checked.violations;
        let all = self.facts(partition, leader, read);
        let epoch = self.description.leader_epoch;
        if let Some(epoch) = epoch {
            checked.watch.named(partition, epoch, Some(leader), found);
            for replica in &all {
                checked.watch.observe(0, replica, found);
            }
        }
        checked.leader_epoch = epoch;
        let mut committed = Committed::default();
        for (index, replica) in all.iter().enumerate() {
            check_marks(replica, found);
            if self.is_compacted {
                check_compacted_batches(replica, found);
                for (other, theirs) in all[..index].iter().zip(read) {
                    check_compacted_pair(
                        [(replica, &read[index].records), (other, &theirs.records)],
                        from,
                        found,
                    );
                }
            } else {
                Self::check_own_batches(replica, found);
                for other in &all[..index] {
                    check_pair(replica, other, from, found);
                }
            }
            if replica.leads {
                committed.observe(replica, found);
            } else if self.description.isr.contains(&replica.broker) {
                // For a compacted log, check only the log end offset; its records were already
                // compared.
                let floor = if self.is_compacted { i64::MAX } else { from };
                committed.check_holds("isr-completeness", replica, floor, found);
            }
        }
        checked.replicas = read.len();
        checked.batches = read
            .iter()
            .map(|replica| replica.batches.len() as u64)
            .sum();
    }

    fn facts<'a>(
        &self,
        partition: PartitionId,
        leader: BrokerId,
        read: &'a [ReplicaSnapshot],
    ) -> Vec<ReplicaFacts<'a>> {
        let facts = |replica: &'a ReplicaSnapshot| ReplicaFacts {
            broker: replica.broker,
            partition,
            leads: replica.broker == leader,
            leader_epoch: self.description.leader_epoch.unwrap_or(-1),
            log_start: replica.log_start,
            last_stable: replica.last_stable,
            high_watermark: replica.high_watermark,
            log_end: replica.log_end,
            flushed: replica.log_end,
            epochs: &[],
            batches: &replica.batches,
        };
        read.iter().map(facts).collect()
    }

    /// Checks that no replica's offsets have moved backwards since `checked` (guarantee
    /// `monotonic-offsets`). The returned violations are valid only if the leader epoch is
    /// unchanged afterwards.
    pub(super) async fn recheck_offsets(
        &self,
        admin: &Admin,
        checked: &CheckResult,
    ) -> Vec<Violation> {
        let mut found = Vec::new();
        let (Some(partition), Some(leader)) = (self.partition_id(), self.description.leader) else {
            return found;
        };
        let epoch = self.description.leader_epoch;
        if epoch.is_none() || checked.leader_epoch != epoch || checked.topic_id != self.id {
            return found;
        }
        let mut read = Vec::new();
        for broker in &self.description.replicas {
            // Skip replicas that are no longer reachable.
            if let Ok(offsets) = read_offsets(admin, self.partition, *broker).await {
                read.push(offsets);
            }
        }
        let mut watch = checked.watch.clone();
        for replica in self.facts(partition, leader, &read) {
            watch.observe(0, &replica, &mut found);
        }
        found
    }

    /// Checks offsets, leader epochs and producer sequences within the batches read from one
    /// replica.
    fn check_own_batches(replica: &ReplicaFacts<'_>, found: &mut Vec<Violation>) {
        let (Some(first), Some(last)) = (replica.batches.first(), replica.batches.last()) else {
            return;
        };
        let mut epochs: Vec<(i32, i64)> = Vec::new();
        for batch in replica.batches {
            if epochs
                .last()
                .is_none_or(|last| last.0 != batch.leader_epoch)
            {
                epochs.push((batch.leader_epoch, batch.base));
            }
        }
        let part = ReplicaFacts {
            log_start: first.base,
            log_end: last.next,
            epochs: &epochs,
            ..replica.clone()
        };
        check_batches(&part, found);
    }
}
