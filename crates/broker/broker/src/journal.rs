//! Runs flushes, singly or through the log directory's journal, and the journal's maintenance.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;
use tracing::warn;

use ottla_storage::FlushJob;
use ottla_types::PartitionId;

use crate::{
    clock::Clock,
    disk::Disk,
    mailbox::{Input, Mailbox},
};

/// Maximum delay between two runs of the journal's maintenance.
const INTERVAL: Duration = Duration::from_millis(500);

/// Syncs one log's own files on the flush pool, and posts the result to its shard. In flush mode
/// `page` nobody waits for that, and a whole segment may take long on a healthy disk.
pub(crate) fn submit_flush(
    disk: &Disk,
    clock: &Clock,
    shard: &Arc<Mailbox>,
    id: PartitionId,
    job: FlushJob,
) {
    let (flushes, clock, shard) = (Arc::clone(&disk.flushes), clock.clone(), Arc::clone(shard));
    disk.flush_pool.submit(move || {
        let begun = clock.micros();
        let slot = job
            .is_awaited()
            .then(|| flushes.begin(clock.now()))
            .flatten();
        let done = Box::new(job.run_reporting(&|| flushes.renew(slot, clock.now())));
        flushes.end(slot);
        let micros = clock.micros().saturating_sub(begun);
        shard.post(Input::Flushed { id, done, micros });
    });
}

/// The flushes of one shard that share a sync of a disk's journal.
pub(crate) struct JournalSync {
    pub(crate) jobs: Vec<(PartitionId, FlushJob)>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) clock: Clock,
    pub(crate) shard: Arc<Mailbox>,
}

impl JournalSync {
    pub(crate) fn run_and_post(self) {
        Arc::clone(&self.shard).post(self.run());
    }

    /// Writes and syncs the journal, and returns the message for the shard.
    pub(crate) fn run(self) -> Input {
        let (disk, clock) = (&self.disk, &self.clock);
        let (now, begun) = (clock.now(), clock.micros());
        let synced = disk
            .flushes
            .during(now, || disk.log_dir.sync_journal(self.jobs, now));
        if synced.needs_maintenance {
            disk.journal_work.notify_one();
        }
        for (id, job) in synced.remaining {
            submit_flush(disk, clock, &self.shard, id, job);
        }
        Input::Journaled {
            disk: disk.number,
            done: synced.done,
            micros: clock.micros().saturating_sub(begun),
        }
    }
}

/// Maintains the journal from the end of log recovery until the log directory fails.
pub(crate) async fn maintain(
    disk: Arc<Disk>,
    clock: Clock,
    mut is_recovered: watch::Receiver<bool>,
) {
    if is_recovered.wait_for(|done| *done).await.is_err() {
        return;
    }
    while !disk.log_dir.failed() {
        let (log_dir, now) = (Arc::clone(&disk.log_dir), clock.now());
        match disk
            .io_pool
            .run(move || log_dir.maintain_journal(now))
            .await
        {
            Some(Ok(true)) => continue,
            Some(Ok(false)) | None => {}
            Some(Err(error)) => {
                warn!(%error, "maintain the journal");
                clock.sleep(INTERVAL).await;
            }
        }
        let _ = clock
            .timeout_at(clock.instant() + INTERVAL, disk.journal_work.notified())
            .await;
    }
}
