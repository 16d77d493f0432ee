//! TxnOffsetCommit: stores a group's consumed offsets as part of a producer's transaction.

use ottla_coordinator_runtime::{
    WriteTransaction,
    groups::{
        CommitPartition, CommitRequest, CommitTopic, CommittedTopic, GenerationId, GroupError,
        TxnCommit, check_group_id,
    },
};
use ottla_types::{LeaderEpoch, PartitionIndex};
use ottla_wire::{
    ErrorCode,
    messages::{
        TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        txn_offset_commit_request::TxnOffsetCommitRequestTopic,
        txn_offset_commit_response::{
            TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        },
    },
};

use super::{denied::Deny, non_empty};
use crate::{
    abandoned::Sender,
    context::RequestContext,
    translate::{error_code, lookup},
};

pub(super) async fn handle(
    cx: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let image = cx.image();
    let mut rejected = Vec::new();
    request.topics.retain_mut(|topic| {
        let id = (cx.version() >= 6).then_some(topic.topic_id);
        let access = cx.name_topic(&image, id, &mut topic.name);
        rejected.extend(access.err().map(|code| failed_topic(topic, code)));
        access.is_ok()
    });
    let exists = |name: &str, index| lookup::partition_by_name(&image, name, index).is_ok();
    let names_partition = request.topics.iter().any(|topic| {
        topic
            .partitions
            .iter()
            .any(|partition| exists(&topic.name, partition.partition_index))
    });
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let mut response = if names_partition {
        commit_authorized(cx, request).await
    } else {
        request.deny(cx.version(), unknown)
    };
    for topic in &mut response.topics {
        topic.topic_id = lookup::topic_id(&image, &topic.name);
        for row in &mut topic.partitions {
            if row.error_code != 0 && !exists(&topic.name, row.partition_index) {
                row.error_code = unknown.code();
            }
        }
    }
    response.topics.extend(rejected);
    response
}

async fn commit_authorized(
    cx: &RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let topics = match commit(cx, &request).await {
        Ok(committed) => committed.into_iter().map(committed_topic).collect(),
        Err(code) => request
            .topics
            .iter()
            .map(|topic| failed_topic(topic, code))
            .collect(),
    };
    TxnOffsetCommitResponse::default().with_topics(topics)
}

async fn commit(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<Vec<CommittedTopic>, ErrorCode> {
    let group_code = |error: GroupError| error_code::group(&error);
    check_group_id(&request.group_id).map_err(group_code)?;
    let transaction = verify(cx, request).await?;
    let generation = request.generation_id_or_member_epoch;
    let request = CommitRequest {
        group_id: request.group_id.to_string(),
        generation: (generation >= 0).then_some(GenerationId(generation)),
        member_id: non_empty(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        member_epoch_supported: true,
        retention_ms: None,
        topics: request.topics.iter().map(commit_topic).collect(),
    };
    let record = cx.commit_recorder(&request);
    let commit = TxnCommit {
        request,
        transaction,
    };
    let result = cx.groups().call_as(&cx.peer.tenant, commit).await;
    result.inspect(|_| record()).map_err(group_code)
}

/// Ensures that the transaction includes the group's offsets partition. From version 5 on, the
/// client sends no AddOffsetsToTxn, and the partition is added here (KIP-890).
async fn verify(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<WriteTransaction, ErrorCode> {
    let partition = match cx
        .groups()
        .topic()
        .partition_for(&cx.image(), &request.group_id)
    {
        Some((id, record)) if record.leader() == Some(cx.broker().broker_id()) => id,
        _ => return Err(ErrorCode::NotCoordinator),
    };
    let producer = lookup::producer(request.producer_id.0, request.producer_epoch)
        .map_err(error_code::transaction)?;
    let add = cx.version() >= 5;
    let mut checks = cx
        .transactions()
        .verify(&request.transactional_id, producer, &[partition], add)
        .await;
    if !add && cx.is_stale(Sender::TransactionalOffsets(producer)) {
        return Err(ErrorCode::NotCoordinator);
    }
    match checks.pop() {
        Some(Ok(check)) => Ok(WriteTransaction {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            check,
        }),
        Some(Err(error)) => Err(error_code::offsets_verification(error)),
        None => Err(ErrorCode::CoordinatorLoadInProgress),
    }
}

fn commit_topic(topic: &TxnOffsetCommitRequestTopic) -> CommitTopic {
    let partitions = topic.partitions.iter().map(|partition| CommitPartition {
        partition: PartitionIndex(partition.partition_index),
        offset: partition.committed_offset,
        leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
        metadata: partition
            .committed_metadata
            .as_deref()
            .unwrap_or_default()
            .to_owned(),
    });
    CommitTopic {
        name: topic.name.to_string(),
        partitions: partitions.collect(),
    }
}

fn row(partition_index: i32, code: ErrorCode) -> TxnOffsetCommitResponsePartition {
    TxnOffsetCommitResponsePartition::default()
        .with_partition_index(partition_index)
        .with_error_code(code.code())
}

fn committed_topic(topic: CommittedTopic) -> TxnOffsetCommitResponseTopic {
    let rows = topic.partitions.into_iter().map(|(partition, result)| {
        let code = result.map_or_else(|error| error_code::group(&error), |()| ErrorCode::None);
        row(partition.get(), code)
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(TopicName(topic.name.into()))
        .with_partitions(rows.collect())
}

fn failed_topic(
    topic: &TxnOffsetCommitRequestTopic,
    code: ErrorCode,
) -> TxnOffsetCommitResponseTopic {
    let rows = topic
        .partitions
        .iter()
        .map(|partition| row(partition.partition_index, code));
    TxnOffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(rows.collect())
}

impl Deny for TxnOffsetCommitRequest {
    fn deny(self, _: i16, code: ErrorCode) -> TxnOffsetCommitResponse {
        let topics = self.topics.iter().map(|topic| failed_topic(topic, code));
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    }
}
