//! Groups: listing, deleting, and their offsets.

use std::collections::BTreeMap;

use futures::future::try_join_all;

use ottla_types::{BrokerId, GroupState, GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteGroupsRequest, DeleteGroupsResponse, GroupId, LeaveGroupRequest, LeaveGroupResponse,
        ListGroupsRequest, OffsetDeleteRequest, OffsetDeleteResponse,
        leave_group_request::MemberIdentity,
        offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    },
};

use super::{Admin, AdminError, BrokerError, check_item, route::missing_in_response};
use crate::{
    cluster::ConnectionKind,
    error::{check, code},
    group::{
        self, CommittedOffset, Committer, Coordinator, FetchOffsets, GroupQuery, query_coordinators,
    },
    leaders::{by_topic, text, wire_name},
    metadata::TopicPartition,
};

/// A result for each of the groups that were named, by group id.
pub type GroupResults<T> = BTreeMap<String, Result<T, AdminError>>;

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

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete_group(&self, name: &str) -> Result<(), AdminError> {
        only(self.delete_groups(&[name]).await, name)
    }

    /// Like [`Admin::delete_group`] for each of `names`, with a few requests for all.
    pub async fn delete_groups(&self, names: &[&str]) -> GroupResults<()> {
        self.query_groups(names, &Delete).await
    }

    /// Returns all committed offsets of each of `names`, with a few requests for all.
    pub async fn offsets_of_groups(
        &self,
        names: &[&str],
    ) -> GroupResults<BTreeMap<TopicPartition, CommittedOffset>> {
        self.query_groups(names, &FetchOffsets(None)).await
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

    pub(super) async fn query_groups<Q: GroupQuery>(
        &self,
        names: &[&str],
        query: &Q,
    ) -> GroupResults<Q::Output> {
        let results = query_coordinators(&self.cluster, names, query, self.deadline()).await;
        let results = results.into_iter();
        results
            .map(|(name, result)| (name, result.map_err(Into::into)))
            .collect()
    }
}

/// Returns the result of the only group that was asked for.
pub(super) fn only<T>(mut results: GroupResults<T>, name: &str) -> Result<T, AdminError> {
    results
        .remove(name)
        .ok_or_else(|| missing_in_response(name))?
}

pub(super) fn group_ids(names: &[&str]) -> Vec<GroupId> {
    names.iter().map(|name| GroupId(text(name))).collect()
}

struct Delete;

impl GroupQuery for Delete {
    type Request = DeleteGroupsRequest;
    type Output = ();

    fn build(&self, groups: &[&str], _version: i16) -> DeleteGroupsRequest {
        DeleteGroupsRequest::default().with_groups_names(group_ids(groups))
    }

    fn read(
        response: DeleteGroupsResponse,
        _groups: &[&str],
    ) -> Vec<(String, Result<(), ErrorCode>)> {
        let rows = response.results.iter();
        Vec::from_iter(rows.map(|row| (row.group_id.0.to_string(), check(row.error_code))))
    }
}
