//! Makes an incomplete restore point consistent: the partitions that depend on a missing partition
//! are restored from the last complete point instead (guarantee `consistent-restore`).

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use ottla_bucket::{Bucket, BucketError, Point, names};
use ottla_coordinator::{
    Inputs, SourceState, StateTopic,
    cut::{Advance, Candidate, Reach, Step, Ties, Transactions},
    partition_for_group,
    transaction::TxnMetadata,
};
use ottla_metadata::{ConfigResource, Image, PointId};
use ottla_types::{Offset, PartitionId, PartitionIndex};

use super::{coordinators, records};
use crate::context::RemoteError;

const NO_CONSISTENT_STATE: &str = "the restore point is incomplete, and cannot be made consistent. Give the time of a \
    complete one, or take it as it is with ottla.restore.inconsistent.enable";

/// The partitions that are restored from an earlier restore point, with that point's id.
pub(super) type Earlier = BTreeMap<PartitionId, PointId>;

/// Replaces the partitions in `point` that depend on a missing partition with their state in the
/// last complete point. Fails if the bucket does not show which partitions those are.
pub(super) async fn make_consistent(
    bucket: &Bucket,
    point: &mut Point,
) -> Result<Earlier, RemoteError> {
    // Ignore the restore points of earlier owner epochs, because this cluster may not descend from
    // them.
    let floor = names::owner_epoch_start(
        point
            .image
            .restored
            .and_then(|restored| restored.owner_epoch)
            .unwrap_or(0),
    );
    let complete = bucket
        .points()
        .await?
        .into_iter()
        .rfind(|id| id.is_complete && (floor..point.id.number).contains(&id.number));
    if let Some(id) = complete
        && let base = bucket.get_point(id).await?
        && let Some(held) = held_back(bucket, &base, point).await?
    {
        let topics = BTreeSet::from_iter(
            held.iter()
                .chain(&point.missing)
                .filter_map(|id| point.image.topic_name(id.topic_id)),
        );
        warn!(
            ?topics,
            time = id.time.0,
            "the restore point is incomplete: partitions of these topics go back, at most to this time"
        );
        point.parts.iter_mut().for_each(|part| {
            part.partitions
                .retain(|partition| !held.contains(&partition.id))
        });
        for mut part in base.parts {
            part.partitions
                .retain(|partition| held.contains(&partition.id));
            point.parts.push(part);
        }
        return Ok(held.into_iter().map(|partition| (partition, id)).collect());
    }
    Err(RemoteError::Refused(NO_CONSISTENT_STATE.to_owned()))
}

/// Returns the partitions that must be restored from `base`, the last complete point, instead of
/// `point`. `None` if that is all partitions, or cannot be determined.
async fn held_back(
    bucket: &Bucket,
    base: &Point,
    point: &Point,
) -> Result<Option<BTreeSet<PartitionId>>, BucketError> {
    let image = &point.image;
    let missing = BTreeSet::from_iter(&point.missing);
    let candidates = BTreeMap::from_iter(image.partitions().map(|(id, _)| {
        let reach = if missing.contains(&id) {
            Reach::Stuck
        } else {
            Reach::Reached
        };
        let candidate = Candidate {
            step: step_of(image, id),
            is_compacted: is_compacted(image, id),
            reach,
        };
        (id, candidate)
    }));
    if missing
        .iter()
        .any(|id| matches!(candidates[id].step, Step::Transactions | Step::Schemas))
    {
        return Ok(None);
    }
    let ends = BTreeMap::from_iter(
        base.partitions()
            .map(|(_, partition)| (partition.id, partition.end)),
    );
    let cut = |id| ends.get(&id).copied().unwrap_or_default();
    let mut ties = Ties::default();
    add_transactions(bucket, base, point, &cut, &mut ties).await?;
    add_groups(bucket, point, &cut, &mut ties).await?;
    let plan = ties.plan(&candidates, Transactions::Known);
    let held = BTreeSet::from_iter(
        plan.into_iter()
            .filter(|(_, advance)| matches!(advance, Advance::Stay | Advance::ToFirstTransaction))
            .map(|(id, _)| *id),
    );
    // A mirrored topic that was promoted since `base` cannot go back there, because before its
    // promotion it has no consistent state of its own.
    let was_promoted = |id: &PartitionId| {
        base.image.mirrored.contains_key(&id.topic_id) && !image.mirrored.contains_key(&id.topic_id)
    };
    Ok((held.len() < candidates.len() && !held.iter().any(was_promoted)).then_some(held))
}

