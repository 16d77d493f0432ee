//! Syncs one log's own files on a thread of its disk, and posts the result to its shard.

use std::{cell::Cell, sync::Arc, thread::Thread};

use parking_lot::Mutex;

use ottla_budget::Tenant;
use ottla_storage::FlushJob;
use ottla_types::PartitionId;

use crate::{
    disk::{Budget, Disk, Flushes},
    mailbox::{Input, Mailbox},
    partition::env::Env,
    runtime::clock::Clock,
};

/// A flush of one log, with everything needed to run it on a pool and post the result to its shard.
pub(crate) struct FlushTask {
    id: PartitionId,
    /// The tenant whose fair share of the flush pool this flush uses.
    tenant: Option<Tenant>,
    job: FlushJob,
    flushes: Arc<Flushes>,
    clock: Clock,
    shard: Arc<Mailbox>,
}

/// A background flush that runs when the disk has time, and pauses for the syncs that producers
/// wait for, until [`DeferredFlush::hurry`] is called. Dropping the handle, as when the log closes,
/// cancels a flush that has not begun.
pub(crate) struct DeferredFlush(Arc<Mutex<Stage>>);

enum Stage {
    Queued(Box<FlushTask>),
    Yielding(Thread),
    Hurried,
}

impl FlushTask {
    pub(crate) fn new(
        env: &Env,
        disk: &Disk,
        id: PartitionId,
        tenant: Option<Tenant>,
        job: FlushJob,
    ) -> FlushTask {
        FlushTask {
            id,
            tenant,
            job,
            flushes: Arc::clone(&disk.flushes),
            clock: env.clock.clone(),
            shard: Arc::clone(&env.mailbox),
        }
    }

    /// Queues the flush on the flush pool. `bytes` is the size of the appends that wait for it.
    pub(crate) fn submit(mut self, disk: &Disk, bytes: usize) {
        if self.job.is_awaited() {
            disk.budget.on_awaited_sync(self.clock.micros());
            // The journal's files are created on demand, after the first small append asks for
            // them.
            disk.wake_journal();
        }
        let clock = self.clock.clone();
        let tenant = self.tenant.take();
        if disk.large_flushes.is_oversized(bytes) {
            self.job.write_in_steps();
        }
        disk.large_flushes.submit(
            &clock,
            tenant.as_ref(),
            self.id.topic_id,
            bytes,
            |on_sync| self.run(on_sync, || None),
        );
    }

    /// Runs the flush after the disk's other deferred ones, within the disk's budget.
    pub(crate) fn defer(self, disk: &Disk) -> DeferredFlush {
        let deferred = DeferredFlush(Arc::new(Mutex::new(Stage::Queued(Box::new(self)))));
        let stage = Arc::downgrade(&deferred.0);
        let budget = Arc::clone(&disk.budget);
        disk.deferred_pool.submit(move || {
            let begin = |stage: Arc<Mutex<Stage>>| {
                std::mem::replace(&mut *stage.lock(), Stage::Yielding(std::thread::current()))
            };
            if let Some(Stage::Queued(task)) = stage.upgrade().map(begin) {
                task.run(&|| {}, || (stage.strong_count() > 0).then_some(&*budget));
            }
        });
        deferred
    }

    /// Runs the flush, and calls `on_sync` and `budget` between its syncs. A flush that no
    /// acknowledgement waits for is not tracked for stalls, because flushing a whole segment can
    /// take long on a healthy disk.
    fn run<'a>(self, on_sync: &dyn Fn(), budget: impl Fn() -> Option<&'a Budget>) {
        let FlushTask {
            id,
            job,
            flushes,
            clock,
            shard,
            ..
        } = self;
        let step_begun = Cell::new(clock.micros());
        let micros = Cell::new(0);
        let busy_micros = || micros.get() + clock.micros().saturating_sub(step_begun.get());
        let slot = job
            .is_awaited()
            .then(|| flushes.begin(clock.now()))
            .flatten();
        let done = Box::new(job.run_reporting(&|| {
            micros.set(busy_micros());
            flushes.renew(slot, clock.now());
            on_sync();
            if let Some(budget) = budget() {
                budget.pause_after(&clock, step_begun.get());
            }
            step_begun.set(clock.micros());
        }));
        flushes.end(slot);
        shard.post(Input::Flushed {
            id,
            done,
            micros: busy_micros(),
        });
    }
}

impl DeferredFlush {
    /// Makes the flush run at once, and without pauses.
    pub(crate) fn hurry(self, disk: &Disk) {
        let stage = std::mem::replace(&mut *self.0.lock(), Stage::Hurried);
        drop(self);
        match stage {
            Stage::Queued(task) => task.submit(disk, 0),
            Stage::Yielding(thread) => thread.unpark(),
            Stage::Hurried => {}
        }
    }
}
