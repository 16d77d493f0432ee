//! Probes one shard. While the shard is blocked, this task trims its mailbox and wakes the fetches
//! that wait for it (guarantee `majority-stays-writable`).

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::{
    disk::PROBE_INTERVAL_MS,
    handle::Shared,
    mailbox::{Input, Member},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A shard counts as blocked once a probe has been unanswered at this many checks. Counting checks
/// instead of time keeps a pause of the whole process from making shards look blocked.
const CHECKS_MAX: u32 = 10;
/// A shard that has handled this many partitions since a probe began to wait is busy, not blocked,
/// and the wait starts again. This happens in a large failover, where demoting the broker would
/// only cause another failover.
const BUSY_VISITS_MIN: u64 = 2_048;
/// The number of checks after which an unanswered probe no longer restarts its wait for a busy
/// shard.
const BUSY_CHECKS_MAX: u32 = 100;

/// The state of one probe that the shard has not responded to yet.
struct Wait {
    checks: u32,
    /// The number of the last check that found the shard busy.
    last_busy_check: u32,
    /// The shard's count of handled partitions when the wait last started.
    visits: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Waiting,
    Busy,
    Blocked,
}

impl Wait {
    fn new(visits: u64) -> Wait {
        Wait {
            checks: 0,
            last_busy_check: 0,
            visits,
        }
    }

    /// Counts a check at which the probe was unanswered.
    fn check(&mut self, visits: u64) -> Verdict {
        self.checks += 1;
        if visits - self.visits >= BUSY_VISITS_MIN && self.checks <= BUSY_CHECKS_MAX {
            self.last_busy_check = self.checks;
            self.visits = visits;
            Verdict::Busy
        } else if self.checks - self.last_busy_check < CHECKS_MAX {
            Verdict::Waiting
        } else {
            Verdict::Blocked
        }
    }
}

/// Measures how long a shard takes to handle a message. The wait for a disk's shard counts against
/// that disk alone (guarantee `disk-failure-isolation`).
pub(crate) async fn watch_shard(shared: Arc<Shared>, group: usize, member: Member) {
    let clock = &shared.clock;
    loop {
        match member {
            Member::Home => {
                let gauge = &shared.gauges.shards[group];
                gauge.lock().begin(clock.now());
                probe(&shared, group, member, |verdict| match verdict {
                    Verdict::Busy => gauge.lock().cancel(),
                    Verdict::Waiting | Verdict::Blocked => gauge.lock().begin(clock.now()),
                })
                .await;
                gauge.lock().end(clock.now());
            }
            Member::Disk(disk) => {
                let flushes = Arc::clone(&shared.disks()[disk].flushes);
                let slot = flushes.begin(clock.now());
                probe(&shared, group, member, |verdict| {
                    if *verdict == Verdict::Busy {
                        flushes.renew(slot, clock.now());
                    }
                })
                .await;
                flushes.end(slot);
            }
        }
        clock.tick(Duration::from_millis(PROBE_INTERVAL_MS)).await;
    }
}

async fn probe(shared: &Shared, group: usize, member: Member, on_check: impl Fn(&Verdict)) {
    let clock = &shared.clock;
    let mailbox = shared.router.groups()[group].mailbox(member);
    let (reply, mut done) = oneshot::channel();
    mailbox.post(Input::Barrier(reply));
    let mut responds = async || {
        let deadline = clock.instant() + CHECK_INTERVAL;
        clock.timeout_at(deadline, &mut done).await.is_ok()
    };
    let mut wait = Wait::new(mailbox.visits());
    let mut verdict = Verdict::Waiting;
    while verdict != Verdict::Blocked {
        if responds().await {
            return;
        }
        verdict = wait.check(mailbox.visits());
        on_check(&verdict);
    }
    warn!(group, ?member, "shard is blocked");
    let _blocked = shared.router.mark_blocked(mailbox);
    let mut seen_index = None;
    loop {
        mailbox.shed();
        let index = Some(shared.image.load().index);
        if std::mem::replace(&mut seen_index, index) != index {
            wake_fetches(shared);
        }
        if responds().await {
            return info!(group, ?member, "shard is no longer blocked");
        }
    }
}

/// Wakes the fetches on partitions whose shard is blocked and whose leadership has moved, so that
/// they return an error.
fn wake_fetches(shared: &Shared) {
    let all = shared.registry.all();
    let outdated = all
        .values()
        .filter(|handle| shared.bypass.check(handle.id).is_err());
    // Wake the fetches in a fixed order, so that simulations are deterministic.
    let mut outdated = Vec::from_iter(outdated);
    outdated.sort_unstable_by_key(|handle| handle.id);
    outdated.into_iter().for_each(|handle| handle.wake());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_shard_counts_as_blocked_only_after_ten_seconds() {
        let blocked_at = |visits_per_check: u64| {
            let mut wait = Wait::new(0);
            (1..1_000).find(|check| wait.check(check * visits_per_check) == Verdict::Blocked)
        };
        assert_eq!(
            [0, 100, 5_000].map(blocked_at),
            [Some(10), Some(10), Some(110)]
        );
    }
}
