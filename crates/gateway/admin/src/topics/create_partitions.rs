//! CreatePartitions: increases the partition count of topics.

use ottla_access::Resource;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, find_duplicates, first_by, reject},
};
use ottla_metadata::{Command, CreatePartitions, Outcome, PARTITIONS_PER_REQUEST_MAX};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse,
        create_partitions_request::CreatePartitionsTopic,
        create_partitions_response::CreatePartitionsTopicResult,
    },
};

use super::mutation_quota;
use crate::controller_call::{Call, execute, merge_results};

pub(crate) async fn handle(
    cx: &RequestContext,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let duplicates = find_duplicates(request.topics.iter().map(|topic| topic.name.as_str()));
    let check = |topic: &CreatePartitionsTopic| {
        if duplicates.contains(topic.name.as_str()) {
            reject(ErrorCode::InvalidRequest, "duplicate topic in request")
        } else if let Err(code) = cx.authorize_item(Resource::topic(&topic.name)) {
            Err(denial(code))
        } else if topic.assignments.as_ref().is_some_and(Vec::is_empty)
            && added_partitions(cx, &command(topic)) > 0
            && cx.image().topic(&topic.name).is_some()
        {
            reject(
                ErrorCode::InvalidReplicaAssignment,
                "the list of assignments is empty",
            )
        } else {
            Ok(command(topic))
        }
    };
    let mut checked: Vec<Result<CreatePartitions, Rejection>> =
        request.topics.iter().map(check).collect();
    let charges = mutation_quota::charge(cx, &mut checked, |topic| {
        if request.validate_only {
            0
        } else {
            added_partitions(cx, topic)
        }
    });
    let submitted: Vec<CreatePartitions> = checked.iter().flatten().cloned().collect();
    let call = Call {
        items: submitted.len(),
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only: request.validate_only,
        command: Command::CreatePartitions {
            topics: submitted,
            validate_only: request.validate_only,
        },
    };
    let created = execute(cx, call, |outcome| match outcome {
        Outcome::CreatedPartitions(results) => Ok(results),
        other => Err(other),
    })
    .await;
    mutation_quota::refund(cx, &charges, &created);
    let rows = request
        .topics
        .iter()
        .zip(merge_results(checked, created))
        .map(|(topic, result)| {
            let row = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
            match result {
                Ok(_) => row,
                Err(Rejection { code, message }) => row
                    .with_error_code(code.code())
                    .with_error_message(Some(message.into())),
            }
        });
    let rows = rows.filter(first_by(|row: &CreatePartitionsTopicResult| {
        row.name.clone()
    }));
    CreatePartitionsResponse::default().with_results(rows.collect())
}

/// Returns the number of new partitions, or 0 if the controller will reject that number.
pub(super) fn added_partitions(cx: &RequestContext, topic: &CreatePartitions) -> usize {
    let current = cx
        .image()
        .topic(&topic.name)
        .map_or(0, |topic| topic.partitions.len());
    let added = usize::try_from(topic.count)
        .unwrap_or(0)
        .saturating_sub(current);
    if added > PARTITIONS_PER_REQUEST_MAX {
        0
    } else {
        added
    }
}

fn command(topic: &CreatePartitionsTopic) -> CreatePartitions {
    let assignments = topic.assignments.iter().flatten().map(|assignment| {
        assignment
            .broker_ids
            .iter()
            .map(|broker| BrokerId(broker.0))
            .collect()
    });
    CreatePartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: assignments.collect(),
        seed: rand::random(),
    }
}
