//! Describes a streams group (KIP-1071). A member's assignment is reported as the input partitions
//! of its active tasks.

use ottla_types::{GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{
        GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
        streams_group_describe_response::{DescribedGroup, Subtopology, TopologyDescriptionNode},
    },
};

use super::{Admin, AdminError, GroupDescription, GroupMember, route::missing_in_response};
use crate::{
    cluster::ConnectionKind, error::code, group::Coordinator, leaders::text,
    metadata::TopicPartition,
};

impl Admin {
    /// Returns the titles and nodes of an application's subtopologies and global stores (KIP-1331).
    /// The result is empty if no member has sent the topology's description, or if the caller may
    /// not describe one of the topology's topics.
    ///
    /// # Errors
    /// The request failed, or there is no such streams group.
    pub async fn describe_topology(
        &self,
        name: &str,
    ) -> Result<Vec<(String, Vec<TopologyDescriptionNode>)>, AdminError> {
        let coordinator = Coordinator::new(self.cluster.clone(), name);
        let group = self.streams_group(&coordinator, name, true).await?;
        let description = group.topology_description.unwrap_or_default();
        let own = description.subtopologies.into_iter();
        let own = own.map(|subtopology| {
            (
                format!("Subtopology {}", subtopology.subtopology_id),
                subtopology.nodes,
            )
        });
        let global = description.global_stores.into_iter();
        let global = global.map(|store| {
            (
                "Global store".to_owned(),
                vec![store.source, store.processor],
            )
        });
        Ok(own.chain(global).collect())
    }

    async fn streams_group(
        &self,
        coordinator: &Coordinator,
        name: &str,
        with_description: bool,
    ) -> Result<DescribedGroup, AdminError> {
        let build = |version: i16| {
            StreamsGroupDescribeRequest::default()
                .with_group_ids(vec![GroupId(text(name))])
                .with_include_topology_description(with_description && version >= 1)
        };
        let error_of = |response: &StreamsGroupDescribeResponse| {
            let first = response.groups.first();
            first.map_or(ErrorCode::None, |group| code(group.error_code))
        };
        let mut response = coordinator
            .call(ConnectionKind::Control, self.deadline(), build, error_of)
            .await?;
        response
            .groups
            .pop()
            .ok_or_else(|| missing_in_response(name))
    }

    pub(super) async fn describe_streams_group(
        &self,
        coordinator: &Coordinator,
        name: &str,
    ) -> Result<GroupDescription, AdminError> {
        let group = self.streams_group(coordinator, name, false).await?;
        let subtopologies = group
            .topology
            .and_then(|topology| topology.subtopologies)
            .unwrap_or_default();
        let topics = Vec::from_iter(subtopologies.iter().flat_map(inputs));
        let metadata = self.describe_topics(Some(&topics)).await?;
        let members = group.members.iter().map(|member| {
            let mut assignment = Vec::new();
            for tasks in &member.assignment.active_tasks {
                let sub = subtopologies
                    .iter()
                    .find(|sub| sub.subtopology_id == tasks.subtopology_id);
                for topic in sub.into_iter().flat_map(inputs) {
                    assignment.extend(
                        tasks
                            .partitions
                            .iter()
                            .map(|index| TopicPartition::new(topic, *index)),
                    );
                }
            }
            // Drop partitions that do not exist: an input topic can have fewer partitions than its
            // subtopology has tasks.
            assignment.retain(|partition| metadata.partition(partition).is_some());
            GroupMember {
                member_id: member.member_id.to_string(),
                instance_id: member.instance_id.as_deref().map(str::to_owned),
                client_id: member.client_id.to_string(),
                client_host: member.client_host.to_string(),
                assignment,
            }
        });
        Ok(GroupDescription {
            kind: GroupType::Streams,
            state: Reported::from_name(&group.group_state),
            protocol_type: "streams".to_owned(),
            protocol: group.assignor_name.unwrap_or_default().to_string(),
            members: members.collect(),
        })
    }
}

fn inputs(sub: &Subtopology) -> impl Iterator<Item = &str> {
    let internal = sub
        .repartition_source_topics
        .iter()
        .map(|topic| &topic.name);
    sub.source_topics
        .iter()
        .chain(internal)
        .map(|name| name.as_str())
}
