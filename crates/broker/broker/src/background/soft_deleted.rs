//! Purges soft-deleted topics when their undelete period ends, and checks their logs for an
//! undelete (guarantee `complete-undelete`).
//!
//! Any broker asks the controller to purge a topic when its own timer runs out or its disk is
//! nearly full. Files are removed only once the metadata shows that purge.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;
use tracing::{info, warn};

use ottla_metadata::{Command, Deletion, Image, IntactLogs};
use ottla_partition::Writer;
use ottla_storage::{Disposal, LogDir, LogDirError, SetAsideId};
use ottla_types::{BrokerId, MonotonicMs, PartitionId, PartitionIndex, TopicId};

use crate::{
    api::BrokerState,
    config::retention_hold,
    disk::{Class, Disk, with_slack},
    handle::{BrokerHandle, Shared},
};

const INTERVAL: Duration = Duration::from_millis(500);
const PURGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long writes must stay blocked, with no space freed, before a soft-deleted topic is purged
/// early. The delay is needed because writes stay blocked until the next space check, even if
/// enough space has just been freed.
const BLOCKED_MS: u64 = 2_000;
/// How often the check for an undelete polls whether the shards have closed the deleted topic's
/// logs.
const CLOSE_POLL: Duration = Duration::from_millis(20);

/// The total size of one topic's soft-deleted logs on a disk, and how long `max.compaction.lag.ms`
/// allows keeping them.
struct LocalLogs {
    size_bytes: u64,
    keep_ms_max: u64,
}

/// Purges deleted topics and removes their logs, for as long as the broker runs.
pub(crate) async fn run(shared: Arc<Shared>, disk: Arc<Disk>) {
    let handle = BrokerHandle { shared };
    let shared = &handle.shared;
    let mut first_seen = BTreeMap::<Deletion, (MonotonicMs, String)>::new();
    let mut pressure = Pressure::default();
    while !disk.is_dropped.load(Ordering::SeqCst) {
        shared.clock.tick(INTERVAL).await;
        // Until the broker is running, its image may lack topics whose logs are on disk.
        if handle.state() != BrokerState::Running {
            continue;
        }
        let mut local = local_logs(&disk.log_dir);
        // Load the image second, so that it includes the deletion of every listed log.
        let image = handle.image();
        let now = shared.clock.now();
        if local
            .keys()
            .any(|id| !image.soft_deleted_topics.contains_key(id))
        {
            let _purging = disk.purging.lock().await;
            let log_dir = Arc::clone(&disk.log_dir);
            let shared = Arc::clone(shared);
            let number = disk.number;
            let removed = disk
                .scheduler
                .run(Class::Housekeeping, None, move || {
                    remove_ended(number, &log_dir, &shared)
                })
                .await;
            if let Some(Err(error)) = removed {
                warn!(%error, "remove the logs of purged topics");
            }
            if local_logs(&disk.log_dir).len() < local.len() {
                pressure = Pressure::default();
            }
        }
        first_seen.retain(|deletion, (_, topic)| {
            if image.deleted_topics.contains(&deletion.topic_id) {
                info!(%topic, topic_id = %deletion.topic_id, "a deleted topic was purged");
            }
            image.soft_deleted(*deletion).is_some()
        });
        // Metadata from before a rollback may lack the undelete of a topic that it shows as deleted.
        let hold = retention_hold::of(&shared.config, &image);
        let is_held = |deletion: Deletion| hold.is_some_and(|hold| deletion.index < hold.index);
        local.retain(|id, _| {
            let topic = image.soft_deleted_topics.get(id);
            !topic.is_some_and(|topic| is_held(topic.deletion))
        });
        let mut due = Vec::new();
        for (topic_id, topic) in &image.soft_deleted_topics {
            let seen = first_seen.entry(topic.deletion);
            let since = seen.or_insert_with(|| (now, topic.name.clone())).0;
            let keep_ms_max = local
                .get(topic_id)
                .map_or(u64::MAX, |logs| logs.keep_ms_max);
            let limit_ms = topic.delay.delay_ms.min(keep_ms_max);
            let earliest = handle.time().bounds.earliest;
            if topic
                .delay
                .has_passed(limit_ms, now.ms_since(since), earliest)
                && !is_held(topic.deletion)
            {
                due.push(topic.deletion);
            }
        }
        if !due.is_empty() || local.is_empty() {
            pressure = Pressure::default();
        } else if pressure.needs_purge(measure(&disk).await, shared.clock.now()) {
            due.extend(largest(&image, &local));
        }
        if !due.is_empty() {
            let deadline = shared.clock.instant() + PURGE_TIMEOUT;
            match handle.execute(Command::PurgeTopics(due), deadline).await {
                Ok((index, _)) => drop(handle.wait_for_image(index, deadline).await),
                Err(error) => warn!(%error, "purge deleted topics"),
            }
        }
    }
}

