//! The continuous backup (docs/internals/copies.md#restore-points). One broker runs a round per
//! backup interval: it takes a consistent cut of all partitions, has their leaders upload the
//! records below it, and publishes a restore point.

pub(crate) mod member;
pub(crate) mod protocol;
mod tails;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tracing::warn;

use ottla_bucket::{BucketError, Part, PartitionPoint, Point, names};
use ottla_config::BACKUP_RETENTION_MS;
use ottla_coordinator::cut::Step;
use ottla_coordinator_runtime::transactions::TRANSACTIONS_TOPIC;
use ottla_metadata::{Image, PartitionRecord, PointId, Record};
use ottla_rpc::convert::PeerFailure;
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionId};

use crate::{
    context::{BackupStatus, Context, RemoteError},
    ownership,
};
use member::Member;
use protocol::{Call, Report, decode_reply};

const STEP_TIMEOUT: Duration = Duration::from_secs(2);
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(900);
/// How long the brokers of a restored cluster get to start.
const BROKERS_START_MS: u64 = 30_000;
/// How often a round tries to get a complete restore point. A leader change leaves a consistent cut
/// incomplete, and the next attempt usually works.
const ATTEMPTS: usize = 3;

/// What the broker that runs the rounds remembers between them.
struct Rounds<'a> {
    cx: &'a Context,
    member: &'a Member,
    last_number: u64,
    previous: Option<Point>,
    status: BackupStatus,
}

pub(crate) async fn run(cx: &Context, member: &Member) {
    let Some(interval_ms) = cx.config.backup_interval_ms else {
        return;
    };
    let mut rounds = None;
    let started = cx.broker.clock().now();
    loop {
        let began = cx.broker.clock().now();
        member.drop_abandoned_cut(began);
        let image = cx.broker.image();
        if !cx.is_in_charge(&image) || is_being_restored(&image) {
            rounds = None;
            let mut result = check_intervals(&image);
            if began.ms_since(started) > BROKERS_START_MS {
                result = result.and(check_restore(&image));
            }
            cx.record_result("backup", result);
            cx.sleep_ms(interval_ms.min(200)).await;
            continue;
        }
        let round = async {
            let owner_epoch = ownership::check(cx).await?;
            let rounds = match &mut rounds {
                Some(rounds) => rounds,
                None => rounds.insert(Rounds::resume(cx, member).await?),
            };
            rounds.publish(owner_epoch).await
        };
        cx.record_result("backup", round.await);
        cx.sleep_ms(interval_ms.saturating_sub(cx.broker.clock().now().ms_since(began)))
            .await;
    }
}

/// Fails if a live broker has no backup interval. If that broker is the one that should run the
/// backup rounds, no round would ever run to report the problem.
fn check_intervals(image: &Image) -> Result<(), RemoteError> {
    let is_live = |id: BrokerId| image.live_brokers().any(|broker| broker.broker_id == id);
    // A broker includes the backup retention in its registration only if it has a backup interval.
    let mut files = image.broker_files();
    match files.find(|(id, file)| !file.contains_key(BACKUP_RETENTION_MS) && is_live(*id)) {
        Some((id, _)) => Err(RemoteError::Refused(format!(
            "broker {id}: ottla.backup.interval.ms is not set"
        ))),
        None => Ok(()),
    }
}

/// Fails if a cluster restore cannot finish because a partition has no live replica. No backup is
/// made until the restore has finished.
pub(crate) fn check_restore(image: &Image) -> Result<(), RemoteError> {
    if image.restored.is_none() {
        return Ok(());
    }
    let is_live = |id: &BrokerId| image.live_brokers().any(|broker| broker.broker_id == *id);
    let mut waiting = image.partitions().filter(is_restored_in_place);
    match waiting.find(|(_, record)| !record.replicas().iter().any(is_live)) {
        Some((id, record)) => Err(RemoteError::Refused(format!(
            "{}-{} is not restored until one of the brokers {:?} starts. To use others, start again on empty disks with ottla.restore.broker.ids",
            image.topic_name(id.topic_id).unwrap_or_default(),
            id.partition,
            Vec::from_iter(record.replicas().iter().map(|replica| replica.get())),
        ))),
        None => Ok(()),
    }
}

