//! Describes KIP-848 consumer groups with ConsumerGroupDescribe, using the same result types as
//! classic groups.

use ottla_wire::{
    ErrorCode,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId,
        consumer_group_describe_response::Member,
    },
};

use super::{
    Admin, AdminError, GroupDescription, GroupMember, check_item, route::missing_in_response,
};
use crate::{
    cluster::Lane, error::code, group::Coordinator, leaders::text, metadata::TopicPartition,
};

impl Admin {
    /// Describes a KIP-848 consumer group.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub(super) async fn describe_consumer_group(
        &self,
        coordinator: &Coordinator,
        name: &str,
    ) -> Result<GroupDescription, AdminError> {
        let build = |_version: i16| {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(name))])
        };
        let error_of = |response: &ConsumerGroupDescribeResponse| {
            let first = response.groups.first();
            first.map_or(ErrorCode::None, |group| code(group.error_code))
        };
        let response = coordinator
            .call(Lane::Control, self.deadline(), build, error_of)
            .await?;
        let group = response
            .groups
            .into_iter()
            .next()
            .ok_or_else(|| missing_in_response(name))?;
        check_item(group.error_code, group.error_message.as_ref())?;
        Ok(GroupDescription {
            state: group.group_state.to_string(),
            protocol_type: "consumer".to_owned(),
            protocol: group.assignor_name.to_string(),
            members: group.members.iter().map(member).collect(),
        })
    }
}

fn member(member: &Member) -> GroupMember {
    let topics = &member.assignment.topic_partitions;
    let assignment = topics.iter().flat_map(|topic| {
        let to_partition = |index: &i32| TopicPartition::new(&*topic.topic_name.0, *index);
        topic.partitions.iter().map(to_partition)
    });
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        assignment: assignment.collect(),
    }
}
