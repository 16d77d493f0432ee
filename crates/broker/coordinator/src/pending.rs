//! Offsets that open transactions have written and that wait for a commit or abort marker
//! (guarantee `atomic-transactions`).
//!
//! # Invariant
//! Among a partition's committed offset records, the one latest in the log wins, regardless of the
//! order of the markers. Compaction keeps that record too, so replaying a compacted log gives the
//! same state as replaying the full log.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::{PartitionIndex, ProducerId};

use crate::{memory::heap, record::OffsetsRecord};

/// A group id, a topic name and a partition index.
type Key = (String, String, PartitionIndex);

/// The offset commits of all open transactions in one offsets partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingOffsets {
    /// Each producer's latest record for a key, in log order. The record is `None` once a later
    /// record has been committed, but the offset remains unstable until the marker, as in Kafka.
    by_key: BTreeMap<Key, Vec<(ProducerId, Option<OffsetsRecord>)>>,
    /// The keys that each producer has written, with the bytes that are charged for each.
    by_producer: BTreeMap<ProducerId, BTreeMap<Key, usize>>,
    bytes_by_group: BTreeMap<String, usize>,
}

/// Returns the memory of an offset in an open transaction: its record, two more copies of its key,
/// and B-tree nodes.
pub(crate) fn pending_bytes(group_id: &str, topic: &str, metadata: &str) -> usize {
    1_024 + 3 * (heap(group_id.len()) + heap(topic.len())) + heap(metadata.len())
}

impl PendingOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn bytes_of(&self, group_id: &str) -> usize {
        self.bytes_by_group.get(group_id).copied().unwrap_or(0)
    }

    pub(crate) fn groups_of(&self, producer_id: ProducerId) -> Vec<String> {
        let keys = self.by_producer.get(&producer_id).into_iter().flatten();
        let ids = BTreeSet::from_iter(keys.map(|((group_id, ..), _)| group_id));
        ids.into_iter().cloned().collect()
    }

    /// Adds a transactional record. Only offset commits can be transactional; others are ignored.
    pub(crate) fn add(&mut self, producer_id: ProducerId, record: OffsetsRecord) {
        let (
            Some(key),
            OffsetsRecord::Offset {
                value: Some(value), ..
            },
        ) = (key(&record), &record)
        else {
            return;
        };
        let bytes = pending_bytes(&key.0, &key.1, &value.metadata);
        let keys = self.by_producer.entry(producer_id).or_default();
        let replaced = keys.insert(key.clone(), bytes).unwrap_or(0);
        let total = self.bytes_by_group.entry(key.0.clone()).or_default();
        *total = *total + bytes - replaced;
        let writers = self.by_key.entry(key).or_default();
        writers.retain(|(writer, _)| *writer != producer_id);
        writers.push((producer_id, Some(record)));
    }

    /// Cancels the pending offsets that a non-transactional commit or tombstone overwrites.
    pub(crate) fn supersede(&mut self, record: &OffsetsRecord) {
        if self.is_empty() {
            return;
        }
        let Some(key) = key(record) else { return };
        if matches!(record, OffsetsRecord::Offset { value: None, .. }) {
            self.by_key.remove(&key);
        } else if let Some(writers) = self.by_key.get_mut(&key) {
            writers.iter_mut().for_each(|(_, earlier)| *earlier = None);
        }
    }

    /// Ends a producer's transaction and returns the records that take effect.
    pub(crate) fn end(&mut self, producer_id: ProducerId, commit: bool) -> Vec<OffsetsRecord> {
        let mut committed = Vec::new();
        for (key, bytes) in self.by_producer.remove(&producer_id).unwrap_or_default() {
            if let Some(total) = self.bytes_by_group.get_mut(&key.0) {
                *total -= bytes;
                if *total == 0 {
                    self.bytes_by_group.remove(&key.0);
                }
            }
            let Some(writers) = self.by_key.get_mut(&key) else {
                continue;
            };
            let Some(index) = writers
                .iter()
                .position(|(writer, _)| *writer == producer_id)
            else {
                continue;
            };
            let (_, record) = writers.remove(index);
            if commit {
                committed.extend(record);
                writers[..index]
                    .iter_mut()
                    .for_each(|(_, earlier)| *earlier = None);
            }
            if writers.is_empty() {
                self.by_key.remove(&key);
            }
        }
        committed
    }

    pub(crate) fn contains(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        !self.is_empty()
            && self
                .by_key
                .contains_key(&(group_id.to_owned(), topic.to_owned(), partition))
    }

    pub(crate) fn partitions_of(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (String, PartitionIndex)> {
        let first = (group_id.to_owned(), String::new(), PartitionIndex(0));
        self.by_key
            .range(first..)
            .take_while(move |((group, ..), _)| group == group_id)
            .map(|((_, topic, partition), _)| (topic.clone(), *partition))
    }

    pub(crate) fn group_ids(&self) -> impl Iterator<Item = &String> {
        self.by_key.keys().map(|(group_id, ..)| group_id)
    }

    /// Returns the records that can still take effect, in log order for each key.
    pub(crate) fn records(&self) -> impl Iterator<Item = (ProducerId, &OffsetsRecord)> {
        let writers = self.by_key.values().flatten();
        writers.filter_map(|(producer_id, record)| Some((*producer_id, record.as_ref()?)))
    }
}

fn key(record: &OffsetsRecord) -> Option<Key> {
    match record {
        OffsetsRecord::Offset {
            group_id,
            topic,
            partition,
            ..
        } => Some((group_id.clone(), topic.clone(), *partition)),
        OffsetsRecord::Group { .. }
        | OffsetsRecord::Membership { .. }
        | OffsetsRecord::Owner { .. }
        | OffsetsRecord::Share(_) => None,
    }
}