fn is_being_restored(image: &Image) -> bool {
    image.restored.is_some()
        && image
            .partitions()
            .any(|partition| is_restored_in_place(&partition))
}

fn is_restored_in_place((id, record): &(PartitionId, &PartitionRecord)) -> bool {
    record
        .restoring()
        .is_some_and(|source| source.topic_id == id.topic_id)
}

impl<'a> Rounds<'a> {
    async fn resume(cx: &'a Context, member: &'a Member) -> Result<Rounds<'a>, RemoteError> {
        let points = cx.bucket.points().await?;
        // Ignore the restore points of earlier owner epochs: the original cluster may have written
        // them after the point from which this cluster was restored.
        let floor = names::owner_epoch_start(cx.owner_epoch().unwrap_or(0));
        let own = Vec::from_iter(points.iter().copied().filter(|point| point.number > floor));
        let last =
            own.last()
                .copied()
                .or(cx.broker.image().restored.map(|restored| restored.point));
        let mut previous = None;
        if let Some(last) = last {
            previous = cx
                .bucket
                .get_point(last)
                .await
                .inspect_err(|error| warn!(%error, "ignoring the last restore point"))
                .ok();
        }
        let newest = own
            .iter()
            .rfind(|point| point.is_complete)
            .map(|point| point.time);
        let status = BackupStatus {
            newest,
            ..BackupStatus::default()
        };
        Ok(Rounds {
            cx,
            member,
            last_number: points.last().map_or(0, |point| point.number),
            previous,
            status,
        })
    }

    async fn publish(&mut self, owner_epoch: u64) -> Result<(), RemoteError> {
        let mut attempt = self.take_point(owner_epoch).await;
        for _ in 1..ATTEMPTS {
            let was_missing = self.previous.as_ref().map(|point| &point.missing);
            match &attempt {
                Ok(point) if point.missing.is_empty() || Some(&point.missing) == was_missing => {
                    break;
                }
                _ => attempt = self.take_point(owner_epoch).await,
            }
        }
        let point = attempt?;
        if let Err(error) = self.cx.bucket.put_point(&point).await {
            // Remember the point although the upload failed: it may have been stored anyway, and
            // the collector may then delete objects that only older points need.
            self.previous = Some(point);
            return Err(error.into());
        }
        if !point.erasure_conflicts.is_empty()
            && self
                .previous
                .as_ref()
                .is_none_or(|previous| previous.erasure_conflicts != point.erasure_conflicts)
        {
            let topics = &point.erasure_conflicts[..point.erasure_conflicts.len().min(20)];
            warn!(
                ?topics,
                "restore points keep records longer than these topics may: see ottla.backup.retention.ms"
            );
        }
        self.status = BackupStatus {
            newest: point
                .id
                .is_complete
                .then_some(point.id.time)
                .or(self.status.newest),
            incomplete_partitions: point.missing.len(),
            erasure_conflicts: point.erasure_conflicts.len(),
        };
        let result = point.missing.first().map_or(Ok(()), |id| {
            let topic = point.image.topic_name(id.topic_id).unwrap_or_default();
            Err(RemoteError::Interrupted(format!(
                "the restore points are incomplete: they lack {} partitions, such as {topic}-{}",
                point.missing.len(),
                id.partition
            )))
        });
        let brokers = Vec::from_iter(point.image.live_brokers().map(|broker| broker.broker_id));
        self.previous = Some(point);
        // Ignore failures: a broker that misses this call only reports an older restore point until
        // the next round.
        drop(
            self.call_all(&brokers, Call::Published(self.status), STEP_TIMEOUT)
                .await,
        );
        result
    }

    /// Takes a consistent cut of all partitions, has their leaders upload the records below it, and
    /// returns the restore point.
    async fn take_point(&mut self, owner_epoch: u64) -> Result<Point, RemoteError> {
        let cx = self.cx;
        let time = self.cx.broker.time().timestamp;
        let number = names::next_number(self.last_number, owner_epoch, time);
        self.last_number = number;
        let brokers = participants(&cx.broker.image());
        for step in Step::ALL {
            self.call_all(&brokers, Call::Cut { number, step }, STEP_TIMEOUT)
                .await?;
        }
        cx.broker.barrier(cx.after(STEP_TIMEOUT)).await?;
        let mut image = Image::clone(&cx.broker.image());
        if !cx.broker.runs_cluster_jobs(&image) {
            return Err(RemoteError::Interrupted(
                "another broker runs the rounds".to_owned(),
            ));
        }
        // Leave out single topics that are still being restored, because they would make every
        // restore point incomplete.
        let copies = image
            .partitions()
            .filter(|(_, record)| record.restoring().is_some());
        let deleted = image.deleted_topics.clone();
        for topic_id in BTreeSet::from_iter(copies.map(|(id, _)| id.topic_id)) {
            image.apply(&Record::RemoveTopic { topic_id });
        }
        image.deleted_topics = deleted;
        let reports = self
            .call_all(&brokers, Call::Upload { number }, UPLOAD_TIMEOUT)
            .await?;
        let (mut parts, missing) = check(&image, brokers.into_iter().zip(reports).collect());
        if !missing.is_empty() {
            self.catch_up().await?;
        }
        let is_missing = BTreeSet::from_iter(missing.iter().copied());
        let earlier = self
            .previous
            .iter()
            .flat_map(|point| &point.parts)
            .map(|part| Part {
                tails: part.tails.clone(),
                partitions: Vec::from_iter(
                    part.partitions
                        .iter()
                        .copied()
                        .filter(|partition| is_missing.contains(&partition.id)),
                ),
            });
        parts.extend(earlier.filter(|part| !part.partitions.is_empty()));
        image.remote_logs = Arc::default();
        Ok(Point {
            id: PointId {
                number,
                time,
                is_complete: missing.is_empty(),
            },
            erasure_conflicts: erasure_conflicts(cx, &image),
            image,
            parts,
            missing,
        })
    }

    /// Loads the newest restore point into `previous` if another broker has published it meanwhile.
    /// The objects of older points may have been deleted.
    async fn catch_up(&mut self) -> Result<(), RemoteError> {
        let bucket = &self.cx.bucket;
        let floor = names::owner_epoch_start(self.cx.owner_epoch().unwrap_or(0));
        let known = self
            .previous
            .as_ref()
            .map_or(0, |point| point.id.number)
            .max(floor);
        if let Some(last) = bucket
            .points()
            .await?
            .pop()
            .filter(|point| point.number > known)
        {
            self.previous = match bucket.get_point(last).await {
                Err(BucketError::Corrupt { .. }) => None,
                point => Some(point?),
            };
        }
        Ok(())
    }

    async fn call_all(
        &self,
        brokers: &[BrokerId],
        call: Call,
        limit: Duration,
    ) -> Result<Vec<Report>, RemoteError> {
        let cx = self.cx;
        let deadline = self.cx.after(limit);
        let call_one = |&broker: &BrokerId| async move {
            let reply = async {
                if broker == cx.broker.broker_id() {
                    return Some(self.member.serve(cx, call).await.map_err(PeerFailure::new));
                }
                decode_reply(cx.peers.call(broker, call.into()).await?).ok()
            };
            let reply = cx
                .broker
                .clock()
                .timeout_at(deadline, reply)
                .await
                .ok()
                .flatten();
            let reply = reply
                .unwrap_or_else(|| Err(PeerFailure::new("it does not respond, or has no bucket")));
            reply.map_err(|reason| RemoteError::Member { broker, reason })
        };
        join_all(Vec::from_iter(brokers.iter().map(call_one)))
            .await
            .into_iter()
            .collect()
    }
}

