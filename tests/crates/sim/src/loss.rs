//! Mode `page`: what only page caches held is gone once every machine that had it lost its power
//! (P-13). Then the longest log leads, and nothing beyond it is promised any more.

use std::collections::BTreeMap;

use ottla_metadata::PartitionRecord;
use ottla_types::PartitionId;

use crate::{
    check::Seen,
    clients::{Journal, Known},
    params::{MS, Micros},
    world::World,
};

/// So long a machine without power passes for alive: five eighths of a session.
const UNNOTICED: Micros = 1_250 * MS;

/// Power that was lost, and what it took.
#[derive(Default)]
pub(crate) struct Losses {
    /// Up to where a disk has what was committed when its machine lost power, and when that was.
    kept: BTreeMap<(PartitionId, usize), (i64, Micros)>,
    /// Partitions that lost something, with the epoch of the leader who said so.
    epochs: BTreeMap<PartitionId, i32>,
    /// Replicas that may take for committed what is gone, and from where on it is.
    unaware: BTreeMap<(PartitionId, usize), i64>,
}

impl Losses {
    /// Whether a replica may cut away what it took for committed.
    pub(crate) fn excuse(&self, id: PartitionId, node: usize, leader_epoch: i32) -> bool {
        !self.ended(id, leader_epoch) && self.unaware.contains_key(&(id, node))
    }

    /// Whether a leader of this epoch, which may not know yet, has nothing to say any more.
    pub(crate) fn ended(&self, id: PartitionId, leader_epoch: i32) -> bool {
        self.epochs
            .get(&id)
            .is_some_and(|lost| leader_epoch < *lost)
    }

    /// Up to where anybody still counts on what this replica takes for committed.
    pub(crate) fn counted_up_to(&self, id: PartitionId, node: usize) -> i64 {
        self.unaware.get(&(id, node)).copied().unwrap_or(i64::MAX)
    }

    /// A replica that follows whoever leads since, and has given up what is gone, is as any other.
    pub(crate) fn adopted(&mut self, id: PartitionId, node: usize, seen: &Seen) {
        if !self.ended(id, seen.leader_epoch)
            && self
                .unaware
                .get(&(id, node))
                .is_some_and(|end| seen.high_watermark <= *end)
        {
            self.unaware.remove(&(id, node));
        }
    }
}

impl World {
    /// A machine is about to lose its power.
    pub(crate) fn note_kept(&mut self, node: usize) {
        if !self.params.page {
            return;
        }
        let (broker, life) = (self.nodes[node].id, self.nodes[node].life);
        for ((of, id), seen) in &self.seen {
            let record = self.controllers.image().partition(*id);
            let is_member =
                record.is_some_and(|it| it.isr.contains(&broker) || it.elr.contains(&broker));
            if *of == node && seen.is_of(life) && is_member {
                let kept = seen.flushed.min(self.committed.end(*id));
                self.losses.kept.insert((*id, node), (kept, self.now));
            }
        }
    }

    /// The controllers have decided something about a partition.
    pub(crate) fn look_for_loss(&mut self, id: PartitionId, record: &PartitionRecord) {
        self.note_forgotten(id, record);
        let leader = self
            .nodes
            .iter()
            .position(|node| Some(node.id) == record.leader);
        let Some(leader) = leader.filter(|leader| self.nodes[*leader].broker.is_some()) else {
            return;
        };
        let lost = self.losses.epochs.get(&id) != Some(&record.leader_epoch.get());
        if record.possible_loss && lost {
            self.lose(id, leader, record.leader_epoch.get());
        }
        // Who leads has everything: what others have kept, and were dropped with, counts no more.
        let nodes = &self.nodes;
        self.losses.kept.retain(|(of, node), _| {
            let broker = nodes[*node].id;
            *of != id || record.isr.contains(&broker) || record.elr.contains(&broker)
        });
    }

    /// The limit that R-14 states: who is fenced just as the power goes is forgotten, because the silence
    /// of those that lost theirs, too, does not show yet.
    fn note_forgotten(&mut self, id: PartitionId, record: &PartitionRecord) {
        let (now, nodes) = (self.now, &self.nodes);
        let before = self.losses.kept.len();
        let cuts = self.losses.kept.iter().filter(|((of, _), _)| *of == id);
        let last = cuts.map(|(_, (_, at))| *at).max().unwrap_or(0);
        self.losses.kept.retain(|(of, node), _| {
            let broker = nodes[*node].id;
            let sets = [&record.isr, &record.elr, &record.last_known_elr];
            *of != id || sets.iter().any(|set| set.contains(&broker)) || now >= last + UNNOTICED
        });
        if self.losses.kept.len() < before {
            self.trace.reach("a member was forgotten as the power went");
        }
    }

    /// The longest log leads: it has at least what any disk had kept.
    fn lose(&mut self, id: PartitionId, leader: usize, epoch: i32) {
        let end = self.seen.get(&(leader, id)).map_or(0, |seen| seen.log_end);
        let kept = self.losses.kept.iter().filter(|((of, _), _)| *of == id);
        if let Some(((_, node), (kept, _))) = kept.max_by_key(|(_, (kept, _))| *kept)
            && *kept > end
        {
            let (who, by) = (self.nodes[*node].id, self.nodes[leader].id);
            let what = format!("broker {by} leads {id} up to {end}, broker {who} has up to {kept}");
            self.violated("R-14", what);
        }
        if end < self.committed.end(id) {
            self.trace
                .reach("power took what was committed in page caches");
        }
        self.trace.reach("the longest log was elected");
        self.losses.epochs.insert(id, epoch);
        for node in (0..self.nodes.len()).filter(|node| *node != leader) {
            let known = self.losses.unaware.entry((id, node)).or_insert(end);
            *known = end.min(*known);
        }
        // A former leader that lives on would go on telling them what is gone.
        let known = Known {
            leader: Some(leader),
            epoch,
        };
        self.clients.known.insert(id, known);
        if let Some(compaction) = &mut self.compaction {
            compaction.originals.lose_from(id, end);
        }
        self.committed.forget_above(id, end);
        self.clients.promises.forget_above(id, end);
        self.clients.journal = Journal::default();
        for node in &mut self.nodes {
            node.requests.retain(|request| !request.asks_end_of(id));
        }
        self.clients_lost(id, end);
    }
}
