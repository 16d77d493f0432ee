//! ElectLeaders: triggers preferred or unclean leader elections (KIP-460).

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, find_duplicates, reject},
};
use ottla_metadata::{Command, ElectLeaders, ElectionKind, Outcome};
use ottla_types::PartitionIndex;
use ottla_wire::{
    ErrorCode,
    messages::{
        ElectLeadersRequest, ElectLeadersResponse, TopicName,
        elect_leaders_request::TopicPartitions,
        elect_leaders_response::{PartitionResult, ReplicaElectionResult},
    },
};

use crate::{
    controller_call::{execute_one, item_result},
    denied::Deny,
};

type ElectionResult = (String, i32, Result<(), Rejection>);

pub(crate) async fn handle(
    cx: &RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let requested = request.topic_partitions.as_deref().map(flatten_partitions);
    let deadline = cx.controller_deadline(request.timeout_ms);
    let kind = match request.election_type {
        0 => Ok(ElectionKind::Preferred),
        1 => Ok(ElectionKind::Unclean),
        other => reject(
            ErrorCode::InvalidRequest,
            format!("unknown election type {other}"),
        ),
    };
    let results = match kind {
        Ok(kind) => elect(cx, kind, requested.clone(), deadline).await,
        Err(rejection) => Err(rejection),
    };
    match results {
        Ok(results) => response(results),
        Err(rejection) => failed(cx.version(), requested, &rejection),
    }
}

fn failed(
    version: i16,
    requested: Option<Vec<(String, i32)>>,
    rejection: &Rejection,
) -> ElectLeadersResponse {
    let result = |(topic, partition)| (topic, partition, Err(rejection.clone()));
    let response = response(requested.into_iter().flatten().map(result).collect());
    // ElectLeaders v0 has no top-level error code.
    match version {
        0 => response,
        _ => response.with_error_code(rejection.code.code()),
    }
}

fn flatten_partitions(topics: &[TopicPartitions]) -> Vec<(String, i32)> {
    let all = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.topic.to_string(), *partition))
    });
    all.collect()
}

/// Runs the elections. `None` selects all partitions and omits those that need no election.
async fn elect(
    cx: &RequestContext,
    kind: ElectionKind,
    requested: Option<Vec<(String, i32)>>,
    deadline: Instant,
) -> Result<Vec<ElectionResult>, Rejection> {
    let duplicates = find_duplicates(requested.iter().flatten().cloned());
    let index = |(topic, partition): (String, i32)| (topic, PartitionIndex(partition));
    let unique = requested.map(|requested| {
        let unique = requested.into_iter().collect::<BTreeSet<_>>();
        let unique = unique
            .into_iter()
            .filter(|partition| !duplicates.contains(partition));
        unique.map(index).collect()
    });
    let command = Command::ElectLeaders {
        request: ElectLeaders {
            kind,
            partitions: unique,
        },
    };
    let elected = execute_one(cx, command, deadline, |outcome| match outcome {
        Outcome::Elections(elected) => Ok(elected),
        other => Err(other),
    })
    .await?;
    let results = elected
        .into_iter()
        .map(|(topic, partition, result)| (topic, partition.get(), item_result(result)));
    let rejected = duplicates.into_iter().map(|(topic, partition)| {
        let result = reject(ErrorCode::InvalidRequest, "duplicate partition in request");
        (topic, partition, result)
    });
    Ok(results.chain(rejected).collect())
}

fn response(results: Vec<ElectionResult>) -> ElectLeadersResponse {
    let mut topics: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for (topic, partition, result) in results {
        let row = PartitionResult::default()
            .with_partition_id(partition)
            .with_error_message(None);
        let row = match result {
            Ok(()) => row,
            Err(Rejection { code, message }) => row
                .with_error_code(code.code())
                .with_error_message(Some(message.into())),
        };
        topics.entry(topic).or_default().push(row);
    }
    let results = topics.into_iter().map(|(topic, rows)| {
        ReplicaElectionResult::default()
            .with_topic(TopicName(topic.into()))
            .with_partition_result(rows)
    });
    ElectLeadersResponse::default().with_replica_election_results(results.collect())
}

impl Deny for ElectLeadersRequest {
    fn deny(self, version: i16, code: ErrorCode) -> ElectLeadersResponse {
        let requested = self.topic_partitions.as_deref().map(flatten_partitions);
        failed(version, requested, &denial(code))
    }
}
