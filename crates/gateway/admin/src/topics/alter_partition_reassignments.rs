//! AlterPartitionReassignments: starts or cancels partition reassignments (KIP-455).

use ottla_gateway::{RequestContext, translate::Rejection};
use ottla_metadata::{Command, Outcome, Reassignment};
use ottla_types::{BrokerId, PartitionIndex};
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    alter_partition_reassignments_request::ReassignableTopic,
    alter_partition_reassignments_response::{
        ReassignablePartitionResponse, ReassignableTopicResponse,
    },
};

use crate::controller_call::{Call, execute};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let reassignments: Vec<Reassignment> = request.topics.iter().flat_map(moves).collect();
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let call = Call {
        items: reassignments.len(),
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only: false,
        command: Command::AlterPartitionReassignments {
            reassignments,
            allow_replication_factor_change,
        },
    };
    let moved = execute(cx, call, |outcome| match outcome {
        Outcome::Reassigned(results) => Ok(results),
        other => Err(other),
    })
    .await;
    let mut moved = moved.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(moved.by_ref());
        let rows = partitions.map(|(partition, result)| row(partition.partition_index, result));
        ReassignableTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(rows.collect())
    });
    AlterPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_allow_replication_factor_change(allow_replication_factor_change)
        .with_responses(topics.collect())
}

fn moves(topic: &ReassignableTopic) -> impl Iterator<Item = Reassignment> {
    topic.partitions.iter().map(|partition| Reassignment {
        topic: topic.name.to_string(),
        partition: PartitionIndex(partition.partition_index),
        replicas: partition.replicas.as_ref().map(|replicas| {
            let brokers = replicas.iter().map(|broker| BrokerId(broker.0));
            brokers.collect()
        }),
    })
}

fn row(partition: i32, result: Result<(), Rejection>) -> ReassignablePartitionResponse {
    let row = ReassignablePartitionResponse::default()
        .with_partition_index(partition)
        .with_error_message(None);
    match result {
        Ok(()) => row,
        Err(Rejection { code, message }) => row
            .with_error_code(code.code())
            .with_error_message(Some(message.into())),
    }
}
