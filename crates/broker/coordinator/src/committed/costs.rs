//! Estimates the memory of committed records (guarantee `tenant-fairness`).
//!
//! An entry's cost includes its record key, which checkpoints and tombstones copy.

use std::collections::BTreeMap;

use bytes::Bytes;

use ottla_types::{PartitionId, PartitionIndex};

use crate::{
    GroupMetadataValue, MemberMetadata, MembershipKey, OffsetsRecord,
    memory::{Cost, entry, heap, tree},
    share::ShareState,
};

use super::{CommittedGroup, CommittedOffset};

type Offsets = BTreeMap<PartitionIndex, CommittedOffset>;

/// Returns the cost of an offset, without the cost of its topic.
pub(crate) fn offset(group_id: &str, topic: &str, metadata: &str) -> Cost {
    // Count at least 64 bytes of metadata, so that short metadata can change in length even if the
    // group's owner is at its memory limit.
    let texts = group_id.len() + topic.len() + heap(metadata.len()).max(64);
    Cost::stored(entry::<(PartitionIndex, CommittedOffset)>() + texts)
}

/// Returns the fixed cost per topic for which a group has offsets.
pub(crate) fn topic(name: &str) -> Cost {
    let nodes = tree::<(PartitionIndex, CommittedOffset)>(1) + tree::<(String, Offsets)>(1);
    Cost::stored(nodes + heap(name.len()))
}

/// Returns the cost of a share partition. `runs_bytes` is the encoded size of its record states. A
/// large value also takes memory on the partition's leader, which counts as active memory.
pub(crate) fn share(group_id: &str, runs_bytes: usize) -> Cost {
    const RUNS_BYTES_FREE: usize = 256;
    Cost {
        stored: entry::<(PartitionId, ShareState)>() + RUNS_BYTES_FREE + group_id.len(),
        active: 16 * runs_bytes.saturating_sub(RUNS_BYTES_FREE),
    }
}

/// Returns the cost of a classic group's protocol type, which it keeps after its members have left.
pub(crate) fn protocol_type(name: &str) -> Cost {
    Cost::stored(2 * heap(name.len()))
}

fn classic_members(value: &GroupMetadataValue) -> usize {
    let member = |member: &MemberMetadata| {
        size_of::<MemberMetadata>()
            + 2 * heap(member.member_id.len())
            + heap(member.client_id.len())
            + heap(member.subscription.len())
            + heap(member.assignment.len())
    };
    value.members.iter().map(member).sum()
}

impl CommittedGroup {
    pub(super) fn update_cost(&mut self, record: &OffsetsRecord) {
        let group_id = record.group_id();
        let [old, new] = match record {
            OffsetsRecord::Offset {
                topic: name,
                partition,
                value,
                ..
            } => {
                let old = self.offset(name, *partition).map(|old| &old.metadata);
                let count = self.offsets.get(name).map_or(0, BTreeMap::len);
                let is_only = count == usize::from(old.is_some());
                let shared = if is_only {
                    topic(name)
                } else {
                    Cost::default()
                };
                [old, value.as_ref().map(|value| &value.metadata)]
                    .map(|metadata| Some(offset(group_id, name, metadata?) + shared))
            }
            OffsetsRecord::Share(record) => {
                [self.shares.get(&record.partition), record.value.as_ref()]
                    .map(|state| Some(share(group_id, state?.runs_bytes())))
            }
            OffsetsRecord::Membership { key, value, .. } => {
                let is_header = *key == MembershipKey::Header;
                let [old, new] = [self.membership.get(key), value.as_ref()].map(|value| {
                    value.map_or(0, |value| {
                        entry::<(MembershipKey, Bytes)>() + heap(value.len())
                    })
                });
                self.member_bytes = self.member_bytes + new - old;
                let header = size_of::<crate::Membership>() + tree::<(MembershipKey, Bytes)>(1);
                [old, new].map(|bytes| (is_header && bytes > 0).then_some(Cost::stored(header)))
            }
            OffsetsRecord::Group { value, .. } => {
                let values = [self.metadata.as_ref().map(|(_, old)| old), value.as_ref()];
                let [old, new] = values.map(|value| value.map_or(0, classic_members));
                self.member_bytes = self.member_bytes + new - old;
                values.map(|value| Some(protocol_type(&value?.protocol_type)))
            }
            OffsetsRecord::Owner { .. } => [None, None],
        };
        self.cost = self.cost + new.unwrap_or_default() - old.unwrap_or_default();
    }
}
