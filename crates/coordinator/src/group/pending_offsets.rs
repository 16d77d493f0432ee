//! The offsets of a group whose commit is being written.

use ottla_types::PartitionIndex;

use crate::CommittedTopic;

use super::Group;

impl Group {
    /// Records the accepted offsets of a commit as in flight.
    pub(crate) fn add_pending_offsets(&mut self, topics: &[CommittedTopic]) {
        for key in accepted(topics) {
            *self.pending_offsets.entry(key).or_default() += 1;
        }
    }

    /// Removes a commit's offsets from the in-flight set after its write succeeded or failed.
    pub(crate) fn remove_pending_offsets(&mut self, topics: &[CommittedTopic]) {
        for key in accepted(topics) {
            if let Some(count) = self.pending_offsets.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.pending_offsets.remove(&key);
                }
            }
        }
    }

    pub(crate) fn pending_offsets(&self) -> impl Iterator<Item = &(String, PartitionIndex)> {
        self.pending_offsets.keys()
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
