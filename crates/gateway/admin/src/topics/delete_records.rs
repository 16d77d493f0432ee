//! DeleteRecords: advances the log start offset of partitions on all replicas (KIP-107).

use std::collections::BTreeSet;

use futures::{FutureExt as _, future::join_all};
use tokio::time::Instant;

use ottla_broker::DeleteRecordsError;
use ottla_events::Subject;
use ottla_gateway::{
    RequestContext,
    translate::{error_code, lookup},
};
use ottla_metadata::{Image, TopicImage};
use ottla_types::Offset;
use ottla_wire::{
    ErrorCode,
    messages::{
        DeleteRecordsRequest, DeleteRecordsResponse,
        delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
        delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
    },
};

use crate::audit::audit;

/// The sentinel offset that deletes all records below the high watermark.
const HIGH_WATERMARK: i64 = -1;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let image = cx.image();
    let deadline = cx.deadline(request.timeout_ms);
    let mut seen = BTreeSet::new();
    let topics = request.topics.into_iter().map(|topic| {
        let requested = topic.partitions.iter();
        let firsts = requested
            .map(|requested| seen.insert((topic.name.to_string(), requested.partition_index)));
        let firsts = firsts.collect();
        delete_in(cx, &image, topic, firsts, deadline)
    });
    DeleteRecordsResponse::default().with_topics(join_all(topics).await)
}

/// Deletes records from one topic. `firsts` marks each partition's first occurrence in the request;
/// duplicates get INVALID_REQUEST.
async fn delete_in(
    cx: &RequestContext,
    image: &Image,
    topic: DeleteRecordsTopic,
    firsts: Vec<bool>,
    deadline: Instant,
) -> DeleteRecordsTopicResult {
    let found = cx.topic_by_name(image, &topic.name).map(AsRef::as_ref);
    let deletes = found.is_ok_and(|found| policy_deletes(cx, image, found));
    let requested = topic.partitions.iter().zip(firsts);
    let rows = requested.map(|(requested, is_first)| async move {
        let row =
            DeleteRecordsPartitionResult::default().with_partition_index(requested.partition_index);
        let deleted = if is_first {
            delete(cx, found, deletes, requested, deadline).await
        } else {
            Err(ErrorCode::InvalidRequest)
        };
        match deleted {
            Ok(low_watermark) => row.with_low_watermark(low_watermark.get()),
            Err(code) => row.with_low_watermark(-1).with_error_code(code.code()),
        }
    });
    let rows = join_all(rows).await;
    DeleteRecordsTopicResult::default()
        .with_name(topic.name)
        .with_partitions(rows)
}

async fn delete(
    cx: &RequestContext,
    topic: Result<&TopicImage, ErrorCode>,
    deletes: bool,
    requested: &DeleteRecordsPartition,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let topic = topic?;
    let id = lookup::partition(topic, requested.partition_index)?;
    if cx.image().is_protected(&topic.name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    // A non-leader returns NOT_LEADER_OR_FOLLOWER regardless of the cleanup policy.
    if !deletes && cx.broker().leads(id) {
        return Err(ErrorCode::PolicyViolation);
    }
    let before = match requested.offset {
        HIGH_WATERMARK => None,
        offset => Some(Offset::new(offset).ok_or(ErrorCode::OffsetOutOfRange)?),
    };
    let name = &topic.name;
    let offset = requested.offset;
    let audit = audit(
        cx,
        format!(
            "delete records of {name}-{} before offset {offset}",
            id.partition
        ),
    )
    .about(Subject::Topic(name.clone()));
    // As in Kafka, the request's timeout is for the followers, and not for the leader's own disk.
    let has_followers = cx
        .image()
        .partition(id)
        .is_some_and(|record| record.replicas().len() > 1);
    let deadline = if has_followers {
        deadline
    } else {
        deadline.max(cx.default_deadline())
    };
    let deletion = cx.broker().delete_records(id, before, deadline);
    // The log start offset of a log with segments in the bucket is stored in the cluster metadata,
    // so deleting from it counts as a controller call.
    let deleted = match cx.broker().led_log(id).and_then(|log| log.remote) {
        Some(_) => cx
            .call_controller(deadline, deletion.map(Ok))
            .await
            .unwrap_or(Err(DeleteRecordsError::TimedOut)),
        None => deletion.await,
    };
    let deleted = deleted.map_err(|error| error_code::delete_records(&error));
    audit.finish(deleted.err());
    deleted
}

/// Returns whether the cleanup policy allows DeleteRecords. Compact-only topics do not.
fn policy_deletes(cx: &RequestContext, image: &Image, topic: &TopicImage) -> bool {
    let policy = cx
        .broker()
        .topic_settings(image, &topic.name)
        .config
        .cleanup_policy;
    policy.delete || !policy.compact
}
