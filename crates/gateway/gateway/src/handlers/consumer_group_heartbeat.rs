//! ConsumerGroupHeartbeat: joins or leaves a consumer group and exchanges assignments (KIP-848).

use std::sync::Arc;

use uuid::Uuid;

use ottla_access::Resource;
use ottla_coordinator_runtime::groups::{
    Assignor, GroupError, GroupType, JOIN_EPOCH, Pattern, Role, STATIC_LEAVE_EPOCH, Subscription,
    TopicHeartbeat, Unit,
};
use ottla_wire::{
    ErrorCode,
    messages::{
        ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
        consumer_group_heartbeat_response::{Assignment, TopicPartitions},
    },
};

use super::membership;
use crate::{context::RequestContext, pattern, translate::Rejection};

/// Maximum number of partitions that a member may report as owned, to bound the request's memory.
const OWNED_MAX: usize = 200_000;

pub(super) async fn handle(cx: &RequestContext, request: Request) -> Response {
    serve(cx, request)
        .await
        .unwrap_or_else(|Rejection { code, message }| {
            Response::default()
                .with_error_code(code.code())
                .with_error_message(Some(message.into()))
        })
}

async fn serve(cx: &RequestContext, mut request: Request) -> Result<Response, Rejection> {
    if cx.version() == 0 && request.member_epoch == JOIN_EPOCH && request.member_id.is_empty() {
        // From version 1 on, the client generates its member id (KIP-1082).
        request.member_id = Uuid::new_v4().to_string().into();
    }
    cx.record_group(&request.group_id);
    let (mut beat, interval_ms) = parse(cx, &request)?;
    if let Some(regex) = &request.subscribed_topic_regex
        && request.member_epoch >= JOIN_EPOCH
    {
        beat.subscription.pattern = Some(resolve(cx, regex.to_string()).await?);
    }
    let has_subscription =
        beat.subscription.topics.is_some() || beat.subscription.pattern.is_some();
    let record = cx.heartbeat_recorder(&beat.member, has_subscription);
    let mut result = cx.groups().call_as(&cx.peer.tenant, beat).await;
    if let Err(GroupError::StalePattern(regex)) = result {
        let (mut beat, _) = parse(cx, &request)?;
        beat.subscription.pattern = Some(resolve(cx, regex).await?);
        result = cx.groups().call_as(&cx.peer.tenant, beat).await;
    }
    record(result.as_ref().err());
    let assigned = result.map_err(membership::rejection)?;
    let assignment = assigned.units.map(|units| {
        let rows = Unit::by_source(units)
            .into_iter()
            .map(|(source, partitions)| {
                TopicPartitions::default()
                    .with_topic_id(Uuid::from_u128(source))
                    .with_partitions(partitions)
            });
        Assignment::default().with_topic_partitions(rows.collect())
    });
    Ok(Response::default()
        .with_member_id(Some(request.member_id))
        .with_member_epoch(assigned.epoch)
        .with_heartbeat_interval_ms(if assigned.epoch < 0 { 0 } else { interval_ms })
        .with_assignment(assignment))
}

/// Validates and converts the request, except for its subscription pattern, which the caller
/// resolves. Also returns the heartbeat interval in milliseconds.
fn parse(cx: &RequestContext, request: &Request) -> Result<(TopicHeartbeat, i32), Rejection> {
    let epoch = request.member_epoch;
    let instance = request.instance_id.as_deref();
    let owned = request.topic_partitions.as_ref();
    let topics = membership::subscribed(cx, request.subscribed_topic_names.as_deref())?;
    let (mut member, interval_ms) = membership::heartbeat(
        cx,
        GroupType::Consumer,
        &request.group_id,
        &request.member_id,
        epoch,
        request.rack_id.as_ref(),
    )?;
    member.instance_id = instance.map(str::to_owned);
    member.rebalance_timeout_ms = request.rebalance_timeout_ms.try_into().ok();
    member.is_full = member.rebalance_timeout_ms.is_some()
        && owned.is_some()
        && (topics.is_some() || request.subscribed_topic_regex.is_some());
    let owned_count: usize = owned
        .into_iter()
        .flatten()
        .map(|topic| topic.partitions.len())
        .sum();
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
            epoch == JOIN_EPOCH && (!member.is_full || owned_count > 0),
            "a join needs a subscription, a rebalance timeout and an empty partition list",
        ),
        (owned_count > OWNED_MAX, "too many owned partitions"),
    ])?;
    member.owned = owned.map(|topics| {
        let units = topics.iter().flat_map(|topic| {
            let role = Role::Active;
            let source = topic.topic_id.as_u128();
            topic.partitions.iter().map(move |&partition| Unit {
                role,
                source,
                partition,
            })
        });
        units.collect()
    });
    let assignor = request
        .server_assignor
        .as_deref()
        .map(|name| assignor(cx, name))
        .transpose()?;
    let subscription = Subscription {
        topics,
        pattern: None,
        assignor,
    };
    Ok((
        TopicHeartbeat {
            member,
            subscription,
        },
        interval_ms,
    ))
}

fn assignor(cx: &RequestContext, name: &str) -> Result<Assignor, Rejection> {
    let enabled = &cx.config().server.groups.consumer_assignors;
    Assignor::parse_list(enabled)
        .find(|assignor| assignor.as_str() == name)
        .ok_or_else(|| {
            Rejection::new(
                ErrorCode::UnsupportedAssignor,
                format!("the supported assignors are {enabled}"),
            )
        })
}

/// Finds the topics that match a regular expression and that this client may describe.
async fn resolve(cx: &RequestContext, regex: String) -> Result<Pattern, Rejection> {
    if regex.is_empty() {
        return Ok(Pattern::default());
    }
    let image = cx.image();
    let topics = Vec::from_iter(image.topics.values().cloned());
    let client = cx.clone();
    let visible = topics
        .into_iter()
        .filter(move |topic| client.allows_item(Resource::topic(&topic.name)));
    let topics = pattern::matching(cx, regex.clone(), visible, |topic| &topic.name).await;
    let topics = topics
        .map_err(|code| Rejection::new(code, "the pattern is not valid RE2, or too complex"))?;
    let names = topics.iter().map(|topic| &topic.name);
    Ok(Pattern {
        regex,
        matches: Arc::new(names.cloned().collect()),
        metadata_index: image.index,
    })
}