/// Returns the brokers that take part in a backup round. A demoted broker is left out unless it
/// still leads a partition, because it may be unreachable.
fn participants(image: &Image) -> Vec<BrokerId> {
    let needed = image.live_brokers().filter(|broker| {
        broker.demotion().is_none() || image.partitions_led_by(broker.broker_id).next().is_some()
    });
    needed.map(|broker| broker.broker_id).collect()
}

/// Keeps the reported partitions whose leader and leader epoch are unchanged in `image`, which is
/// newer than the consistent cut. Also returns the partitions whose state at the consistent cut is
/// unknown.
fn check(image: &Image, reports: Vec<(BrokerId, Report)>) -> (Vec<Part>, Vec<PartitionId>) {
    let mut parts = Vec::new();
    let mut known = BTreeSet::new();
    let mut failed = BTreeSet::new();
    let asked = BTreeSet::from_iter(reports.iter().map(|(broker, _)| *broker));
    for (broker, Report { mut part, unknown }) in reports {
        part.partitions.retain(|partition| {
            let record = image.partition(partition.id);
            record.is_some_and(|record| {
                (record.leader(), record.leader_epoch()) == (Some(broker), partition.leader_epoch)
            }) && reaches_mirror_cut(image, partition)
        });
        known.extend(part.partitions.iter().map(|partition| partition.id));
        failed.extend(unknown);
        part.partitions
            .retain(|partition| partition.end > Offset::ZERO || partition.remote.version > 0);
        parts.push(part);
    }
    // A new partition counts as empty, not as missing, if its first leader has not opened the log
    // yet.
    let is_new = |id: &PartitionId, record: &PartitionRecord| {
        record.leader_epoch() == LeaderEpoch::ZERO
            && record
                .leader()
                .is_some_and(|leader| asked.contains(&leader))
            && !failed.contains(id)
            && image.topic_name(id.topic_id) != Some(TRANSACTIONS_TOPIC)
    };
    let missing = image
        .partitions()
        .filter(|(id, record)| !known.contains(id) && !is_new(id, record));
    (parts, missing.map(|(id, _)| id).collect())
}

