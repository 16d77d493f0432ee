//! Syncs one log's own files on a thread of its disk, and posts the result to its shard.

use std::{cell::Cell, sync::Arc, thread::Thread};

use parking_lot::Mutex;

use ottla_budget::Tenant;
use ottla_storage::FlushJob;
use ottla_types::PartitionId;

use crate::{
    clock::Clock,
    disk::{Budget, Disk, Flushes},
    env::Env,
    mailbox::{Input, Mailbox},
};

/// A flush, with what it needs to run and to report.
pub(crate) struct FlushTask {
    id: PartitionId,
    /// In whose turn it runs.
    tenant: Option<Tenant>,
    job: FlushJob,
    flushes: Arc<Flushes>,
    clock: Clock,
    shard: Arc<Mailbox>,
}

/// A flush that waits for its turn and yields to commits, until it is hurried. If this is dropped
/// first, as when the log closes, a flush that has not begun never runs.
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

    /// Runs the flush, for which `bytes` of appends wait, in its tenant's next turn.
    pub(crate) fn submit(mut self, disk: &Disk, bytes: usize) {
        if self.job.is_awaited() {
            disk.budget.on_commit(self.clock.micros());
            // The first small append has the journal's files created.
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

    /// `on_sync` and `budget` are called between two syncs. In flush mode `page` the flush does not count
    /// as a stall, because a whole segment may take long on a healthy disk.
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
