//! Handles reports about the replicas on one of a broker's several disks
//! (docs/internals/storage.md#several-disks).
//!
//! # Invariants
//! * The command that takes a failed directory's replicas offline also removes the directory from
//!   the broker's record. If the directory returns, the registration therefore shows that its logs
//!   may be outdated (guarantee `stale-disks-detected`).
//! * Only that command applies regardless of the partition epoch. A repetition may commit after a
//!   replica was rebuilt on another disk, and would make the failed disk's log count again.
//! * A replica is rebuilt only in a new leader epoch, which voids its acknowledgements (guarantee
//!   `safe-reassignment`).

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, PartitionId};

use super::MetadataDelta;
use crate::decision::Decision;
use crate::elections::electable;
use crate::partition::ReplicaEvent;
use crate::{Outcome, Record, ReplicaCondition, ReportedReplicas};

impl MetadataDelta<'_> {
    /// Applies a broker's report to each replica for which the report is not outdated. The broker
    /// reports the other replicas again.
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
        let mut outlasts_partition_epoch = false;
        if let ReplicaCondition::Failed(directory) = condition {
            outlasts_partition_epoch = broker.directory_ids.contains(&directory)
                || !Decision::IgnoreLateDiskFailure.applies_at(self.image.level());
            let mut without = broker.clone();
            without.directory_ids.retain(|id| *id != directory);
            if without != broker && !without.directory_ids.is_empty() {
                without.former_directory_ids = broker.directories_except(&without.directory_ids);
                self.emit(Record::Broker(without));
            }
        }
        let electable = electable(self.image, live);
        for (&topic_id, partitions) in replicas {
            let Some(topic) = self.image.topic_name(topic_id) else {
                continue;
            };
            let mode = self
                .image
                .flush_mode(topic, broker_id, broker.default_flush_mode);
            for &(partition, seen) in partitions {
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                if self.image.partition(id).is_some_and(|record| {
                    record.replicas().contains(&broker_id)
                        && (outlasts_partition_epoch || record.partition_epoch() == seen)
                }) {
                    let event = ReplicaEvent::DiskReported {
                        broker: &broker,
                        condition,
                        mode,
                    };
                    self.on_replica(id, broker_id, event, &electable);
                }
            }
        }
        Outcome::Done
    }
}
