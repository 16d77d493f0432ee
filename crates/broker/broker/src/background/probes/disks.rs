//! Probes one disk, detects when it stalls, and applies the controller's decision to demote it
//! (guarantees `slow-nodes-demoted`, `disk-failure-isolation`).
//!
//! # Invariants
//! * Nothing here waits for the disk.
//! * Treating a stalled disk as failed never leaves a partition without a leader.

use std::{sync::Arc, time::Duration};

use tracing::{info, warn};

use ottla_metadata::Demotion;
use ottla_types::{EventKind, Severity};

use crate::{
    background::disk_faults::on_disk_changed,
    disk::{Class, Disk, PROBE_INTERVAL_MS},
    handle::Shared,
    mailbox::Input,
};

/// How often per probe interval the disk is checked for a stall or a demotion.
const CHECKS_PER_PROBE: u64 = 2;

/// Runs until the log directory fails.
pub(crate) async fn watch_disk(shared: Arc<Shared>, disk: Arc<Disk>) {
    let interval = Duration::from_millis(PROBE_INTERVAL_MS / CHECKS_PER_PROBE);
    let mut checks = 0_u64;
    while !disk.log_dir.failed() {
        if checks.is_multiple_of(CHECKS_PER_PROBE) {
            start_probe(&shared, &disk);
        }
        check(&shared, &disk);
        shared.clock.tick(interval).await;
        checks += 1;
    }
    disk.failed.notify_one();
}

fn start_probe(shared: &Shared, disk: &Arc<Disk>) {
    let clock = shared.clock.clone();
    let probed = Arc::downgrade(disk);
    {
        let mut gauge = disk.gauge.lock();
        if gauge.is_waiting() {
            return;
        }
        gauge.begin(clock.now());
    }
    disk.scheduler.submit(Class::Probe, None, move || {
        if let Some(disk) = probed.upgrade() {
            // Ignore errors. An I/O error has already marked the directory as failed, and a full
            // disk did respond, which is all that the probe measures.
            let begun = clock.now();
            let _ = disk.log_dir.probe();
            let between = clock.now();
            disk.log_dir.probe_journal_volume();
            let now = clock.now();
            disk.on_probed([between.ms_since(begun), now.ms_since(between)]);
            disk.gauge.lock().end(now);
        }
    });
}

fn check(shared: &Shared, disk: &Disk) {
    let waiting_ms = disk.reading(shared.clock.now()).waiting_ms;
    let is_stalled = waiting_ms >= shared.config.server.cluster.broker_session_timeout_ms;
    if is_stalled && is_due_for_repair(shared, disk, waiting_ms) {
        disk.log_dir
            .give_up("stalled for ottla.balancer.repair.delay.ms");
    }
    let is_demoted = is_demoted(shared, disk);
    let was_stalled = disk.space.stalled();
    if (is_stalled, is_demoted) == (was_stalled, disk.space.is_demoted()) {
        return;
    }
    let path = disk.describe();
    let record = |severity, what| {
        let what = format!("{what}: {path}");
        shared
            .config
            .events
            .record_own(EventKind::Node, severity, &what);
    };
    match (was_stalled, is_stalled) {
        (false, true) => {
            warn!(%path, waiting_ms, "disk has stalled");
            record(Severity::Critical, "has a stalled disk");
        }
        (true, false) => {
            info!(%path, "disk has recovered from a stall");
            record(Severity::Info, "has a disk that responds again");
        }
        (false, false) | (true, true) => {}
    }
    disk.space.set_stalled(is_stalled);
    shared.cleaner.set_stalled(disk.number, is_stalled);
    disk.space.set_demoted(is_demoted);
    on_disk_changed(shared);
    shared.router.post_all(|| Input::SpaceChanged);
}

fn is_demoted(shared: &Shared, disk: &Disk) -> bool {
    let image = shared.image.load();
    let names_disk = |demotion: &Demotion| demotion.directory == Some(disk.opened.directory_id);
    image
        .broker(shared.config.broker_id)
        .is_some_and(|own| own.demotions.iter().any(names_disk))
}

/// Returns whether a stalled disk should count as failed, so that its replicas are rebuilt on
/// others.
fn is_due_for_repair(shared: &Shared, disk: &Disk, stalled_ms: u64) -> bool {
    let image = shared.image.load();
    let broker_id = shared.config.broker_id;
    let settings = image.balancer_settings();
    let has_other_leader = |id| {
        let record = image.partition(id);
        record.is_none_or(|record| record.leader().is_some_and(|leader| leader != broker_id))
    };
    settings.is_enabled
        && Duration::from_millis(stalled_ms) >= settings.repair_delay
        && !disk.log_dir.failed()
        && shared.any_disk(|other| other.number != disk.number && other.accepts_logs())
        && shared
            .registry
            .all()
            .values()
            .all(|handle| handle.disk() != disk.number || has_other_leader(handle.id))
}
