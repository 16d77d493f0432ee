//! Injects and ends the faults that make nodes slow or partly unreachable.

use crate::{
    net::Place,
    params::{HUNG, Micros, SECOND},
    sickness::Sickness,
    world::World,
};

impl World {
    /// Makes a node slow or partly unreachable. Returns `None` if the fault needs a running process
    /// and there is none.
    pub(super) fn sicken(&mut self, number: usize, sickness: &Sickness) -> Option<()> {
        match *sickness {
            Sickness::Disks {
                ref nodes,
                disk,
                delay,
            } => nodes
                .iter()
                .for_each(|node| self.delay_syncs(*node, disk, delay)),
            Sickness::Shard { node, shard, disk } => {
                self.nodes[node].broker.as_ref()?;
                self.nodes[node].blocked_shard = Some(shard);
                if disk.is_some() {
                    self.delay_syncs(node, disk, HUNG);
                }
            }
            Sickness::Stops { node, stop } => self.stop_for_a_moment(number, node, stop),
            Sickness::Pause { node } => {
                self.nodes[node].broker.as_ref()?;
                self.nodes[node].paused = true;
            }
            Sickness::Links { ref paths, defect } => {
                paths.iter().for_each(|path| self.net.impair(*path, defect));
            }
        }
        Some(())
    }

    pub(super) fn cure(&mut self, sickness: &Sickness) {
        match *sickness {
            Sickness::Disks {
                ref nodes, disk, ..
            } => nodes
                .iter()
                .for_each(|node| self.delay_syncs(*node, disk, 0)),
            Sickness::Shard { node, disk, .. } => {
                self.nodes[node].blocked_shard = None;
                if disk.is_some() {
                    self.delay_syncs(node, disk, 0);
                }
            }
            Sickness::Stops { node, .. } | Sickness::Pause { node } => self.resume(node),
            Sickness::Links { ref paths, defect } => {
                paths.iter().for_each(|path| self.net.repair(*path, defect));
            }
        }
    }

    pub(crate) fn delay_syncs(&mut self, node: usize, disk: Option<usize>, delay: Micros) {
        // A broker may give up a disk that hangs, and rebuild its replicas on another.
        self.checks.losses.may_have_strays |= self.params.disks > 1 && delay > SECOND;
        let at = &mut self.nodes[node];
        for number in disk.map_or(0..at.disks.len(), |disk| disk..disk + 1) {
            at.sync_delays[number] = delay;
            if delay == HUNG && disk.is_some() {
                at.disks[number].failed_at = Some(self.now);
            }
        }
    }

    /// Pauses a process for `stop`, and again every second while the fault is active.
    fn stop_for_a_moment(&mut self, number: usize, node: usize, stop: Micros) {
        self.nodes[node].paused = self.nodes[node].broker.is_some();
        self.after(Place::Clients, stop, move |world| world.resume(node));
        self.after(Place::Clients, SECOND, move |world| {
            if world.faults.active.contains_key(&number) {
                world.stop_for_a_moment(number, node, stop);
            }
        });
    }
}
