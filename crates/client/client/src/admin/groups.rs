//! Groups: listing, describing, deleting, and their offsets.

use std::collections::BTreeMap;

use futures::{FutureExt, future::try_join_all};

use ottla_types::{BrokerId, GroupState, GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
        GroupId, LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, OffsetDeleteRequest,
        OffsetDeleteResponse,
        leave_group_request::MemberIdentity,
        offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    },
};

use super::{Admin, AdminError, BrokerError, check_item, route::missing_in_response};
use crate::{
    cluster::ConnectionKind,
    error::{RequestError, code},
    group::{self, CommittedOffset, Committer, Coordinator, GroupError},
    leaders::{by_topic, text, wire_name},
    metadata::TopicPartition,
};

/// A group in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The protocol type: "consumer" for consumers, empty for a group that only stores offsets.
    pub protocol_type: String,
    /// The group state; an empty name from older brokers.
    pub state: Reported<GroupState>,
    /// The group type; an empty name from older brokers.
    pub kind: Reported<GroupType>,
}

/// A group's state and members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group type, which follows from the API that described the group.
    pub kind: GroupType,
    /// The group state.
    pub state: Reported<GroupState>,
    /// The protocol type, such as "consumer".
    pub protocol_type: String,
    /// The selected protocol, which for consumers is the assignor name.
    pub protocol: String,
    /// The group's members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id assigned by the coordinator.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub client_host: String,
    /// The assigned partitions; empty unless the member is a consumer.
    pub assignment: Vec<TopicPartition>,
}

/// Identifies a member to remove from its group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberToRemove {
    /// A member id.
    Member(String),
    /// The instance id of a static member (KIP-345).
    Instance(String),
}

impl Admin {
    /// Lists the groups of all brokers. If a broker leaves the cluster during the call, its groups
    /// may be missing.
    ///
    /// # Errors
    /// A live broker did not respond, or returned an error.
    pub async fn list_groups(&self) -> Result<BTreeMap<String, GroupListing>, AdminError> {
        let brokers = self.brokers(self.deadline()).await?;
        let calls = brokers.into_iter().map(|broker| async move {
            let build = |_version: i16| ListGroupsRequest::default();
            let listed = self.send_to_coordinators(broker, build, |response| response.error_code);
            match listed.await {
                Ok(response) => Ok(response.groups),
                // A retriable error is only returned here if the broker has left the cluster.
                Err(AdminError::Request(error)) if error.is_retriable() => Ok(Vec::new()),
                Err(error) => Err(error),
            }
        });
        let groups = try_join_all(calls)
            .await?
            .into_iter()
            .flatten()
            .map(|group| {
                let listing = GroupListing {
                    protocol_type: group.protocol_type.to_string(),
                    state: Reported::from_name(&group.group_state),
                    kind: Reported::from_name(&group.group_type),
                };
                (group.group_id.0.to_string(), listing)
            });
        Ok(groups.collect())
    }

