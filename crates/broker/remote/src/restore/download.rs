//! Downloads a restore point's records into this broker's replicas, and reports each completed
//! replica to the controller.
//!
//! # Invariant
//! A replica is reported only once all its records are on disk, and keeps them afterwards: a report
//! that has timed out may still make it the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use tracing::info;

use ottla_broker::{CopyError, Import};
use ottla_bucket::{Part, Point};
use ottla_metadata::{Image, PointId, RemoteCommand};
use ottla_types::{Backoff, LeaderEpoch, Offset, PartitionId};

use super::{
    metadata::SKIPPED_EPOCHS,
    records::{self, Cursor, Sink},
    topic::OpenTransactions,
};
use crate::context::{Context, RemoteError};

const RETRY_MS: u64 = 200;
const BACKOFF: Backoff = Backoff::linear(Duration::from_millis(RETRY_MS), Duration::from_secs(10));

/// Maps each partition's id in the restore point to the id of the local partition that receives its
/// records.
type Targets = BTreeMap<PartitionId, PartitionId>;
/// The log end offsets of the replicas that this process has filled.
type Filled = BTreeMap<PartitionId, Offset>;

pub(crate) async fn run(cx: &Context) {
    cx.broker.wait_live().await;
    let mut changes = cx.broker.image_changes();
    let mut backoff = BACKOFF;
    let mut filled = Filled::new();
    loop {
        changes.mark_unchanged();
        let image = cx.broker.image();
        let Some((point, targets)) = next_targets(cx, &image, backoff.failures().into()) else {
            cx.record_result("restore", Ok(()));
            filled.clear();
            backoff.reset();
            if changes.changed().await.is_err() {
                return;
            }
            // Pause before the next check: every upload changes the metadata, and each check visits
            // all partitions.
            cx.sleep_ms(RETRY_MS).await;
            continue;
        };
        // In a takeover, wait until this cluster owns the bucket. Before that, the original cluster
        // could delete the restore point.
        if cx.owner_epoch().is_none() && !image.only_reads_bucket() {
            cx.sleep_ms(RETRY_MS / 4).await;
            continue;
        }
        let result = restore(cx, &image, point, targets.clone(), &mut filled).await;
        let result = result.and_then(|()| require_accepted(&cx.broker.image(), &targets));
        if result.is_err() {
            cx.broker.clock().sleep(backoff.next_delay()).await;
        }
        // Do not report the first failure: the first attempt may come before the logs are open.
        if backoff.failures() != 1 {
            cx.record_result("restore", result);
        }
    }
}

/// Returns one of the restores in progress. Each value of `turn` selects the next restore, so that
/// a restore that keeps failing does not block the rest.
fn next_targets(cx: &Context, image: &Image, turn: u64) -> Option<(PointId, Targets)> {
    let mut restores = BTreeMap::<_, Targets>::new();
    for (id, record) in image.partitions_of(cx.broker.broker_id()) {
        if let Some(source) = record.restoring() {
            let copy = (source.topic_id != id.topic_id).then_some(id.topic_id);
            let original = PartitionId {
                topic_id: source.topic_id,
                ..id
            };
            restores
                .entry((source.point, copy))
                .or_default()
                .insert(original, id);
        }
    }
    let turn = usize::try_from(turn).ok()?.checked_rem(restores.len())?;
    restores
        .into_iter()
        .nth(turn)
        .map(|((point, _), targets)| (point, targets))
}

async fn restore(
    cx: &Context,
    image: &Image,
    id: PointId,
    mut targets: Targets,
    filled: &mut Filled,
) -> Result<(), RemoteError> {
    let mut again = Vec::new();
    let mut result = Ok(());
    for (original, target) in targets.clone() {
        let Some(&end) = filled.get(&target) else {
            continue;
        };
        match cx.broker.import(target, Import::Flush).await {
            // The replica has lost the downloaded records, because it was recreated on another
            // disk. Download them again.
            Ok(flushed) if flushed < end => continue,
            Ok(_) => again.push(target),
            Err(reason) => result = Err(RemoteError::Interrupted(reason.to_string())),
        }
        targets.remove(&original);
    }
    report(cx, again).await?;
    if targets.is_empty() {
        return result;
    }
    info!(
        partitions = targets.len(),
        time = id.time.0,
        "downloading partitions of a restore point"
    );
    let point = cx.bucket.get_point(id).await?;
    for part in &point.parts {
        let own = part
            .partitions
            .iter()
            .filter_map(|partition| targets.remove_entry(&partition.id));
        let mut filler = Filler {
            cx,
            targets: own.collect(),
            open: BTreeMap::new(),
            refusals: BTreeMap::new(),
            filled,
        };
        result = result.and(filler.fill(image, &point, part).await);
    }
    result.and(report(cx, targets.into_values().collect()).await)
}

/// Fails if the controller has ignored the report of one of these partitions.
fn require_accepted(image: &Image, targets: &Targets) -> Result<(), RemoteError> {
    let is_restoring = |id: &&PartitionId| {
        image
            .partition(**id)
            .is_some_and(|record| record.restoring().is_some())
    };
    targets.values().find(is_restoring).map_or(Ok(()), |id| {
        Err(RemoteError::Refused(format!(
            "{}-{} waits for another replica, because its disk here has failed or was replaced",
            image.topic_name(id.topic_id).unwrap_or_default(),
            id.partition
        )))
    })
}

