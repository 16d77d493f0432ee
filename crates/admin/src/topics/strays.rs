//! The stray-partition extension of four admin APIs: see [`ottla_wire::strays`].

use std::collections::BTreeMap;

use ottla_access::{Operation, Resource};
use ottla_gateway::RequestContext;
use ottla_metadata::{Command, CommandError, ImportTarget, Outcome, StraySource};
use ottla_translate::{Rejection, denial, reject};
use ottla_types::{BrokerId, LeaderEpoch, PartitionIndex};
use ottla_wire::{
    ErrorCode,
    strays::{StrayImport, StrayPartition, TaggedFields, decode, encode, is_present},
};

use crate::controller_call::{Call, execute};

/// Returns the tagged field that lists stray partitions, if the DescribeLogDirs request has one.
pub(crate) async fn list(cx: &RequestContext, request: &TaggedFields) -> TaggedFields {
    if !is_present(request) {
        return TaggedFields::new();
    }
    let row = |stray: ottla_broker::Stray| StrayPartition {
        broker: cx.broker().broker_id().get(),
        id: stray.id,
        directory: stray.directory,
        topic: stray.topic,
        topic_id: stray.topic_id.map(|id| id.to_string()),
        partition: stray.partition.get(),
        size_bytes: stray.size_bytes,
        log_start_offset: stray.log_start_offset.get(),
        log_end_offset: stray.log_end_offset.get(),
        last_epoch: stray.last_epoch.get(),
        error: stray.error,
    };
    encode(&match cx.broker().list_strays().await {
        Ok(strays) => Ok(strays.into_iter().map(row).collect::<Vec<_>>()),
        Err(error) => Err(error.to_string()),
    })
}

/// Deletes the stray partitions listed in a DeleteTopics request and returns the response's tagged
/// fields.
pub(crate) async fn purge(cx: &RequestContext, request: &TaggedFields) -> TaggedFields {
    // Authorize first, because parsing the field takes memory that the request is not charged for.
    if is_present(request) && authorize(cx).is_err() {
        return encode(&Err::<(), _>("purging requires ALTER on the cluster"));
    }
    let result = match decode(request) {
        None => return TaggedFields::new(),
        Some(_) if !cx.config().server.topics.delete_topic_enable => {
            Err("delete.topic.enable is false".to_owned())
        }
        Some(Ok(ids)) => {
            let audit = cx.audit(format!("purge stray partitions {ids:?}"));
            let purged = cx.broker().purge_strays(ids).await;
            audit.finish(purged.is_err().then_some(ErrorCode::KafkaStorageError));
            purged.map_err(|error| error.to_string())
        }
        Some(Err(reason)) => Err(reason),
    };
    encode(&result)
}

/// Creates topics or partitions, importing the stray logs that the request's tagged field lists.
pub(crate) async fn create<T: Clone>(
    cx: &RequestContext,
    call: Call,
    request: &TaggedFields,
    results: impl FnOnce(Outcome) -> Result<Vec<Result<T, CommandError>>, Outcome>,
) -> Vec<Result<T, Rejection>> {
    match with_imports(cx, call.command, request) {
        Ok(command) => execute(cx, Call { command, ..call }, results).await,
        Err(rejection) => vec![Err(rejection); call.items],
    }
}

/// Requires ALTER on the cluster, because a stray partition may hold the data of any topic.
fn authorize(cx: &RequestContext) -> Result<(), Rejection> {
    cx.authorize(Operation::Alter, Resource::CLUSTER)
        .map_err(denial)
}

fn with_imports(
    cx: &RequestContext,
    command: Command,
    request: &TaggedFields,
) -> Result<Command, Rejection> {
    if is_present(request) {
        authorize(cx)?;
    }
    let Some(imports) = decode::<Vec<StrayImport>>(request) else {
        return Ok(command);
    };
    let mut sources = BTreeMap::new();
    for import in imports.map_err(|reason| (ErrorCode::InvalidRequest, reason))? {
        let source = StraySource {
            broker_id: BrokerId(import.broker),
            stray_id: import.id,
            topic_id: import.topic_id.and_then(|id| id.parse().ok()),
            last_epoch: LeaderEpoch::saturating(import.last_epoch),
        };
        if sources
            .insert(PartitionIndex(import.partition), source)
            .is_some()
        {
            return reject(ErrorCode::InvalidRequest, "a partition is imported twice");
        }
    }
    let target = match command {
        Command::CreateTopics {
            mut topics,
            validate_only: false,
        } if topics.len() == 1 => ImportTarget::Topic(topics.remove(0)),
        Command::CreatePartitions {
            mut topics,
            validate_only: false,
        } if topics.len() == 1 => ImportTarget::Partitions(topics.remove(0)),
        _ => {
            let message = "an import names exactly one topic and cannot be validate-only";
            return reject(ErrorCode::InvalidRequest, message);
        }
    };
    Ok(Command::ImportStrays { target, sources })
}
