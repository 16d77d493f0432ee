//! Handles reports about the replicas on one of a broker's several disks (ADR 47).
//!
//! # Invariants
//! * A failed directory leaves the broker's record in the command that takes its replicas offline.
//!   If it returns, the registration therefore shows that its logs may be outdated (P-61).
//! * A replica is rebuilt only in a new leader epoch, which voids its acknowledgements.

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use super::Draft;
use crate::elections::{
    Electable, bump_epochs, elect, electable, leave_blank, leave_failed, move_leader_to_fitter,
};
use crate::reassignment::complete;
use crate::{
    BrokerRecord, DiskFault, Outcome, PartitionRecord, Record, ReplicaCondition, ReportedReplicas,
};

impl Draft<'_> {
    /// Applies the parts of a report that are still valid. The broker repeats the rest.
    pub(super) fn report_replicas(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        condition: ReplicaCondition,
        replicas: &ReportedReplicas,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker.clone(),
            Err(error) => return Outcome::Refused(error),
        };
        if let ReplicaCondition::Failed(directory) = condition {
            let mut without = broker.clone();
            without.directory_ids.retain(|id| *id != directory);
            if without != broker && !without.directory_ids.is_empty() {
                without.former_directory_ids = broker.directories_except(&without.directory_ids);
                self.emit(Record::Broker(without));
            }
        }
        let electable = electable(self.image, live);
        for (&topic_id, partitions) in replicas {
            for &(partition, seen) in partitions {
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                let is_failure = matches!(condition, ReplicaCondition::Failed(_));
                let before = self.image.partition(id).filter(|record| {
                    record.replicas.contains(&broker_id)
                        && (is_failure || record.partition_epoch == seen)
                });
                if let Some((before, topic)) = before.zip(self.image.topic_name(topic_id))
                    && let Some(state) =
                        self.after_report(topic, before, &broker, condition, &electable, live)
                {
                    self.emit(Record::Partition { id, state });
                }
            }
        }
        Outcome::Done
    }

    fn after_report(
        &self,
        topic: &str,
        before: &PartitionRecord,
        broker: &BrokerRecord,
        condition: ReplicaCondition,
        electable: &Electable,
        live: &BTreeSet<BrokerId>,
    ) -> Option<PartitionRecord> {
        let (broker_id, rules) = (broker.broker_id, self.image.topic_rules(topic));
        let (min_isr, mut after) = (rules.min_isr_of(before), before.clone());
        match (condition, before.awaited_directories(broker_id)) {
            (ReplicaCondition::Failed(directory), None) => {
                // A move may have left the log in any of the directories.
                after.mark_offline(broker, broker.directory_ids.iter().chain([&directory]));
                let mode = (self.image).flush_mode(topic, broker_id, broker.default_flush_mode);
                leave_failed(&mut after, broker_id, min_isr, mode, live);
            }
            (ReplicaCondition::Found(directory), Some(awaited))
                if awaited.contains(&directory) && broker.directory_ids.contains(&directory) =>
            {
                after.disk_faults.remove(&broker_id);
            }
            (ReplicaCondition::Lost, Some(_)) => {
                // Require a live leader: one that just died may have held the only other copy.
                electable.first_of(&[before.leader?])?;
                after.disk_faults.remove(&broker_id);
                leave_blank(&mut after, broker_id, min_isr, live);
                after.leader_epoch = before.leader_epoch.next();
            }
            (ReplicaCondition::Full, None) => {
                after.disk_faults.insert(broker_id, DiskFault::Full);
            }
            (ReplicaCondition::Writable, None) => drop(after.disk_faults.remove(&broker_id)),
            _ => return None,
        }
        elect(
            &mut after,
            electable,
            min_isr,
            rules.unclean_leader_election,
        );
        complete(&mut after, electable, &rules);
        move_leader_to_fitter(&mut after, electable);
        bump_epochs(before, after)
    }
}
