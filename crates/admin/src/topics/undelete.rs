//! Lists, undeletes and purges deleted topics: see [`ottla_wire::undelete`].

use tokio::time::Instant;

use ottla_access::{Operation, Resource};
use ottla_gateway::RequestContext;
use ottla_metadata::{Command, Deletion, IntactLogs, Outcome, RetainedTopic};
use ottla_translate::{Rejection, denial, reject};
use ottla_types::{BrokerEpoch, BrokerId, PartitionIndex, TopicId};
use ottla_wire::{
    ErrorCode,
    strays::TaggedFields,
    undelete::{CheckedLogs, DeletedTopic, DeletionId, Request, decode, encode},
};

use crate::controller_call::execute_one;

/// How long a request waits for a deletion that this broker has not seen yet.
const METADATA_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Serves the tagged field of a CreateTopics request, and returns that of the response.
pub(crate) async fn handle(
    cx: &RequestContext,
    fields: &TaggedFields,
    deadline: Instant,
) -> TaggedFields {
    fn wire<T>(result: Result<T, Rejection>) -> Result<T, (i16, String)> {
        result.map_err(|(code, message)| (code.code(), message))
    }
    match decode(fields) {
        None => TaggedFields::new(),
        Some(Err(reason)) => encode(&wire::<()>(reject(ErrorCode::InvalidRequest, reason))),
        Some(Ok(Request::List)) => encode(&wire(Ok(list(cx)))),
        Some(Ok(Request::Check(id))) => encode(&wire(check(cx, id, deadline).await)),
        Some(Ok(Request::Undelete(id, logs))) => {
            encode(&wire(undelete(cx, id, logs, deadline).await))
        }
        Some(Ok(Request::Purge(id))) => encode(&wire(purge(cx, id, deadline).await)),
    }
}

fn list(cx: &RequestContext) -> Vec<DeletedTopic> {
    let image = cx.image();
    let is_visible = |topic: &&RetainedTopic| {
        let resource = Resource::topic(&topic.name);
        cx.allows(Operation::Describe, resource) || cx.allows_item(resource)
    };
    let topics = image
        .retained_topics
        .values()
        .map(AsRef::as_ref)
        .filter(is_visible);
    let row = |topic: &RetainedTopic| DeletedTopic {
        id: DeletionId {
            topic_id: topic.deletion.topic_id.uuid(),
            index: topic.deletion.index,
        },
        name: topic.name.clone(),
        partitions: topic.partitions.len(),
        deleted_at_ms: topic.delay.deleted_at.0,
        purge_at_ms: topic
            .delay
            .deleted_at
            .0
            .saturating_add_unsigned(topic.delay.delay_ms),
    };
    topics.map(row).collect()
}

/// Looks up a deletion, and requires `operation` on its topic, or on the cluster with DESCRIBE on the
/// topic.
async fn authorize(
    cx: &RequestContext,
    id: DeletionId,
    operation: Operation,
    deadline: Instant,
) -> Result<Deletion, Rejection> {
    let deadline = deadline.min(cx.broker().clock().instant() + METADATA_WAIT);
    cx.broker().wait_for_image(id.index, deadline).await;
    let (image, index) = (cx.image(), id.index);
    let deletion = TopicId::new(id.topic_id).map(|topic_id| Deletion { index, topic_id });
    let Some(topic) = deletion.and_then(|deletion| image.retained(deletion)) else {
        return reject(
            ErrorCode::UnknownTopicId,
            "the deleted topic was purged or is already undeleted",
        );
    };
    let resource = Resource::topic(&topic.name);
    if !(cx.allows(operation, Resource::CLUSTER) && cx.allows(Operation::Describe, resource)) {
        cx.authorize(operation, resource).map_err(denial)?;
    }
    Ok(topic.deletion)
}

async fn check(
    cx: &RequestContext,
    id: DeletionId,
    deadline: Instant,
) -> Result<CheckedLogs, Rejection> {
    let deletion = authorize(cx, id, Operation::Create, deadline).await?;
    let Some(logs) = cx.broker().intact_logs(deletion, deadline).await else {
        return reject(
            ErrorCode::BrokerNotAvailable,
            "the broker cannot check its logs now",
        );
    };
    Ok(CheckedLogs {
        broker: logs.broker_id.get(),
        broker_epoch: logs.broker_epoch.get(),
        partitions: logs.partitions.iter().map(|index| index.get()).collect(),
    })
}

async fn undelete(
    cx: &RequestContext,
    id: DeletionId,
    checked: Vec<CheckedLogs>,
    deadline: Instant,
) -> Result<(), Rejection> {
    let deletion = authorize(cx, id, Operation::Create, deadline).await?;
    let image = cx.image();
    let exists = |index: &PartitionIndex| {
        image
            .retained(deletion)
            .is_some_and(|topic| topic.partitions.contains_key(index))
    };
    let logs = checked
        .into_iter()
        .take(image.brokers.len())
        .map(|logs| IntactLogs {
            broker_id: BrokerId(logs.broker),
            broker_epoch: BrokerEpoch::saturating(logs.broker_epoch),
            partitions: logs
                .partitions
                .into_iter()
                .map(PartitionIndex)
                .filter(exists)
                .collect(),
        });
    execute_one(
        cx,
        Command::UndeleteTopic(deletion, logs.collect()),
        deadline,
        done,
    )
    .await
}

async fn purge(cx: &RequestContext, id: DeletionId, deadline: Instant) -> Result<(), Rejection> {
    let deletion = authorize(cx, id, Operation::Delete, deadline).await?;
    execute_one(cx, Command::PurgeTopics(vec![deletion]), deadline, done).await
}

fn done(outcome: Outcome) -> Result<(), Outcome> {
    match outcome {
        Outcome::Done => Ok(()),
        other => Err(other),
    }
}
