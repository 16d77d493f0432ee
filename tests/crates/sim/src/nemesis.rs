//! Injects and heals faults.

use ottla_metadata::{Command, ElectLeaders, ElectionKind, Reassignment};
use ottla_storage::testing::{Faults, MemFiles};
use ottla_types::BrokerId;

use crate::{
    event::Event,
    net::Place,
    params::{Fault, FaultKind, MS, Micros, SECOND},
    rng::Rng,
    topics::TOPIC,
    world::World,
};

/// Minimum reboot time, longer than a broker session. In flush mode `page` the controller relies on
/// fencing a broker that lost power before it returns.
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
    pub(crate) fn fault(&mut self, number: usize) {
        let Some(fault) = self.plan.get(number).copied() else {
            return;
        };
        let mut rng = Rng::new(fault.choice);
        let node = self.target(&mut rng);
        let id = self.nodes[node].id;
        self.trace.mix(&[6, number as u64, node as u64]);
        let (kind, lasts) = (fault.kind, fault.lasts);
        self.trace.line(self.now, || {
            let ms = lasts / MS;
            format!("FAULT {number} {} at broker {id} for {ms} ms", kind.name())
        });
        self.trace.reach(kind.name());
        match kind {
            FaultKind::Kill => self.end(node, End::Kill, lasts / 4),
            FaultKind::PowerCut => self.cut_power(node, number),
            FaultKind::PowerCutAfterTruncation => self.cut_after_truncation = Some(number),
            FaultKind::KillAll | FaultKind::PowerCutAll => {
                let how = if kind == FaultKind::KillAll {
                    End::Kill
                } else {
                    End::PowerCut
                };
                for node in 0..self.nodes.len() {
                    self.end(node, how, rng.between(100 * MS, lasts));
                }
            }
            FaultKind::KillOthers => {
                let degraded = self.nodes.iter().position(|node| node.degraded);
                let kept = degraded.unwrap_or(node);
                for other in (0..self.nodes.len()).filter(|other| *other != kept) {
                    self.end(other, End::Kill, lasts + rng.below(SECOND));
                }
            }
            FaultKind::PowerCutInCall => {
                let calls_left = Some(rng.between(1, 40));
                self.with_faults(node, |faults| faults.calls_left = calls_left);
            }
            FaultKind::Stop => {
                let at = &mut self.nodes[node];
                if let Some(broker) = &at.broker {
                    at.hand_over
                        .get_or_insert_with(|| broker.controlled_shutdown());
                }
            }
            FaultKind::Pause => {
                if self.nodes[node].broker.is_some() && !self.nodes[node].paused {
                    self.nodes[node].paused = true;
                }
            }
            FaultKind::ControllerChange => self.controllers_change(lasts.min(3_000 * MS)),
            FaultKind::DiskFull => {
                let left = rng.between(0, 30_000);
                self.with_faults(node, |faults| faults.space_left = Some(left));
            }
            FaultKind::SyncError => {
                // Durability is guaranteed only while at most one disk is faulty.
                if self.may_damage_disk(node) {
                    self.nodes[node].degraded = true;
                    self.with_faults(node, |faults| faults.fail_syncs = true);
                }
            }
            FaultKind::SyncStall => {
                self.nodes[node].stalled_until = self.now + lasts;
            }
            FaultKind::CorruptIndex | FaultKind::Wipe => {
                if self.may_damage_disk(node) {
                    self.end(node, End::Kill, lasts);
                    self.damage_disk(node, kind, &mut rng);
                }
            }
            FaultKind::CorruptRecords => {
                if self.may_damage_disk(node) {
                    self.corrupt_records(node, &mut rng);
                    if rng.chance(300) {
                        self.end(node, End::Kill, lasts / 4);
                    }
                }
            }
            FaultKind::Backup | FaultKind::Snapshot => self.back_up(node, kind, &mut rng),
            FaultKind::RestoreBackup => self.restore_backup(lasts),
            FaultKind::RestoreSnapshot => self.restore_snapshot(lasts),
            FaultKind::Unmount => self.unmount(&mut rng),
            FaultKind::StartCopy => self.start_copy(node),
            FaultKind::ClockJump => {
                let hours = i64::try_from(rng.below(96)).unwrap_or(0) - 48;
                self.nodes[node].wall_offset_ms += hours * 3_600_000;
            }
            FaultKind::RemoveFiles => self.remove_files(node, lasts, &mut rng),
            FaultKind::WrongClockAtStart => self.restart_with_wrong_clock(node, lasts, &mut rng),
            FaultKind::Reassign => self.reassign(&mut rng),
            FaultKind::DeleteRecords => {
                // There may be no topic yet.
                let picked = [
                    rng.pick(&self.partitions),
                    rng.pick(&self.transactions.output),
                ];
                for id in picked.into_iter().flatten() {
                    self.delete_records(id);
                }
            }
            FaultKind::RecreateTopic => self.delete_topic(&mut rng),
            FaultKind::PreferredElection => {
                if self.controllers.active.is_some() {
                    self.commit(Command::ElectLeaders {
                        request: ElectLeaders {
                            kind: ElectionKind::Preferred,
                            partitions: None,
                        },
                    });
                }
            }
            FaultKind::Isolate
            | FaultKind::IsolateFromController
            | FaultKind::CutPair
            | FaultKind::CutOneWay
            | FaultKind::CutClients
            | FaultKind::CutBucket => {
                for (from, to) in self.cuts_of(fault, node) {
                    self.net.cut(from, to);
                }
                self.active_faults.insert(number, node);
            }
        }
        if matches!(
            kind,
            FaultKind::Pause | FaultKind::DiskFull | FaultKind::SyncError | FaultKind::Unmount
        ) {
            self.active_faults.insert(number, node);
        }
        if self.active_faults.contains_key(&number) {
            self.queue.put(self.now + lasts, Event::Heal { number });
        }
    }

    /// Cuts a node's power for the planned fault `number`, unless the faults have ended.
    pub(crate) fn cut_power(&mut self, node: usize, number: usize) {
        if let Some(lasts) = self.plan.get(number).map(|fault| fault.lasts) {
            self.end(node, End::PowerCut, lasts / 2);
        }
    }

    /// Schedules the power cut that waits for a truncation, if there is one.
    pub(crate) fn on_truncation(&mut self, node: usize) {
        if let Some(number) = self.cut_after_truncation.take() {
            // Without delay, because the next flush removes the segment's journal link anyway.
            self.queue.put(self.now, Event::PowerCut { node, number });
        }
    }

    /// Returns the network directions that a fault blocks. Deterministic, so healing unblocks the
    /// same ones.
    fn cuts_of(&self, fault: Fault, node: usize) -> Vec<(Place, Place)> {
        let mut rng = Rng::new(fault.choice ^ 0x63_7574);
        let me = Place::Broker(node);
        let others: Vec<Place> = (0..self.nodes.len())
            .filter(|other| *other != node)
            .map(Place::Broker)
            .collect();
        let both = |other: Place| [(me, other), (other, me)];
        let one = rng.pick(&others).unwrap_or(Place::Controllers);
        match fault.kind {
            FaultKind::Isolate => {
                let mut all: Vec<_> = others.into_iter().flat_map(both).collect();
                all.extend(both(Place::Controllers));
                // Half of the time, clients can still reach the isolated broker.
                if rng.chance(500) {
                    all.extend(both(Place::Clients));
                }
                all
            }
            FaultKind::IsolateFromController => both(Place::Controllers).to_vec(),
            FaultKind::CutBucket => {
                let cut = others
                    .into_iter()
                    .filter(|_| fault.choice.is_multiple_of(2));
                cut.chain([me]).map(|it| (it, Place::Bucket)).collect()
            }
            FaultKind::CutPair => both(one).to_vec(),
            FaultKind::CutOneWay => {
                let with = if rng.chance(300) {
                    Place::Controllers
                } else {
                    one
                };
                vec![if rng.chance(500) {
                    (me, with)
                } else {
                    (with, me)
                }]
            }
            _ => both(Place::Clients).to_vec(),
        }
    }

    pub(crate) fn heal(&mut self, number: usize) {
        let Some(node) = self.active_faults.remove(&number) else {
            return;
        };
        let Some(fault) = self.plan.get(number).copied() else {
            return;
        };
        self.trace.line(self.now, || {
            format!("HEALED {number} {}", fault.kind.name())
        });
        match fault.kind {
            FaultKind::Pause => self.resume(node),
            FaultKind::Unmount => self.remount(),
            FaultKind::DiskFull => {
                self.with_faults(node, |faults| faults.space_left = None);
            }
            FaultKind::SyncError => {
                self.with_faults(node, |faults| faults.fail_syncs = false);
                // After a failed fsync the data may never reach the disk, even if a later fsync
                // succeeds (S-6).
                let how = if fault.choice % 2 == 0 {
                    End::PowerCut
                } else {
                    End::Kill
                };
                self.end(node, how, 500 * MS);
            }
            _ => {
                for (from, to) in self.cuts_of(fault, node) {
                    self.net.unblock(from, to);
                }
            }
        }
    }

    pub(crate) fn resume(&mut self, node: usize) {
        self.nodes[node].paused = false;
        for event in self.queue.held.remove(&node).unwrap_or_default() {
            self.queue.put(self.now, event);
        }
    }

    pub(crate) fn with_faults(&mut self, node: usize, change: impl FnOnce(&mut Faults)) {
        let at = &mut self.nodes[node];
        change(&mut at.faults);
        at.files.set_faults(at.faults.clone());
    }

    /// Picks the node to inject a fault into, favoring partition leaders and replicas.
    fn target(&self, rng: &mut Rng) -> usize {
        let partitions: Vec<_> = self.controllers.image().partitions().collect();
        if rng.chance(700) && !partitions.is_empty() {
            let (_, record) = partitions[rng.index(partitions.len())];
            let broker = if rng.chance(600) {
                record.leader
            } else {
                rng.pick(&record.replicas)
            };
            let at = self.nodes.iter().position(|node| Some(node.id) == broker);
            if let Some(at) = at {
                return at;
            }
        }
        rng.index(self.nodes.len())
    }

    /// Returns whether this node's disk may be damaged: no disk is degraded yet, and every
    /// partition has an ISR member on another node (P-14).
    pub(crate) fn may_damage_disk(&self, node: usize) -> bool {
        if self.nodes.iter().any(|node| node.degraded) {
            return false;
        }
        let id = self.nodes[node].id;
        let image = self.controllers.image();
        image
            .partitions()
            .all(|(_, record)| record.isr.iter().any(|member| *member != id))
    }

    /// Marks a degraded node as repaired once all ISRs are full again, which allows the next disk
    /// fault.
    pub(crate) fn mark_repaired_nodes(&mut self) {
        let degraded = (0..self.nodes.len()).map(|node| {
            self.nodes[node].degraded
                && (self.has_corruption(node) || self.nodes[node].faults.fail_syncs)
        });
        let degraded: Vec<bool> = degraded.collect();
        let image = self.controllers.image();
        let full = image.partitions().all(|(_, record)| {
            record.leader.is_some() && record.isr.len() == record.replicas.len()
        });
        for (node, degraded) in self.nodes.iter_mut().zip(degraded) {
            let registered = image.broker(node.id).map(|broker| broker.epoch);
            let own = node
                .broker
                .as_ref()
                .and_then(|broker| broker.link().broker_epoch());
            if full && node.degraded && own.is_some() && own == registered {
                node.degraded = degraded;
                // A log that was deleted or moved is never repaired, and may not have been opened yet.
                let is_here = |id| image.partitions_of(node.id).any(|(held, _)| held == id);
                node.lost_files.take_if(|id| !degraded && is_here(*id));
            }
        }
        self.net.hidden.take_if(|node| !self.nodes[*node].degraded);
    }

    /// Marks a node's disk as degraded and drops the checkers' knowledge of its contents.
    pub(crate) fn mark_degraded(&mut self, node: usize) {
        self.nodes[node].degraded = true;
        self.watch.forget(self.nodes[node].id);
        self.seen.retain(|(of, _), _| *of != node);
    }

    fn damage_disk(&mut self, node: usize, kind: FaultKind, rng: &mut Rng) {
        self.mark_degraded(node);
        if kind == FaultKind::Wipe {
            self.nodes[node].files = MemFiles::with_seed(rng.draw());
            return;
        }
        let files = &self.nodes[node].files;
        let paths = files.paths(std::path::Path::new("/data"));
        // Corrupt only files that can be rebuilt from the log segments (S-3).
        let derived = ["index", "timeindex", "snapshot", "batches"];
        let derived: Vec<_> = paths
            .iter()
            .filter(|path| {
                let name = path.extension().and_then(|name| name.to_str());
                name.is_some_and(|name| derived.contains(&name))
                    || path.ends_with("leader-epoch-checkpoint")
            })
            .collect();
        if derived.is_empty() {
            return;
        }
        let path = derived[rng.index(derived.len())];
        files.corrupt(path, |bytes| {
            if !bytes.is_empty() {
                let at = rng.index(bytes.len());
                bytes[at] ^= 1 << rng.below(8);
            }
        });
    }

    fn reassign(&mut self, rng: &mut Rng) {
        if self.controllers.active.is_none() {
            return;
        }
        let Some(id) = self
            .coordinated_partition(rng)
            .or(rng.pick(&self.partitions))
        else {
            return;
        };
        let mut brokers: Vec<BrokerId> = self.nodes.iter().map(|node| node.id).collect();
        let mut replicas = Vec::new();
        while replicas.len() < 3 && !brokers.is_empty() {
            replicas.push(brokers.remove(rng.index(brokers.len())));
        }
        let replicas = (!rng.chance(100)).then_some(replicas);
        self.commit(Command::AlterPartitionReassignments {
            reassignments: vec![Reassignment {
                topic: self.topic_name(id).unwrap_or_else(|| TOPIC.to_owned()),
                partition: id.partition,
                replicas,
            }],
            allow_replication_factor_change: false,
        });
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
        if !std::mem::replace(&mut self.nodes[node].starting, true) {
            let at = self.now + after.max(least);
            self.queue.put(at, Event::Start { node });
        }
    }

    fn take_down(&mut self, node: usize, how: End) {
        let id = self.nodes[node].id;
        self.trace
            .line(self.now, || format!("broker {id} crashes: {how:?}"));
        self.check_marker(node);
        let host_is_up = how == End::Kill;
        self.end_streams(node, host_is_up);
        if host_is_up {
            self.session_broke(node);
        }
        if !host_is_up {
            self.record_flushed(node);
        }
        self.drop_tasks(node);
        let cut = self.rng.draw();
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
        at.files = match how {
            End::Kill => at.files.after_kill(),
            End::PowerCut | End::PowerCutInCall => at.files.after_power_cut(cut),
        };
        at.faults.calls_left = None;
        at.files.set_faults(at.faults.clone());
    }

    /// Drains the shard mailboxes and checks the replicas before a graceful stop. Otherwise a valid
    /// truncation during the stop would look like data loss at the next start.
    fn drain_mailboxes(&mut self, node: usize) {
        if let Some(broker) = &mut self.nodes[node].broker {
            for shard in 0..broker.shard_count() {
                broker.step(shard);
            }
        }
        self.without_corruption(node, |world| world.check_node(node));
    }

    /// Stops a broker gracefully, as at the end of controlled shutdown, and schedules its restart.
    pub(crate) fn stop_now(&mut self, node: usize) {
        let id = self.nodes[node].id;
        self.trace.line(self.now, || format!("broker {id} stops"));
        self.end_streams(node, true);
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
        at.files = at.files.after_kill();
        at.files.set_faults(at.faults.clone());
        let pause = self.rng.between(50, 1_000) * MS;
        if !std::mem::replace(&mut self.nodes[node].starting, true) {
            self.queue.put(self.now + pause, Event::Start { node });
        }
    }
}
