//! Deletes the objects that no restore point and no reader needs
//! (docs/internals/copies.md#remote-logs).
//!
//! # Invariants
//! * The collector compares objects with a *basis*: the oldest restore point that is kept or,
//!   without backups, the metadata at its previous run. An object that is older than the basis and
//!   not referenced by it is not referenced by anything newer either.
//! * The objects of a topic that the basis does not know are kept, unless the basis records the
//!   topic's deletion (guarantee `no-unrequested-deletion`), or a takeover has abandoned them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_bucket::names;
use ottla_metadata::{Image, ObjectId, PointId, RemoteLog};
use ottla_types::{Offset, PartitionId, TimeBounds, TopicId};

use crate::{
    context::{Context, RemoteError},
    ownership,
};

const POINTS_ARE_LEFT: &str = "expired records stay in the bucket, because it has restore points that do \
    not expire: set ottla.backup.interval.ms, or delete points/";

#[derive(Default)]
struct Collector {
    previous_image: Option<Arc<Image>>,
    /// The version and start offset that each remote log had when its unneeded objects were last
    /// deleted.
    swept: BTreeMap<PartitionId, (u64, Offset)>,
    /// The abandoned remote logs of all owner epochs below this value have been deleted.
    swept_owner_epoch: u64,
}

pub(crate) async fn run(cx: &Context) {
    let mut collector = Collector::default();
    loop {
        cx.sleep_ms(cx.server.storage.log_retention_check_interval_ms.max(100))
            .await;
        let image = cx.broker.image();
        let is_restoring = || {
            image
                .partitions()
                .any(|(_, record)| record.restoring().is_some())
        };
        // Delete nothing while retention is on hold: some records may exist only in objects and
        // restore points that are newer than the metadata.
        let is_held = cx.broker.retention_hold().is_some();
        if !cx.is_in_charge(&image) || is_held || is_restoring() {
            collector = Collector::default();
            cx.record_result("deletion", Ok(()));
            continue;
        }
        cx.record_result("deletion", collector.collect(cx, image).await);
    }
}

impl Collector {
    async fn collect(&mut self, cx: &Context, image: Arc<Image>) -> Result<(), RemoteError> {
        let previous = self.previous_image.replace(image);
        let points = cx.bucket.points().await?;
        let owner_epoch = ownership::check(cx).await?;
        ownership::check_history(cx, owner_epoch, &cx.bucket.heartbeats().await?).await?;
        if cx.config.backup_interval_ms.is_none() {
            let Some(basis) = previous else { return Ok(()) };
            if points.is_empty() {
                sweep(cx, names::TAILS, u64::MAX, &BTreeSet::new()).await?;
                let logs = basis.all_remote_logs().collect();
                return self.sweep_logs(cx, owner_epoch, &basis, logs).await;
            }
            return if basis.has_uploads() {
                Err(RemoteError::Refused(POINTS_ARE_LEFT.to_owned()))
            } else {
                Ok(())
            };
        }
        let now = cx.broker.time().bounds;
        let Some(oldest) = oldest_to_keep(&points, owner_epoch, now, cx.backup_retention_ms())
        else {
            return Ok(());
        };
        let basis = cx.bucket.get_point(oldest).await?;
        let expired = points.iter().filter(|point| point.number < oldest.number);
        cx.bucket
            .delete(&Vec::from_iter(expired.map(|point| names::point(*point))))
            .await?;
        let tails = basis
            .parts
            .iter()
            .flat_map(|part| &part.tails)
            .map(|tail| tail.id);
        sweep(cx, names::TAILS, oldest.number - 1, &tails.collect()).await?;
        let logs = Vec::from_iter(
            basis
                .partitions()
                .map(|(_, partition)| (partition.id, partition.remote)),
        );
        self.sweep_logs(cx, owner_epoch, &basis.image, logs).await
    }

