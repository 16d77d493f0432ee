//! Probes one shard, and stands in for it while it is blocked (P-66).

use std::{sync::Arc, time::Duration};

use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::{
    disk::PROBE_INTERVAL_MS,
    handle::Shared,
    mailbox::{Input, Member},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A shard is blocked once a probe has been unanswered at this many checks. They are counted, so
/// that a pause of the whole process blocks no shard.
const CHECKS_MAX: u32 = 10;

/// Measures how long a shard takes to handle a message. The wait for a disk's shard counts against
/// that disk alone (P-60).
pub(crate) async fn watch_shard(shared: Arc<Shared>, group: usize, member: Member) {
    let clock = &shared.clock;
    loop {
        let probe = probe(&shared, group, member);
        match member {
            Member::Home => {
                let gauge = &shared.gauges.shards[group];
                gauge.lock().begin(clock.now());
                probe.await;
                gauge.lock().end(clock.now());
            }
            Member::Disk(disk) => {
                let flushes = Arc::clone(&shared.disks()[disk].flushes);
                let slot = flushes.begin(clock.now());
                probe.await;
                flushes.end(slot);
            }
        }
        clock.sleep(Duration::from_millis(PROBE_INTERVAL_MS)).await;
    }
}

async fn probe(shared: &Shared, group: usize, member: Member) {
    let (clock, mailbox) = (&shared.clock, shared.router.groups()[group].mailbox(member));
    let (reply, mut done) = oneshot::channel();
    mailbox.post(Input::Barrier(reply));
    let mut responds = async || {
        let deadline = clock.instant() + CHECK_INTERVAL;
        clock.timeout_at(deadline, &mut done).await.is_ok()
    };
    for _ in 0..CHECKS_MAX {
        if responds().await {
            return;
        }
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

/// Wakes the fetches that now get an error without their shard.
fn wake_fetches(shared: &Shared) {
    let all = shared.registry.all();
    let outdated = all
        .values()
        .filter(|handle| shared.bypass.check(handle.id).is_err());
    // In a fixed order, for the simulator.
    let mut outdated = Vec::from_iter(outdated);
    outdated.sort_unstable_by_key(|handle| handle.id);
    outdated.into_iter().for_each(|handle| handle.wake());
}
