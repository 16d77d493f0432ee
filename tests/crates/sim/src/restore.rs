//! A broker's disk is copied, and later replaced by that copy while the whole cluster is down. The
//! restored broker returns first, so it would lead if nothing stopped it.

use ottla_metadata::Command;

use crate::{
    event::Event,
    nemesis::End,
    params::{FaultKind, MS, Micros},
    rng::Rng,
    state::faults::Backup,
    world::World,
};

impl World {
    /// Copies the disk of a running broker. After a backup, but not a snapshot, the broker restarts.
    pub(crate) fn back_up(&mut self, node: usize, kind: FaultKind, rng: &mut Rng) {
        let at = &self.nodes[node];
        let registration = at
            .broker
            .as_ref()
            .and_then(|broker| broker.link().broker_epoch());
        let Some(epoch) = registration.filter(|_| !at.degraded) else {
            return;
        };
        let logs = self.seen.iter().filter(|((of, _), _)| *of == node);
        self.backup = Some(Backup {
            node,
            files: at.files.after_power_cut(rng.draw()),
            epoch,
            log_ends: logs.map(|((_, id), seen)| (*id, seen.log_end)).collect(),
        });
        if kind == FaultKind::Backup {
            self.end(node, End::Kill, 0);
        }
    }

    /// Kills all brokers and restores a disk copy from an earlier broker epoch.
    pub(crate) fn restore_backup(&mut self, others_down: Micros) {
        let Some(backup) = self.backup.take() else {
            return;
        };
        let broker = self.controllers.image().broker(self.nodes[backup.node].id);
        let served_since = broker.is_some_and(|it| {
            !it.fenced && it.epoch > backup.epoch && it.directory_epoch.will_record
        });
        if !served_since || !self.may_damage_disk(backup.node) {
            return;
        }
        for other in (0..self.nodes.len()).filter(|other| *other != backup.node) {
            self.end(other, End::Kill, others_down);
        }
        self.trace.reach("a backup was restored");
        self.restore(backup);
    }

    /// Stops all brokers and restores a disk copy from the current broker epoch.
    ///
    /// The restored broker may lead until a follower reports it as stale. No guarantees cover that
    /// time, so it is hidden from clients and invariants until it is in sync again. The other
    /// replicas are still checked.
    pub(crate) fn restore_snapshot(&mut self, others_down: Micros) {
        let Some(backup) = self.backup.take() else {
            return;
        };
        let detectable = self.seen.iter().all(|((_, id), seen)| {
            seen.log_end == 0 || seen.high_watermark > backup.log_ends.get(id).copied().unwrap_or(0)
        });
        if !detectable || !self.may_damage_disk(backup.node) {
            return;
        }
        for node in (0..self.nodes.len()).filter(|other| *other != backup.node) {
            self.nodes[node].starting = true;
            self.queue
                .put(self.now + others_down, Event::Start { node });
            self.stop_now(node);
        }
        self.trace.reach("a snapshot was restored");
        self.net.hidden = Some(backup.node);
        self.restore(backup);
    }

    fn restore(&mut self, backup: Backup) {
        self.end(backup.node, End::Kill, 300 * MS);
        self.mark_degraded(backup.node);
        self.nodes[backup.node].files = backup.files;
    }

    /// Checks that followers report a stale leader only after a disk snapshot was restored. Any
    /// other report is a false alarm or hides data loss.
    pub(crate) fn check_report(&mut self, command: &Command) {
        let Command::ReportStaleLeaders { partitions, .. } = command else {
            return;
        };
        self.trace.reach("a follower reported a stale leader");
        let known = &mut self.net.stale_leaders;
        if self.net.hidden.is_some() {
            known.extend(partitions);
        } else if !partitions.iter().all(|leader| known.contains(leader)) {
            self.violated(
                "R-7",
                format!("a leader asked to truncate committed records: {command:?}"),
            );
        }
    }
}
