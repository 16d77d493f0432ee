//! ListStrays, PurgeStrays and ImportStrays: manage stray partitions, which are logs on disk that
//! the cluster metadata does not know (docs/internals/storage.md#evidence-of-deletion).
//!
//! A change needs ALTER on the cluster, because a stray partition may hold the data of any topic.

use std::collections::BTreeMap;

use ottla_access::{Operation, Resource};
use ottla_broker::ClusterConfigs;
use ottla_gateway::{
    RequestContext,
    translate::{Rejection, denial, error_code, reject},
};
use ottla_metadata::{Command, CreatePartitions, ImportTarget, Outcome, StraySource};
use ottla_types::{BrokerId, LeaderEpoch, PartitionId, PartitionIndex, StrayKind};
use ottla_wire::{
    ErrorCode,
    messages::{
        ImportStraysRequest, ImportStraysResponse, ListStraysRequest, ListStraysResponse,
        PurgeStraysRequest, PurgeStraysResponse,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        list_strays_response::StrayPartition,
    },
};

use super::{create_partitions::added_partitions, create_topics::check_all, mutation_quota};
use crate::{
    Admin,
    audit::audit,
    controller_call::{Call, execute, missing_result},
};

pub(crate) async fn list(
    cx: &RequestContext,
    _: ListStraysRequest,
) -> Result<ListStraysResponse, Rejection> {
    let row = |stray: ottla_broker::Stray| {
        StrayPartition::default()
            .with_broker(cx.broker().broker_id().get())
            .with_id(stray.id)
            .with_directory(stray.directory.into())
            .with_topic(stray.topic.into())
            .with_topic_id(stray.topic_id.map(|id| id.to_string().into()))
            .with_partition(stray.partition.get())
            .with_size_bytes(stray.size_bytes.cast_signed())
            .with_log_start_offset(stray.log_start_offset.get())
            .with_log_end_offset(stray.log_end_offset.get())
            .with_last_epoch(stray.last_epoch.get())
            .with_error(stray.error.map(Into::into))
    };
    let strays = cx.broker().list_strays().await;
    let strays = strays.map_err(|error| Rejection::new(error_code::stray(&error), error))?;
    Ok(ListStraysResponse::default().with_strays(strays.into_iter().map(row).collect()))
}

pub(crate) async fn purge(
    cx: &RequestContext,
    request: PurgeStraysRequest,
) -> Result<PurgeStraysResponse, Rejection> {
    if !ClusterConfigs::new(&cx.image(), &cx.config().server).allows_topic_deletion() {
        return reject(
            ErrorCode::TopicDeletionDisabled,
            "delete.topic.enable is false",
        );
    }
    let audit = audit(cx, format!("purge stray partitions {:?}", request.ids));
    let purged = cx.broker().purge_strays(request.ids).await;
    audit.finish(purged.as_ref().err().map(error_code::stray));
    purged.map_err(|error| Rejection::new(error_code::stray(&error), error))?;
    Ok(PurgeStraysResponse::default())
}

pub(crate) async fn import(
    cx: &RequestContext,
    request: ImportStraysRequest,
) -> Result<ImportStraysResponse, Rejection> {
    let mut sources = BTreeMap::new();
    for stray in &request.strays {
        let source = StraySource {
            broker_id: BrokerId(stray.broker),
            stray_id: stray.id,
            topic_id: stray.topic_id.as_ref().and_then(|id| id.parse().ok()),
            last_epoch: LeaderEpoch::saturating(stray.last_epoch),
        };
        if sources
            .insert(PartitionIndex(stray.partition), source)
            .is_some()
        {
            return reject(ErrorCode::InvalidRequest, "a partition is imported twice");
        }
    }
    check_history(cx, &request, &sources).await?;
    let mut checked = [target(cx, &request)];
    let charges = mutation_quota::charge(cx, &mut checked, |target| match target {
        ImportTarget::Topic(_) => request.partition_count.try_into().unwrap_or(0),
        ImportTarget::Partitions(topic) => added_partitions(cx, topic),
    });
    let [target] = checked;
    let call = Call {
        command: Command::ImportStrays {
            target: target?,
            sources,
        },
        items: 1,
        deadline: cx.controller_deadline(request.timeout_ms),
        validate_only: false,
    };
    let mut results = execute(cx, call, |outcome| match outcome {
        Outcome::CreatedTopics(all) => Ok(all.into_iter().map(|one| one.map(drop)).collect()),
        Outcome::CreatedPartitions(all) => Ok(all),
        other => Err(other),
    })
    .await;
    mutation_quota::refund(cx, &charges, &results);
    results.pop().unwrap_or_else(missing_result)?;
    Ok(ImportStraysResponse::default())
}

/// Fails if a stray partition was tiered and would be imported under another topic id. The import
/// would lack the records that are only in the bucket, where they are stored under the old id.
/// Setting `remote.log.delete.on.disable` on the new topic accepts that loss.
async fn check_history(
    cx: &RequestContext,
    request: &ImportStraysRequest,
    sources: &BTreeMap<PartitionIndex, StraySource>,
) -> Result<(), Rejection> {
    const CONSENT: &str = "remote.log.delete.on.disable";
    let has_consent = request
        .configs
        .iter()
        .any(|config| config.name.as_str() == CONSENT && config.value.eq_ignore_ascii_case("true"));
    let Some(remote) = Admin::of(cx).remote.as_ref().filter(|_| !has_consent) else {
        return Ok(());
    };
    let target = cx.image().topic_ids.get(request.topic.as_str()).copied();
    for (&partition, source) in sources {
        let Some(topic_id) = source.topic_id.filter(|id| {
            Some(*id) != target && StrayKind::of(source.stray_id) == StrayKind::WholeLog
        }) else {
            continue;
        };
        let remote = remote.clone();
        match ottla_bucket::runtime()
            .spawn(async move {
                remote
                    .has_tiered_records(PartitionId {
                        topic_id,
                        partition,
                    })
                    .await
            })
            .await
        {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => {
                return reject(
                    ErrorCode::InvalidRequest,
                    format!(
                        "partition {partition} was tiered, and an import would lack the records that are only in the bucket. Use `ottla backup restore-topic`, or import the rest as a new topic with the config {CONSENT}=true"
                    ),
                );
            }
            Ok(Err(error)) => return reject(error_code::remote(&error), error),
            Err(_) => return reject(ErrorCode::UnknownServerError, "the check was interrupted"),
        }
    }
    Ok(())
}

/// Authorizes and validates the topic as CreateTopics or CreatePartitions would.
fn target(cx: &RequestContext, request: &ImportStraysRequest) -> Result<ImportTarget, Rejection> {
    if !request.is_new {
        let topic = Resource::topic(&request.topic);
        cx.authorize(Operation::Alter, topic).map_err(denial)?;
        return Ok(ImportTarget::Partitions(CreatePartitions {
            name: request.topic.to_string(),
            count: request.partition_count,
            assignments: Vec::new(),
            seed: rand::random(),
        }));
    }
    let configs = request.configs.iter().map(|config| {
        CreatableTopicConfig::default()
            .with_name(config.name.clone())
            .with_value(Some(config.value.clone()))
    });
    let topic = CreatableTopic::default()
        .with_name(request.topic.clone())
        .with_num_partitions(request.partition_count)
        .with_replication_factor(request.replication_factor)
        .with_configs(configs.collect());
    check_all(cx, &[topic]).remove(0).map(ImportTarget::Topic)
}
