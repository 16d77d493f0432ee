//! Injects and heals faults.

mod absence;
mod corruption;
mod disks;
mod duplicates;
mod files;
mod identity;
mod journal_volume;
mod loss;
mod mistakes;
mod passing;
pub(crate) mod quorum;
mod restore;
mod rewind;
mod sickness;
mod triggers;

use ottla_metadata::{BrokerFlag, Command, ElectLeaders, ElectionKind, Reassignment};
use ottla_types::{BrokerId, Level, Levels};

use crate::{
    cluster::crashes::End,
    event::Event,
    mix::FaultKind,
    params::{Fault, MS, SECOND},
    rng::Rng,
    sickness::Sickness,
    state::clients::TOPIC,
    world::World,
};

impl World {
    /// Injects a fault, and returns it with the broker that it has hit.
    pub(crate) fn inject_now(&mut self, fault: Fault) -> Fault {
        let number = self.faults.plan.len();
        self.faults.plan.push(fault);
        self.fault(number);
        self.faults.plan[number]
    }

    pub(crate) fn fault(&mut self, number: usize) {
        let Some(fault) = self.faults.plan.get(number).copied() else {
            return;
        };
        let mut rng = Rng::new(fault.choice);
        let drawn = self.target(fault.kind, &mut rng);
        let node = *self.faults.plan[number].node.get_or_insert(drawn);
        let id = self.nodes[node].id;
        self.trace.mix(&[6, number as u64, node as u64]);
        let kind = fault.kind;
        let lasts = fault.lasts;
        self.trace.line(self.now, || {
            let ms = lasts / MS;
            format!("FAULT {number} {} at broker {id} for {ms} ms", kind.name())
        });
        let injected = match Sickness::of(fault, node, &self.params) {
            Some(sickness) => {
                self.trace.line(self.now, || format!("{sickness:?}"));
                self.checker().begin_episode(&sickness);
                self.sicken(number, &sickness)
            }
            None => self.inject(fault, node, &mut rng),
        };
        if injected.is_some() {
            self.trace.reach(kind.name());
            self.faults.active.insert(number, node);
            self.queue.put(self.now + lasts, Event::Heal { number });
        }
    }

