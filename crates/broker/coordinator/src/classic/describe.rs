//! Read-only views of a group, for the admin APIs and for offset expiry.

use std::collections::BTreeSet;

use bytes::Bytes;

use ottla_types::{MonotonicMs, WallClockMs};

use crate::{DescribedMember, GroupDescription, subscribed_topics, subscription::CONSUMER};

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