/// Returns false if a mirrored partition lacks records below its mirror's consistent cut, which a
/// restored mirror needs for a promotion (guarantee `consistent-mirror`).
fn reaches_mirror_cut(image: &Image, partition: &PartitionPoint) -> bool {
    let topic = image.mirrored.get(&partition.id.topic_id);
    let has_cut = topic.is_some_and(|topic| image.mirror_cut(&topic.mirror).time.is_some());
    !has_cut
        || image
            .mirror_bounds(partition.id)
            .is_none_or(|bounds| bounds.end <= partition.end)
}

/// Returns the topics whose retention or compaction lag requires records to be erased sooner than
/// restore points, and then the bucket's old versions of them, expire.
fn erasure_conflicts(cx: &Context, image: &Image) -> Vec<String> {
    let current = cx.broker.image();
    let interval_ms = cx.config.backup_interval_ms.unwrap_or(0);
    let kept_ms = cx
        .backup_retention_ms()
        .saturating_add(interval_ms.saturating_mul(tails::CHAIN_ROUNDS_MAX))
        .saturating_add(cx.versions_retention_ms().unwrap_or(u64::MAX));
    let has_conflict = |name: &&String| {
        let log = &cx.broker.topic_settings(&current, name).log;
        let retention_ms = log.retention_ms.filter(|_| log.cleanup_delete);
        let mut deadlines = retention_ms
            .into_iter()
            .chain(log.compaction.and_then(|compaction| compaction.max_lag_ms));
        deadlines.any(|ms| ms < kept_ms)
    };
    image
        .topic_ids
        .keys()
        .filter(has_conflict)
        .cloned()
        .collect()
}
