//! Syncs one log's own files on a thread of its disk, and posts the result to its shard.

use std::sync::Arc;

use parking_lot::Mutex;

use ottla_ledger::Tenant;
use ottla_partition::Flush;
use ottla_storage::FlushJob;
use ottla_types::PartitionId;

use crate::{
    disk::{Class, Disk, Flushes},
    mailbox::{Input, Mailbox},
    runtime::clock::Clock,
};

/// A flush of one log, with everything needed to run it on a thread and post the result to its shard.
pub(super) struct FlushTask {
    id: PartitionId,
    /// The tenant whose fair share of the disk this flush uses.
    tenant: Option<Tenant>,
    job: FlushJob,
    flushes: Arc<Flushes>,
    clock: Clock,
    shard: Arc<Mailbox>,
}

/// A background flush that runs when the disk has time, or after [`DeferredFlush::hurry`]. Dropping
/// the handle, as when the log closes, cancels a flush that has not begun.
pub(super) struct DeferredFlush(Arc<Mutex<Option<FlushTask>>>);

impl FlushTask {
    pub(super) fn new(flush: Flush, disk: &Disk, clock: &Clock, shard: &Arc<Mailbox>) -> FlushTask {
        let Flush {
            id, tenant, job, ..
        } = flush;
        FlushTask {
            id,
            tenant,
            job,
            flushes: Arc::clone(&disk.flushes),
            clock: clock.clone(),
            shard: Arc::clone(shard),
        }
    }

    /// Queues the flush. `bytes` is the size of the appends that wait for it.
    pub(super) fn submit(mut self, disk: &Disk, bytes: usize) {
        if self.job.is_awaited() {
            disk.scheduler.on_awaited_sync(self.clock.micros());
            // The journal's files are created on demand, after the first small append asks for
            // them.
            disk.wake_journal();
        }
        let tenant = self.tenant.take();
        if disk.scheduler.is_oversized(bytes) {
            self.job.write_in_steps();
        }
        let topic_id = self.id.topic_id;
        let bytes = bytes + self.job.journaled_bytes();
        disk.scheduler
            .submit_flush(tenant.as_ref(), topic_id, bytes, |on_sync| {
                self.run(on_sync)
            });
    }

    /// Runs the flush after the disk's other deferred ones, within the disk's time share.
    pub(super) fn defer(self, disk: &Disk) -> DeferredFlush {
        let deferred = DeferredFlush(Arc::new(Mutex::new(Some(self))));
        let queued = Arc::downgrade(&deferred.0);
        disk.scheduler.submit(Class::DeferredFlush, None, move || {
            if let Some(task) = queued.upgrade().and_then(|task| task.lock().take()) {
                task.run(&|| {});
            }
        });
        deferred
    }

    /// Runs the flush, and calls `on_sync` between its syncs. A flush that no acknowledgement waits
    /// for is not tracked for stalls, because flushing a whole segment can take long on a healthy
    /// disk.
    fn run(self, on_sync: &dyn Fn()) {
        let FlushTask {
            id,
            job,
            flushes,
            clock,
            shard,
            ..
        } = self;
        let begun = clock.micros();
        let slot = job
            .is_awaited()
            .then(|| flushes.begin(clock.now()))
            .flatten();
        let done = Box::new(job.run_reporting(&|| {
            flushes.renew(slot, clock.now());
            on_sync();
        }));
        flushes.end(slot);
        let micros = clock.micros().saturating_sub(begun);
        shard.post(Input::Flushed { id, done, micros });
    }
}

impl DeferredFlush {
    /// Makes the flush run at once, unless it has begun.
    pub(super) fn hurry(self, disk: &Disk) {
        let queued = self.0.lock().take();
        if let Some(task) = queued {
            task.submit(disk, 0);
        }
    }
}
