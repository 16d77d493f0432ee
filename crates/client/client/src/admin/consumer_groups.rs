//! Describes consumer groups (KIP-848) and share groups (KIP-932), using the same result types as
//! classic groups.

use ottla_types::{GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{ConsumerGroupDescribeRequest, GroupId, ShareGroupDescribeRequest},
};

use super::{Admin, AdminError, GroupDescription, GroupMember, route::missing_in_response};
use crate::{
    cluster::ConnectionKind, error::code, group::Coordinator, leaders::text,
    metadata::TopicPartition,
};

/// Defines a method that describes a group with ConsumerGroupDescribe or ShareGroupDescribe. The
/// two APIs have different message types with the same field names.
macro_rules! describe {
    ($method:ident, $request:ident, $kind:ident $(, $instance_id:ident)?) => {
        pub(super) async fn $method(
            &self,
            coordinator: &Coordinator,
            name: &str,
        ) -> Result<GroupDescription, AdminError> {
            let build = |_: i16| $request::default().with_group_ids(vec![GroupId(text(name))]);
            let error_of = |response: &<$request as ottla_wire::Request>::Response| {
                let first = response.groups.first();
                first.map_or(ErrorCode::None, |group| code(group.error_code))
            };
            let response = coordinator.call(ConnectionKind::Control, self.deadline(), build, error_of).await?;
            let group = response.groups.first().ok_or_else(|| missing_in_response(name))?;
            let members = group.members.iter().map(|member| {
                let assignment = member.assignment.topic_partitions.iter().flat_map(|topic| {
                    let indexes = topic.partitions.iter();
                    indexes.map(|index| TopicPartition::new(&*topic.topic_name.0, *index))
                });
                GroupMember {
                    member_id: member.member_id.to_string(),
                    instance_id: None$(.or(member.$instance_id.as_deref().map(str::to_owned)))?,
                    client_id: member.client_id.to_string(),
                    client_host: member.client_host.to_string(),
                    assignment: assignment.collect(),
                }
            });
            Ok(GroupDescription {
                kind: GroupType::$kind,
                state: Reported::from_name(&group.group_state),
                protocol_type: GroupType::$kind.to_string(),
                protocol: group.assignor_name.to_string(),
                members: members.collect(),
            })
        }
    };
}

impl Admin {
    describe!(
        describe_consumer_group,
        ConsumerGroupDescribeRequest,
        Consumer,
        instance_id
    );
    describe!(describe_share_group, ShareGroupDescribeRequest, Share);
}
