//! Simulated consumer groups: the offsets topic, the members and the group invariants.
//!
//! Only some seeds use groups. The coordinators are production code. Members follow Kafka's classic
//! group protocol or that of KIP-848, and occasionally crash, pause or leave.

mod consumers;
mod members;
mod requests;
mod responses;
mod zombies;

use ottla_coordinator_runtime::groups::OFFSETS_TOPIC;
use ottla_types::PartitionId;

use crate::{
    event::{Event, GroupMessage, NodeEvent},
    params::MS,
    rng::Rng,
    state::groups::Member,
    world::World,
};

impl World {
    pub(crate) fn start_groups(&mut self) {
        let Some(params) = self.params.groups.clone() else {
            return;
        };
        let partitions = self.create_fixed_topic(OFFSETS_TOPIC, 1, params.partitions);
        self.groups.folded = partitions.into_iter().map(|id| (id, 0)).collect();
        self.start_consumers(&params);
        for number in 0..params.groups * params.members {
            let group = format!("g{}", number % params.groups);
            let is_static = self.rng.chance(300);
            let member = Member::new(group, format!("m{number}"), is_static);
            self.groups.members.push(member);
            let wake = GroupMessage::Wake { member: number };
            let at = self.now + self.rng.between(1, 500) * MS;
            self.queue.put(at, Event::Group(wake));
        }
    }

    /// Returns a random partition that groups or transactions use half of the time, if any exists.
    pub(crate) fn coordinated_partition(&self, rng: &mut Rng) -> Option<PartitionId> {
        let transactional = self
            .transactions
            .state
            .iter()
            .chain(&self.transactions.output);
        let all: Vec<PartitionId> = self
            .groups
            .folded
            .keys()
            .chain(transactional)
            .copied()
            .collect();
        if all.is_empty() || rng.chance(500) {
            return None;
        }
        rng.pick(&all)
    }

    /// Collects the output of a node's coordinators and schedules their next step.
    pub(crate) fn pump_groups(&mut self, node: usize) {
        if self.params.groups.is_none() {
            return;
        }
        self.collect_group_responses(node);
        let at = &mut self.nodes[node];
        let Some(groups) = &mut at.groups else { return };
        let mut next = groups.next_step();
        if let Some(transactions) = at.running_transactions() {
            next = next.min(transactions.next_step());
        }
        let when = if next <= at.clock.now() {
            self.now + self.rng.between(2, 200)
        } else {
            at.when(next, self.now) + MS
        };
        let key = (node, at.incarnation);
        let known = self.groups.step_at.get(&key);
        if known.is_none_or(|known| when < *known || *known < self.now) {
            self.groups.step_at.insert(key, when);
            let (node, incarnation) = key;
            let kind = NodeEvent::Groups;
            self.queue.put(
                when,
                Event::Node {
                    node,
                    incarnation,
                    kind,
                },
            );
        }
    }

    /// Runs one step of each of a node's coordinators.
    pub(crate) fn step_groups(&mut self, node: usize) {
        let key = (node, self.nodes[node].incarnation);
        if self.groups.step_at.get(&key) != Some(&self.now) {
            return;
        }
        self.groups.step_at.remove(&key);
        if let Some(groups) = &mut self.nodes[node].groups {
            groups.step();
        }
        self.step_transactions(node);
        self.checker().check_coordinators(node);
        self.pump(node);
    }
}
