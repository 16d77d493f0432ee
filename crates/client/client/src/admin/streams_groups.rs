//! Describes a streams group (KIP-1071). A member's assignment is reported as the input partitions
//! of its active tasks.

use ottla_types::{GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{
        StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
        streams_group_describe_response::{DescribedGroup, Subtopology, TopologyDescriptionNode},
    },
};

use super::{
    Admin, AdminError,
    groups::{GroupDescription, GroupMember, GroupResults, group_ids, only},
};
use crate::{error::check, group::GroupQuery, metadata::TopicPartition};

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
        let group = only(
            self.query_groups(&[name], &Describe::WithTopology).await,
            name,
        )?;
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

    pub(super) async fn describe_streams_groups(
        &self,
        names: &[&str],
    ) -> GroupResults<GroupDescription> {
        let mut results = GroupResults::new();
        for (name, group) in self.query_groups(names, &Describe::Members).await {
            let described = async { self.with_partitions(group?).await };
            results.insert(name, described.await);
        }
        results
    }

    async fn with_partitions(&self, group: DescribedGroup) -> Result<GroupDescription, AdminError> {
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

#[derive(PartialEq, Eq)]
enum Describe {
    Members,
    WithTopology,
}

impl GroupQuery for Describe {
    type Request = StreamsGroupDescribeRequest;
    type Output = DescribedGroup;

    fn build(&self, groups: &[&str], version: i16) -> StreamsGroupDescribeRequest {
        StreamsGroupDescribeRequest::default()
            .with_group_ids(group_ids(groups))
            .with_include_topology_description(*self == Describe::WithTopology && version >= 1)
    }

    fn read(
        response: StreamsGroupDescribeResponse,
        _groups: &[&str],
    ) -> Vec<(String, Result<DescribedGroup, ErrorCode>)> {
        let groups = response.groups.into_iter();
        Vec::from_iter(groups.map(|group| {
            (
                group.group_id.0.to_string(),
                check(group.error_code).map(|()| group),
            )
        }))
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
