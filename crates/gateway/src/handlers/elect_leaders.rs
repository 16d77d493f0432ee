//! ElectLeaders: triggers preferred or unclean leader elections (KIP-460).

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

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

use super::{
    CountErrors,
    controller_call::{Refusal, execute_one, item_result, named_twice, refuse},
    count,
};
use crate::context::RequestContext;

/// The topic name, partition index and election result of one partition.
type Answer = (String, i32, Result<(), Refusal>);

pub(super) async fn handle(
    cx: &RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let asked = request.topic_partitions.as_deref().map(named);
    let deadline = cx.controller_deadline(request.timeout_ms);
    let kind = match request.election_type {
        0 => Ok(ElectionKind::Preferred),
        1 => Ok(ElectionKind::Unclean),
        other => refuse(
            ErrorCode::InvalidRequest,
            format!("{other} is no election type"),
        ),
    };
    let answers = match kind {
        Ok(kind) => elect(cx, kind, asked.clone(), deadline).await,
        Err(refusal) => Err(refusal),
    };
    match answers {
        Ok(answers) => response(answers),
        Err((code, message)) => {
            let answer = |(topic, partition): (String, i32)| {
                (topic, partition, refuse(code, message.clone()))
            };
            let rows = asked.into_iter().flatten().map(answer);
            let response = response(rows.collect());
            // ElectLeaders v0 has no top-level error code.
            match cx.version() {
                0 => response,
                _ => response.with_error_code(code.code()),
            }
        }
    }
}

fn named(topics: &[TopicPartitions]) -> Vec<(String, i32)> {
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
    asked: Option<Vec<(String, i32)>>,
    deadline: Instant,
) -> Result<Vec<Answer>, Refusal> {
    let twice = named_twice(asked.iter().flatten().cloned());
    let index = |(topic, partition): (String, i32)| (topic, PartitionIndex(partition));
    let once = asked.map(|asked| {
        let once = asked.into_iter().collect::<BTreeSet<_>>();
        let once = once.into_iter().filter(|one| !twice.contains(one));
        once.map(index).collect()
    });
    let command = Command::ElectLeaders {
        request: ElectLeaders {
            kind,
            partitions: once,
        },
        live: BTreeSet::new(),
    };
    let elected = execute_one(cx, command, deadline, false, |outcome| match outcome {
        Outcome::Elections(elected) => Ok(elected),
        other => Err(other),
    })
    .await?;
    let answers = elected
        .into_iter()
        .map(|(topic, partition, answer)| (topic, partition.get(), item_result(answer)));
    let rejected = twice.into_iter().map(|(topic, partition)| {
        let answer = refuse(ErrorCode::InvalidRequest, "the partition is named twice");
        (topic, partition, answer)
    });
    Ok(answers.chain(rejected).collect())
}

fn response(answers: Vec<Answer>) -> ElectLeadersResponse {
    let mut topics: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for (topic, partition, answer) in answers {
        let row = PartitionResult::default().with_partition_id(partition);
        let row = match answer {
            Ok(()) => row,
            Err((code, message)) => row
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

impl CountErrors for ElectLeadersResponse {
    fn count_errors(&self) -> usize {
        let topics = self.replica_election_results.iter();
        let rows = topics.flat_map(|topic| &topic.partition_result);
        count(rows.map(|row| row.error_code).chain([self.error_code]))
    }
}
