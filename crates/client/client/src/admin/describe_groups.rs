//! Describes groups of every type, with the same result types.

use futures::future::BoxFuture;

use ottla_types::{GroupType, Reported};
use ottla_wire::{
    ErrorCode,
    messages::{
        ConsumerGroupDescribeRequest, DescribeGroupsRequest, DescribeGroupsResponse,
        ShareGroupDescribeRequest,
    },
};

use super::{
    Admin, AdminError,
    groups::{GroupDescription, GroupMember, GroupResults, group_ids, only},
};
use crate::{
    error::{RequestError, check},
    group::GroupQuery,
    metadata::TopicPartition,
};

impl Admin {
    /// Describes a group of any type and its members.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn describe_group(&self, name: &str) -> Result<GroupDescription, AdminError> {
        only(self.describe_groups(&[name]).await, name)
    }

    /// Like [`Admin::describe_group`] for each of `names`, with a few requests for all.
    pub fn describe_groups<'a>(
        &'a self,
        names: &'a [&'a str],
    ) -> BoxFuture<'a, GroupResults<GroupDescription>> {
        Box::pin(async move {
            // DescribeGroups knows only classic groups, so try the API of each other group type.
            let mut all = self.query_groups(names, &DescribeClassic).await;
            let found = self.query_groups(&not_found(&all), &DescribeConsumer).await;
            add_found(&mut all, found);
            let found = self.query_groups(&not_found(&all), &DescribeShare).await;
            add_found(&mut all, found);
            let found = self.describe_streams_groups(&not_found(&all)).await;
            add_found(&mut all, found);
            all
        })
    }
}

fn not_found(results: &GroupResults<GroupDescription>) -> Vec<&str> {
    let missing = results.iter().filter(|(_, result)| {
        matches!(result, Err(AdminError::Rejected(error)) if error.code == ErrorCode::GroupIdNotFound)
    });
    missing.map(|(name, _)| name.as_str()).collect()
}

/// Adds the results of another group type's API, unless the broker does not have that API.
fn add_found(all: &mut GroupResults<GroupDescription>, found: GroupResults<GroupDescription>) {
    all.extend(found.into_iter().filter(|(_, result)| match result {
        Err(AdminError::Request(RequestError::UnsupportedVersion { .. })) => false,
        Err(AdminError::Rejected(error)) => error.code != ErrorCode::UnsupportedVersion,
        _ => true,
    }));
}

struct DescribeClassic;

impl GroupQuery for DescribeClassic {
    type Request = DescribeGroupsRequest;
    type Output = GroupDescription;

    fn build(&self, groups: &[&str], _version: i16) -> DescribeGroupsRequest {
        DescribeGroupsRequest::default().with_groups(group_ids(groups))
    }

    fn read(
        response: DescribeGroupsResponse,
        _groups: &[&str],
    ) -> Vec<(String, Result<GroupDescription, ErrorCode>)> {
        Vec::from_iter(response.groups.into_iter().map(|group| {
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
            let described = check(group.error_code).map(|()| GroupDescription {
                kind: GroupType::Classic,
                state: Reported::from_name(&group.group_state),
                protocol_type: group.protocol_type.to_string(),
                protocol: group.protocol_data.to_string(),
                members: members.collect(),
            });
            (group.group_id.0.to_string(), described)
        }))
    }
}

/// Defines a query with ConsumerGroupDescribe (KIP-848) or ShareGroupDescribe (KIP-932). The two
/// APIs have different message types with the same field names.
macro_rules! describe {
    ($query:ident, $request:ident, $kind:ident $(, $instance_id:ident)?) => {
        struct $query;

        impl GroupQuery for $query {
            type Request = $request;
            type Output = GroupDescription;

            fn build(&self, groups: &[&str], _version: i16) -> $request {
                $request::default().with_group_ids(group_ids(groups))
            }

            fn read(
                response: <$request as ottla_wire::Request>::Response,
                _groups: &[&str],
            ) -> Vec<(String, Result<GroupDescription, ErrorCode>)> {
                Vec::from_iter(response.groups.iter().map(|group| {
                    let members = group.members.iter().map(|member| {
                        let topics = member.assignment.topic_partitions.iter();
                        let assignment = topics.flat_map(|topic| {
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
                    let described = check(group.error_code).map(|()| GroupDescription {
                        kind: GroupType::$kind,
                        state: Reported::from_name(&group.group_state),
                        protocol_type: GroupType::$kind.to_string(),
                        protocol: group.assignor_name.to_string(),
                        members: members.collect(),
                    });
                    (group.group_id.0.to_string(), described)
                }))
            }
        }
    };
}

describe!(
    DescribeConsumer,
    ConsumerGroupDescribeRequest,
    Consumer,
    instance_id
);
describe!(DescribeShare, ShareGroupDescribeRequest, Share);
