//! Partition counts that are updated record by record, so that metrics and controlled shutdown need
//! not scan all partitions.

use std::collections::BTreeMap;

use ottla_metadata::{Image, PartitionRecord, Record};
use ottla_types::{BrokerId, LeaderEpoch, PartitionId, PartitionIndex, TopicId};

#[derive(Clone, Copy, Debug)]
struct Partition {
    leader: Option<BrokerId>,
    preferred: Option<BrokerId>,
    leader_epoch: LeaderEpoch,
    recovering: bool,
    possible_loss: bool,
    wants_leader: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PartitionCounts {
    partitions: BTreeMap<(TopicId, PartitionIndex), Partition>,
    led_by: BTreeMap<BrokerId, usize>,
    offline: usize,
    needing_leader: usize,
    imbalanced: usize,
    elections: u64,
    unclean_elections: u64,
    possible_losses: u64,
}

impl PartitionCounts {
    /// Counts the partitions of an image. The election counters start at zero.
    pub(crate) fn of(image: &Image) -> PartitionCounts {
        let mut counts = PartitionCounts::default();
        for (id, record) in image.partitions() {
            counts.partition(id, record);
        }
        counts.elections = 0;
        counts.unclean_elections = 0;
        counts.possible_losses = 0;
        counts
    }

    pub(crate) fn record(&mut self, record: &Record) {
        match record {
            Record::Partition { id, state } => self.partition(*id, state),
            Record::RemoveTopic { topic_id } => self.remove_topic(*topic_id),
            Record::SoftDeleteTopic(topic) => self.remove_topic(topic.deletion.topic_id),
            Record::Cluster { .. }
            | Record::InternalTopic { .. }
            | Record::SoftDeletedPartition { .. }
            | Record::MissedMarker(..)
            | Record::Quorum(_)
            | Record::Topic { .. }
            | Record::Broker(_)
            | Record::RemoveBroker { .. }
            | Record::Decommissioned { .. }
            | Record::Config { .. }
            | Record::ScramUser(..)
            | Record::ScramDecoyKey(_)
            | Record::Acl(_)
            | Record::RemoveAcl(_)
            | Record::Quotas(_)
            | Record::History(_)
            | Record::RemoteLog { .. }
            | Record::Mirror(..)
            | Record::MirrorCut(..)
            | Record::MirroredTopic(..)
            | Record::Restored(_)
            | Record::Rollback(_)
            | Record::Cloned(_)
            | Record::CloneCuts(..)
            | Record::Bucket(_)
            | Record::ProducerIds { .. }
            | Record::Feature { .. } => {}
        }
    }

    fn partition(&mut self, id: PartitionId, record: &PartitionRecord) {
        let now = Partition {
            leader: record.leader(),
            preferred: record.replicas().first().copied(),
            leader_epoch: record.leader_epoch(),
            recovering: record.recovering(),
            possible_loss: record.possible_loss(),
            wants_leader: record.wants_leader(),
        };
        let before = self.partitions.insert((id.topic_id, id.partition), now);
        if let Some(before) = before {
            self.uncount(before);
            if now.leader.is_some() && now.leader != before.leader {
                self.count_election(id, before, now);
            }
        }
        self.count(now);
    }

    fn count_election(&mut self, id: PartitionId, before: Partition, now: Partition) {
        self.elections += 1;
        if now.possible_loss {
            tracing::warn!(partition = %id, leader = ?now.leader, leader_epoch = %now.leader_epoch,
                "elected the longest log: acknowledged records that no replica kept may be lost");
            self.possible_losses += 1;
        } else if now.recovering && !before.recovering {
            self.unclean_elections += 1;
        }
    }

    fn remove_topic(&mut self, topic_id: TopicId) {
        let whole = (topic_id, PartitionIndex(0))..=(topic_id, PartitionIndex(i32::MAX));
        let keys: Vec<_> = self.partitions.range(whole).map(|(key, _)| *key).collect();
        for key in keys {
            if let Some(gone) = self.partitions.remove(&key) {
                self.uncount(gone);
            }
        }
    }

    fn count(&mut self, partition: Partition) {
        match partition.leader {
            Some(leader) => *self.led_by.entry(leader).or_default() += 1,
            None => self.offline += 1,
        }
        self.needing_leader += usize::from(partition.wants_leader);
        self.imbalanced += usize::from(partition.leader != partition.preferred);
    }

