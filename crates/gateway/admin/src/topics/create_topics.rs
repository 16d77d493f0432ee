//! CreateTopics: validates names, sizes and configs, then forwards the topics to the controller.

use std::collections::BTreeMap;

use ottla_access::{Operation, Resource};
use ottla_broker::ClusterConfigs;
use ottla_config::check_topic_configs;
use ottla_gateway::{
    RequestContext,
    translate::lookup::fresh_topic_id,
    translate::{Rejection, denial, error_code, find_duplicates, first_by, reject, topic_names},
};
use ottla_metadata::{Command, CommandError, CreateTopic, CreatedTopic, Outcome};
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse,
        create_topics_request::CreatableTopic,
        create_topics_response::{CreatableTopicConfigs, CreatableTopicResult},
    },
};

use super::{
    auto_create::{default_size, topic_owner},
    mutation_quota,
};
use crate::{
    configs::{source, tiering},
    controller_call::{self, Call, merge_results},
};

/// Maximum number of partitions that one request may create, as in Kafka.
const PARTITIONS_MAX: i64 = 10_000;
/// The partition count or replication factor that selects the broker default.
const DEFAULT: i32 = -1;

pub(crate) async fn handle(
    cx: &RequestContext,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let mut checked = check_all(cx, &request.topics);
    let charges = mutation_quota::charge(cx, &mut checked, |topic| {
        if request.validate_only || cx.image().topic(&topic.name).is_some() {
            return 0;
        }
        let count = topic
            .partitions
            .and_then(|count| usize::try_from(count).ok());
        count.unwrap_or(topic.assignments.len())
    });
    let submitted: Vec<CreateTopic> = checked.iter().flatten().cloned().collect();
    let created = execute(cx, submitted, &request).await;
    mutation_quota::refund(cx, &charges, &created);
    let rows = request
        .topics
        .iter()
        .zip(merge_results(checked, created))
        .map(|(topic, result)| {
            let row = CreatableTopicResult::default()
                .with_name(topic.name.clone())
                .with_error_message(None);
            match result {
                Ok((new_topic, created)) => succeeded(cx, row, &new_topic, &created),
                Err(rejection) => failed(row, rejection),
            }
        });
    let rows = rows.filter(first_by(|row: &CreatableTopicResult| row.name.clone()));
    CreateTopicsResponse::default().with_topics(rows.collect())
}

pub(super) fn check_all(
    cx: &RequestContext,
    topics: &[CreatableTopic],
) -> Vec<Result<CreateTopic, Rejection>> {
    let duplicates = find_duplicates(topics.iter().map(|topic| topic.name.as_str()));
    let partitions: i64 = topics
        .iter()
        .map(|topic| match topic.assignments.len() {
            0 if topic.num_partitions == DEFAULT => i64::from(default_size(cx, &topic.name).0),
            0 => i64::from(topic.num_partitions),
            listed => i64::try_from(listed).unwrap_or(i64::MAX),
        })
        .fold(0, |sum, partitions| sum.saturating_add(partitions.max(0)));
    let check = |topic: &CreatableTopic| {
        if duplicates.contains(topic.name.as_str()) {
            return reject(ErrorCode::InvalidRequest, "duplicate topic in request");
        }
        if !cx.allows_item(Resource::CLUSTER) {
            cx.authorize_named_topic(Operation::Create, &topic.name)
                .map_err(denial)?;
        }
        if partitions > PARTITIONS_MAX {
            let message = format!("more than {PARTITIONS_MAX} partitions in one request");
            return reject(ErrorCode::PolicyViolation, message);
        }
        check(cx, topic)
    };
    topics.iter().map(check).collect()
}

fn check(cx: &RequestContext, topic: &CreatableTopic) -> Result<CreateTopic, Rejection> {
    let name = topic.name.as_str();
    if name == topic_names::METADATA_TOPIC {
        return reject(ErrorCode::InvalidRequest, "the topic name is reserved");
    }
    if let Err(reason) = ottla_types::validate_topic_name(name) {
        return reject(error_code::topic_name(reason), reason);
    }
    new_topic(cx, topic).map_err(|rejection| {
        // Prefer TOPIC_ALREADY_EXISTS over validation errors, so that `--if-not-exists` succeeds.
        if cx.image().topic(name).is_some() {
            let error = CommandError::TopicAlreadyExists(name.to_owned());
            return Rejection::new(ErrorCode::TopicAlreadyExists, error);
        }
        rejection
    })
}

