//! A view of the members for the diagnosis of a group.

use uuid::Uuid;

use ottla_types::{PartitionId, TopicId};

use crate::{
    GroupType, MemberState, TopicIds,
    member_state::{MEMBER_STATE_BYTES, partition_id},
};

use super::{Membership, Role, Unit, streams::Subtopology};

impl Membership {
    pub(crate) fn member_states(&self, topic_ids: TopicIds<'_>) -> Vec<MemberState> {
        let states = self.members.iter().map(|(id, member)| {
            let mut partitions = Vec::new();
            for unit in member.assigned().filter(|unit| unit.role != Role::Standby) {
                self.add_partitions(unit, topic_ids, &mut partitions);
            }
            MemberState {
                member_id: id.clone(),
                rebalance_timeout_ms: member.profile.rebalance_timeout_ms,
                partitions: Some(partitions),
                awaited_in: member.rebalance_deadline.map(|_| member.epoch()),
            }
        });
        states.collect()
    }

    /// Counts four bytes for each partition, as in the assignment of a classic group.
    pub(crate) fn member_state_bytes(&self) -> usize {
        let subtopologies = self.header.topology.subtopologies.iter();
        let inputs = subtopologies.map(|sub| sub.sources.len() + sub.repartition_sources.len());
        let unit_bytes = 4 * inputs.max().unwrap_or(1);
        let members = self.members.iter();
        members
            .map(|(id, member)| {
                MEMBER_STATE_BYTES + id.len() + member.holding.assigned.len() * unit_bytes
            })
            .sum()
    }

    fn add_partitions(&self, unit: Unit, topic_ids: TopicIds<'_>, out: &mut Vec<PartitionId>) {
        let partition = |topic_id| partition_id(topic_id, unit.partition);
        if self.header.group_type != GroupType::Streams {
            return out.extend(TopicId::new(Uuid::from_u128(unit.source)).map(partition));
        }
        let index = usize::try_from(unit.source).unwrap_or(usize::MAX);
        let subtopology = self.header.topology.subtopologies.get(index);
        let inputs = subtopology.into_iter().flat_map(Subtopology::inputs);
        out.extend(inputs.filter_map(|name| topic_ids(name)).map(partition));
    }
}
