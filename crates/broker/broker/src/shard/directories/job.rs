//! Creates and removes partition directories on a disk's directory threads. A job works in steps, so
//! that other jobs and the fsyncs for producers can run in between.

use std::sync::Arc;

use parking_lot::Mutex;

use ottla_ledger::Tenant;
use ottla_partition::Now;
use ottla_types::PartitionId;

use crate::{
    disk::{Class, Disk},
    shard::{
        deleting::Removal,
        opening::{Opened, Opening, create_together},
    },
};

/// Maximum number of directories in one step. They are handled concurrently, because each needs
/// several fsyncs.
const STEP_MAX: usize = 16;

pub(super) struct Job {
    disk: Arc<Disk>,
    tenant: Option<Tenant>,
    now: Now,
    removals: Vec<Removal>,
    openings: Vec<Opening>,
    changes: Changes,
}

/// The results of a [`Job`].
#[derive(Default)]
pub(super) struct Changes {
    pub(super) removed: Vec<PartitionId>,
    pub(super) opened: Vec<Opened>,
}

impl Job {
    pub(super) fn new(
        disk: Arc<Disk>,
        tenant: Option<Tenant>,
        now: Now,
        removals: Vec<Removal>,
        openings: Vec<Opening>,
    ) -> Job {
        Job {
            disk,
            tenant,
            now,
            removals,
            openings,
            changes: Changes::default(),
        }
    }

    /// Runs the job and then calls `on_end`, unless the returned handle is dropped first.
    pub(super) fn spawn(self, on_end: impl FnOnce() + Send + 'static) -> Arc<Mutex<Job>> {
        let job = Arc::new(Mutex::new(self));
        submit_step(&job, Class::Directory, Box::new(on_end));
        job
    }

    /// Runs the remaining steps on this thread.
    pub(super) fn finish(&mut self) -> Changes {
        while self.step() {}
        std::mem::take(&mut self.changes)
    }

    /// Removes or opens the next few directories, blocking on disk I/O. Returns whether any are
    /// left.
    fn step(&mut self) -> bool {
        let log_dir = Arc::clone(&self.disk.log_dir);
        let scheduler = &self.disk.scheduler;
        let tenant = self.tenant.as_ref();
        if self.removals.is_empty() {
            // Creating many logs together syncs the whole file system, which can delay other fsyncs
            // for seconds. So skip that shortcut while producers are waiting for this disk.
            let mut opened = match scheduler.is_awaited() {
                true => Vec::new(),
                false => create_together(&log_dir, &mut self.openings),
            };
            if opened.is_empty() {
                let now = self.now;
                let open = move |opening: Opening| opening.run(&log_dir, now);
                opened = scheduler.map(
                    Class::Directory,
                    tenant,
                    take_step(&mut self.openings),
                    open,
                );
            }
            self.changes.opened.extend(opened);
        } else {
            let removals = take_step(&mut self.removals);
            let may_delete = removals.iter().any(Removal::may_delete);
            let removed = scheduler.map(Class::Directory, tenant, removals, move |removal| {
                removal.run(&log_dir)
            });
            self.changes.removed.extend(removed.into_iter().flatten());
            if may_delete {
                self.disk.purge_due.notify_one();
            }
        }
        !self.removals.is_empty() || !self.openings.is_empty()
    }
}

fn submit_step(job: &Arc<Mutex<Job>>, class: Class, on_end: Box<dyn FnOnce() + Send>) {
    let scheduler = Arc::clone(&job.lock().disk.scheduler);
    let tenant = job.lock().tenant.clone();
    let job = Arc::downgrade(job);
    scheduler.submit(class, tenant.as_ref(), move || {
        let Some(job) = job.upgrade() else { return };
        let has_more = job.lock().step();
        if has_more {
            submit_step(&job, Class::BulkDirectory, on_end);
        } else {
            on_end();
        }
    });
}

fn take_step<T>(all: &mut Vec<T>) -> Vec<T> {
    Vec::from_iter(all.drain(..all.len().min(STEP_MAX)))
}