    /// Injects a fault. Returns `None` if the fault does not apply in the cluster's present state,
    /// or not yet.
    fn inject(&mut self, fault: Fault, node: usize, rng: &mut Rng) -> Option<()> {
        let kind = fault.kind;
        let lasts = fault.lasts;
        match kind {
            FaultKind::Kill => self.end(node, End::Kill, lasts / 4),
            FaultKind::PowerCut if rng.chance(600) => self.end(node, End::PowerCut, lasts / 2),
            FaultKind::PowerCut
            | FaultKind::PowerCutAfterTruncation
            | FaultKind::PowerCutAfterRoll
            | FaultKind::StopAfterReset => {
                self.faults.armed.insert(kind, fault);
                return None;
            }
            FaultKind::WipeWhileJoining => {
                self.end(node, End::Kill, lasts / 4);
                self.faults.armed.insert(kind, fault);
                return None;
            }
            FaultKind::KillAll => self.end_all(End::Kill, fault, rng),
            FaultKind::PowerCutAll => self.end_all(End::PowerCut, fault, rng),
            FaultKind::KillOthers => {
                let degraded = self.nodes.iter().position(|node| node.degraded);
                let kept = degraded.unwrap_or(node);
                for other in (0..self.nodes.len()).filter(|other| *other != kept) {
                    self.end(other, End::Kill, lasts + rng.below(SECOND));
                }
            }
            FaultKind::PowerCutInCall => {
                let calls_left = Some(rng.between(1, 40));
                let counted = self.disk_of(fault, node).files.clone();
                for disk in self.nodes[node].all_disks_mut() {
                    disk.change_faults(|faults| {
                        faults.calls_left = None;
                        faults.loses_power_with = Some(counted.clone());
                    });
                }
                self.disk_of(fault, node).change_faults(|faults| {
                    faults.calls_left = calls_left;
                    faults.loses_power_with = None;
                });
            }
            FaultKind::Stop => {
                let at = &mut self.nodes[node];
                let broker = at.broker.as_ref()?;
                at.hand_over
                    .get_or_insert_with(|| broker.controlled_shutdown());
            }
            FaultKind::ControllerChange => self.controllers_change(lasts.min(3_000 * MS)),
            FaultKind::DiskFull => {
                let left = rng.chance(400).then(|| rng.below(2) * rng.below(30_000));
                let copy_on_write = rng.chance(300);
                for node in self.filled_nodes(fault, node) {
                    let disk = self.disk_of(fault, node);
                    disk.fills_at_roll = left.is_none();
                    disk.change_faults(|faults| {
                        faults.space_left = left;
                        faults.copy_on_write = copy_on_write;
                    });
                }
            }
            FaultKind::SyncError
            | FaultKind::CorruptIndex
            | FaultKind::CorruptRecords
            | FaultKind::Wipe
            | FaultKind::DamageFile
            | FaultKind::WipeJournalVolume
            | FaultKind::RemoveFiles => self.damage(fault, node, rng)?,
            FaultKind::DisturbJournalVolume => self.disturb_journal_volume(fault, node, rng)?,
            FaultKind::ThinVolume => self.fill_thin_pool(fault, node),
            FaultKind::DenyAccess => self.deny_access(fault, node, rng)?,
            FaultKind::LoseLog => self.lose_log(node, lasts, rng)?,
            FaultKind::RestoreBackup | FaultKind::RestoreSnapshot => {
                self.back_up(node, kind, rng)?
            }
            FaultKind::Unmount => self.unmount(rng)?,
            FaultKind::StartCopy => self.start_copy(node),
            FaultKind::ClockJump => {
                let hours = i64::try_from(rng.below(96)).unwrap_or(0) - 48;
                self.nodes[node].wall_offset_ms += hours * 3_600_000;
            }
            FaultKind::WrongClockAtStart => self.restart_with_wrong_clock(node, lasts, rng),
            FaultKind::MoveReplica => self.move_replicas(node, rng)?,
            FaultKind::DeleteRecords => {
                self.delete_records(rng.pick(&self.partitions)?);
                if let Some(id) = rng.pick(&self.transactions.output) {
                    self.delete_records(id);
                }
            }
            FaultKind::Isolate
            | FaultKind::IsolateFromController
            | FaultKind::CutPair
            | FaultKind::CutOneWay
            | FaultKind::CutClients
            | FaultKind::CutBucket
            | FaultKind::CutThree
            | FaultKind::BlockCalls
            | FaultKind::SlowLinks
            | FaultKind::SlowSyncs
            | FaultKind::SyncStall
            | FaultKind::StallTwo
            | FaultKind::BlockShard
            | FaultKind::Pause
            | FaultKind::Stutter
            | FaultKind::AllSlow
            | FaultKind::Relapse => unreachable!("{kind:?} is a sickness"),
            // The remaining kinds are an operator's requests to the active controller.
            _ if self.controllers.active.is_none() || self.partitions.is_empty() => return None,
            FaultKind::Reassign => self.reassign(rng),
            FaultKind::Decommission => self.toggle_flag(node, BrokerFlag::Decommissioning)?,
            FaultKind::Maintenance => self.toggle_flag(node, BrokerFlag::Maintenance)?,
            FaultKind::ChangeFactor => self.change_factor(rng)?,
            FaultKind::PreferredElection => self.elect_preferred(),
            FaultKind::Upgrade => self.upgrade(),
            // Skip an operator's requests while the brokers run without their volumes: any log that
            // they create would be lost with the empty directories.
            _ if !self.faults.unmounted.is_empty() => return None,
            FaultKind::RecreateTopic | FaultKind::ImportStrays
                if self.may_be_registered_unmounted() =>
            {
                return None;
            }
            FaultKind::RecreateTopic => self.delete_topic(rng)?,
            FaultKind::Undelete => self.delete_and_undelete(lasts, rng)?,
            FaultKind::RecoverQuorum => self.detach_survivor()?,
            FaultKind::ImportStrays => {
                self.detach_survivor()?;
                self.delete_topic(rng);
            }
        }
        Some(())
    }

    fn end_all(&mut self, how: End, fault: Fault, rng: &mut Rng) {
        for node in 0..self.nodes.len() {
            self.end(node, how, rng.between(100 * MS, fault.lasts));
        }
    }

    fn elect_preferred(&mut self) {
        let request = ElectLeaders {
            kind: ElectionKind::Preferred,
            partitions: None,
        };
        self.commit(Command::ElectLeaders { request });
    }

