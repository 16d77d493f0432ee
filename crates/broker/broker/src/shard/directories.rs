//! Decides when the directories of partitions are created, restored and removed. Jobs do that on
//! the disk's directory threads, so that no other partition of the shard waits for it (guarantee
//! `tenant-fairness`).
//!
//! # Invariants
//! * A partition that is queued or in a job is not hosted, and only that job touches its directory.
//! * A job is planned from the metadata at its start, and its partitions are compared with the
//!   metadata again at its end.
//! * At most one job at a time works on a topic name, and it removes directories before it creates
//!   any, because a re-created topic reuses the directory names (guarantee `epoch-fencing`).
//! * A topic waits only for the jobs of its own tenant, and a small topic does not queue behind a
//!   large one.

mod job;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::job::Job;
use parking_lot::Mutex;

use ottla_ledger::Tenant;
use ottla_partition::{Now, ProduceInput};
use ottla_replication::slot::Slot;
use ottla_types::PartitionId;

use super::{Shard, handover::Departure, opening::Opening};
use crate::mailbox::Input;

/// A topic counts as large if more than this many of its partitions wait for a job in one shard.
const SMALL_TOPIC_MAX: usize = 32;
/// Maximum number of partitions in one job. It also bounds the shard round that adopts the job's
/// logs.
const JOB_MAX: usize = 2_048;

#[derive(Default)]
pub(super) struct Directories {
    waiting: BTreeMap<Name, Waiting>,
    running: BTreeMap<Queue, Running>,
    /// The partitions of `waiting` and `running`.
    busy: BTreeSet<PartitionId>,
    /// Batches that wait for the log of their partition, in arrival order.
    held: Vec<ProduceInput>,
    held_bytes: usize,
    /// Whether partitions have left the queues since `held` was last released.
    has_progress: bool,
}

/// A topic name on one disk. A deleted topic and its successor of the same name share directory
/// names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    disk: usize,
    topic: Arc<str>,
}

struct Waiting {
    /// The creator of the topic, or `None` if the topic has been purged from the metadata.
    tenant: Option<Tenant>,
    /// The waiting partitions, each with the plan for opening its log if it needed one when it was
    /// queued.
    partitions: BTreeMap<PartitionId, Option<Opening>>,
}

/// Identifies a queue of topics, which runs one job at a time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Queue {
    disk: usize,
    tenant: Option<Tenant>,
    is_large: bool,
}

struct Running {
    names: BTreeSet<Name>,
    ids: Vec<PartitionId>,
    /// The job, which is locked during each of its steps. A stopping shard runs the remaining steps
    /// itself.
    job: Arc<Mutex<Job>>,
}

impl Directories {
    /// Returns whether the partition is queued or in a job.
    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.busy.contains(&id)
    }

    /// Returns the waiting topic names that can start now, by queue: neither their queue nor their
    /// name has a running job.
    fn startable(&self) -> BTreeMap<Queue, Vec<Name>> {
        let mut startable = BTreeMap::<_, Vec<_>>::new();
        for (name, waiting) in &self.waiting {
            let queue = Queue {
                disk: name.disk,
                tenant: waiting.tenant.clone(),
                is_large: waiting.partitions.len() > SMALL_TOPIC_MAX,
            };
            let has_name = |running: &Running| running.names.contains(name);
            if !self.running.contains_key(&queue) && !self.running.values().any(has_name) {
                startable.entry(queue).or_default().push(name.clone());
            }
        }
        startable
    }

    /// Moves the batches that waited for a log to the front of `produces`, if a job has ended since
    /// the last call.
    pub(super) fn release(&mut self, produces: &mut Vec<ProduceInput>) {
        if std::mem::take(&mut self.has_progress) {
            produces.splice(..0, self.take_held());
        }
    }

    pub(super) fn take_held_of(&mut self, ids: &BTreeSet<PartitionId>) -> Vec<ProduceInput> {
        let taken = Vec::from_iter(self.held.extract_if(.., |held| ids.contains(&held.id)));
        self.held_bytes -= taken.iter().map(|held| held.batch.len()).sum::<usize>();
        taken
    }

    pub(super) fn take_held(&mut self) -> Vec<ProduceInput> {
        self.held_bytes = 0;
        std::mem::take(&mut self.held)
    }
}

impl Shard {
    /// Queues the removal or the opening of the logs among `ids` that need it.
    pub(super) fn change_directories(&mut self, now: Now, ids: &[PartitionId]) {
        let busy_before = self.directories.busy.len();
        for &id in ids {
            if self.slots.hosted(id).is_some() || self.directories.has(id) {
                continue;
            }
            let opening = self.plan_opening(id);
            if opening.is_none() && self.slots.removing(id).is_none() {
                continue;
            }
            if let Some(disk) = self.known_disk(id) {
                self.enqueue_directory(disk, id, opening);
                continue;
            }
            self.slots.on_gone(id);
            // Only the home shard, which has no disk, chooses a disk for a new log. A disk's shard
            // hands the partition back to the home shard.
            if self.is_diskless()
                && !self.leaving.contains_key(&id)
                && let Some(opening) = opening
            {
                let departure = Departure::New(self.choose_disk(id), opening);
                self.leaving.insert(id, departure);
            }
        }
        if self.directories.busy.len() > busy_before {
            self.start_jobs(now);
        }
    }

