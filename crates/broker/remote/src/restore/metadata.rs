//! Turns the metadata of a restore point into the metadata of a new cluster.
//!
//! # Invariants (guarantee `consistent-restore`)
//! * Producer ids and leader epochs continue far beyond those in the restore point, because the
//!   original cluster kept running after that point.
//! * The result depends only on the restore point, the configuration and [`Restored`], so an
//!   interrupted restore can resume.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use ottla_bucket::{Bucket, Point};
use ottla_config::{Accepts, RETENTION_HOLD, RestoreConfig};
use ottla_metadata::{
    BrokerRecord, ConfigResource, DirectoryEpoch, MirrorCut, MirrorState, PartitionRecord, Record,
    RemoteLog, Restoration, RestoreSource, Restored,
};
use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId, PartitionIndex, ProducerId};

use super::{
    Points,
    incomplete::{self, Earlier},
};
use crate::context::RemoteError;

/// A restored cluster skips at least this many producer ids, as many as a hundred controller
/// failovers would skip.
const SKIPPED_PRODUCER_IDS: i64 = 1 << 43;
/// A restored partition skips at least this many leader epochs, which is more than a quorum
/// recovery skips.
pub(super) const SKIPPED_EPOCHS: i32 = 1_100_000;

/// Chooses a restore point, unless the restore has already `begun`, and returns the metadata with
/// which the restored cluster starts.
///
/// # Errors
/// Fails if the bucket cannot be read, has no such point, or a takeover names too few brokers.
pub async fn prepare_restoration(
    bucket: &Bucket,
    config: &RestoreConfig,
    begun: Option<Restored>,
) -> Result<Restoration, RemoteError> {
    let id = match begun {
        Some(begun) => begun.point,
        None => {
            let points = Points::up_to(bucket, config.time).await?;
            let newest = points.recent().next().ok_or_else(|| points.refusal())?;
            let found = if config.accepts != Accepts::Complete {
                newest
            } else {
                points.newest_complete()?
            };
            if newest != found {
                tracing::warn!(
                    time = newest.time.0,
                    "skipping newer points that are incomplete: see ottla.restore.incomplete.enable"
                );
            }
            found
        }
    };
    let mut point = bucket.get_point(id).await?;
    check_brokers(&point, config)?;
    let next_owner_epoch = bucket.owner().await?.map(|owner| owner.owner_epoch + 1);
    if config.is_takeover && next_owner_epoch.is_none() {
        let reason = "the bucket has no owners/ to take it over from: is it a complete copy?";
        return Err(RemoteError::Refused(reason.to_owned()));
    }
    let random = i64::from(bucket.new_object(0).unique.as_fields().0) << 10;
    let first_producer_id = point
        .image
        .next_producer_id
        .get()
        .saturating_add(SKIPPED_PRODUCER_IDS + random);
    let restored = begun.unwrap_or(Restored {
        point: id,
        owner_epoch: next_owner_epoch.filter(|_| config.is_takeover),
        first_producer_id: ProducerId(first_producer_id),
    });
    let earlier = match config.accepts {
        _ if point.missing.is_empty() => Earlier::new(),
        Accepts::Complete | Accepts::Incomplete => {
            incomplete::make_consistent(bucket, &mut point).await?
        }
        Accepts::Inconsistent => {
            tracing::warn!(
                partitions = point.missing.len(),
                "the restore point is incomplete: transactions may be split, and groups beyond their records"
            );
            Earlier::new()
        }
    };
    Ok(Restoration {
        records: records(&point, &earlier, restored, &config.broker_ids),
        cluster_id: point.image.cluster_id.unwrap_or_default(),
        features: point.image.features,
        restored,
    })
}

/// Fails if a takeover names fewer brokers than a topic has replicas. Only a read-only restore may
/// reduce the replication factor, because no later backup is made from it.
fn check_brokers(point: &Point, config: &RestoreConfig) -> Result<(), RemoteError> {
    let image = &point.image;
    let count = config.broker_ids.len();
    match image
        .partitions()
        .max_by_key(|(_, record)| record.original_replicas().len())
    {
        Some((id, record))
            if config.is_takeover && (1..record.original_replicas().len()).contains(&count) =>
        {
            Err(RemoteError::Refused(format!(
                "the topic {} has {} replicas, but ottla.restore.broker.ids names {count}: add brokers, or set ottla.restore.mode=read-only",
                image.topic_name(id.topic_id).unwrap_or_default(),
                record.original_replicas().len()
            )))
        }
        Some(_) | None => Ok(()),
    }
}

