//! Saves high watermarks in the background, soon after they move
//! (docs/internals/replication.md#crash-or-loss). No request waits for that.

use std::{
    sync::{Arc, Weak, atomic::Ordering::SeqCst},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

use ottla_partition::PartitionHandle;
use ottla_storage::LogDir;

use crate::{
    disk::{Class, Scheduler},
    runtime::clock::Clock,
};

/// The pause after a write. It bounds both the rate of syncs and the age of the saved offsets.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The replicas of one disk whose high watermark has moved since it was last saved.
#[derive(Default)]
pub(crate) struct MovedHighWatermarks {
    replicas: Mutex<Vec<Weak<PartitionHandle>>>,
    has_work: Notify,
}

impl MovedHighWatermarks {
    /// Records that the replica has published a higher high watermark. Only the first call between
    /// two writes takes a lock.
    #[inline]
    pub(crate) fn add(&self, replica: &Arc<PartitionHandle>) {
        if !replica.is_high_watermark_unsaved.swap(true, SeqCst) {
            self.replicas.lock().push(Arc::downgrade(replica));
            self.has_work.notify_one();
        }
    }

    /// Keeps saving the advanced high watermarks to `log_dir`, until the log directory fails.
    pub(crate) async fn save(
        &self,
        log_dir: &Arc<LogDir>,
        scheduler: &Arc<Scheduler>,
        clock: &Clock,
    ) {
        while !log_dir.failed() {
            self.has_work.notified().await;
            let replicas = std::mem::take(&mut *self.replicas.lock());
            let mut moved = Vec::with_capacity(replicas.len());
            for replica in replicas.iter().filter_map(Weak::upgrade) {
                replica.is_high_watermark_unsaved.store(false, SeqCst);
                moved.extend(replica.offsets());
            }
            let log_dir = Arc::clone(log_dir);
            let save = move || log_dir.save_high_watermarks(moved);
            if let Some(Err(error)) = scheduler.run(Class::Journal, None, save).await {
                warn!(%error, "save high watermarks");
                self.has_work.notify_one();
                clock.sleep(RETRY_DELAY).await;
            }
            clock.sleep(PAUSE).await;
        }
    }
}
