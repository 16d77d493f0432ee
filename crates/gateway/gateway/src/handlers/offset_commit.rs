//! OffsetCommit: stores a group's consumed offsets.

use ottla_coordinator_runtime::groups::{
    CommitPartition, CommitRequest, CommitTopic, CommittedTopic, GenerationId,
};
use ottla_types::{LeaderEpoch, PartitionIndex};
use ottla_wire::{
    ErrorCode,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse, TopicName,
        offset_commit_request::OffsetCommitRequestTopic,
        offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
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
    mut request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let image = cx.image();
    let mut rejected = Vec::new();
    request.topics.retain_mut(|topic| {
        let id = (cx.version() >= 10).then_some(topic.topic_id);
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
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let sender = Sender::Member {
        group_id: &request.group_id,
        member_id: &request.member_id,
    };
    // Without a member id, nothing tells a delayed commit from that of another client.
    if !request.member_id.is_empty() && cx.is_stale(sender) {
        return request.deny(cx.version(), ErrorCode::NotCoordinator);
    }
    let generation = request.generation_id_or_member_epoch;
    let own_retention = (2..=4)
        .contains(&cx.version())
        .then_some(request.retention_time_ms);
    let commit = CommitRequest {
        group_id: request.group_id.to_string(),
        generation: (generation >= 0).then_some(GenerationId(generation)),
        member_id: non_empty(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        member_epoch_supported: cx.version() >= 9,
        retention_ms: own_retention.filter(|ms| *ms >= 0),
        topics: request.topics.iter().map(commit_topic).collect(),
    };
    let record = cx.commit_recorder(&commit);
    let topics = match cx.groups().call_as(&cx.peer.tenant, commit).await {
        Ok(committed) => {
            record();
            committed.into_iter().map(committed_topic).collect()
        }
        Err(error) => {
            let code = error_code::group(&error);
            request
                .topics
                .iter()
                .map(|topic| failed_topic(topic, code))
                .collect()
        }
    };
    OffsetCommitResponse::default().with_topics(topics)
}

fn commit_topic(topic: &OffsetCommitRequestTopic) -> CommitTopic {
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

fn row(partition_index: i32, code: ErrorCode) -> OffsetCommitResponsePartition {
    OffsetCommitResponsePartition::default()
        .with_partition_index(partition_index)
        .with_error_code(code.code())
}

fn committed_topic(topic: CommittedTopic) -> OffsetCommitResponseTopic {
    let rows = topic.partitions.into_iter().map(|(partition, result)| {
        let code = result.map_or_else(|error| error_code::group(&error), |()| ErrorCode::None);
        row(partition.get(), code)
    });
    OffsetCommitResponseTopic::default()
        .with_name(TopicName(topic.name.into()))
        .with_partitions(rows.collect())
}

fn failed_topic(topic: &OffsetCommitRequestTopic, code: ErrorCode) -> OffsetCommitResponseTopic {
    let rows = topic
        .partitions
        .iter()
        .map(|partition| row(partition.partition_index, code));
    OffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(rows.collect())
}

impl Deny for OffsetCommitRequest {
    fn deny(self, _: i16, code: ErrorCode) -> OffsetCommitResponse {
        let topics = self.topics.iter().map(|topic| failed_topic(topic, code));
        OffsetCommitResponse::default().with_topics(topics.collect())
    }
}
