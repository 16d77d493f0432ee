//! Runs the syncs and the maintenance of a log directory's journal, which is the write-ahead log
//! through which small appends share one fsync.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;
use tracing::warn;

use ottla_storage::JournalSyncRequest;
use ottla_types::PartitionId;

use crate::{
    disk::Disk,
    mailbox::{Input, Mailbox},
    runtime::clock::Clock,
};

/// Maximum delay between two runs of the journal's maintenance.
const INTERVAL: Duration = Duration::from_millis(500);

/// One sync of a disk's journal, which makes the recent appends of a shard's partitions durable.
pub(crate) struct JournalSync {
    pub(crate) requests: Vec<(PartitionId, JournalSyncRequest)>,
    /// Whether this sync began while another sync of the same shard and disk was in flight.
    pub(crate) overlaps: bool,
    /// When this sync began, in microseconds of [`Clock::micros`].
    pub(crate) begun: u64,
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
        let disk = &self.disk;
        let clock = &self.clock;
        let now = clock.now();
        let begun = self.begun;
        disk.budget.on_awaited_sync(begun);
        let done = disk
            .flushes
            .during(now, || disk.log_dir.sync_journal(self.requests, now));
        disk.wake_journal();
        Input::Journaled {
            disk: disk.number,
            done,
            overlapped: self.overlaps,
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
        let log_dir = Arc::clone(&disk.log_dir);
        let now = clock.now();
        match disk
            .journal_pool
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
            .timeout_at(clock.next_tick(INTERVAL), disk.journal_work.notified())
            .await;
    }
}