fn records(
    point: &Point,
    earlier: &Earlier,
    restored: Restored,
    broker_ids: &BTreeSet<BrokerId>,
) -> Vec<Record> {
    let image = &point.image;
    let brokers = if broker_ids.is_empty() {
        Vec::from_iter(image.brokers.keys().copied())
    } else {
        Vec::from_iter(broker_ids.iter().copied())
    };
    let template = image.brokers.values().next();
    let registered = brokers
        .iter()
        .filter_map(|&id| Some(broker(id, image.brokers.get(&id).or(template)?)));
    let kept = image
        .to_records()
        .into_iter()
        .filter_map(|record| match record {
            Record::Partition { id, state } => Some(Record::Partition {
                id,
                state: partition(
                    id,
                    &state,
                    &brokers,
                    Restored {
                        point: earlier.get(&id).copied().unwrap_or(restored.point),
                        ..restored
                    },
                ),
            }),
            Record::SoftDeleteTopic(topic) => Some(Record::RemoveTopic {
                topic_id: topic.deletion.topic_id,
            }),
            Record::InternalTopic { name, mut topic } => {
                topic
                    .replication_factors
                    .retain(|id, _| brokers.contains(id));
                Some(Record::InternalTopic { name, topic })
            }
            Record::Config {
                ref resource,
                ref key,
                ..
            } => {
                let is_kept = match resource {
                    ConfigResource::Topic(_)
                    | ConfigResource::ClusterDefault
                    | ConfigResource::ClientMetrics(_)
                    | ConfigResource::Group(_) => true,
                    // Drop `cordoned.log.dirs`, because the new disks have other paths.
                    ConfigResource::Broker(id) => {
                        brokers.contains(id) && key != "cordoned.log.dirs"
                    }
                    ConfigResource::ControllerFile | ConfigResource::BrokerFile(_) => false,
                };
                // Drop the retention hold setting: if an operator lifted the hold, that was for an
                // earlier restore.
                (is_kept && key != RETENTION_HOLD).then_some(record)
            }
            // Pause an unpromoted mirror, because the original cluster may still be running it.
            Record::Mirror(name, mut mirror) => {
                if let Some(unpromoted) = mirror
                    .as_mut()
                    .filter(|mirror| mirror.state != MirrorState::Promoted)
                {
                    unpromoted.state = MirrorState::Paused;
                }
                Some(Record::Mirror(name, mirror))
            }
            Record::MirrorCut(name, cut)
                if !has_cut(point, &name) || active(Mutant::RestoreDropsCut) =>
            {
                Some(Record::MirrorCut(
                    name,
                    MirrorCut {
                        time: None,
                        copied_at: None,
                        ..cut
                    },
                ))
            }
            Record::Topic { .. }
            | Record::RemoveTopic { .. }
            | Record::MirrorCut(..)
            | Record::MirroredTopic(..)
            | Record::Cloned(_)
            | Record::CloneCuts(..)
            | Record::Acl(_)
            | Record::Quotas(_)
            | Record::ScramUser(..)
            | Record::ScramDecoyKey(_) => Some(record),
            // These describe the old nodes, are set below, or do not occur in a snapshot.
            Record::Cluster { .. }
            | Record::History(_)
            | Record::Quorum(_)
            | Record::Broker(_)
            | Record::Decommissioned { .. }
            | Record::Feature { .. }
            | Record::ProducerIds { .. }
            | Record::Restored(_)
            | Record::Rollback(_)
            | Record::Bucket(_)
            | Record::RemoteLog { .. }
            | Record::SoftDeletedPartition { .. }
            | Record::MissedMarker(..)
            | Record::RemoveAcl(_)
            | Record::RemoveBroker { .. } => None,
        });
    let logs = point
        .partitions()
        .filter(|(_, partition)| partition.remote.end.get() > 0 || partition.remote.version > 0);
    let logs = logs.map(|(_, partition)| Record::RemoteLog {
        id: partition.id,
        log: RemoteLog {
            is_tiered: false,
            ..partition.remote
        },
    });
    let next = restored.first_producer_id;
    registered
        .chain(kept)
        .chain(logs)
        .chain([Record::ProducerIds { next }])
        .collect()
}

/// Returns whether a restore point has all records below a mirror's consistent cut. An incomplete
/// restore point may lack some.
fn has_cut(point: &Point, mirror: &str) -> bool {
    let ends = BTreeMap::from_iter(
        point
            .partitions()
            .map(|(_, partition)| (partition.id, partition.end)),
    );
    point
        .image
        .topics_of_mirror(mirror)
        .all(|(topic_id, topic)| {
            (0..)
                .map(PartitionIndex)
                .zip(&topic.bounds)
                .all(|(partition, bounds)| {
                    let end = ends.get(&PartitionId {
                        topic_id,
                        partition,
                    });
                    bounds.end <= end.copied().unwrap_or_default().max(bounds.start)
                })
        })
}

/// Returns the metadata record of a fenced broker that has not started yet.
fn broker(broker_id: BrokerId, former: &BrokerRecord) -> Record {
    Record::Broker(BrokerRecord {
        broker_id,
        epoch: BrokerEpoch::saturating(0),
        incarnation: Uuid::nil(),
        directory_ids: Vec::new(),
        former_directory_ids: Vec::new(),
        // Clear the addresses, so that no node connects to the original cluster's brokers.
        endpoints: Vec::new(),
        replication_address: String::new(),
        fenced: true,
        in_controlled_shutdown: false,
        offline_directories: Vec::new(),
        no_space: false,
        demotions: Vec::new(),
        directory_epoch: DirectoryEpoch::default(),
        flags: BTreeSet::new(),
        ..former.clone()
    })
}

fn partition(
    id: PartitionId,
    former: &PartitionRecord,
    brokers: &[BrokerId],
    restored: Restored,
) -> PartitionRecord {
    let mut replicas = former.original_replicas();
    let factor = replicas.len().min(brokers.len());
    replicas.retain(|replica| brokers.contains(replica));
    let turn =
        id.topic_id.uuid().as_fields().1 as usize + id.partition.get().unsigned_abs() as usize;
    for broker in brokers
        .iter()
        .cycle()
        .skip(turn % brokers.len().max(1))
        .take(brokers.len())
    {
        if replicas.len() < factor && !replicas.contains(broker) {
            replicas.push(*broker);
        }
    }
    let random = i32::try_from(restored.first_producer_id.get() % 99_991).unwrap_or(0);
    let leader_epoch = former
        .leader_epoch()
        .get()
        .saturating_add(SKIPPED_EPOCHS + random);
    let source = RestoreSource {
        point: restored.point,
        topic_id: id.topic_id,
        may_have_ended: false,
    };
    former.restored(replicas, LeaderEpoch::saturating(leader_epoch), source)
}
