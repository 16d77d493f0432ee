//! The offsets of a group whose commit is being written.

use ottla_types::PartitionIndex;

use crate::{CommittedTopic, OffsetsRecord};

use super::Group;

/// The commits of one partition that are being written.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingCommits {
    count: usize,
    /// The offset of the latest of these commits.
    offset: i64,
}

impl Group {
    /// Records the accepted offsets of a commit as in flight. `records` has their values.
    pub(crate) fn add_pending_offsets(
        &mut self,
        topics: &[CommittedTopic],
        records: &[OffsetsRecord],
    ) {
        for key in accepted(topics) {
            self.pending_offsets.entry(key).or_default().count += 1;
        }
        for record in records {
            if let OffsetsRecord::Offset {
                topic,
                partition,
                value: Some(value),
                ..
            } = record
                && let Some(pending) = self.pending_offsets.get_mut(&(topic.clone(), *partition))
            {
                pending.offset = value.offset;
            }
        }
    }

    /// Removes a commit's offsets from the in-flight set after its write succeeded or failed.
    pub(crate) fn remove_pending_offsets(&mut self, topics: &[CommittedTopic]) {
        for key in accepted(topics) {
            if let Some(pending) = self.pending_offsets.get_mut(&key) {
                pending.count -= 1;
                if pending.count == 0 {
                    self.pending_offsets.remove(&key);
                }
            }
        }
    }

    pub(crate) fn pending_offsets(&self) -> impl Iterator<Item = &(String, PartitionIndex)> {
        self.pending_offsets.keys()
    }

    /// Returns the offset of the partition's latest commit, if that commit is still being written.
    pub(crate) fn pending_offset(&self, topic: &str, partition: PartitionIndex) -> Option<i64> {
        if self.pending_offsets.is_empty() {
            return None;
        }
        let pending = self.pending_offsets.get(&(topic.to_owned(), partition));
        pending.map(|pending| pending.offset)
    }

    pub(crate) fn has_pending_offset(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.pending_offsets
            .contains_key(&(topic.to_owned(), partition))
    }
}

/// Returns the partitions of a commit that passed validation.
pub(crate) fn accepted(
    topics: &[CommittedTopic],
) -> impl Iterator<Item = (String, PartitionIndex)> {
    topics.iter().flat_map(|topic| {
        let accepted = topic.partitions.iter().filter(|(_, result)| result.is_ok());
        accepted.map(|(partition, _)| (topic.name.clone(), *partition))
    })
}
