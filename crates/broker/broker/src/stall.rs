//! Detects a stalled disk, so that leaderships move away and the ISR stops waiting for this broker
//! (P-24, F-8).
//!
//! # Invariants
//! * Detection needs no lock and no disk I/O, so it works while other threads are blocked.
//! * A stalled disk must be fast for a while to count as healthy, so that leaderships do not flap.
//! * Giving up on a stalled disk takes no partition offline.

use std::{sync::Arc, time::Duration};

use ottla_types::MonotonicMs;
use tracing::{info, warn};

use crate::{
    disk::{Disk, Disks},
    disk_faults::on_disk_changed,
    handle::Shared,
    mailbox::Input,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Flush duration at which the disk counts as stalled.
const STALLED_AFTER_MS: u64 = 5_000;
/// Flush duration below which the disk counts as responsive.
const RESPONSIVE_BELOW_MS: u64 = 1_000;
/// How long a stalled disk must be responsive before it counts as healthy again.
const RECOVERY_MS: u64 = 5_000;

/// Derives whether the disk is stalled from flush durations, with hysteresis.
#[derive(Debug, Default)]
struct StallDetector {
    stalled: bool,
    responsive_since: Option<MonotonicMs>,
    /// When the disk was last seen healthy.
    healthy_at: MonotonicMs,
}

impl StallDetector {
    /// Takes the age of the oldest flush in flight and returns whether the disk is stalled.
    fn update(&mut self, now: MonotonicMs, longest_ms: u64) -> bool {
        if longest_ms >= RESPONSIVE_BELOW_MS {
            self.responsive_since = None;
            self.stalled |= longest_ms >= STALLED_AFTER_MS;
        } else {
            let responsive_since = *self.responsive_since.get_or_insert(now);
            self.stalled &= now.ms_since(responsive_since) < RECOVERY_MS;
        }
        if !self.stalled {
            self.healthy_at = now;
        }
        self.stalled
    }
}

/// Monitors flush durations and reports stalls to the controller and the shards.
pub(crate) async fn run(shared: Arc<Shared>, disks: Arc<Disks>) {
    let detector = |_| StallDetector {
        healthy_at: shared.clock.now(),
        ..StallDetector::default()
    };
    let mut detectors = Vec::from_iter(disks.iter().map(detector));
    loop {
        let now = shared.clock.now();
        for (disk, detector) in disks.iter().zip(&mut detectors) {
            let flush_ms = disk.flushes.longest_ms(now);
            let stalled = detector.update(now, flush_ms);
            if stalled && is_due_for_repair(&shared, disk, now.ms_since(detector.healthy_at)) {
                (disk.log_dir).give_up("stalled for ottla.balancer.repair.delay.ms");
                disk.failed.notify_one();
            }
            if stalled == disk.space.stalled() {
                continue;
            }
            let path = disk.log_dir.path().display();
            if stalled {
                warn!(%path, flush_ms, "disk has stalled, giving up leaderships");
            } else {
                info!(%path, "disk has recovered from a stall");
            }
            disk.space.set_stalled(stalled);
            on_disk_changed(&shared);
            shared.router.post_all(|| Input::SpaceChanged);
        }
        shared.clock.sleep(CHECK_INTERVAL).await;
    }
}

/// Returns whether a stalled disk should count as failed, so that its replicas are rebuilt on others.
fn is_due_for_repair(shared: &Shared, disk: &Disk, stalled_ms: u64) -> bool {
    let (image, broker_id) = (shared.image.load(), shared.config.broker_id);
    let settings = image.balancer_settings();
    let has_other_leader = |id| {
        let record = image.partition(id);
        record.is_none_or(|record| record.leader().is_some_and(|leader| leader != broker_id))
    };
    settings.is_enabled
        && Duration::from_millis(stalled_ms) >= settings.repair_delay
        && !disk.log_dir.failed()
        && shared.any_disk(|other| other.number != disk.number && other.accepts_logs())
        && (shared.registry.all().values())
            .all(|handle| handle.disk() != disk.number || has_other_leader(handle.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Flushes;

    const fn at(ms: u64) -> MonotonicMs {
        MonotonicMs(ms)
    }

    #[test]
    fn only_flushes_in_flight_are_tracked() {
        let flushes = Flushes::new(2);
        assert_eq!(flushes.longest_ms(at(9_000)), 0);
        flushes.during(at(1_000), || {
            assert_eq!(flushes.longest_ms(at(1_500)), 500);
            flushes.during(at(1_400), || {
                assert_eq!(flushes.longest_ms(at(1_500)), 500);
                // With all tracking slots in use, a flush still runs.
                assert_eq!(flushes.during(at(1_450), || 7), 7);
            });
        });
        assert_eq!(flushes.longest_ms(at(9_000)), 0);
    }

    #[test]
    fn p24_a_stalled_disk_must_stay_responsive_to_recover() {
        let mut detector = StallDetector::default();
        assert!(!detector.update(at(10_000), 4_999));
        assert!(detector.update(at(10_250), 5_249));
        assert!(detector.update(at(10_500), 0));
        // Another slow flush restarts the recovery period.
        assert!(detector.update(at(14_000), 1_000));
        assert!(detector.update(at(14_250), 0));
        assert!(detector.update(at(19_249), 999));
        assert!(!detector.update(at(19_250), 0));
    }

    #[test]
    fn slow_is_not_stalled() {
        let mut detector = StallDetector::default();
        for step in 0..100 {
            assert!(!detector.update(at(step * 250), 3_000));
        }
    }
}
