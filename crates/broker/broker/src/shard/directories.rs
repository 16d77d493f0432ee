//! Creates and removes partition directories: a few during a round, and many on the flush pool, so
//! that a large topic does not stall the other partitions of the shard. With several disks
//! the pool changes all.
//!
//! # Invariants
//! * A partition that is queued or in a job is not hosted, and only that job touches its directory.
//! * A job is planned from the metadata at its start, and its partitions are compared with the
//!   metadata again at its end.
//! * Removals come first, because a re-created topic reuses their names.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

use ottla_replication::slot::Slot;
use ottla_types::{PartitionId, TopicId};

use super::{
    Shard,
    deleting::Removal,
    handover::Departure,
    opening::{Opened, Opening, open_all},
};
use crate::{
    disk::Disk,
    mailbox::{Input, ProduceInput},
    partition::Now,
};

/// The most directories that a round changes itself.
const INLINE_MAX: usize = 127;
/// The most partitions in a job, which also bounds the round that takes over its logs.
const JOB_MAX: usize = 2_048;

#[derive(Default)]
pub(super) struct Directories {
    by_disk: Vec<Queue>,
    /// How many more directories this round may change itself.
    inline_left: usize,
    /// Batches that wait for the log of their partition, in arrival order.
    held: Vec<ProduceInput>,
    held_bytes: usize,
    /// Whether partitions have left the queues since `held` was last released.
    has_progress: bool,
}

#[derive(Default)]
struct Queue {
    /// With the opening that was due when each was queued, if any.
    waiting: BTreeMap<PartitionId, Option<Opening>>,
    /// The partitions of `job`.
    running: BTreeSet<PartitionId>,
    /// The topics whose logs `job` opens.
    topics: BTreeMap<TopicId, Arc<str>>,
    /// Locked while it runs. A shard that stops runs it itself if the pool has not begun.
    job: Option<Arc<Mutex<Job>>>,
}

/// Changes to the directories of one disk, and then their results.
struct Job {
    disk: Arc<Disk>,
    now: Now,
    removals: Vec<Removal>,
    openings: Vec<Opening>,
    removed: Vec<PartitionId>,
    opened: Vec<Opened>,
}

impl Job {
    /// Blocks on disk I/O. A second call does nothing.
    fn run(&mut self) {
        let (disk, removals) = (&self.disk, std::mem::take(&mut self.removals));
        let may_delete = removals.iter().any(Removal::may_delete);
        let log_dir = Arc::clone(&disk.log_dir);
        let removed = disk
            .flush_pool
            .map(removals, move |removal| removal.run(&log_dir));
        self.removed.extend(removed.into_iter().flatten());
        if may_delete {
            disk.purge_due.notify_one();
        }
        let openings = std::mem::take(&mut self.openings);
        self.opened.extend(open_all(disk, self.now, openings));
    }
}

impl Directories {
    pub(super) fn new(disks: usize) -> Directories {
        Directories {
            by_disk: Vec::from_iter((0..disks).map(|_| Queue::default())),
            ..Directories::default()
        }
    }

    pub(super) fn begin_round(&mut self) {
        self.inline_left = if self.by_disk.len() == 1 {
            INLINE_MAX
        } else {
            0
        };
    }

    /// Returns whether the partition is queued or in a job.
    pub(super) fn has(&self, id: PartitionId) -> bool {
        (self.by_disk.iter())
            .any(|queue| queue.waiting.contains_key(&id) || queue.running.contains(&id))
    }

    /// Puts the held batches in front of `produces`, if any of them may no longer have to wait.
    pub(super) fn release(&mut self, produces: &mut Vec<ProduceInput>) {
        if std::mem::take(&mut self.has_progress) {
            produces.splice(..0, self.take_held());
        }
    }

