//! Rewinds a log: shortens the log of any stopped replica, even the last in-sync one, possibly in a
//! way that its broker cannot detect.
//!
//! The rewound replica may lead and serve clients until a follower with a longer log reports it.
//! Each election until the ISR is full again may therefore remove committed batches from the
//! partition. If any replica still held such a batch, the batch must by then be back in the log or
//! in a stray (guarantee `stale-disks-detected`).

use ottla_invariants::BatchFacts;
use ottla_metadata::{Command, ElectLeaders, ElectionKind, PartitionRecord};
use ottla_types::{BrokerId, PartitionId};

use super::mistakes::remove;
use crate::{
    mix::FaultKind,
    net::Place,
    params::{MS, Micros, SECOND},
    rng::Rng,
    state::clients::TOPIC,
    world::World,
};

/// How long after the faults an operator waits for a partition to elect a leader by itself.
const OPERATOR_DELAY: Micros = 8 * SECOND;

impl World {
    /// Removes the directory of one replica, or the end of its last segment.
    pub(crate) fn lose_log(&mut self, node: usize, lasts: Micros, rng: &mut Rng) -> Option<()> {
        let mut later = Rng::new(rng.draw());
        self.rewind(node, lasts, rng, move |world| {
            let id = later.pick(&world.partitions)?;
            let (disk, dir) = world.nodes[node].find_log(TOPIC, id)?;
            let point = match disk.segments(&dir).last().filter(|_| later.chance(500)) {
                Some(last) => {
                    disk.files
                        .corrupt(last, |bytes| bytes.truncate(later.index(bytes.len())));
                    "the tail of a log was removed"
                }
                None => {
                    remove(&disk.files, &[dir]);
                    "a partition directory was removed"
                }
            };
            world.trace.reach(point);
            world
                .trace
                .line(world.now, || format!("broker {} {id}: {point}", node + 1));
            world.mark_degraded(node);
            world.nodes[node].lost_files = Some(id);
            Some(vec![id])
        })
    }

    /// Takes a broker down, usually after all others, and lets `shorten` change its disks.
    /// `shorten` returns the partitions that it has changed.
    pub(crate) fn rewind(
        &mut self,
        node: usize,
        others_down: Micros,
        rng: &mut Rng,
        shorten: impl FnOnce(&mut World) -> Option<Vec<PartitionId>> + 'static,
    ) -> Option<()> {
        if !self.may_rewind() {
            return None;
        }
        let delay = rng.below(2) * rng.below(400 * MS);
        if rng.chance(800) {
            for other in (0..self.nodes.len()).filter(|other| *other != node) {
                self.stop_or_kill(other, rng.draw(), delay + rng.below(SECOND + others_down));
            }
        }
        let choice = rng.draw();
        self.after(Place::Controllers, delay, move |world| {
            if world.may_rewind() {
                world.stop_or_kill(node, choice, 300 * MS);
                for id in shorten(world).unwrap_or_default() {
                    world.note_rewound(node, id);
                }
            }
        });
        Some(())
    }

    /// Tells the checks that a stopped replica may have lost committed records, undetectably for
    /// its broker.
    pub(crate) fn note_rewound(&mut self, node: usize, id: PartitionId) {
        if let Some(record) = self.controllers.image().partition(id)
            && record.leader() == Some(self.nodes[node].id)
        {
            self.checks
                .losses
                .interrupted_epochs
                .insert((id, record.leader_epoch().get()));
        }
        self.checks.losses.rewound.insert(id, Vec::new());
        self.checks.losses.may_need_operator.insert(id);
    }

    fn may_rewind(&self) -> bool {
        self.has_topic() && !self.has_degraded_node() && !self.faults.ended
    }