    /// Deletes the unneeded objects of deleted topics and of the remote `logs`. Continues after an
    /// error in one partition, and returns the last error.
    async fn sweep_logs(
        &mut self,
        cx: &Context,
        owner_epoch: u64,
        basis: &Image,
        logs: Vec<(PartitionId, RemoteLog)>,
    ) -> Result<(), RemoteError> {
        let current = cx.broker.image();
        self.swept.retain(|id, _| current.remote_log(*id).is_some());
        for topic_id in cx.bucket.topics().await? {
            if basis.deleted_topics.contains(&topic_id)
                && current.deleted_topics.contains(&topic_id)
            {
                sweep(cx, &names::topic(topic_id), u64::MAX, &BTreeSet::new()).await?;
            } else if self.swept_owner_epoch < owner_epoch {
                sweep_abandoned(cx, owner_epoch, topic_id, &logs).await?;
            }
        }
        self.swept_owner_epoch = owner_epoch;
        let mut result = Ok(());
        for (id, log) in logs {
            let state = (log.version, log.start);
            if log.version == 0 || self.swept.get(&id) == Some(&state) {
                continue;
            }
            let attempt = async {
                let mut needed = cx.bucket.objects_of(id, &log).await?;
                // Also keep the objects of the current remote log: controllers that were restored
                // from old disks may have gone back to a version before the basis.
                if let Some(own) = current
                    .remote_log(id)
                    .filter(|own| own.version != log.version || own.start < log.start)
                {
                    needed.extend(cx.bucket.objects_of(id, &own).await?);
                }
                sweep(
                    cx,
                    &names::log(id),
                    log.version.max(names::owner_epoch_start(owner_epoch)),
                    &needed,
                )
                .await
            };
            match attempt.await {
                Ok(()) => drop(self.swept.insert(id, state)),
                failed => result = failed,
            }
        }
        result
    }
}

/// Deletes what earlier owners of the bucket uploaded for the partitions that had no remote log at
/// the restored point.
async fn sweep_abandoned(
    cx: &Context,
    owner_epoch: u64,
    topic_id: TopicId,
    logs: &[(PartitionId, RemoteLog)],
) -> Result<(), RemoteError> {
    let current = cx.broker.image();
    let known = logs.iter().copied().chain(current.all_remote_logs());
    let known = known.filter(|(id, log)| id.topic_id == topic_id && log.version > 0);
    let known = BTreeSet::from_iter(known.map(|(id, _)| names::log(id)));
    let mut listed = cx.bucket.list(&names::topic(topic_id)).await?;
    listed.retain(|name| {
        name.rsplit_once('/')
            .is_some_and(|(directory, _)| !known.contains(directory))
            && names::parse_object(name)
                .is_some_and(|object| object.version <= names::owner_epoch_start(owner_epoch))
    });
    Ok(cx.bucket.delete(&listed).await?)
}

/// Returns the oldest restore point to keep: the newest complete point that is at least
/// `retention_ms` old. A point of an earlier owner epoch does not qualify, because this cluster may
/// have been restored from an older point.
fn oldest_to_keep(
    points: &[PointId],
    owner_epoch: u64,
    time: TimeBounds,
    retention_ms: u64,
) -> Option<PointId> {
    let now = time.latest;
    let cutoff = time.earliest.0.saturating_sub_unsigned(retention_ms);
    let own = points
        .iter()
        .filter(|point| point.number > names::owner_epoch_start(owner_epoch));
    // Stop at the first point that has not expired, so that a later point whose clock was behind
    // cannot make it expire.
    let expired = own.take_while(|point| point.time.0 <= cutoff || point.time > now);
    expired
        .filter(|point| point.is_complete && point.time <= now)
        .last()
        .copied()
}

/// Deletes the objects in `directory` up to `version` that are not `needed`.
async fn sweep(
    cx: &Context,
    directory: &str,
    version: u64,
    needed: &BTreeSet<ObjectId>,
) -> Result<(), RemoteError> {
    let mut listed = cx.bucket.list(directory).await?;
    listed.retain(|name| {
        names::parse_object(name)
            .is_some_and(|object| object.version <= version && !needed.contains(&object))
    });
    Ok(cx.bucket.delete(&listed).await?)
}

#[cfg(test)]
mod tests {
    use ottla_types::WallClockMs;

    use super::*;

    #[test]
    fn a_restore_point_with_a_wrong_time_does_not_expire_other_points() {
        let time = TimeBounds::from(WallClockMs(1_000));
        let oldest = |times: &[i64]| {
            let point = |(number, &time)| PointId {
                number,
                time: WallClockMs(time),
                is_complete: true,
            };
            let points = Vec::from_iter((1..).zip(times).map(point));
            oldest_to_keep(&points, 0, time, 100).map(|point| point.number)
        };
        assert_eq!(oldest(&[800, 900, 950]), Some(2));
        assert_eq!(oldest(&[800, 950, 5, 960]), Some(1));
        assert_eq!(oldest(&[950, 5]), None);
        assert_eq!(oldest(&[800, 9_000, 850, 9_000, 950]), Some(3));
    }
}
