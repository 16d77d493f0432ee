//! StreamsGroupHeartbeat: joins or leaves a streams group, exchanges tasks and creates the
//! topology's internal topics (KIP-1071).

mod topology;

use std::sync::Arc;

use ottla_coordinator_runtime::groups::{
    GroupType, JOIN_EPOCH, Role, STATIC_LEAVE_EPOCH, StreamsHeartbeat,
    streams::{Endpoint, Status, StreamsAssigned, StreamsRequest, TopicPartitions},
};
use ottla_wire::{
    ErrorCode,
    messages::{
        CreateTopicsRequest, StreamsGroupHeartbeatRequest as Request,
        StreamsGroupHeartbeatResponse as Response, TopicName,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        streams_group_heartbeat_response as wire,
    },
};

use super::membership;
use crate::{
    context::RequestContext,
    translate::{Rejection, config_layers::group_settings},
};

/// Maximum number of tasks that a member may report, to bound the request's memory.
const TASKS_MAX: usize = 100_000;
/// How long a heartbeat waits for the creation of internal topics. The next heartbeat tries again.
const CREATE_TIMEOUT_MS: i32 = 2_000;
/// The status of a member that lacks one of `streams.rack.aware.assignment.tags`.
const MISSING_CLIENT_TAGS: i8 = 6;

pub(super) async fn handle(cx: &RequestContext, request: Request) -> Response {
    serve(cx, request)
        .await
        .unwrap_or_else(|Rejection { code, message }| {
            Response::default()
                .with_error_code(code.code())
                .with_error_message(Some(message.into()))
        })
}

async fn serve(cx: &RequestContext, request: Request) -> Result<Response, Rejection> {
    cx.record_group(&request.group_id);
    let (beat, interval_ms) = parse(cx, &request)?;
    let record = cx.heartbeat_recorder(&beat.member, false);
    let result = cx.groups().call_as(&cx.peer.tenant, beat).await;
    record(result.as_ref().err());
    let reply = result.map_err(membership::rejection)?;
    let response = Response::default()
        .with_member_id(request.member_id)
        .with_member_epoch(reply.assigned.epoch);
    if request.member_epoch < JOIN_EPOCH {
        return Ok(response);
    }
    let mut statuses = Vec::new();
    for status in &reply.statuses {
        let mut detail = status.to_string();
        if let Status::MissingInternalTopics(names) = status {
            detail.extend(create_internal_topics(cx, &reply, names).await);
        }
        statuses.push(
            wire::Status::default()
                .with_status_code(status_code(status))
                .with_status_detail(detail.into()),
        );
    }
    let image = cx.image();
    let configs = group_settings(&image, &cx.config().server, &request.group_id);
    let tags = configs.list("streams.rack.aware.assignment.tags");
    let missing = Vec::from_iter(tags.filter(|tag| !reply.client_tags.contains_key(*tag)));
    if !missing.is_empty() && cx.version() >= 1 {
        let detail = format!(
            "set client.tag.NAME for these names: {}",
            missing.join(", ")
        );
        let status = wire::Status::default().with_status_code(MISSING_CLIENT_TAGS);
        statuses.push(status.with_status_detail(detail.into()));
    }
    let offset_interval_ms = configs.number("streams.task.offset.interval.ms");
    let units = reply.assigned.units.as_ref();
    let tasks = |role| {
        let rows = reply.topology.tasks(units?, role).map(|(sub, partitions)| {
            wire::TaskIds::default()
                .with_subtopology_id(sub.id.clone().into())
                .with_partitions(partitions)
        });
        Some(rows.collect())
    };
    let endpoints = &reply.endpoints;
    let is_outdated = request.endpoint_information_epoch != endpoints.epoch;
    Ok(response
        .with_heartbeat_interval_ms(interval_ms)
        .with_task_offset_interval_ms(offset_interval_ms.try_into().unwrap_or(i32::MAX))
        .with_acceptable_recovery_lag(
            configs
                .number("streams.acceptable.recovery.lag")
                .cast_signed(),
        )
        .with_topology_description_required(reply.needs_description)
        .with_status(Some(statuses))
        .with_active_tasks(tasks(Role::Active))
        .with_standby_tasks(tasks(Role::Standby))
        .with_warmup_tasks(units.map(|_| Vec::new()))
        .with_endpoint_information_epoch(endpoints.epoch)
        .with_partitions_by_user_endpoint(
            is_outdated.then(|| endpoints.partitions.iter().map(endpoint_row).collect()),
        ))
}