async fn report(cx: &Context, partitions: Vec<PartitionId>) -> Result<(), RemoteError> {
    if partitions.is_empty() {
        return Ok(());
    }
    let unregistered = || RemoteError::Interrupted("the broker is not registered".to_owned());
    let broker_epoch = cx.broker.broker_epoch().ok_or_else(unregistered)?;
    cx.change(RemoteCommand::Downloaded {
        broker_id: cx.broker.broker_id(),
        broker_epoch,
        partitions,
    })
    .await
}

/// Returns a leader epoch above those in the restore point and below those after the restore, to be
/// recorded in the log. Controllers that run on an older copy of their disks do not know that the
/// restore has ended, so the log must show it.
fn last_restored_epoch(
    image: &Image,
    point: &Point,
    original: PartitionId,
    target: PartitionId,
) -> Option<LeaderEpoch> {
    if target != original {
        return image.partition(target)?.inherited().imported_epoch;
    }
    let former = point.image.partition(original)?.leader_epoch();
    Some(LeaderEpoch::saturating(
        former.get().saturating_add(SKIPPED_EPOCHS),
    ))
}

struct Filler<'a> {
    cx: &'a Context,
    targets: Targets,
    /// The open transactions of each partition. They are tracked only when a single topic is
    /// restored under a new name.
    open: BTreeMap<PartitionId, OpenTransactions>,
    /// The error with which the broker rejected each partition's records. No more records are sent
    /// for these partitions.
    refusals: BTreeMap<PartitionId, CopyError>,
    filled: &'a mut Filled,
}

impl Filler<'_> {
    async fn fill(&mut self, image: &Image, point: &Point, part: &Part) -> Result<(), RemoteError> {
        let mut cursors = BTreeMap::new();
        for &partition in &part.partitions {
            let Some(&target) = self.targets.get(&partition.id) else {
                continue;
            };
            let is_copy = target != partition.id;
            let is_internal = image
                .topic_name(target.topic_id)
                .is_some_and(|topic| image.internal_topics.contains_key(topic));
            let cursor = Cursor::new(partition, is_copy || is_internal);
            self.open
                .extend(is_copy.then(|| (partition.id, OpenTransactions::default())));
            let begin = Import::Begin {
                start: cursor.next,
                touched: partition.touched,
                end: partition.end,
                last_epoch: last_restored_epoch(image, point, partition.id, target),
            };
            if self.send(partition.id, begin).await.is_some() {
                cursors.insert(partition.id, cursor);
            }
        }
        let errors = records::read(&self.cx.bucket, part, &mut cursors, self).await;
        cursors.retain(|_, cursor| cursor.is_complete());
        let mut committing = None::<BTreeSet<i64>>;
        let mut filled = Vec::new();
        for (id, cursor) in cursors {
            let mut end = cursor.next;
            if let Some(open) = self.open.remove(&id).filter(|open| !open.is_empty()) {
                if committing.is_none() {
                    committing = Some(super::topic::committing(&self.cx.bucket, point).await?);
                }
                let (markers, markers_end) =
                    open.markers(end, point.id.time, committing.get_or_insert_default());
                end = markers_end;
                self.send(id, Import::Append(markers)).await;
            }
            while let Some(flushed) = self.send(id, Import::Flush).await {
                if flushed >= end {
                    filled.push(self.targets[&id]);
                    self.filled.insert(self.targets[&id], end);
                    break;
                }
                self.cx.sleep_ms(2).await;
            }
        }
        self.refusals.retain(|id, reason| {
            let is_restored = matches!(reason, CopyError::AlreadyInService);
            filled.extend(is_restored.then(|| self.targets[id]));
            !is_restored
        });
        report(self.cx, filled).await?;
        errors.into_iter().next().map_or(Ok(()), Err)?;
        // Ignore a rejection for a partition whose restore has finished, usually because another
        // replica completed the download first.
        let image = self.cx.broker.image();
        let is_waiting = |id: &PartitionId| {
            image
                .partition(self.targets[id])
                .is_some_and(|record| record.restoring().is_some())
        };
        let refusal = self.refusals.iter().find(|(id, _)| is_waiting(id));
        refusal.map_or(Ok(()), |(id, reason)| {
            let topic = point.image.topic_name(id.topic_id).unwrap_or_default();
            Err(RemoteError::Refused(format!(
                "{topic}-{}: {reason}",
                id.partition
            )))
        })
    }

    /// Sends one download step to the partition's replica, and returns its flushed offset. `None`
    /// if the broker rejects this step or has rejected an earlier step.
    async fn send(&mut self, id: PartitionId, step: Import) -> Option<Offset> {
        if self.refusals.contains_key(&id) {
            return None;
        }
        let result = self.cx.broker.import(self.targets[&id], step).await;
        result
            .map_err(|reason| self.refusals.insert(id, reason))
            .ok()
    }
}

#[async_trait::async_trait]
impl Sink for Filler<'_> {
    async fn accept(&mut self, id: PartitionId, batches: Bytes) -> bool {
        if let Some(open) = self.open.get_mut(&id) {
            open.observe(&batches);
        }
        self.send(id, Import::Append(batches)).await.is_some()
    }
}
