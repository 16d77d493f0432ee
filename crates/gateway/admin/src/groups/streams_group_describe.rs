//! StreamsGroupDescribe: returns the topology, members and tasks of streams groups (KIP-1071).

use std::collections::BTreeMap;

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{
    GroupType, Member, Membership, Role, Units,
    streams::{InternalTopic, Topology},
};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial},
};
use ottla_metadata::Image;
use ottla_wire::messages::{
    StreamsGroupDescribeRequest as Request, StreamsGroupDescribeResponse as Response, TopicName,
    streams_group_describe_response::{self as wire, DescribedGroup},
};

use super::{membership, topology_description};

// The values of TopologyDescriptionStatus.
const NOT_STORED: i8 = 1;
const FAILED: i8 = 2;
const AVAILABLE: i8 = 3;

pub(crate) async fn handle(cx: &RequestContext, request: Request) -> Response {
    let groups = membership::describe(cx, GroupType::Streams, request.group_ids).await;
    let rows = groups.into_iter().map(|(group_id, group)| {
        let operations = cx.authorized_operations(
            request.include_authorized_operations,
            Resource::group(&group_id),
        );
        let row = group.and_then(|group| {
            if request.include_topology_description {
                group_row(cx, &group).map(|row| with_description(cx, row, &group))
            } else {
                group_row(cx, &group)
            }
        });
        let row = match row {
            Ok(row) => row.with_authorized_operations(operations),
            Err(Rejection { code, message }) => DescribedGroup::default()
                .with_error_code(code.code())
                .with_error_message(Some(message.into())),
        };
        row.with_group_id(group_id)
    });
    Response::default().with_groups(rows.collect())
}

fn group_row(cx: &RequestContext, group: &Membership) -> Result<DescribedGroup, Rejection> {
    let header = group.header();
    for name in header.topology.topics() {
        cx.authorize_item(Resource::topic(name)).map_err(denial)?;
    }
    let members = group.members().iter().map(|(member_id, member)| {
        member_row(member, &header.topology).with_member_id(member_id.clone().into())
    });
    Ok(DescribedGroup::default()
        .with_group_state(group.state().name().into())
        .with_group_epoch(header.epoch)
        .with_assignment_epoch(header.target_epoch)
        .with_topology(Some(topology_row(&cx.image(), &header.topology)))
        .with_assignor_name(Some("sticky".into()))
        .with_members(members.collect()))
}

fn with_description(
    cx: &RequestContext,
    row: DescribedGroup,
    group: &Membership,
) -> DescribedGroup {
    let Some(description) = group.description() else {
        return row.with_topology_description_status(NOT_STORED);
    };
    // Authorize the description's topics too: unlike the topology, it also names the output topics.
    let mut topics = description
        .nodes()
        .flat_map(|node| node.source_topics.iter().chain(&node.sink_topic));
    if !topics.all(|name| cx.allows_item(Resource::topic(name))) {
        return row.with_topology_description_status(FAILED);
    }
    row.with_topology_description_status(AVAILABLE)
        .with_topology_description(Some(topology_description::describe(description)))
}

fn topology_row(image: &Image, topology: &Topology) -> wire::Topology {
    let layout = topology.layout(&|name| {
        let count = image.topic(name).map_or(0, |topic| topic.partitions.len());
        count.try_into().unwrap_or(i32::MAX)
    });
    let topic_row = |(name, topic): (&String, &InternalTopic)| {
        let partitions = layout.partitions.get(name).copied().or(topic.partitions);
        wire::TopicInfo::default()
            .with_name(TopicName(name.clone().into()))
            .with_partitions(partitions.unwrap_or(0))
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(key_values(&topic.configs))
    };
    let rows = topology.subtopologies.iter().map(|sub| {
        wire::Subtopology::default()
            .with_subtopology_id(sub.id.clone().into())
            .with_source_topics(membership::topic_names(&sub.sources))
            .with_repartition_sink_topics(membership::topic_names(&sub.repartition_sinks))
            .with_state_changelog_topics(sub.changelogs.iter().map(topic_row).collect())
            .with_repartition_source_topics(sub.repartition_sources.iter().map(topic_row).collect())
    });
    wire::Topology::default()
        .with_epoch(topology.epoch)
        .with_subtopologies(Some(rows.collect()))
}

fn member_row(member: &Member, topology: &Topology) -> wire::Member {
    let profile = member.profile.clone();
    let endpoint = profile.endpoint.map(|endpoint| {
        wire::Endpoint::default()
            .with_host(endpoint.host.into())
            .with_port(endpoint.port)
    });
    wire::Member::default()
        .with_member_epoch(member.epoch())
        .with_instance_id(profile.instance_id.map(Into::into))
        .with_rack_id(profile.rack_id.map(Into::into))
        .with_client_id(profile.client_id.into())
        .with_client_host(profile.client_host.into())
        .with_topology_epoch(topology.epoch)
        .with_process_id(profile.process_id.unwrap_or_default().to_string().into())
        .with_user_endpoint(endpoint)
        .with_client_tags(key_values(&profile.client_tags))
        .with_assignment(assignment(&member.assigned().collect(), topology))
        .with_target_assignment(assignment(&member.target, topology))
}

fn assignment(units: &Units, topology: &Topology) -> wire::Assignment {
    let [active, standby] = [Role::Active, Role::Standby].map(|role| {
        Vec::from_iter(topology.tasks(units, role).map(|(sub, partitions)| {
            wire::TaskIds::default()
                .with_subtopology_id(sub.id.clone().into())
                .with_partitions(partitions)
        }))
    });
    wire::Assignment::default()
        .with_active_tasks(active)
        .with_standby_tasks(standby)
}

fn key_values(map: &BTreeMap<String, String>) -> Vec<wire::KeyValue> {
    let pairs = map.clone().into_iter();
    pairs
        .map(|(key, value)| {
            wire::KeyValue::default()
                .with_key(key.into())
                .with_value(value.into())
        })
        .collect()
}
