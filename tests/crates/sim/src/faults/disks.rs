//! Faults of disks, and moves between them. Only one machine's disks are damaged at a time.

use crate::{
    cluster::crashes::End,
    disks::{Disk, empty_disks},
    mix::FaultKind,
    params::Fault,
    rng::Rng,
    world::World,
};

/// The name suffixes of the files that a broker can rebuild from its log (guarantee
/// `crash-recovery`).
const DERIVED_FILES: [&str; 6] = [
    ".index",
    ".timeindex",
    ".txnindex",
    ".snapshot",
    ".checkpoint",
    "leader-epoch-checkpoint",
];
const TEXT_CHECKPOINTS: [&str; 2] = [
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
];

impl World {
    /// Returns the disk that a fault hits. The result is the same when the fault begins and when it
    /// ends.
    pub(super) fn disk_of(&mut self, fault: Fault, node: usize) -> &mut Disk {
        &mut self.nodes[node].disks[Rng::new(!fault.choice).index(self.params.disks)]
    }

    /// Returns the nodes whose disk a fault fills. Replicas grow at the same rate in practice, so
    /// the fault often fills the disks of all nodes.
    pub(super) fn filled_nodes(&self, fault: Fault, node: usize) -> std::ops::Range<usize> {
        if fault.choice % 5 < 2 {
            0..self.nodes.len()
        } else {
            node..node + 1
        }
    }

    /// Injects a fault that loses durable data, unless no guarantee covers such a loss in the
    /// cluster's present state.
    pub(super) fn damage(&mut self, fault: Fault, node: usize, rng: &mut Rng) -> Option<()> {
        if !self.may_damage_disk(node) {
            return None;
        }
        match fault.kind {
            FaultKind::SyncError => {
                self.nodes[node].degraded = true;
                self.checks.losses.may_have_strays |= self.params.disks > 1;
                let now = self.now;
                let disk = self.disk_of(fault, node);
                disk.failed_at = Some(now);
                disk.change_faults(|faults| faults.fail_syncs = true);
            }
            FaultKind::CorruptRecords => {
                self.corrupt_records(node, rng);
                if rng.chance(300) {
                    self.end(node, End::Kill, fault.lasts / 4);
                }
            }
            FaultKind::DamageFile => self.damage_file(node, fault.lasts, rng)?,
            FaultKind::WipeJournalVolume => self.wipe_journal_volume(fault, node, rng),
            FaultKind::RemoveFiles => self.remove_files(node, fault.lasts, rng)?,
            _ => {
                self.end(node, End::Kill, fault.lasts);
                self.damage_disk(node, fault.kind, rng);
            }
        }
        Some(())
    }

    /// Asks a broker to move each of its replicas to a random disk, which may cancel a move
    /// (guarantee `safe-reassignment`).
    pub(super) fn move_replicas(&mut self, node: usize, rng: &mut Rng) -> Option<()> {
        let at = &self.nodes[node];
        let broker = at.broker.as_ref()?.handle();
        for (id, _) in self.controllers.image().partitions_of(at.id) {
            let target = at.disks[rng.index(at.disks.len())].path.to_str()?;
            // The broker refuses a target that is full or has failed.
            let _ = broker.move_replica(
                &self.controllers.topic_name(id)?,
                id.partition.get(),
                target,
            );
        }
        self.pump_soon(node);
        Some(())
    }

    /// Returns whether this node's disk may be damaged: no disk is degraded yet, and every
    /// partition has an ISR member on another node, which has created its log (guarantees
    /// `leader-completeness`, `stale-disks-detected`).
    pub(crate) fn may_damage_disk(&self, node: usize) -> bool {
        if self.has_degraded_node() || self.topics.is_importing {
            return false;
        }
        let id = self.nodes[node].id;
        let image = self.controllers.image();
        image.partitions().all(|(partition, record)| {
            let topic = image.topic_name(partition.topic_id).unwrap_or_default();
            let mut others = self
                .nodes
                .iter()
                .filter(|other| other.id != id && record.isr().contains(&other.id));
            others.any(|other| other.find_log(topic, partition).is_some())
        })
    }

    pub(crate) fn has_degraded_node(&self) -> bool {
        self.nodes.iter().any(|node| node.degraded)
    }

    /// Marks a degraded node as repaired once all ISRs are full again, which allows the next disk
    /// fault.
    pub(crate) fn mark_repaired_nodes(&mut self) {
        let degraded = (0..self.nodes.len()).map(|node| {
            self.nodes[node].degraded
                && (self.has_corruption(node) || self.nodes[node].has_failing_disk())
        });
        let degraded: Vec<bool> = degraded.collect();
        let image = self.controllers.image();
        let full = !self.topics.is_undeleting
            && self.faults.unmounted.is_empty()
            && image.partitions().all(|(_, record)| {
                record.leader().is_some() && record.isr().len() == record.replicas().len()
            });
        for (node, degraded) in self.nodes.iter_mut().zip(degraded) {
            let registered = image.broker(node.id).map(|broker| broker.epoch);
            let own = node
                .broker
                .as_ref()
                .and_then(|broker| broker.controller_client().broker_epoch());
            if full && node.degraded && own.is_some() && own == registered {
                node.degraded = degraded;
                node.has_newer_journal &= degraded;
                // A log that was deleted or moved is never repaired, and may not have been opened
                // yet.
                let is_here = |id| image.partitions_of(node.id).any(|(held, _)| held == id);
                node.lost_files.take_if(|id| !degraded && is_here(*id));
            }
        }
        if !self.has_degraded_node() {
            self.checker().check_rewound();
        }
    }

    /// Marks a node's disk as degraded and drops the checkers' knowledge of its contents.
    pub(crate) fn mark_degraded(&mut self, node: usize) {
        self.nodes[node].degraded = true;
        self.checks.watch.forget(self.nodes[node].id);
        self.checks.seen.retain(|(of, _), _| *of != node);
    }

    fn damage_disk(&mut self, node: usize, kind: FaultKind, rng: &mut Rng) {
        self.mark_degraded(node);
        let disks = &mut self.nodes[node].disks;
        let number = rng.index(disks.len());
        if kind == FaultKind::Wipe {
            if rng.chance(300) {
                *disks = empty_disks(disks.len(), rng);
            } else {
                disks[number] = Disk::empty(number, rng);
            }
            return;
        }
        let files = disks[number].files.clone();
        let paths = disks[number].paths();
        // Damage one file of each kind. A uniform choice would mostly hit indexes, which are the
        // majority.
        for suffix in DERIVED_FILES.iter().chain(&TEXT_CHECKPOINTS) {
            let of_kind = Vec::from_iter(
                paths
                    .iter()
                    .filter(|path| path.to_string_lossy().ends_with(suffix)),
            );
            let Some(path) = rng.pick(&of_kind).filter(|_| rng.chance(300)) else {
                continue;
            };
            let mut at = 0;
            files.corrupt(path, |bytes| {
                // Text checkpoints have no checksum, so a changed digit could not be detected.
                if !TEXT_CHECKPOINTS.contains(suffix) {
                    at = rng.index(bytes.len().max(1));
                }
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= if at == 0 { 0x40 } else { 1 << rng.below(8) };
                }
            });
            self.nodes[node].on_file_damaged(path, at);
        }
    }
}
