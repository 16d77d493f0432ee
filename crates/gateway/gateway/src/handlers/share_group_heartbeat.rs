//! ShareGroupHeartbeat: joins or leaves a share group and returns the member's partitions
//! (KIP-932).

use uuid::Uuid;

use ottla_coordinator_runtime::groups::{
    GroupType, JOIN_EPOCH, LEAVE_EPOCH, Subscription, TopicHeartbeat, Unit,
};
use ottla_wire::messages::{
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response,
    share_group_heartbeat_response::{Assignment, TopicPartitions},
};

use super::membership;
use crate::{context::RequestContext, translate::Rejection};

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
    let epoch = request.member_epoch;
    let topics = membership::subscribed(cx, request.subscribed_topic_names.as_deref())?;
    let (mut member, interval_ms) = membership::heartbeat(
        cx,
        GroupType::Share,
        &request.group_id,
        &request.member_id,
        epoch,
        request.rack_id.as_ref(),
    )?;
    let has_topics = topics.as_ref().is_some_and(|topics| !topics.is_empty());
    membership::reject_if([
        (epoch < LEAVE_EPOCH, "the member epoch is invalid"),
        (epoch == JOIN_EPOCH && !has_topics, "a join needs topics"),
    ])?;
    member.is_full = topics.is_some();
    let subscription = Subscription {
        topics,
        ..Subscription::default()
    };
    let record = cx.heartbeat_recorder(&member, false);
    let beat = TopicHeartbeat {
        member,
        subscription,
    };
    let result = cx.groups().call_as(&cx.peer.tenant, beat).await;
    record(result.as_ref().err());
    let assigned = result.map_err(membership::rejection)?;
    let row = |(source, partitions)| {
        TopicPartitions::default()
            .with_topic_id(Uuid::from_u128(source))
            .with_partitions(partitions)
    };
    let rows = assigned
        .units
        .map(|units| Unit::by_source(units).into_iter().map(row).collect());
    Ok(Response::default()
        .with_member_id(Some(request.member_id))
        .with_member_epoch(assigned.epoch)
        .with_heartbeat_interval_ms(if epoch == LEAVE_EPOCH { 0 } else { interval_ms })
        .with_assignment(rows.map(|rows| Assignment::default().with_topic_partitions(rows))))
}
