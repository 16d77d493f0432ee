//! Notices that the controllers have lost metadata which this broker has seen, even if the broker has
//! restarted since (guarantee `no-unrequested-deletion`).
//!
//! # Invariants
//! * [`detect`] runs before any replica gets metadata, so nothing is deleted by outdated configs.
//! * The history on the disks is the only evidence of a rollback. It is replaced only once the
//!   metadata records that rollback.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tracing::{debug, warn};

use ottla_events::{Kind, Severity};
use ottla_metadata::{Command, History, Image, Rollback, SeenHistory, codec};
use ottla_types::Level;

use crate::{
    config::retention_hold,
    disk::{Class, Disk, Disks},
    handle::{BrokerHandle, Shared},
};

/// The minimum time between two writes of the history to one disk, and between two reports.
const PAUSE: Duration = Duration::from_millis(250);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl BrokerHandle {
    /// Returns the rollback of the metadata because of which nothing expires, and users' topics are not
    /// compacted, until an operator releases the hold.
    pub fn retention_hold(&self) -> Option<Rollback> {
        retention_hold::of(&self.shared.config, &self.image())
    }
}

/// Compares the history on the disks with `image`, which must include the broker's registration.
pub(crate) fn detect(shared: &Shared, disks: &Disks, image: &Image) {
    let forks = disks.iter().filter_map(|disk| {
        let seen: SeenHistory = codec::decode(disk.opened.seen_history.as_ref()?).ok()?;
        image.unrecorded_rollback(&seen)
    });
    if let Some(index) = forks.max() {
        shared.config.fork_index.get_or_init(|| index);
        let finding = "found that the controllers lack metadata which it has seen";
        let events = &shared.config.events;
        events.record_own(Kind::Node, Severity::Warning, finding);
        warn!(
            index,
            "the controllers lack metadata that this broker has seen: retention and compaction are on hold"
        );
    }
}

/// Has the controllers record the rollback that [`detect`] found, so that all brokers hold retention
/// and an operator can release them. If the rollback has also undone the finalization of the feature
/// level, that waits until it is repeated.
pub(crate) async fn report(shared: Arc<Shared>) {
    let client = &shared.controller_client;
    client.fed().await;
    while let Some(found) = retention_hold::unrecorded(&shared.config, &shared.image.load_full()) {
        let fork_index = found.index;
        let command = Command::ReportRollback { fork_index };
        let level = command.since();
        shared.image.until(|image| image.level() >= level).await;
        let deadline = shared.clock.instant() + REPORT_TIMEOUT;
        if let Err(error) = client.execute(command, deadline).await {
            warn!(%error, "report the lost metadata, retrying");
        }
        shared.clock.sleep(PAUSE).await;
    }
}

/// Records the history on a disk soon after each change of the metadata, until the disk fails.
pub(crate) async fn save_history(shared: Arc<Shared>, disk: Arc<Disk>) {
    shared.controller_client.fed().await;
    let mut saved = History::default();
    loop {
        let is_due = |image: &Image| {
            image.level() >= Level::V5
                && image.history != saved
                && retention_hold::unrecorded(&shared.config, image).is_none()
        };
        shared.image.until(is_due).await;
        if disk.log_dir.failed() || disk.is_dropped.load(Ordering::SeqCst) {
            return;
        }
        let (history, bytes) = {
            let image = shared.image.load_full();
            (image.history.clone(), codec::encode(&image.seen_history()))
        };
        let log_dir = Arc::clone(&disk.log_dir);
        let write = move || log_dir.record_seen_history(&bytes);
        match disk.scheduler.run(Class::Housekeeping, None, write).await {
            Some(Ok(true)) => saved = history,
            Some(Ok(false)) | None => {}
            // A full or failed disk is reported by its own checks.
            Some(Err(error)) => debug!(%error, "record the history of the metadata"),
        }
        shared.clock.sleep(PAUSE).await;
    }
}