fn local_logs(log_dir: &LogDir) -> BTreeMap<TopicId, LocalLogs> {
    let mut topics = BTreeMap::new();
    log_dir.with_soft_deleted(|logs| {
        for (id, log) in logs {
            let topic = topics.entry(id.topic_id).or_insert(LocalLogs {
                size_bytes: 0,
                keep_ms_max: u64::MAX,
            });
            topic.size_bytes += log.size_bytes;
            topic.keep_ms_max = topic.keep_ms_max.min(log.keep_ms_max);
        }
    });
    topics
}

/// Whether a disk is short of space even after its deleted segments were freed.
#[derive(Clone, Copy, Default)]
struct Measurement {
    /// Produce requests are rejected for lack of space, or are about to be.
    lacks_space: bool,
    /// Writes have failed although the disk may report free space, and nothing could be freed.
    is_blocked: bool,
}

/// Decides whether a disk is full enough to purge a topic early.
#[derive(Default)]
struct Pressure {
    blocked_since: Option<MonotonicMs>,
}

impl Pressure {
    fn needs_purge(&mut self, found: Measurement, now: MonotonicMs) -> bool {
        self.blocked_since = found.is_blocked.then(|| self.blocked_since.unwrap_or(now));
        found.lacks_space
            || self
                .blocked_since
                .is_some_and(|at| now.ms_since(at) >= BLOCKED_MS)
    }
}

async fn measure(disk: &Disk) -> Measurement {
    let is_blocked = disk.space.is_blocked(Writer::Internal);
    let log_dir = Arc::clone(&disk.log_dir);
    let trash = Arc::clone(&disk.trash);
    let wanted_bytes = with_slack(disk.reserves.produce_bytes);
    let check = move || {
        let lacks_space = || {
            log_dir
                .space()
                .is_ok_and(|space| space.usable_bytes < wanted_bytes)
        };
        if !is_blocked && !lacks_space() {
            return Measurement::default();
        }
        // Empty the trash before purging a topic, because segments that retention has deleted
        // cannot be restored anyway. Another task may have just emptied it, so measure again in any
        // case.
        let has_freed = trash.empty();
        Measurement {
            lacks_space: lacks_space(),
            is_blocked: is_blocked && !has_freed,
        }
    };
    disk.scheduler
        .run(Class::Housekeeping, None, check)
        .await
        .unwrap_or_default()
}

/// Chooses the topic whose purge frees the most space on this broker.
fn largest(image: &Image, local: &BTreeMap<TopicId, LocalLogs>) -> Option<Deletion> {
    let soft_deleted = local
        .iter()
        .filter_map(|(id, logs)| Some((image.soft_deleted_topics.get(id)?, logs)));
    let (topic, logs) =
        soft_deleted.min_by_key(|(topic, logs)| (Reverse(logs.size_bytes), topic.deletion))?;
    warn!(topic = %topic.name, bytes = logs.size_bytes, "purging a deleted topic early: the disk is nearly full");
    Some(topic.deletion)
}

/// Deletes the soft-deleted logs that no undelete can use any more, or keeps them as strays.
fn remove_ended(disk: usize, log_dir: &LogDir, shared: &Shared) -> Result<(), LogDirError> {
    let ids: Vec<PartitionId> = log_dir.with_soft_deleted(|logs| logs.keys().copied().collect());
    let image = shared.image.load_full();
    for id in ids {
        let is_elsewhere = shared
            .registry
            .get(id)
            .is_some_and(|handle| handle.disk() != disk);
        match disposal(&image, id, shared.config.broker_id, is_elsewhere) {
            None | Some(Disposal::SoftDelete(_)) => {}
            Some(Disposal::Delete) => log_dir.delete_set_aside(&[SetAsideId::SoftDeleted(id)])?,
            Some(Disposal::KeepAsStray) => log_dir.keep_soft_deleted_as_stray(id)?,
        }
    }
    let removed = log_dir.purge_deleted()?;
    if removed > 0 {
        info!(logs = removed, "removed the logs of purged topics");
    }
    Ok(())
}