    fn uncount(&mut self, partition: Partition) {
        match partition.leader {
            Some(leader) => {
                if let Some(count) = self.led_by.get_mut(&leader) {
                    *count = count.saturating_sub(1);
                }
            }
            None => self.offline = self.offline.saturating_sub(1),
        }
        let needing_leader = usize::from(partition.wants_leader);
        self.needing_leader = self.needing_leader.saturating_sub(needing_leader);
        let imbalanced = usize::from(partition.leader != partition.preferred);
        self.imbalanced = self.imbalanced.saturating_sub(imbalanced);
    }

    pub(crate) fn led_by(&self, broker: BrokerId) -> usize {
        self.led_by.get(&broker).copied().unwrap_or(0)
    }

    pub(crate) fn partitions(&self) -> usize {
        self.partitions.len()
    }

    /// Returns the number of partitions without a leader.
    pub(crate) fn offline(&self) -> usize {
        self.offline
    }

    /// Returns the number of partitions with no leader, or with a leader that a reassignment is
    /// removing.
    pub(crate) fn needing_leader(&self) -> usize {
        self.needing_leader
    }

    /// Returns the number of partitions not led by their preferred replica.
    pub(crate) fn imbalanced(&self) -> usize {
        self.imbalanced
    }

    /// Returns the number of leader elections since the process started.
    pub(crate) fn elections(&self) -> u64 {
        self.elections
    }

    /// Returns the number of elections of the longest log after all candidates may have lost data
    /// (guarantees `acked-records-survive`, `leader-completeness`).
    pub(crate) fn possible_losses(&self) -> u64 {
        self.possible_losses
    }

    /// Returns the number of unclean leader elections since the process started.
    pub(crate) fn unclean_elections(&self) -> u64 {
        self.unclean_elections
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn record(topic: u128, leader: Option<i32>, epoch: i32) -> Record {
        let topic_id = TopicId::new(Uuid::from_u128(topic)).unwrap();
        Record::Partition {
            id: PartitionId {
                topic_id,
                partition: PartitionIndex(0),
            },
            state: ottla_metadata::StoredPartition {
                replicas: vec![BrokerId(1), BrokerId(2)],
                isr: vec![BrokerId(1), BrokerId(2)],
                leader: leader.map(BrokerId),
                leader_epoch: LeaderEpoch::saturating(epoch),
                ..Default::default()
            }
            .try_into()
            .unwrap(),
        }
    }

    #[test]
    fn elections_of_the_longest_log_are_counted_apart_from_unclean_elections() {
        let elected = |epoch, possible_loss| {
            let mut record = record(1, Some(1), epoch);
            if let Record::Partition { state, .. } = &mut record {
                let stored = ottla_metadata::StoredPartition {
                    recovering: true,
                    possible_loss,
                    ..(&*state).into()
                };
                *state = stored.try_into().unwrap();
            }
            record
        };
        let mut counts = PartitionCounts::default();
        counts.record(&record(1, None, 0));
        counts.record(&elected(1, true));
        assert_eq!(
            (counts.possible_losses(), counts.unclean_elections()),
            (1, 0)
        );
        counts.record(&record(1, None, 2));
        counts.record(&elected(3, false));
        assert_eq!(
            (counts.possible_losses(), counts.unclean_elections()),
            (1, 1)
        );
    }

    #[test]
    fn partition_counts_are_updated_by_each_metadata_record() {
        let mut counts = PartitionCounts::default();
        counts.record(&record(1, Some(1), 0));
        counts.record(&record(2, Some(1), 0));
        assert_eq!((counts.led_by(BrokerId(1)), counts.elections()), (2, 0));
        counts.record(&record(1, None, 1));
        assert_eq!(
            (
                counts.led_by(BrokerId(1)),
                counts.offline(),
                counts.imbalanced()
            ),
            (1, 1, 1)
        );
        counts.record(&record(1, Some(2), 2));
        assert_eq!(
            (
                counts.led_by(BrokerId(2)),
                counts.offline(),
                counts.elections()
            ),
            (1, 0, 1)
        );
        let topic_id = TopicId::new(Uuid::from_u128(1)).unwrap();
        counts.record(&Record::RemoveTopic { topic_id });
        assert_eq!(
            (
                counts.partitions(),
                counts.led_by(BrokerId(2)),
                counts.imbalanced()
            ),
            (1, 0, 0)
        );
    }
}
