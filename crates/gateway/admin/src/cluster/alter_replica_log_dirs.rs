//! AlterReplicaLogDirs: moves replicas between this broker's log directories (KIP-113).

use std::collections::BTreeMap;

use ottla_gateway::{RequestContext, translate::error_code};
use ottla_wire::{
    ErrorCode,
    messages::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName,
        alter_replica_log_dirs_response::{
            AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
        },
    },
};

use crate::{audit::audit, denied::Deny};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    respond(&request, |topic, partition, path| {
        let broker = cx.broker().broker_id();
        let change = format!("move a replica of broker {broker}: {topic}-{partition} to {path}");
        let entry = audit(cx, change);
        let started = cx.broker().move_replica(topic, partition, path);
        let error = started.err().map(error_code::move_replica);
        entry.finish(error);
        error.unwrap_or(ErrorCode::None)
    })
}

/// Calls `alter` once for each partition, and builds the response. If several directories name a
/// partition, the last directory wins, as in Kafka.
fn respond(
    request: &AlterReplicaLogDirsRequest,
    alter: impl Fn(&str, i32, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut targets: BTreeMap<&str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let partitions = topic.partitions.iter().map(|index| (*index, &*dir.path));
            targets.entry(&topic.name).or_default().extend(partitions);
        }
    }
    let results = targets.into_iter().map(|(topic, partitions)| {
        let rows = partitions.into_iter().map(|(index, path)| {
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(alter(topic, index, path).code())
        });
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(TopicName(topic.to_owned().into()))
            .with_partitions(rows.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(results.collect())
}

impl Deny for AlterReplicaLogDirsRequest {
    fn deny(self, _: i16, code: ErrorCode) -> AlterReplicaLogDirsResponse {
        respond(&self, |_, _, _| code)
    }
}