    /// Queues a partition for a directory job: to open its log if `opening` is set, and otherwise
    /// to remove its directory.
    pub(super) fn enqueue_directory(
        &mut self,
        disk: usize,
        id: PartitionId,
        opening: Option<Opening>,
    ) {
        let topic = match (&opening, self.slots.removing(id)) {
            (Some(opening), _) => Arc::clone(&opening.topic),
            (None, Some(removing)) => Arc::clone(&removing.place.topic),
            (None, None) => return,
        };
        let waiting = self
            .directories
            .waiting
            .entry(Name { disk, topic })
            .or_insert_with(|| {
                let live = self
                    .image
                    .topics
                    .get(&id.topic_id)
                    .map(|topic| &topic.owner);
                let soft_deleted = self
                    .image
                    .soft_deleted_topics
                    .get(&id.topic_id)
                    .map(|topic| &topic.owner);
                Waiting {
                    tenant: live.or(soft_deleted).map(|owner| Tenant::named(owner)),
                    partitions: BTreeMap::new(),
                }
            });
        waiting.partitions.insert(id, opening);
        self.directories.busy.insert(id);
    }

    pub(super) fn start_jobs(&mut self, now: Now) {
        for (queue, names) in self.directories.startable() {
            self.start_job(now, queue, names);
        }
    }

    fn start_job(&mut self, now: Now, queue: Queue, candidates: Vec<Name>) {
        let mut names = BTreeSet::new();
        let mut ids = Vec::new();
        let mut openings = Vec::new();
        for name in candidates {
            let waiting = self.directories.waiting.get_mut(&name);
            let Some(Waiting { partitions, .. }) = waiting.filter(|_| ids.len() < JOB_MAX) else {
                break;
            };
            let (mut taken, others): (Vec<PartitionId>, Vec<_>) = partitions
                .keys()
                .partition(|id| self.slots.removing(**id).is_some());
            taken.extend(others);
            taken.truncate(JOB_MAX - ids.len());
            openings.extend(taken.iter().filter_map(|id| partitions.remove(id)?));
            if partitions.is_empty() {
                self.directories.waiting.remove(&name);
            }
            ids.extend(taken);
            names.insert(name);
        }
        let disk = Arc::clone(&self.disks[queue.disk]);
        // Create the logs of topics that were deleted before their directories existed, because an
        // undelete needs a log for every partition (guarantee `complete-undelete`). They are
        // created first, because a new topic may have the same name.
        openings.retain(|opening| {
            self.image
                .soft_deleted_topics
                .contains_key(&opening.id.topic_id)
                && self.slots.removing(opening.id).is_none()
                && opening.is_new(&disk.log_dir)
        });
        let removals = Vec::from_iter(ids.iter().filter_map(|id| self.plan_removal(*id)));
        openings.extend(ids.iter().filter_map(|id| self.plan_opening(*id)));
        let mailbox = Arc::clone(&self.env.mailbox);
        let first = ids[0];
        let job = Job::new(disk, queue.tenant.clone(), now, removals, openings);
        let job = job.spawn(move || mailbox.post(Input::DirectoriesChanged { first }));
        self.directories
            .running
            .insert(queue, Running { names, ids, job });
    }

    /// Finishes the job whose first partition is `first`, running any remaining steps on this
    /// thread, and applies its results.
    pub(super) fn on_directories_changed(&mut self, now: Now, first: PartitionId) {
        let all = &mut self.directories;
        let ended = all
            .running
            .iter()
            .find(|(_, running)| running.ids[0] == first);
        let ended = ended.map(|(queue, _)| queue.clone());
        let Some((queue, Running { ids, job, .. })) =
            ended.and_then(|queue| all.running.remove_entry(&queue))
        else {
            return;
        };
        for id in &ids {
            all.busy.remove(id);
        }
        all.has_progress = true;
        let changes = job.lock().finish();
        if !changes.removed.is_empty() {
            self.slots.retry_soon();
        }
        changes
            .removed
            .into_iter()
            .for_each(|id| self.slots.on_gone(id));
        let was_opening = BTreeSet::from_iter(changes.opened.iter().map(|opened| opened.id));
        for opened in changes.opened {
            self.on_opened(now, queue.disk, opened);
        }
        // A partition whose opening or removal failed is retried at the next tick, not immediately.
        let has_failed = |id: &PartitionId| match self.slots.get(*id) {
            Some(Slot::Unopened(_)) => true,
            // If the replica was unassigned while this job opened its log, its removal has not been
            // tried yet, and so has not failed.
            Some(Slot::Removing(_)) => {
                !was_opening.contains(id) || self.is_assigned(&self.image, *id)
            }
            Some(Slot::Hosted(_)) | None => false,
        };
        let ids = Vec::from_iter(ids.into_iter().filter(|id| !has_failed(id)));
        self.assign(now, &Arc::clone(&self.image), &ids, true);
        self.start_jobs(now);
        self.publish_registry();
        self.retry_waiting_subscriptions(now);
    }

    /// Completes all directory jobs before a clean shutdown. Otherwise the next start would wrongly
    /// assume that a log closed for removal was flushed, or that a directory not yet created was
    /// lost (guarantee `stale-disks-detected`).
    pub(super) fn settle_directories(&mut self) {
        while let Some(running) = self.directories.running.values().next() {
            self.on_directories_changed(self.now(), running.ids[0]);
        }
    }

    /// Queues a produced batch until its partition's log is open. Returns the batch if no log is
    /// about to be opened for it, or if too many batches are waiting.
    pub(super) fn hold_until_open(&mut self, produce: ProduceInput) -> Option<ProduceInput> {
        let is_coming = (self.directories.has(produce.id)
            || self.leaving.contains_key(&produce.id))
            && self.is_assigned(&self.image, produce.id);
        let all = &mut self.directories;
        let config = &self.env.config;
        let bytes = all.held_bytes + produce.batch.len();
        if !is_coming
            || bytes > config.admission_bytes_max
            || all.held.len() >= config.admission_entries_max
        {
            return Some(produce);
        }
        all.held_bytes = bytes;
        all.held.push(produce);
        None
    }
}

#[cfg(test)]
mod tests;