/// Decides what to do with a soft-deleted log. Returns `None` to leave it, because its topic can
/// still be undeleted or its shard is about to restore it (guarantee `no-unrequested-deletion`).
/// `is_elsewhere` is set if the partition is open on another disk.
fn disposal(
    image: &Image,
    id: PartitionId,
    broker_id: BrokerId,
    is_elsewhere: bool,
) -> Option<Disposal> {
    let is_assigned = image
        .partition(id)
        .is_some_and(|record| record.replicas().contains(&broker_id));
    if is_assigned && is_elsewhere {
        // The topic was undeleted while this disk was absent. Keep this outdated log as a stray, so
        // that a later undelete cannot use it.
        Some(Disposal::KeepAsStray)
    } else if is_assigned || image.soft_deleted_topics.contains_key(&id.topic_id) {
        None
    } else if image.deleted_topics.contains(&id.topic_id)
        || image.last_removal(id, broker_id).is_some()
    {
        Some(Disposal::Delete)
    } else {
        Some(Disposal::KeepAsStray)
    }
}

impl BrokerHandle {
    /// Returns which of this broker's logs of a soft-deleted topic are intact. Returns `None` if
    /// the topic is not soft-deleted, or if the broker is not running or has not closed the logs by
    /// the deadline.
    pub async fn intact_logs(&self, deletion: Deletion, deadline: Instant) -> Option<IntactLogs> {
        let shared = &self.shared;
        let broker_epoch = self.broker_epoch()?;
        self.wait_for_image(deletion.index, deadline).await;
        let image = self.image();
        let topic_id = deletion.topic_id;
        let topic = image.soft_deleted(deletion)?;
        let indexes = topic.partitions.keys();
        let ids: Vec<_> = indexes
            .map(|&partition| PartitionId {
                topic_id,
                partition,
            })
            .collect();
        loop {
            let is_open = ids.iter().any(|id| shared.registry.contains(*id));
            if self.state() == BrokerState::Running && !is_open {
                let _permit = shared.lookups.acquire_own().await;
                let disks = shared.disks.upgrade()?;
                let name = topic.name.clone();
                let ids = ids.clone();
                let check = move || {
                    let log_dirs = || {
                        disks
                            .iter()
                            .map(|disk| &disk.log_dir)
                            .filter(|log_dir| !log_dir.failed())
                    };
                    let mut intact = BTreeSet::new();
                    for log_dir in log_dirs() {
                        intact.extend(check_logs(log_dir, &name, &ids)?);
                    }
                    // If two disks have a soft-deleted log of one partition, it is unknown which is
                    // current. So neither counts as intact.
                    for id in &ids {
                        let holders = log_dirs().filter(|log_dir| {
                            log_dir.with_soft_deleted(|logs| logs.contains_key(id))
                        });
                        if holders.count() > 1 {
                            intact.remove(&id.partition);
                        }
                    }
                    Some(intact)
                };
                if let Some(partitions) = shared.io_pool.run(check).await? {
                    let broker_id = self.broker_id();
                    return Some(IntactLogs {
                        broker_id,
                        broker_epoch,
                        partitions,
                    });
                }
            }
            let pause = shared.clock.sleep(CLOSE_POLL);
            shared.clock.timeout_at(deadline, pause).await.ok()?;
        }
    }
}

/// Returns the partitions whose soft-deleted log is intact, or `None` while a shard has yet to
/// rename one of the directories to its soft-deleted name.
fn check_logs(
    log_dir: &LogDir,
    topic: &str,
    ids: &[PartitionId],
) -> Option<BTreeSet<PartitionIndex>> {
    let mut intact = BTreeSet::new();
    for &id in ids {
        let is_pending = || log_dir.has_partition(topic, id).unwrap_or(true);
        let was_pending = is_pending();
        if log_dir.is_soft_deleted_intact(id) {
            intact.insert(id.partition);
        } else if was_pending || is_pending() {
            return None;
        }
    }
    Some(intact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_writes_cause_an_early_purge_only_if_no_space_is_freed_for_a_while() {
        let mut pressure = Pressure::default();
        let mut check = |lacks_space, is_blocked, ms| {
            let found = Measurement {
                lacks_space,
                is_blocked,
            };
            pressure.needs_purge(found, MonotonicMs(ms))
        };
        assert!(!check(false, true, 0) && !check(false, true, 1_500));
        assert!(!check(false, false, 2_000) && !check(false, true, 2_500));
        assert!(check(false, true, 4_500));
        assert!(check(true, false, 5_000));
    }
}