    /// Makes the checks stop expecting the committed batches that the new leader of a rewound
    /// partition lacks.
    pub(crate) fn on_rewound_election(&mut self, id: PartitionId, leader: usize, epoch: i32) {
        let holds = |node: usize, batch: &BatchFacts| {
            self.checks
                .seen
                .get(&(node, id))
                .is_some_and(|seen| seen.holds(batch))
        };
        // A leader whose log ends before the uploaded records do continues at the bucket's end
        // offset.
        let uploaded = self
            .controllers
            .image()
            .remote_log(id)
            .map_or(0, |log| log.end.get());
        // A leader with a longer log replaces the uploaded records at its offsets.
        let local = self
            .checks
            .seen
            .get(&(leader, id))
            .filter(|seen| seen.log_end >= uploaded);
        let start = local.map_or(uploaded, |seen| seen.log_start);
        let committed = self.checks.committed.batches(id).iter();
        let lacking = Vec::from_iter(
            committed
                .skip_while(|batch| batch.next <= start || holds(leader, batch))
                .copied(),
        );
        let end = lacking
            .first()
            .map_or(self.checks.committed.end(id), |batch| batch.base);
        let held = lacking
            .into_iter()
            .filter(|batch| (0..self.nodes.len()).any(|node| holds(node, batch)));
        self.checks
            .losses
            .rewound
            .entry(id)
            .or_default()
            .extend(held);
        self.checks.losses.suspect_epochs.insert(id, epoch);
        self.forget_from(id, end, leader, epoch);
    }

    /// Like [`World::elect_as_operator`] in a run whose operator also stops brokers and creates
    /// topics.
    pub(crate) fn elect_in_calm_cluster(&mut self) {
        let image = self.controllers.image();
        let is_up = self.nodes.iter().all(|node| !node.starting)
            && image.live_brokers().count() == image.brokers.len();
        let mix = &self.params.mix;
        // A recovered quorum waits for every log directory that the surviving controller saw in use
        // (guarantee `safe-quorum-recovery`). An empty directory that temporarily replaced an
        // unmounted disk never returns.
        let was_recovered = mix.has(FaultKind::RecoverQuorum);
        let all = mix.loses_records() || (was_recovered && mix.has(FaultKind::Unmount));
        // A recovered quorum also cannot tell a broker's first start in a restored cluster from a
        // start on the wrong disk.
        let is_on_new_disks = |record: &PartitionRecord| {
            was_recovered
                && image.restored.is_some()
                && record.rereplicating().len() == record.replicas().len()
        };
        if is_up {
            let waiting = image
                .partitions()
                .filter(|(_, record)| all || is_on_new_disks(record));
            self.checks.losses.may_need_operator = waiting.map(|(id, _)| id).collect();
            self.elect_as_operator();
        }
    }

    /// Returns whether a partition needs an operator's election by design, although no log was
    /// tampered with.
    fn waits_by_design(&self, id: PartitionId, record: &PartitionRecord) -> bool {
        let lacks_disk = |broker: &BrokerId| record.is_offline_on(*broker);
        let mut complete = record.isr().iter().chain(record.elr().iter());
        // A disk that failed or was replaced before a log was created looks like one that has lost
        // it (guarantees `stale-disks-detected`, `leader-completeness`).
        let is_disk_gone =
            record.replicas().iter().any(lacks_disk) || !record.absent_logs().is_empty();
        let was_never_created = self.checks.committed.end(id) == 0 && is_disk_gone;
        // An undelete does not trust a log that a power loss may have shortened while its topic was
        // deleted (guarantee `complete-undelete`).
        let may_be_shortened = self.params.mix.loses_unflushed()
            && self.checks.losses.undeleted_offline.get(&id) == Some(&record.leader_epoch())
            && record.last_known_elr().is_empty();
        complete.all(lacks_disk) && (was_never_created || may_be_shortened)
    }

    /// Elects the longest log where no replica is eligible, as the documented procedure does.
    pub(crate) fn elect_as_operator(&mut self) {
        if self.now < self.faults.ended_at + OPERATOR_DELAY {
            return;
        }
        let is_offline = |record: &PartitionRecord| record.leader().is_none();
        let partitions = self.controllers.image().partitions();
        let waiting = partitions.filter(|(id, record)| self.waits_by_design(*id, record));
        let waiting = Vec::from_iter(waiting.map(|(id, _)| id));
        self.checks.losses.may_need_operator.extend(waiting);
        for id in self.checks.losses.may_need_operator.clone() {
            if self
                .controllers
                .image()
                .partition(id)
                .is_some_and(is_offline)
                && let Some(topic) = self.controllers.topic_name(id)
            {
                self.trace.reach("an operator elected a leader");
                self.checker()
                    .on_alarm(&format!("an operator had to elect a leader of {id}"));
                let request = ElectLeaders {
                    kind: ElectionKind::Unclean,
                    partitions: Some(vec![(topic, id.partition)]),
                };
                self.commit(Command::ElectLeaders { request });
            }
        }
    }
}
