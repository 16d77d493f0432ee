//! Tracks the data loss that is permitted without fsync.
//!
//! Unflushed records are lost if every replica holding them loses power. The replica with the
//! longest log is then elected (guarantee `leader-completeness`), and the checkers forget all
//! records past its end.

use ottla_metadata::PartitionRecord;
use ottla_types::PartitionId;

use crate::{
    models::journal::Journal,
    params::{MS, Micros},
    state::clients::CachedLeader,
    world::World,
};

/// How long the controller may still consider a powered-off broker live: 5/8 of the session
/// timeout.
const DETECTION_DELAY: Micros = 1_250 * MS;

impl World {
    /// Records which committed records are flushed on a node that is about to lose power.
    pub(crate) fn record_flushed(&mut self, node: usize) {
        if !self.params.page {
            return;
        }
        let broker = self.nodes[node].id;
        let incarnation = self.nodes[node].incarnation;
        for ((of, id), seen) in &self.checks.seen {
            let record = self.controllers.image().partition(*id);
            let is_member = record.is_some_and(|record| {
                record.isr().contains(&broker) || record.elr().contains(&broker)
            });
            if *of == node && seen.is_from(incarnation) && is_member {
                let kept = seen.flushed.min(self.checks.committed.end(*id));
                self.checks
                    .losses
                    .kept
                    .insert((*id, node), (kept, self.now));
            }
        }
    }

    /// Updates data loss tracking after the controller has changed a partition.
    pub(crate) fn track_data_loss(&mut self, id: PartitionId, record: &PartitionRecord) {
        self.drop_fenced_replicas(id, record);
        if record.possible_loss() {
            self.checker()
                .on_alarm(&format!("the election of {id} counts as a possible loss"));
        }
        let leader = self
            .nodes
            .iter()
            .position(|node| Some(node.id) == record.leader());
        let Some(leader) = leader else { return };
        let epoch = record.leader_epoch().get();
        let is_new = self.checks.losses.epochs.get(&id) != Some(&epoch);
        if self.checks.losses.rewound.contains_key(&id) {
            if is_new && !self.checks.losses.interrupted_epochs.contains(&(id, epoch)) {
                self.on_rewound_election(id, leader, epoch);
            }
        } else if self.nodes[leader].broker.is_none() {
            return;
        } else if record.possible_loss() && is_new && self.params.mix.loses_unflushed() {
            self.lose(id, leader, epoch);
        }
        // The leader has all committed records, so stop tracking replicas outside the ISR and ELR.
        let nodes = &self.nodes;
        self.checks.losses.kept.retain(|(of, node), _| {
            let broker = nodes[*node].id;
            *of != id || record.isr().contains(&broker) || record.elr().contains(&broker)
        });
    }

    /// Applies the exception in `leader-completeness`: a replica fenced right after a power failure
    /// may lose its eligibility, because the controller has not yet noticed that the other replicas
    /// are down too.
    fn drop_fenced_replicas(&mut self, id: PartitionId, record: &PartitionRecord) {
        let now = self.now;
        let nodes = &self.nodes;
        let before = self.checks.losses.kept.len();
        let cuts = self
            .checks
            .losses
            .kept
            .iter()
            .filter(|((of, _), _)| *of == id);
        let last = cuts.map(|(_, (_, at))| *at).max().unwrap_or(0);
        self.checks.losses.kept.retain(|(of, node), _| {
            let broker = nodes[*node].id;
            let sets = [record.isr(), record.elr(), record.last_known_elr()];
            *of != id
                || sets.iter().any(|set| set.contains(&broker))
                || now >= last + DETECTION_DELAY
        });
        if self.checks.losses.kept.len() < before {
            self.trace
                .reach("a replica lost its eligibility in a power failure");
        }
    }

    /// Handles an election with possible data loss. Checks that the new leader has every committed
    /// record that any replica had flushed.
    fn lose(&mut self, id: PartitionId, leader: usize, epoch: i32) {
        let end = self
            .checks
            .seen
            .get(&(leader, id))
            .map_or(0, |seen| seen.log_end);
        // A leader whose log ends before the uploaded records do continues at the bucket's end
        // offset.
        let remote = self.controllers.image().remote_log(id);
        let end = end.max(remote.map_or(0, |log| log.end.get()));
        let kept = self
            .checks
            .losses
            .kept
            .iter()
            .filter(|((of, _), _)| *of == id);
        if let Some(((_, node), (kept, _))) = kept.max_by_key(|(_, (kept, _))| *kept)
            && *kept > end
        {
            let holder = self.nodes[*node].id;
            let elected = self.nodes[leader].id;
            let message = format!(
                "broker {elected} leads {id} up to {end}, broker {holder} has up to {kept}"
            );
            self.violated("leader-completeness", message);
        }
        if end < self.checks.committed.end(id) {
            self.trace
                .reach("a power failure lost committed unflushed records");
        }
        self.trace.reach("the longest log was elected");
        self.forget_from(id, end, leader, epoch);
    }

    /// Makes the checks and the clients forget the records from `end` on, which a new leader lacks.
    pub(crate) fn forget_from(&mut self, id: PartitionId, end: i64, leader: usize, epoch: i32) {
        self.checks.losses.epochs.insert(id, epoch);
        for node in (0..self.nodes.len()).filter(|node| *node != leader) {
            let known = self.checks.losses.unaware.entry((id, node)).or_insert(end);
            *known = end.min(*known);
        }
        // Point clients at the new leader. A surviving former leader would still serve the lost
        // records.
        let known = CachedLeader {
            leader: Some(leader),
            epoch,
        };
        self.clients.known.insert(id, known);
        if let Some(compaction) = &mut self.checks.compaction {
            compaction.originals.lose_from(id, end);
        }
        self.checks.committed.forget_above(id, end);
        self.clients.promises.forget_above(id, end);
        self.clients.journal = Journal::default();
        for node in &mut self.nodes {
            node.requests
                .retain(|request| !request.lists_offsets_of(id));
        }
        self.reset_clients_after_loss(id, end);
    }
}
