//! Injects the faults that wait for a broker to change a log or an ISR in a certain way.

use ottla_metadata::Command;

use crate::{
    checks::LogChange,
    cluster::crashes::End,
    disks::Disk,
    event::{NodeEvent, Proposal},
    mix::FaultKind,
    net::{Defect, Place},
    params::{Fault, MS, SECOND},
    rng::Rng,
    world::World,
};

impl World {
    /// Checks the replicas of a node whose broker has just run, and injects any fault that waits
    /// for the changes found.
    pub(crate) fn observe(&mut self, node: usize) -> Vec<LogChange> {
        let mut changes = Vec::new();
        self.without_corruption(node, |world| {
            let mut checker = world.checker();
            checker.check_node(node);
            changes = checker.log_changes;
        });
        for change in &changes {
            match *change {
                LogChange::Truncated => self.trigger(FaultKind::PowerCutAfterTruncation, node),
                LogChange::FlushedPastRoll => self.trigger(FaultKind::PowerCutAfterRoll, node),
                LogChange::Emptied => self.trigger(FaultKind::StopAfterReset, node),
                LogChange::BecameLeader(id) => self.retry_first_batches(id),
                LogChange::Rolled if !self.faults.ended => {
                    self.nodes[node].disks.iter_mut().for_each(Disk::on_roll)
                }
                LogChange::Rolled | LogChange::Compacted => {}
            }
        }
        changes
    }

    /// Injects the fault that waits for the step which `node` has just taken, if there is one.
    pub(crate) fn trigger(&mut self, kind: FaultKind, node: usize) {
        let Some(fault) = self.faults.armed.remove(&kind) else {
            return;
        };
        self.trace.reach(kind.name());
        // Inject the fault without delay, because the next flush or replication message ends the
        // state that the fault targets.
        self.after(Place::Controllers, 0, move |world| match kind {
            FaultKind::PowerCutAfterTruncation => world.end(node, End::PowerCut, fault.lasts / 2),
            FaultKind::PowerCutAfterRoll => world.end(node, End::PowerCut, fault.lasts / 8),
            _ => world.stop_or_kill(node, fault.choice, 20 * MS),
        });
    }

    /// If [`FaultKind::WipeWhileJoining`] waits and `proposal` adds a broker to an ISR, wipes that
    /// broker. The proposal is delayed until the broker has had time to register again, and the
    /// broker cannot catch up meanwhile. The controller must then refuse the proposal (KIP-903).
    pub(crate) fn wipe_joining_broker(&mut self, proposal: &Proposal) {
        let kind = FaultKind::WipeWhileJoining;
        let Some(fault) = self.faults.armed.get(&kind).copied() else {
            return;
        };
        let Some(node) = self.joining_node(&proposal.command) else {
            return;
        };
        let wipe = Fault {
            kind: FaultKind::Wipe,
            lasts: 100 * MS,
            ..fault
        };
        if self
            .damage(wipe, node, &mut Rng::new(fault.choice))
            .is_none()
        {
            return;
        }
        self.faults.armed.remove(&kind);
        self.trace.reach(kind.name());
        let leader = Place::Broker(proposal.from);
        for (path, defect, lasts) in [
            ((leader, Place::Controllers), Defect::HeldCommands, SECOND),
            (
                (Place::Broker(node), leader),
                Defect::NoCalls,
                SECOND + 200 * MS,
            ),
        ] {
            self.net.impair(path, defect);
            self.after(Place::Controllers, lasts, move |world| {
                world.net.repair(path, defect)
            });
        }
    }

    /// Returns a node that `command` would add to an ISR.
    fn joining_node(&self, command: &Command) -> Option<usize> {
        let Command::AlterPartition { partitions, .. } = command else {
            return None;
        };
        let joining = partitions.iter().find_map(|change| {
            let isr = self.controllers.image().partition(change.id)?.isr();
            let mut proposed = change.isr.iter().map(|(member, _)| *member);
            proposed.find(|member| !isr.contains(member))
        })?;
        self.nodes.iter().position(|node| node.id == joining)
    }

    /// Blocks one sync so that later syncs complete before it, and then makes the machine lose
    /// power.
    pub(crate) fn cut_power_during_sync(&mut self, node: usize, job: u64, fault: Fault) {
        self.after(Place::Controllers, 100 * MS, move |world| {
            if world.faults.ended {
                return world.node_later(node, 0, NodeEvent::Disk { job });
            }
            world.trace.reach("the power failed during a long sync");
            world.end(node, End::PowerCut, fault.lasts / 2);
        });
    }

    /// Sometimes makes the machine lose power right after a segment swap, when only some of the
    /// swap's renames may be durable.
    pub(crate) fn crash_in_swap(&mut self, node: usize) {
        let Some(keys) = &mut self.clients.keys else {
            return;
        };
        if !self.faults.ended && keys.rng.chance(keys.params.swap_crashes) {
            let down = keys.rng.between(50, 2_000) * MS;
            self.end(node, End::PowerCut, down);
            let paths = self.nodes[node].paths();
            if paths
                .iter()
                .any(|path| path.extension().is_some_and(|end| end == "swap"))
            {
                self.trace.reach("power failed during a segment swap");
            }
        }
    }
}