    /// Queues the opening of a log for the disk's next job.
    pub(super) fn enqueue(&mut self, disk: usize, opening: Opening) {
        self.by_disk[disk].waiting.insert(opening.id, Some(opening));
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
    /// Removes or opens the logs among `ids` that need it, now or in a job.
    pub(super) fn change_directories(&mut self, now: Now, ids: &[PartitionId]) {
        let mut by_disk = vec![Vec::new(); self.disks.len()];
        let mut names_in_use = None;
        for &id in ids {
            if self.slots.hosted(id).is_some() || self.directories.has(id) {
                continue;
            }
            let opening = self.plan_opening(id);
            if opening.is_none() && self.slots.removing(id).is_none() {
                continue;
            }
            let Some(disk) = self.known_disk(id) else {
                self.slots.on_gone(id);
                // Only the home shard chooses disks. Any other returns the partition to it.
                if self.is_diskless()
                    && !self.leaving.contains_key(&id)
                    && let Some(opening) = opening
                {
                    let departure = Departure::New(self.choose_disk(id), opening);
                    self.leaving.insert(id, departure);
                }
                continue;
            };
            let names = names_in_use.get_or_insert_with(|| self.names_being_removed());
            if (opening.as_ref()).is_some_and(|opening| names.contains(&opening.topic)) {
                self.directories.by_disk[disk].waiting.insert(id, opening);
            } else {
                by_disk[disk].push(id);
            }
        }
        for (disk, ids) in by_disk.into_iter().enumerate() {
            match self.directories.inline_left.checked_sub(ids.len()) {
                Some(_) if ids.is_empty() => {}
                Some(left) if !self.disks[disk].space.stalled() => {
                    self.directories.inline_left = left;
                    let mut job = self.plan(now, disk, ids);
                    self.finish(now, &mut job);
                }
                Some(_) | None => {
                    let queued =
                        Vec::from_iter(ids.into_iter().map(|id| (id, self.plan_opening(id))));
                    self.directories.by_disk[disk].waiting.extend(queued);
                }
            }
            self.start_job(now, disk);
        }
    }

    /// Returns the topics whose directories a job has yet to remove, or creates in vain.
    fn names_being_removed(&self) -> BTreeSet<Arc<str>> {
        let busy = self
            .slots
            .unsettled()
            .filter(|(id, _)| self.directories.has(*id));
        let removals = busy.filter_map(|(id, _)| self.slots.removing(id));
        let mut names =
            BTreeSet::from_iter(removals.map(|removing| Arc::clone(&removing.place.topic)));
        let creations = self
            .directories
            .by_disk
            .iter()
            .flat_map(|queue| &queue.topics);
        let deleted = creations.filter(|(id, _)| !self.image.topics.contains_key(id));
        names.extend(deleted.map(|(_, name)| Arc::clone(name)));
        names
    }

    fn plan(&mut self, now: Now, disk: usize, ids: Vec<PartitionId>) -> Job {
        Job {
            disk: Arc::clone(&self.disks[disk]),
            now,
            removals: Vec::from_iter(ids.iter().filter_map(|id| self.plan_removal(*id))),
            openings: Vec::from_iter(ids.into_iter().filter_map(|id| self.plan_opening(id))),
            removed: Vec::new(),
            opened: Vec::new(),
        }
    }

    pub(super) fn start_job(&mut self, now: Now, disk: usize) {
        let queue = &mut self.directories.by_disk[disk];
        if queue.job.is_some() || queue.waiting.is_empty() {
            return;
        }
        let waiting = || queue.waiting.keys().copied();
        let is_removal = |id: &PartitionId| self.slots.removing(*id).is_some();
        let openings = waiting().filter(|id| !is_removal(id));
        let ids = Vec::from_iter(waiting().filter(is_removal).chain(openings).take(JOB_MAX));
        queue.running.extend(&ids);
        let mut overtaken = Vec::from_iter(ids.iter().filter_map(|id| queue.waiting.remove(id)?));
        // A topic can be undeleted only if all its partitions have logs, also the empty ones (P-39).
        overtaken.retain(|opening| {
            self.image
                .retained_topics
                .contains_key(&opening.id.topic_id)
                && self.slots.removing(opening.id).is_none()
                && opening.is_new(&self.disks[disk].log_dir)
        });
        let mut job = self.plan(now, disk, ids);
        // First, because a new topic may have the same name.
        job.openings.splice(..0, overtaken);
        let topics =
            (job.openings.iter()).map(|opening| (opening.id.topic_id, Arc::clone(&opening.topic)));
        self.directories.by_disk[disk].topics = topics.collect();
        let job = Arc::new(Mutex::new(job));
        let (weak, mailbox) = (Arc::downgrade(&job), Arc::clone(&self.env.mailbox));
        self.directories.by_disk[disk].job = Some(job);
        self.disks[disk].flush_pool.submit(move || {
            if let Some(job) = weak.upgrade() {
                job.lock().run();
                mailbox.post(Input::DirectoriesChanged { disk });
            }
        });
    }

    /// Runs what is left of a job, and takes over its results.
    fn finish(&mut self, now: Now, job: &mut Job) {
        job.run();
        if !job.removed.is_empty() {
            self.slots.retry_soon();
        }
        job.removed.drain(..).for_each(|id| self.slots.on_gone(id));
        for opened in job.opened.drain(..) {
            self.on_opened(now, job.disk.number, opened);
        }
    }

    pub(super) fn on_directories_changed(&mut self, now: Now, disk: usize) {
        let queue = &mut self.directories.by_disk[disk];
        let Some(job) = queue.job.take() else { return };
        let ids = std::mem::take(&mut queue.running);
        queue.topics.clear();
        self.directories.has_progress = true;
        let mut job = job.lock();
        let was_opening = BTreeSet::from_iter(job.opened.iter().map(|opened| opened.id));
        self.finish(now, &mut job);
        // What has failed waits for the next tick.
        let has_failed = |id: &PartitionId| match self.slots.get(*id) {
            Some(Slot::Unopened(_)) => true,
            // A log that was opened too late has not had its removal yet.
            Some(Slot::Removing(_)) => {
                !was_opening.contains(id) || self.is_assigned(&self.image, *id)
            }
            Some(Slot::Hosted(_)) | None => false,
        };
        let ids = Vec::from_iter(ids.into_iter().filter(|id| !has_failed(id)));
        self.assign(now, &Arc::clone(&self.image), &ids, true);
        self.publish_registry();
        self.retry_parked(now);
    }

    /// Completes all jobs before a clean shutdown. The next start would take a log that was closed
    /// for its removal as flushed, and a directory that was never created as lost (P-34).
    pub(super) fn settle_directories(&mut self) {
        while let Some(disk) =
            (self.directories.by_disk.iter()).position(|queue| queue.job.is_some())
        {
            if let Some(job) = &self.directories.by_disk[disk].job {
                job.lock().run();
            }
            self.on_directories_changed(self.now(), disk);
        }
    }

    /// Keeps a batch whose log is about to be opened. Returns it if there is no such log, or no room.
    pub(super) fn hold_until_open(&mut self, produce: ProduceInput) -> Option<ProduceInput> {
        let is_coming = (self.directories.has(produce.id)
            || self.leaving.contains_key(&produce.id))
            && self.is_assigned(&self.image, produce.id);
        let (all, config) = (&mut self.directories, &self.env.config);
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