    /// Describes a group of any type and its members.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn describe_group(&self, name: &str) -> Result<GroupDescription, AdminError> {
        let build =
            |_version: i16| DescribeGroupsRequest::default().with_groups(vec![GroupId(text(name))]);
        let error_of = |response: &DescribeGroupsResponse| {
            response
                .groups
                .first()
                .map_or(ErrorCode::None, |group| code(group.error_code))
        };
        let coordinator = self.coordinator(name);
        let result = coordinator
            .call(ConnectionKind::Control, self.deadline(), build, error_of)
            .await;
        let response = match result {
            Ok(response) => response,
            Err(error @ GroupError::Rejected(ErrorCode::GroupIdNotFound)) => {
                // DescribeGroups knows only classic groups, so try the API of each other group
                // type.
                let others = [
                    self.describe_consumer_group(&coordinator, name).boxed(),
                    self.describe_share_group(&coordinator, name).boxed(),
                    self.describe_streams_group(&coordinator, name).boxed(),
                ];
                for describe in others {
                    match describe.await {
                        Err(
                            AdminError::Request(RequestError::UnsupportedVersion { .. })
                            | AdminError::Rejected(BrokerError {
                                code: ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion,
                                ..
                            }),
                        ) => {}
                        described => return described,
                    }
                }
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        };
        let group = response
            .groups
            .into_iter()
            .next()
            .ok_or_else(|| missing_in_response(name))?;
        check_item(group.error_code, group.error_message.as_ref())?;
        let is_consumer = &*group.protocol_type == "consumer";
        let members = group.members.into_iter().map(|member| GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: if is_consumer {
                crate::consumer::decode_assignment(member.member_assignment).unwrap_or_default()
            } else {
                Vec::new()
            },
        });
        Ok(GroupDescription {
            kind: GroupType::Classic,
            state: Reported::from_name(&group.group_state),
            protocol_type: group.protocol_type.to_string(),
            protocol: group.protocol_data.to_string(),
            members: members.collect(),
        })
    }

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete_group(&self, name: &str) -> Result<(), AdminError> {
        let build = |_version: i16| {
            DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(name))])
        };
        let error_of = |response: &DeleteGroupsResponse| {
            response
                .results
                .first()
                .map_or(ErrorCode::None, |group| code(group.error_code))
        };
        let coordinator = self.coordinator(name);
        coordinator
            .call(ConnectionKind::Control, self.deadline(), build, error_of)
            .await?;
        Ok(())
    }

    /// Returns a group's committed offsets for `partitions`, or for all partitions if `None`.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn group_offsets(
        &self,
        name: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, AdminError> {
        Ok(group::committed(&self.coordinator(name), partitions, self.deadline()).await?)
    }

    /// Sets offsets of a group without members.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn alter_group_offsets(
        &self,
        name: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), BrokerError>>, AdminError> {
        let coordinator = self.coordinator(name);
        let results = group::commit(
            &coordinator,
            &Committer::non_member(),
            offsets,
            self.deadline(),
        )
        .await?;
        let rows = results.into_iter().map(|(partition, result)| {
            (
                partition,
                result.map_err(|code| BrokerError {
                    code,
                    message: None,
                }),
            )
        });
        Ok(rows.collect())
    }

    /// Deletes committed offsets. The group must not be subscribed to their topics.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn delete_group_offsets(
        &self,
        name: &str,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Result<(), BrokerError>>, AdminError> {
        let build = |_version: i16| {
            let topics = by_topic(partitions.iter().map(|partition| (partition.clone(), ())));
            let topics = topics.into_iter().map(|(topic, rows)| {
                let rows = rows.into_iter().map(|(index, ())| {
                    OffsetDeleteRequestPartition::default().with_partition_index(index)
                });
                OffsetDeleteRequestTopic::default()
                    .with_name(wire_name(&topic))
                    .with_partitions(rows.collect())
            });
            OffsetDeleteRequest::default()
                .with_group_id(GroupId(text(name)))
                .with_topics(topics.collect())
        };
        let error_of = |response: &OffsetDeleteResponse| code(response.error_code);
        let coordinator = self.coordinator(name);
        let response = coordinator
            .call(ConnectionKind::Control, self.deadline(), build, error_of)
            .await?;
        let mut results = BTreeMap::new();
        for topic in &response.topics {
            for row in &topic.partitions {
                let partition = TopicPartition::new(&*topic.name.0, row.partition_index);
                results.insert(partition, check_item(row.error_code, None));
            }
        }
        Ok(results)
    }

    /// Removes members from a group. They may rejoin.
    ///
    /// # Errors
    /// The entire request failed.
    pub async fn remove_members(
        &self,
        name: &str,
        members: &[MemberToRemove],
        reason: &str,
    ) -> Result<BTreeMap<MemberToRemove, Result<(), BrokerError>>, AdminError> {
        let build = |version: i16| {
            let rows = members.iter().map(|member| {
                let mut row = match member {
                    MemberToRemove::Member(id) => {
                        MemberIdentity::default().with_member_id(text(id))
                    }
                    MemberToRemove::Instance(id) => {
                        MemberIdentity::default().with_group_instance_id(Some(text(id)))
                    }
                };
                if version >= 5 {
                    row.reason = Some(text(reason));
                }
                row
            });
            LeaveGroupRequest::default()
                .with_group_id(GroupId(text(name)))
                .with_members(rows.collect())
        };
        let error_of = |response: &LeaveGroupResponse| code(response.error_code);
        let response = self
            .coordinator(name)
            .call(ConnectionKind::Control, self.deadline(), build, error_of)
            .await?;
        let rows = response.members.iter().map(|row| {
            let member = match &row.group_instance_id {
                Some(instance) => MemberToRemove::Instance(instance.to_string()),
                None => MemberToRemove::Member(row.member_id.to_string()),
            };
            (member, check_item(row.error_code, None))
        });
        Ok(rows.collect())
    }

    /// Returns the broker that coordinates a group, which need not exist.
    ///
    /// # Errors
    /// No coordinator is available in time.
    pub async fn group_coordinator(&self, name: &str) -> Result<BrokerId, AdminError> {
        Ok(self.coordinator(name).find(self.deadline()).await?)
    }

    pub(super) fn coordinator(&self, group: &str) -> Coordinator {
        Coordinator::new(self.cluster.clone(), group)
    }
}