    fn upgrade(&mut self) {
        let level = Levels::STABLE.max;
        self.commit(Command::UpdateFeatures {
            levels: [(Level::FEATURE.to_owned(), level.0)].into(),
            validate_only: false,
        });
        if self.controllers.image().level() != level {
            self.violated(
                "rollback-until-finalized",
                "the upgrade was refused".to_owned(),
            );
        }
    }

    pub(crate) fn heal(&mut self, number: usize) {
        let Some(node) = self.faults.active.remove(&number) else {
            return;
        };
        let Some(fault) = self.faults.plan.get(number).copied() else {
            return;
        };
        self.trace.line(self.now, || {
            format!("HEALED {number} {}", fault.kind.name())
        });
        if let Some(sickness) = Sickness::of(fault, node, &self.params) {
            self.checker().end_episode();
            self.cure(&sickness);
        }
        match fault.kind {
            FaultKind::Unmount => self.remount(),
            FaultKind::ThinVolume => self.enlarge_thin_pool(fault, node),
            FaultKind::DenyAccess => self.restore_access(fault, node),
            FaultKind::DisturbJournalVolume => {
                if let Some(volume) = &mut self.nodes[node].journal_volume {
                    volume
                        .disk
                        .change_faults(|faults| *faults = Default::default());
                }
            }
            FaultKind::RestoreBackup => self.restore_backup(fault.lasts),
            FaultKind::RestoreSnapshot => self.restore_snapshot(fault),
            FaultKind::RecoverQuorum | FaultKind::ImportStrays => self.recover_quorum(),
            FaultKind::DiskFull => {
                for node in self.filled_nodes(fault, node) {
                    let disk = self.disk_of(fault, node);
                    disk.fills_at_roll = false;
                    disk.change_faults(|faults| faults.space_left = None);
                    // An operator may restart the broker before it has used the new space.
                    if fault.choice % 5 < 3 {
                        self.end(node, End::Kill, 100 * MS);
                    }
                }
            }
            FaultKind::SyncError => {
                self.disk_of(fault, node)
                    .change_faults(|faults| faults.fail_syncs = false);
                // After a failed fsync the data may never reach the disk, even if a later fsync
                // succeeds (guarantee `disk-failure-isolation`).
                let how = if fault.choice % 2 == 0 {
                    End::PowerCut
                } else {
                    End::Kill
                };
                self.end(node, how, 500 * MS);
            }
            _ => {}
        }
    }

    pub(crate) fn resume(&mut self, node: usize) {
        self.nodes[node].paused = false;
        for event in self.queue.held.remove(&node).unwrap_or_default() {
            self.queue.put(self.now, event);
        }
    }

    /// Picks the node to inject a fault into, favoring the active controller, partition leaders and
    /// replicas. A relapse hits the same node each time.
    fn target(&self, kind: FaultKind, rng: &mut Rng) -> usize {
        if kind == FaultKind::Relapse {
            return rng.index(self.nodes.len());
        }
        if let Some(node) = self.net.controller_node.filter(|_| rng.chance(300)) {
            return node;
        }
        let partitions: Vec<_> = self.controllers.image().partitions().collect();
        if rng.chance(700) && !partitions.is_empty() {
            let (_, record) = partitions[rng.index(partitions.len())];
            let broker = if rng.chance(600) {
                record.leader()
            } else {
                rng.pick(record.replicas())
            };
            let at = self.nodes.iter().position(|node| Some(node.id) == broker);
            if let Some(at) = at {
                return at;
            }
        }
        rng.index(self.nodes.len())
    }

    fn reassign(&mut self, rng: &mut Rng) {
        let Some(id) = self
            .coordinated_partition(rng)
            .or(rng.pick(&self.partitions))
        else {
            return;
        };
        let mut brokers: Vec<BrokerId> = self.nodes.iter().map(|node| node.id).collect();
        let mut replicas = Vec::new();
        while replicas.len() < self.params.replicas && !brokers.is_empty() {
            replicas.push(brokers.remove(rng.index(brokers.len())));
        }
        let replicas = (!rng.chance(100)).then_some(replicas);
        self.commit(Command::AlterPartitionReassignments {
            reassignments: vec![Reassignment {
                topic: self
                    .controllers
                    .topic_name(id)
                    .unwrap_or_else(|| TOPIC.to_owned()),
                partition: id.partition,
                replicas,
            }],
            allow_replication_factor_change: false,
        });
    }
}
