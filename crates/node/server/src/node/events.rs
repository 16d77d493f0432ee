//! Keeps a broker's history of events in its log directory (crates/broker/events/src/lib.rs).

use std::time::Duration;

use tokio::{
    runtime::Handle,
    task::spawn_blocking,
    time::{sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use ottla_events::EventFile;
use ottla_tasks::{Task, next_tick};

use super::Node;

const SAVE_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum rate at which the event history is written. During a flood of events, the pauses
/// between saves grow.
const WRITE_BYTES_PER_MS: u64 = 512;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stalled disk may delay the shutdown.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Reads the events of earlier runs. Returns `None` on a node without a broker.
    pub(super) async fn load_events(&self) -> Option<EventFile> {
        let directory = self
            .config
            .roles
            .broker
            .then(|| self.config.log_dir.clone())?;
        let events = self.state.events.clone();
        let loading = spawn_blocking(move || EventFile::load(events, &directory));
        loading.await.ok()
    }

    /// Saves events until the node stops. Call this once the broker has locked the log directory.
    pub(super) fn save_events(&self, file: Option<EventFile>, control: &Handle) {
        let Some(file) = file else { return };
        let stop = self.tasks.token().clone();
        let saving = async move {
            tokio::select! {
                () = save_until(file, &stop) => {}
                () = async { stop.cancelled().await; sleep(LAST_SAVE_TIMEOUT).await } => {}
            }
        };
        let task = Task::vital_until_done("event_history", saving).stops_itself();
        self.tasks.spawn_on(task, control);
    }
}

async fn save_until(mut file: EventFile, stop: &CancellationToken) {
    let mut has_failed = false;
    loop {
        while file.is_current() && !stop.is_cancelled() {
            stop.run_until_cancelled(sleep_until(next_tick(SAVE_INTERVAL)))
                .await;
        }
        let is_last = stop.is_cancelled();
        let Ok((saved, returned)) = spawn_blocking(move || (file.save(), file)).await else {
            error!("saving the history of events panicked, so it stays in memory");
            return;
        };
        if !has_failed && let Err(error) = &saved {
            warn!(%error, "cannot save the history of events, which stays in memory");
        }
        if is_last {
            return;
        }
        file = returned;
        has_failed = saved.is_err();
        let pause = saved.map_or(RETRY_INTERVAL, |bytes| {
            SAVE_INTERVAL + Duration::from_millis(bytes as u64 / WRITE_BYTES_PER_MS)
        });
        stop.run_until_cancelled(sleep(pause)).await;
    }
}