fn new_topic(cx: &RequestContext, topic: &CreatableTopic) -> Result<CreateTopic, Rejection> {
    let configs = configs(cx, topic)?;
    let (partitions, replication_factor) = size(cx, topic)?;
    Ok(CreateTopic {
        name: topic.name.to_string(),
        topic_id: fresh_topic_id(),
        partitions,
        replication_factor,
        assignments: assignments(topic)?,
        configs,
        seed: rand::random(),
        owner: topic_owner(cx, &topic.name),
    })
}

/// Returns the partition count and replication factor, or `None` for both with a manual assignment.
fn size(
    cx: &RequestContext,
    topic: &CreatableTopic,
) -> Result<(Option<i32>, Option<i16>), Rejection> {
    let (default_partitions, default_factor) = default_size(cx, &topic.name);
    let partitions = topic.num_partitions;
    let factor = topic.replication_factor;
    if !topic.assignments.is_empty() {
        if partitions != DEFAULT || i32::from(factor) != DEFAULT {
            let message = "a manual assignment requires partition count and replication factor -1";
            return reject(ErrorCode::InvalidRequest, message);
        }
        return Ok((None, None));
    }
    let factor = match factor {
        -1 => default_factor,
        factor if factor <= 0 => {
            let message = "the replication factor must be positive";
            return reject(ErrorCode::InvalidReplicationFactor, message);
        }
        factor => Some(factor),
    };
    let partitions = if partitions == DEFAULT {
        default_partitions
    } else {
        partitions
    };
    if partitions <= 0 {
        return reject(
            ErrorCode::InvalidPartitions,
            "the number of partitions must be positive",
        );
    }
    Ok((Some(partitions), factor))
}

fn assignments(topic: &CreatableTopic) -> Result<BTreeMap<i32, Vec<BrokerId>>, Rejection> {
    let mut placed = BTreeMap::new();
    for assignment in &topic.assignments {
        let brokers = assignment
            .broker_ids
            .iter()
            .map(|broker| BrokerId(broker.0))
            .collect();
        if placed.insert(assignment.partition_index, brokers).is_some() {
            return reject(
                ErrorCode::InvalidReplicaAssignment,
                "duplicate partition in replica assignment",
            );
        }
    }
    Ok(placed)
}

fn configs(
    cx: &RequestContext,
    topic: &CreatableTopic,
) -> Result<BTreeMap<String, String>, Rejection> {
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let Some(value) = &config.value else {
            return reject(
                ErrorCode::InvalidConfig,
                format!("{}: null value", config.name),
            );
        };
        if configs
            .insert(config.name.to_string(), value.to_string())
            .is_some()
        {
            return reject(
                ErrorCode::InvalidConfig,
                format!("{}: duplicate config key", config.name),
            );
        }
    }
    check_topic_configs(&configs)
        .map_err(|error| Rejection::new(error_code::config(&error), error))?;
    tiering::check(cx, &topic.name, None, &configs)?;
    Ok(configs)
}

async fn execute(
    cx: &RequestContext,
    topics: Vec<CreateTopic>,
    request: &CreateTopicsRequest,
) -> Vec<Result<CreatedTopic, Rejection>> {
    let call = Call {
        items: topics.len(),
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only: request.validate_only,
        command: Command::CreateTopics {
            topics,
            validate_only: request.validate_only,
        },
    };
    controller_call::execute(cx, call, |outcome| match outcome {
        Outcome::CreatedTopics(results) => Ok(results),
        other => Err(other),
    })
    .await
}

fn succeeded(
    cx: &RequestContext,
    row: CreatableTopicResult,
    new_topic: &CreateTopic,
    created: &CreatedTopic,
) -> CreatableTopicResult {
    let version = cx.version();
    if version < 5 {
        return row;
    }
    let row = if version >= 7 {
        row.with_topic_id(created.topic_id.uuid())
    } else {
        row
    };
    if !cx.allows(Operation::DescribeConfigs, Resource::topic(&new_topic.name)) {
        return row.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code());
    }
    let factor = usize::try_from(created.replication_factor).unwrap_or(1);
    let entries = ClusterConfigs::new(&cx.image(), &cx.config().server)
        .describe_topic(Some(&new_topic.configs), factor);
    let configs = entries.into_iter().map(|entry| {
        CreatableTopicConfigs::default()
            .with_name(entry.name.into())
            .with_value(entry.value.map(Into::into))
            .with_read_only(entry.read_only)
            .with_config_source(source(entry.source))
            .with_is_sensitive(entry.sensitive)
    });
    row.with_num_partitions(created.partitions)
        .with_replication_factor(created.replication_factor)
        .with_configs(Some(configs.collect()))
}

fn failed(
    row: CreatableTopicResult,
    Rejection { code, message }: Rejection,
) -> CreatableTopicResult {
    row.with_error_code(code.code())
        .with_error_message(Some(message.into()))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}
