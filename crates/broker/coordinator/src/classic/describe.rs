//! Read-only views of a group, for the admin APIs and for offset expiry.

use std::collections::BTreeSet;

use bytes::Bytes;

use ottla_types::{MonotonicMs, WallClockMs};

use crate::{
    DescribedMember, GroupDescription, MemberState, TopicIds,
    member_state::{MEMBER_STATE_BYTES, partition_id},
    subscribed_topics,
    subscription::{CONSUMER, assigned_partitions},
};

use super::{ClassicGroup, ClassicState};

impl ClassicGroup {
    /// Describes the group. Subscriptions and assignments are included only in state `Stable`.
    pub(crate) fn describe(&self, group_id: &str) -> GroupDescription {
        let protocol = match self.state {
            ClassicState::Stable => self.protocol.clone(),
            _ => None,
        };
        let members = self.members.values().map(|member| DescribedMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol
                .as_deref()
                .map(|name| member.metadata(name))
                .unwrap_or_default(),
            assignment: match self.state {
                ClassicState::Stable => member.assignment.clone(),
                _ => Bytes::new(),
            },
        });
        GroupDescription {
            group_id: group_id.to_owned(),
            state: self.state,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol: protocol.unwrap_or_default(),
        }
    }

    pub(crate) fn member_states(&self, topic_ids: TopicIds<'_>) -> Vec<MemberState> {
        let decode = |assignment: &[u8]| {
            let mut ids = Vec::new();
            for (name, indexes) in assigned_partitions(assignment)? {
                if let Some(topic_id) = topic_ids(&name) {
                    ids.extend(indexes.iter().map(|index| partition_id(topic_id, *index)));
                }
            }
            Some(ids)
        };
        let states = self.members.values().map(|member| {
            let is_awaited = match self.state {
                ClassicState::PreparingRebalance => member.awaiting_join.is_none(),
                ClassicState::CompletingRebalance => self.is_leader(&member.member_id),
                ClassicState::Stable | ClassicState::Empty | ClassicState::Dead => false,
            };
            let assignment = self.is_consumer_group().then_some(&member.assignment);
            MemberState {
                member_id: member.member_id.clone(),
                rebalance_timeout_ms: member.rebalance_timeout(),
                partitions: assignment.and_then(|bytes| decode(bytes)),
                awaited_in: is_awaited.then_some(self.generation.0),
            }
        });
        states.collect()
    }

    pub(crate) fn member_state_bytes(&self) -> usize {
        let members = self.members.values();
        members
            .map(|member| MEMBER_STATE_BYTES + member.member_id.len() + member.assignment.len())
            .sum()
    }

    pub(crate) fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns the union of all members' subscribed topics under all protocols, or `None` if a
    /// subscription cannot be parsed.
    pub(crate) fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        for protocol in self.members.values().flat_map(|member| &member.protocols) {
            topics.extend(subscribed_topics(&protocol.metadata)?);
        }
        Some(topics)
    }

    pub(crate) fn subscription_bytes(&self) -> usize {
        let protocols = self.members.values().flat_map(|member| &member.protocols);
        protocols.map(|protocol| protocol.metadata.len()).sum()
    }

    /// Returns when the group entered its current state, as monotonic and wall-clock time. A
    /// wall-clock time of zero means unknown.
    pub(crate) fn state_since(&self) -> (MonotonicMs, WallClockMs) {
        (self.state_since, self.state_timestamp)
    }
}
