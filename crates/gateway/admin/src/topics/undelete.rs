//! ListDeletedTopics, CheckDeletedTopic, UndeleteTopic and PurgeTopic
//! (docs/internals/metadata.md#soft-deletion).

use tokio::time::Instant;
use uuid::Uuid;

use ottla_access::{Operation, Resource};
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, reject},
};
use ottla_metadata::{Command, Deletion, IntactLogs, SoftDeletedTopic};
use ottla_mirror::OWNER_PREFIX;
use ottla_types::{BrokerEpoch, BrokerId, PartitionIndex, TopicId};
use ottla_wire::{
    ErrorCode,
    messages::{
        CheckDeletedTopicRequest, CheckDeletedTopicResponse, ListDeletedTopicsRequest,
        ListDeletedTopicsResponse, PurgeTopicRequest, PurgeTopicResponse, UndeleteTopicRequest,
        UndeleteTopicResponse, list_deleted_topics_response::DeletedTopic,
    },
};

use crate::controller_call::{done, execute_one};

/// How long a request waits for a deletion that this broker has not seen yet.
const METADATA_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

pub(crate) async fn list(
    cx: &RequestContext,
    _: ListDeletedTopicsRequest,
) -> Result<ListDeletedTopicsResponse, Rejection> {
    let is_visible = |topic: &&SoftDeletedTopic| {
        let resource = Resource::topic(&topic.name);
        cx.allows(Operation::Describe, resource) || cx.allows_item(resource)
    };
    let row = |topic: &SoftDeletedTopic| {
        let deleted_at = topic.delay.deleted_at.0;
        DeletedTopic::default()
            .with_topic_id(topic.deletion.topic_id.uuid())
            .with_index(topic.deletion.index.cast_signed())
            .with_name(topic.name.clone().into())
            .with_partitions(topic.partitions.len().try_into().unwrap_or(i32::MAX))
            .with_deleted_at_ms(deleted_at)
            .with_purge_at_ms(deleted_at.saturating_add_unsigned(topic.delay.delay_ms))
    };
    let image = cx.image();
    let topics = image.soft_deleted_topics.values().map(AsRef::as_ref);
    Ok(ListDeletedTopicsResponse::default()
        .with_topics(topics.filter(is_visible).map(row).collect()))
}

/// Looks up and authorizes a soft-deleted topic. The client needs the API's per-item permission on
/// the topic, or that permission on the cluster plus DESCRIBE on the topic.
async fn authorize(
    cx: &RequestContext,
    topic_id: Uuid,
    index: i64,
    deadline: Instant,
) -> Result<Deletion, Rejection> {
    let index = index.cast_unsigned();
    let deadline = deadline.min(cx.broker().clock().instant() + METADATA_WAIT);
    cx.broker().wait_for_image(index, deadline).await;
    let image = cx.image();
    let deletion = TopicId::new(topic_id).map(|topic_id| Deletion { index, topic_id });
    let Some(topic) = deletion.and_then(|deletion| image.soft_deleted(deletion)) else {
        return reject(
            ErrorCode::UnknownTopicId,
            "the deleted topic was purged or is already undeleted",
        );
    };
    let resource = Resource::topic(&topic.name);
    if !(cx.allows_item(Resource::CLUSTER) && cx.allows(Operation::Describe, resource)) {
        cx.authorize_item(resource).map_err(denial)?;
    }
    // The ACLs of a mirrored topic may have been deleted with its mirror. Then
    // `allow.everyone.if.no.acl.found` would let anyone in, so require an explicit grant.
    let authorizer = cx.config().server.authorizer.as_ref();
    if topic.owner.starts_with(OWNER_PREFIX)
        && authorizer.is_some_and(|authorizer| authorizer.allow_if_no_acl)
    {
        cx.authorize_delegation().map_err(denial)?;
    }
    Ok(topic.deletion)
}

pub(crate) async fn check(
    cx: &RequestContext,
    request: CheckDeletedTopicRequest,
) -> Result<CheckDeletedTopicResponse, Rejection> {
    let deadline = cx.controller_deadline(request.timeout_ms);
    let deletion = authorize(cx, request.topic_id, request.index, deadline).await?;
    let Some(logs) = cx.broker().intact_logs(deletion, deadline).await else {
        return reject(
            ErrorCode::BrokerNotAvailable,
            "the broker cannot check its logs now",
        );
    };
    Ok(CheckDeletedTopicResponse::default()
        .with_broker_epoch(logs.broker_epoch.get())
        .with_partitions(logs.partitions.iter().map(|index| index.get()).collect()))
}

pub(crate) async fn undelete(
    cx: &RequestContext,
    request: UndeleteTopicRequest,
) -> Result<UndeleteTopicResponse, Rejection> {
    let deadline = cx.controller_deadline(request.timeout_ms);
    let deletion = authorize(cx, request.topic_id, request.index, deadline).await?;
    let image = cx.image();
    let topic = image.soft_deleted(deletion);
    let exists = |index: &_| topic.is_some_and(|topic| topic.partitions.contains_key(index));
    let checked = request.logs.into_iter().take(image.brokers.len());
    let logs = checked.map(|logs| IntactLogs {
        broker_id: BrokerId(logs.broker),
        broker_epoch: BrokerEpoch::saturating(logs.broker_epoch),
        partitions: logs
            .partitions
            .into_iter()
            .map(PartitionIndex)
            .filter(exists)
            .collect(),
    });
    let command = Command::UndeleteTopic(deletion, logs.collect());
    execute_one(cx, command, deadline, done).await?;
    Ok(UndeleteTopicResponse::default())
}

pub(crate) async fn purge(
    cx: &RequestContext,
    request: PurgeTopicRequest,
) -> Result<PurgeTopicResponse, Rejection> {
    let deadline = cx.controller_deadline(request.timeout_ms);
    let deletion = authorize(cx, request.topic_id, request.index, deadline).await?;
    execute_one(cx, Command::PurgeTopics(vec![deletion]), deadline, done).await?;
    Ok(PurgeTopicResponse::default())
}