/// Validates and converts the request. Also returns the heartbeat interval in milliseconds.
fn parse(cx: &RequestContext, request: &Request) -> Result<(StreamsHeartbeat, i32), Rejection> {
    let topology = request
        .topology
        .as_ref()
        .map(|sent| topology::parse(cx, sent))
        .transpose()?;
    let (mut member, interval_ms) = membership::heartbeat(
        cx,
        GroupType::Streams,
        &request.group_id,
        &request.member_id,
        request.member_epoch,
        request.rack_id.as_ref(),
    )?;
    validate(request)?;
    member.instance_id = request.instance_id.as_deref().map(str::to_owned);
    member.process_id = Some(
        request
            .process_id
            .as_deref()
            .unwrap_or(&request.member_id)
            .into(),
    );
    member.rebalance_timeout_ms = request.rebalance_timeout_ms.try_into().ok();
    let tasks = [
        (Role::Active, &request.active_tasks),
        (Role::Standby, &request.standby_tasks),
    ];
    let tasks = tasks.into_iter().flat_map(|(role, rows)| {
        rows.iter()
            .flatten()
            .map(move |row| (role, row.subtopology_id.to_string(), row.partitions.clone()))
    });
    let image = cx.image();
    let configs = group_settings(&image, &cx.config().server, &request.group_id);
    let request = StreamsRequest {
        topology: topology.map(Arc::new),
        tasks: request.active_tasks.is_some().then(|| tasks.collect()),
        endpoint: request.user_endpoint.as_ref().map(|sent| Endpoint {
            host: sent.host.to_string(),
            port: sent.port,
        }),
        client_tags: request
            .client_tags
            .as_deref()
            .map(topology::key_values)
            .map(Arc::new),
        shutdown: request.shutdown_application,
        standby_replicas: configs
            .number("streams.num.standby.replicas")
            .try_into()
            .unwrap_or(0),
        initial_delay_ms: configs.number("streams.initial.rebalance.delay.ms"),
        can_describe: cx.version() >= 1,
    };
    Ok((StreamsHeartbeat { member, request }, interval_ms))
}

fn validate(request: &Request) -> Result<(), Rejection> {
    let epoch = request.member_epoch;
    let instance = request.instance_id.as_deref();
    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let counts = lists.map(|rows| {
        rows.as_ref()
            .map(|rows| rows.iter().map(|row| row.partitions.len()).sum::<usize>())
    });
    let is_complete = request.rebalance_timeout_ms >= 0 && counts == [Some(0); 3];
    membership::reject_if([
        (epoch < STATIC_LEAVE_EPOCH, "the member epoch is invalid"),
        (
            epoch == STATIC_LEAVE_EPOCH && instance.is_none(),
            "only a static member can leave temporarily",
        ),
        (
            instance.is_some_and(|id| id.trim().is_empty()),
            "the instance id is empty",
        ),
        (
            epoch == JOIN_EPOCH && !is_complete,
            "a join needs a rebalance timeout and empty task lists",
        ),
        (
            (epoch == JOIN_EPOCH) != request.topology.is_some(),
            "a join, and only a join, needs the topology",
        ),
        (
            counts.contains(&None) && counts != [None; 3],
            "the three task lists must be sent together",
        ),
        (
            counts.iter().flatten().sum::<usize>() > TASKS_MAX,
            "too many tasks",
        ),
        (counts[2] > Some(0), "no warm-up task was assigned"),
    ])
}

/// Creates a topology's internal topics with the client's permissions and quota. If a creation
/// fails, returns text to append to the member's status detail.
async fn create_internal_topics(
    cx: &RequestContext,
    reply: &StreamsAssigned,
    names: &[String],
) -> Option<String> {
    let internal = reply.topology.internal_topics();
    let topics = names.iter().filter_map(|name| {
        let topic = internal.get(name)?;
        let configs = topic.configs.clone().into_iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(key.into())
                .with_value(Some(value.into()))
        });
        let row = CreatableTopic::default()
            .with_name(TopicName(name.clone().into()))
            .with_num_partitions(*reply.layout.partitions.get(name)?)
            .with_replication_factor(match topic.replication_factor {
                0 => -1,
                factor => factor,
            });
        Some(row.with_configs(configs.collect()))
    });
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(CREATE_TIMEOUT_MS);
    let mut rows = cx
        .shared
        .admin
        .create_topics(cx, request)
        .await
        .topics
        .into_iter();
    // TOPIC_ALREADY_EXISTS is no failure: the heartbeats of several members race to create the same
    // topics.
    let failed =
        rows.find(|row| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&row.error_code))?;
    Some(format!(
        "; cannot create {}: {}",
        failed.name.0,
        failed.error_message.unwrap_or_default()
    ))
}

fn status_code(status: &Status) -> i8 {
    match status {
        Status::MissingSourceTopics(_) => 1,
        Status::IncorrectlyPartitioned(_) => 2,
        Status::MissingInternalTopics(_) => 3,
        Status::Shutdown => 4,
        Status::AssignmentDelayed => 5,
    }
}

fn endpoint_row(
    (endpoint, partitions): &(Endpoint, [TopicPartitions; 2]),
) -> wire::EndpointToPartitions {
    let [active, standby] = partitions.clone().map(|topics| {
        Vec::from_iter(topics.into_iter().map(|(name, partitions)| {
            wire::TopicPartition::default()
                .with_topic(TopicName(name.into()))
                .with_partitions(partitions)
        }))
    });
    let address = wire::Endpoint::default()
        .with_host(endpoint.host.clone().into())
        .with_port(endpoint.port);
    wire::EndpointToPartitions::default()
        .with_user_endpoint(address)
        .with_active_partitions(active)
        .with_standby_partitions(standby)
}
