//! How far each partition has been printed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{CommittedOffset, ConsumerRecord, TopicPartition};

/// The next offset of each partition to be printed, and whether it is committed.
#[derive(Debug, Default)]
pub(super) struct Printed {
    next: BTreeMap<TopicPartition, CommittedOffset>,
    /// Where these begin is being looked for.
    beginning: BTreeSet<TopicPartition>,
    is_dirty: bool,
}

impl Printed {
    /// These are read from now on.
    pub(super) fn begin_with(&mut self, partitions: &[TopicPartition]) {
        self.beginning.extend(partitions.iter().cloned());
    }

    pub(super) fn lacks_beginnings(&self) -> bool {
        !self.beginning.is_empty()
    }

    /// Notes where partitions begin, as far as that is known: at the first of these records, which
    /// are about to be printed and which the positions are past, or else at the position. True if
    /// there is anything new to commit.
    pub(super) fn begin_at(
        &mut self,
        records: &[ConsumerRecord],
        mut positions: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> bool {
        let before = self.beginning.len();
        for record in records.iter().rev() {
            let first = CommittedOffset::new(record.offset);
            positions.insert(record.partition.clone(), first);
        }
        self.beginning.retain(|partition| {
            let Some(position) = positions.remove(partition) else {
                return true;
            };
            self.next.insert(partition.clone(), position);
            false
        });
        let any = self.beginning.len() < before;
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

    /// Moves past offsets that have no record to print, such as those that compaction has removed.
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

    /// What is to be committed; nothing if nothing is new.
    pub(super) fn uncommitted(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        match self.is_dirty {
            true => self.next.clone(),
            false => BTreeMap::new(),
        }
    }

    pub(super) fn committed(&mut self) {
        self.is_dirty = false;
    }

    /// Others commit for these from now on.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.next.remove(partition);
            self.beginning.remove(partition);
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
    fn a_partition_of_which_nothing_was_printed_is_committed_where_it_began() {
        let mut printed = Printed::default();
        let partitions = [0, 1, 2].map(|partition| TopicPartition::new("t", partition));
        printed.begin_with(&partitions);
        // The first is quiet, of the second records have come, the third is not known yet.
        let [quiet, busy, _] = partitions.clone();
        let position = |offset| CommittedOffset::new(offset);
        let positions = BTreeMap::from([(quiet, position(50)), (busy, position(9))]);
        assert!(printed.begin_at(&[record(1, 7), record(1, 8)], positions));
        let offsets = |printed: &Printed| -> Vec<i64> {
            let uncommitted = printed.uncommitted();
            uncommitted.values().map(|next| next.offset).collect()
        };
        assert_eq!(offsets(&printed), [50, 7]);
        printed.record(&record(1, 7));
        printed.committed();
        assert!(!printed.begin_at(&[], BTreeMap::new()));
        assert!(printed.uncommitted().is_empty());
        printed.forget(&partitions);
        assert!(!printed.lacks_beginnings());
    }

    #[test]
    fn what_was_given_up_is_not_committed_any_more() {
        let mut printed = Printed::default();
        printed.record(&record(0, 5));
        printed.record(&record(1, 5));
        printed.forget(&[TopicPartition::new("t", 0)]);
        let left: Vec<i32> = printed.uncommitted().keys().map(|p| p.partition).collect();
        assert_eq!(left, [1]);
    }
}
