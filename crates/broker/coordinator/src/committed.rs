//! The committed state of one offsets partition: the result of applying its records up to the high
//! watermark.
//!
//! Every replica maintains this state, so a new leader starts warm (guarantee
//! `committed-offsets-survive`). It depends only on the records, except for the monotonic time at
//! which each was applied, which offset expiry uses (guarantee `no-early-expiry`).

pub(crate) mod costs;

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use ottla_types::{MonotonicMs, PartitionId, PartitionIndex, ProducerId};

use crate::{
    memory::Cost,
    offset::CommittedOffset,
    pending::PendingOffsets,
    record::{GroupMetadataValue, GroupOwner, MembershipKey, OffsetsRecord},
    share::{ShareRecord, ShareState},
};

/// The state of one group according to the committed records of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedGroup {
    /// The latest group metadata record and the time at which this process applied it.
    pub metadata: Option<(MonotonicMs, GroupMetadataValue)>,
    /// The encoded records of a consumer, share or streams group. If they include a header,
    /// `metadata` is ignored.
    pub membership: BTreeMap<MembershipKey, Bytes>,
    pub shares: BTreeMap<PartitionId, ShareState>,
    pub offsets: BTreeMap<String, BTreeMap<PartitionIndex, CommittedOffset>>,
    /// The tenant that is charged for the group; `None` for a group written by an older version.
    pub owner: Option<GroupOwner>,
    /// The estimated memory of the group's records, except the members' records.
    pub(crate) cost: Cost,
    /// The memory of the members' records.
    pub(crate) member_bytes: usize,
}

impl CommittedGroup {
    pub fn offset(&self, topic: &str, partition: PartitionIndex) -> Option<&CommittedOffset> {
        self.offsets.get(topic)?.get(&partition)
    }

    fn is_empty(&self) -> bool {
        self.metadata.is_none()
            && self.membership.is_empty()
            && self.shares.is_empty()
            && self.offsets.is_empty()
            && self.owner.is_none()
    }

    fn remove_offset(&mut self, topic: &str, partition: PartitionIndex) -> bool {
        let Some(partitions) = self.offsets.get_mut(topic) else {
            return false;
        };
        let removed = partitions.remove(&partition).is_some();
        if partitions.is_empty() {
            self.offsets.remove(topic);
        }
        removed
    }
}

/// The groups of one offsets partition as of its high watermark, and the offsets of open
/// transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedState {
    groups: BTreeMap<String, CommittedGroup>,
    offset_count: usize,
    pub(crate) pending: PendingOffsets,
}

impl CommittedState {
    pub fn apply(&mut self, now: MonotonicMs, record: OffsetsRecord) {
        self.pending.supersede(&record);
        self.store(now, record);
    }

    fn store(&mut self, now: MonotonicMs, record: OffsetsRecord) {
        let group = match self.groups.get_mut(record.group_id()) {
            Some(group) => group,
            None => self.groups.entry(record.group_id().to_owned()).or_default(),
        };
        group.update_cost(&record);
        let group_id = match record {
            OffsetsRecord::Share(record) => {
                set(&mut group.shares, record.partition, record.value);
                record.group_id
            }
            OffsetsRecord::Membership {
                group_id,
                key,
                value,
            } => {
                set(&mut group.membership, key, value);
                group_id
            }
            OffsetsRecord::Offset {
                group_id,
                topic,
                partition,
                value,
            } => {
                if let Some(value) = value {
                    let partitions = group.offsets.entry(topic).or_default();
                    let replaced = partitions.insert(partition, CommittedOffset::new(now, value));
                    self.offset_count += usize::from(replaced.is_none());
                } else {
                    self.offset_count -= usize::from(group.remove_offset(&topic, partition));
                }
                group_id
            }
            OffsetsRecord::Owner { group_id, value } => {
                group.owner = value;
                group_id
            }
            OffsetsRecord::Group { group_id, value } => {
                group.metadata = value.map(|value| (now, value));
                group_id
            }
        };
        if group.is_empty() {
            self.groups.remove(&group_id);
        }
    }

    /// Buffers a transactional record until the producer's commit or abort marker arrives.
    pub fn apply_transactional(&mut self, producer_id: ProducerId, record: OffsetsRecord) {
        self.pending.add(producer_id, record);
    }

    /// Applies the producer's buffered records on commit, or discards them on abort.
    pub fn end_transaction(&mut self, now: MonotonicMs, producer_id: ProducerId, commit: bool) {
        for record in self.pending.end(producer_id, commit) {
            self.store(now, record);
        }
    }

    /// Returns whether an open transaction has a pending offset for this group and partition.
    pub fn is_unstable(&self, group_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        self.pending.contains(group_id, topic, partition)
    }

    /// Returns whether an open transaction has any pending offset for this group.
    pub fn has_open_transaction(&self, group_id: &str) -> bool {
        self.pending.partitions_of(group_id).next().is_some()
    }

    /// Returns whether any offset waits for a transaction marker.
    pub fn has_pending_offsets(&self) -> bool {
        !self.pending.is_empty()
    }

    pub fn group(&self, group_id: &str) -> Option<&CommittedGroup> {
        self.groups.get(group_id)
    }

    /// Returns the id of the first group after `after` (or the first group) and the records that
    /// rebuild its committed state.
    pub fn records_after(&self, after: Option<&str>) -> Option<(&str, Vec<OffsetsRecord>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = (from, Bound::Unbounded);
        let (group_id, group) = self.groups.range::<str, _>(range).next()?;
        let offsets = group.offsets.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(partition, offset)| OffsetsRecord::Offset {
                    group_id: group_id.clone(),
                    topic: topic.clone(),
                    partition: *partition,
                    value: Some(offset.value()),
                })
        });
        let shares = group.shares.iter().map(|(partition, state)| {
            OffsetsRecord::Share(ShareRecord {
                group_id: group_id.clone(),
                partition: *partition,
                value: Some(state.clone()),
            })
        });
        let metadata = group.metadata.as_ref();
        let metadata = metadata.map(|(_, value)| OffsetsRecord::Group {
            group_id: group_id.clone(),
            value: Some(value.clone()),
        });
        let membership = group
            .membership
            .iter()
            .map(|(key, value)| OffsetsRecord::Membership {
                group_id: group_id.clone(),
                key: key.clone(),
                value: Some(value.clone()),
            });
        let owner = group.owner.clone().map(|owner| OffsetsRecord::Owner {
            group_id: group_id.clone(),
            value: Some(owner),
        });
        Some((
            group_id,
            membership
                .chain(owner)
                .chain(metadata)
                .chain(offsets)
                .chain(shares)
                .collect(),
        ))
    }

    /// Returns the records of open transactions, in log order for each key.
    pub fn open_records(&self) -> impl Iterator<Item = (ProducerId, &OffsetsRecord)> {
        self.pending.records()
    }

    pub fn offset_count(&self) -> usize {
        self.offset_count
    }

    /// Returns all committed groups, ordered by group id.
    pub fn groups(&self) -> impl Iterator<Item = (&String, &CommittedGroup)> {
        self.groups.iter()
    }
}

/// Applies a value or a tombstone to a map. Clearing an emptied map frees its last B-tree node.
fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => drop(map.insert(key, value)),
        None => drop(map.remove(&key)),
    }
    if map.is_empty() {
        map.clear();
    }
}
