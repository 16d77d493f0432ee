//! Checks that kills, stops and power cuts need no operator and leave no alarm (P-11), and that the
//! other nodes serve if one of them stays away (P-66).

use ottla_metadata::PartitionRecord;

use crate::{
    mix::Feature,
    nemesis::End,
    net::Place,
    params::{MS, Micros, SECOND},
    world::World,
};

/// How long after the last crash the nodes that have returned must serve.
const SERVING_AFTER: Micros = 9 * SECOND;

impl World {
    /// Reports something that would call an operator, if the run has only crashes.
    pub(crate) fn on_alarm(&mut self, what: &str) {
        if self.params.mix.has_only_crashes() {
            self.violated("P-11", format!("after crashes alone, {what}"));
        }
    }

    /// Checks what a broker would report to a health check and in its metrics.
    pub(crate) fn check_alarms(&mut self, node: usize) {
        let Some(broker) = self.nodes[node]
            .broker
            .as_ref()
            .map(|broker| broker.handle())
        else {
            return;
        };
        let id = broker.broker_id();
        if broker.log_dirs().iter().any(|dir| dir.possible_losses > 0) {
            self.on_alarm(&format!("broker {id} keeps a possible loss"));
        }
        if broker.metrics().damaged_replicas_found.get() > 0 {
            self.on_alarm(&format!("broker {id} has found a damaged replica"));
        }
        if let Some((partition, reason)) = broker.failing_replicas(1).pop() {
            self.on_alarm(&format!("{partition}: broker {id} {reason}"));
        }
    }

    /// Crashes all nodes of a converged cluster at once, and keeps one away for a while. Returns
    /// false if the run has no such phase, or has had it.
    pub(crate) fn begin_absence(&mut self) -> bool {
        let is_due = self.params.mix.has(Feature::CrashesOnly) && self.params.replicas > 1;
        if !is_due || std::mem::replace(&mut self.losses.has_had_absence, true) {
            return false;
        }
        let absent = self.rng.index(self.nodes.len());
        let how = [End::Kill, End::PowerCut][self.rng.index(2)];
        // Controllers on other machines notice a power cut only when heartbeats are overdue.
        let is_noticed_late = how == End::PowerCut && !self.params.mix.has(Feature::Combined);
        let boot = if is_noticed_late {
            self.params.session_timeout
        } else {
            0
        };
        for node in 0..self.nodes.len() {
            self.check_alarms(node);
            let down = if node == absent {
                SERVING_AFTER + MS
            } else {
                boot + self.rng.between(50 * MS, SECOND)
            };
            self.end(node, how, down);
        }
        self.faults_ended_at = self.now + SERVING_AFTER;
        self.after(Place::Controllers, SERVING_AFTER, move |world| {
            world.check_serving_without(absent);
            world.check_convergence();
        });
        true
    }

    fn check_serving_without(&mut self, absent: usize) {
        if self.is_voter(absent) && self.voters() < 3 {
            return;
        }
        self.trace.reach("a node stayed away after a crash of all");
        let absent = self.nodes[absent].id;
        let is_stuck = |record: &PartitionRecord| {
            let present = record.replicas().iter().filter(|id| **id != absent).count();
            let serves = record.leader().is_some_and(|leader| leader != absent)
                && record.isr().len() >= self.params.min_isr;
            present >= self.params.min_isr && !serves
        };
        let stuck = self
            .controllers
            .image()
            .partitions()
            .find(|(_, record)| is_stuck(record));
        if let Some((id, record)) = stuck {
            self.violated(
                "P-66",
                format!("{id} waits for broker {absent}: {record:?}"),
            );
        }
    }
}
