//! Ends broker processes: by a kill, a power failure or a graceful stop.

use crate::{
    disks::Disk,
    event::Event,
    params::{MS, Micros},
    world::World,
};

/// Minimum reboot time, longer than a broker session. Without fsync, the controller relies on
/// fencing a broker that lost power before that broker returns (guarantee `leader-completeness`).
const BOOT: Micros = 2_100 * MS;

/// The way a broker process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The process is killed. Unflushed writes survive in the page cache.
    Kill,
    /// The machine loses power. Unflushed writes may be lost.
    PowerCut,
    /// The machine loses power between two file operations of one step.
    PowerCutInCall,
}

impl World {
    /// Stops a broker cleanly or kills it, depending on `choice`, and schedules its restart.
    pub(crate) fn stop_or_kill(&mut self, node: usize, choice: u64, after: Micros) {
        let at = &self.nodes[node];
        if choice.is_multiple_of(2) && at.broker.is_some() && at.recovered && !at.paused {
            self.start_later(node, after);
            self.stop_now(node);
        } else {
            self.end(node, End::Kill, after);
        }
    }

    fn start_later(&mut self, node: usize, after: Micros) {
        if !std::mem::replace(&mut self.nodes[node].starting, true) {
            self.queue.put(self.now + after, Event::Start { node });
        }
    }

    /// Crashes a broker and schedules its restart.
    pub(crate) fn end(&mut self, node: usize, how: End, after: Micros) {
        if self.nodes[node].broker.is_some() {
            self.take_down(node, how);
        }
        let least = if self.params.page && how != End::Kill {
            BOOT
        } else {
            20 * MS
        };
        self.start_later(node, after.max(least));
    }

    fn take_down(&mut self, node: usize, how: End) {
        let id = self.nodes[node].id;
        self.trace
            .line(self.now, || format!("broker {id} crashes: {how:?}"));
        self.checker().check_marker(node);
        let host_is_up = how == End::Kill;
        self.end_streams(node, host_is_up);
        self.end_voter(node, host_is_up);
        if host_is_up {
            self.session_broke(node);
        }
        if !host_is_up {
            self.record_flushed(node);
        }
        self.drop_tasks(node);
        self.queue.held.remove(&node);
        let at = &mut self.nodes[node];
        at.paused = false;
        at.powered_off = !host_is_up;
        at.jobs.clear();
        at.requests.clear();
        at.hand_over = None;
        at.groups = None;
        at.transactions = None;
        at.broker = None;
        // If this incarnation had not recovered its logs yet, the previous crash still determines
        // what recovery must find.
        at.exact_recovery = how != End::PowerCutInCall && (at.recovered || at.exact_recovery);
        for disk in at.all_disks_mut() {
            if !host_is_up {
                disk.files = disk.files.after_power_loss(self.rng.draw());
            }
            disk.faults.calls_left = None;
            disk.faults.loses_power_with = None;
            disk.release();
        }
    }

    /// Drains the shard mailboxes and checks the replicas before a graceful stop. Otherwise a valid
    /// truncation during the stop would look like data loss at the next start.
    fn drain_mailboxes(&mut self, node: usize) {
        if let Some(broker) = &mut self.nodes[node].broker {
            for shard in 0..broker.shard_count() {
                broker.step(shard);
            }
        }
        self.observe(node);
    }

    /// Stops a broker gracefully, as at the end of controlled shutdown, and schedules its restart.
    pub(crate) fn stop_now(&mut self, node: usize) {
        let id = self.nodes[node].id;
        self.trace.line(self.now, || format!("broker {id} stops"));
        self.end_streams(node, true);
        self.end_voter(node, true);
        self.session_broke(node);
        self.drain_mailboxes(node);
        self.drop_tasks(node);
        let at = &mut self.nodes[node];
        at.jobs.clear();
        at.requests.clear();
        at.hand_over = None;
        if let Some(groups) = at.groups.take() {
            groups.stop();
        }
        if let Some(transactions) = at.transactions.take() {
            transactions.stop();
        }
        let stopped = at.broker.take().map(|broker| broker.stop());
        if matches!(stopped, Some(Ok(()))) {
            self.trace.reach("a broker stopped cleanly");
        }
        let at = &mut self.nodes[node];
        at.exact_recovery |= at.recovered;
        at.all_disks_mut().for_each(Disk::release);
        // A power cut that is still to come hits the next start, on all disks at once.
        let counted = at
            .all_disks_mut()
            .find(|disk| disk.faults.calls_left.is_some())
            .map(|disk| disk.files.clone());
        for disk in at.all_disks_mut() {
            if disk.faults.loses_power_with.is_some() {
                disk.change_faults(|faults| faults.loses_power_with.clone_from(&counted));
            }
        }
        let pause = self.rng.between(50, 1_000) * MS;
        self.start_later(node, pause);
    }
}
