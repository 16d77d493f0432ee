//! Tracks which offsets `ottla consume` has printed and may commit.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{CommittedOffset, ConsumerRecord, TopicPartition};

/// The next offset to print in each partition, and whether a commit is pending.
#[derive(Debug, Default)]
pub(super) struct Printed {
    next: BTreeMap<TopicPartition, CommittedOffset>,
    /// Assigned partitions whose start offset is not known yet.
    unresolved: BTreeSet<TopicPartition>,
    is_dirty: bool,
}

impl Printed {
    /// Registers newly assigned partitions.
    pub(super) fn on_assigned(&mut self, partitions: &[TopicPartition]) {
        self.unresolved.extend(partitions.iter().cloned());
    }

    pub(super) fn has_unresolved_starts(&self) -> bool {
        !self.unresolved.is_empty()
    }

    /// Records the start offsets of newly assigned partitions: the offset of their first record in
    /// `records`, or else the consumer's position. Returns whether there are new offsets to commit.
    pub(super) fn resolve_starts(
        &mut self,
        records: &[ConsumerRecord],
        mut positions: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> bool {
        let before = self.unresolved.len();
        for record in records.iter().rev() {
            let first = CommittedOffset::new(record.offset);
            positions.insert(record.partition.clone(), first);
        }
        self.unresolved.retain(|partition| {
            let Some(position) = positions.remove(partition) else {
                return true;
            };
            self.next.insert(partition.clone(), position);
            false
        });
        let any = self.unresolved.len() < before;
        self.is_dirty |= any;
        any
    }

    pub(super) fn record(&mut self, record: &ConsumerRecord) {
        let next = CommittedOffset {
            leader_epoch: record.leader_epoch,
            ..CommittedOffset::new(record.offset.saturating_add(1))
        };
        match self.next.get_mut(&record.partition) {
            Some(known) => *known = next,
            None => {
                self.next.insert(record.partition.clone(), next);
            }
        }
        self.is_dirty = true;
    }

    /// Advances the offsets to commit to the consumer's `positions`. This skips offsets without a
    /// record to print, such as compacted records and transaction markers.
    pub(super) fn skip_to(&mut self, positions: BTreeMap<TopicPartition, CommittedOffset>) {
        for (partition, position) in positions {
            if let Some(next) = self.next.get_mut(&partition)
                && next.offset < position.offset
            {
                *next = position;
                self.is_dirty = true;
            }
        }
    }

    /// Returns the offsets to commit, or an empty map if none changed since the last commit.
    pub(super) fn uncommitted(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        if self.is_dirty {
            self.next.clone()
        } else {
            BTreeMap::new()
        }
    }

    pub(super) fn committed(&mut self) {
        self.is_dirty = false;
    }

    /// Stops tracking partitions that were revoked or lost.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.next.remove(partition);
            self.unresolved.remove(partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(partition: i32, offset: i64) -> ConsumerRecord {
        ConsumerRecord {
            partition: TopicPartition::new("t", partition),
            offset,
            timestamp: 0,
            timestamp_type: ottla_client::TimestampType::CreateTime,
            leader_epoch: Some(3),
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    #[test]
    fn the_offset_after_the_last_printed_record_is_committed_once() {
        let mut printed = Printed::default();
        assert!(printed.uncommitted().is_empty());
        for (partition, offset) in [(0, 5), (1, 9), (0, 6)] {
            printed.record(&record(partition, offset));
        }
        let offsets: Vec<i64> = printed
            .uncommitted()
            .values()
            .map(|next| next.offset)
            .collect();
        assert_eq!(offsets, [7, 10]);
        printed.committed();
        assert!(printed.uncommitted().is_empty());
    }

    #[test]
    fn an_idle_partition_is_committed_at_its_start_offset() {
        let mut printed = Printed::default();
        let partitions = [0, 1, 2].map(|partition| TopicPartition::new("t", partition));
        printed.on_assigned(&partitions);
        // Partition 0 is idle, partition 1 has returned records, and partition 2 has no position
        // yet.
        let [quiet, busy, _] = partitions.clone();
        let position = |offset| CommittedOffset::new(offset);
        let positions = BTreeMap::from([(quiet, position(50)), (busy, position(9))]);
        assert!(printed.resolve_starts(&[record(1, 7), record(1, 8)], positions));
        let offsets = |printed: &Printed| -> Vec<i64> {
            let uncommitted = printed.uncommitted();
            uncommitted.values().map(|next| next.offset).collect()
        };
        assert_eq!(offsets(&printed), [50, 7]);
        printed.record(&record(1, 7));
        printed.committed();
        assert!(!printed.resolve_starts(&[], BTreeMap::new()));
        assert!(printed.uncommitted().is_empty());
        printed.forget(&partitions);
        assert!(!printed.has_unresolved_starts());
    }

    #[test]
    fn revoked_partitions_are_not_committed() {
        let mut printed = Printed::default();
        printed.record(&record(0, 5));
        printed.record(&record(1, 5));
        printed.forget(&[TopicPartition::new("t", 0)]);
        let left: Vec<i32> = printed.uncommitted().keys().map(|p| p.partition).collect();
        assert_eq!(left, [1]);
    }
}