async fn add_transactions(
    bucket: &Bucket,
    base: &Point,
    point: &Point,
    cut: &(impl Fn(PartitionId) -> Offset + Sync),
    ties: &mut Ties<PartitionId>,
) -> Result<(), BucketError> {
    let image = &point.image;
    let topic = StateTopic::Transactions;
    let mut add = |log, transaction: &TxnMetadata| {
        ties.add_transaction(
            &log,
            transaction
                .partition_names()
                .filter_map(|(name, index)| find(image, name, index)),
        )
    };
    for (id, transaction) in &coordinators::state(bucket, base, &[topic])
        .await?
        .transactions
    {
        if let Some(log) = coordinator_of(image, topic, id) {
            add(log, transaction);
        }
    }
    coordinators::replay(bucket, point, topic, |log, header, batch| {
        if header.next_offset() > cut(log) {
            SourceState::transactions_in(header, batch)?
                .iter()
                .for_each(|transaction| add(log, transaction));
        }
        Ok(())
    })
    .await?;
    // If the transaction log was compacted, the records that name a transaction's partitions are
    // gone. Then assume that every partition with a transactional batch took part.
    let compacted = compacted_since(point, topic, cut);
    if !compacted.is_empty() {
        let found = records::find_transactions(bucket, point, cut).await?;
        let found = found
            .iter()
            .chain(&point.missing)
            .copied()
            .filter(|id| step_of(image, *id) != Step::Schemas);
        compacted
            .iter()
            .for_each(|log| ties.add_transaction(log, found.clone()));
    }
    Ok(())
}

/// Adds to `ties` the group offsets that were committed after the consistent cut `cut`.
async fn add_groups(
    bucket: &Bucket,
    point: &Point,
    cut: &(impl Fn(PartitionId) -> Offset + Sync),
    ties: &mut Ties<PartitionId>,
) -> Result<(), BucketError> {
    let topic = StateTopic::Offsets;
    let find = |topic: &str, index| find(&point.image, topic, index);
    for log in compacted_since(point, topic, cut) {
        ties.add_positions(&log, Inputs::Unknown, find);
    }
    coordinators::replay(bucket, point, topic, |log, header, batch| {
        if header.next_offset() > cut(log) {
            ties.add_positions(&log, SourceState::inputs_in(topic, header, batch)?, find);
        }
        Ok(())
    })
    .await
}

fn compacted_since(
    point: &Point,
    topic: StateTopic,
    cut: &impl Fn(PartitionId) -> Offset,
) -> Vec<PartitionId> {
    let logs = point
        .partitions()
        .filter(|(_, log)| point.image.topic_name(log.id.topic_id) == Some(topic.name()));
    logs.filter(|(_, log)| log.touched > cut(log.id))
        .map(|(_, log)| log.id)
        .collect()
}

fn step_of(image: &Image, id: PartitionId) -> Step {
    let topic = image.topic_name(id.topic_id).unwrap_or_default();
    Step::of(topic, image.internal_topics.contains_key(topic))
}

/// Returns whether the topic's config, or else a default of the original cluster, compacts it.
fn is_compacted(image: &Image, id: PartitionId) -> bool {
    let configs = image.topic_configs(image.topic_name(id.topic_id).unwrap_or_default());
    if let Some(policy) = configs.as_ref().and_then(|all| all.get("cleanup.policy")) {
        return policy.contains("compact");
    }
    let brokers = image.brokers.keys();
    let of_brokers =
        brokers.flat_map(|id| [ConfigResource::Broker(*id), ConfigResource::BrokerFile(*id)]);
    let defaults = of_brokers.chain([ConfigResource::ClusterDefault]);
    defaults
        .filter_map(|resource| image.configs_of(&resource)?.get("log.cleanup.policy"))
        .any(|policy| policy.contains("compact"))
}

fn coordinator_of(image: &Image, topic: StateTopic, key: &str) -> Option<PartitionId> {
    let count = image
        .topic(topic.name())?
        .partitions
        .len()
        .try_into()
        .ok()?;
    find(image, topic.name(), partition_for_group(key, count))
}

fn find(image: &Image, topic: &str, partition: PartitionIndex) -> Option<PartitionId> {
    Some(PartitionId {
        topic_id: *image.topic_ids.get(topic)?,
        partition,
    })
}
