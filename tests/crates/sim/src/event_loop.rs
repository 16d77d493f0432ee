//! The event loop: takes the next event, passes it to its actor, and checks the result.

use std::{collections::BTreeMap, time::Duration};

use ottla_metadata::Command;
use ottla_types::{Level, Levels};

use crate::{
    checks::LogChange,
    event::{ClientMessage, Event, GroupMessage, NodeEvent},
    mix::FaultKind,
    net::Place,
    params::{MS, Micros},
    world::World,
};

/// Event limit per run. Exceeding it indicates a livelock.
const STEPS_MAX: u64 = 2_000_000;
/// The interval at which the active controller checks its timers.
const TICK: Micros = 20 * MS;

impl World {
    /// Ends the faults, and processes events until the cluster converges or an invariant is
    /// violated.
    pub(crate) fn converge(&mut self) {
        self.queue.put(self.now, Event::EndFaults);
        self.run_until(Micros::MAX);
    }

    /// Runs the separate simulation of admin clients, unless the trace ends with a violation.
    pub(crate) fn play_admins(&mut self) {
        if self.violations.is_empty() {
            let found = crate::admins::play(self.params.seed, &mut self.trace);
            self.found(found);
        }
    }

    /// Processes the events up to this time, and then sets all clocks to it.
    pub(crate) fn advance_to(&mut self, time: Micros) {
        self.run_until(time);
        self.now = self.now.max(time);
        self.nodes.iter().for_each(|node| node.set_clock(self.now));
    }

    pub(crate) fn run_until(&mut self, until: Micros) {
        while self.violations.is_empty() && !self.done {
            let Some((at, event)) = self.queue.next(until) else {
                return;
            };
            self.now = at.max(self.now);
            self.steps += 1;
            self.dispatch(event);
            if self.steps > STEPS_MAX {
                self.violated("recovery-after-faults", "event limit exceeded".to_owned());
            }
        }
    }

    /// Creates the metadata of a new cluster.
    pub(crate) fn form(&mut self, number: u32) {
        let level = if self.params.mix.has(FaultKind::Upgrade) {
            Levels::STABLE.min
        } else {
            Levels::STABLE.max
        };
        self.commit(Command::Bootstrap {
            cluster_id: format!("sim{number}"),
            features: BTreeMap::from([(Level::FEATURE.to_owned(), level.0)]),
            formation_id: uuid::Uuid::from_u128(number.into()),
        });
    }

    /// Starts the controllers and the brokers.
    pub(crate) fn begin(&mut self) {
        for feature in self.params.mix.features() {
            self.trace.reach(feature.name());
        }
        self.controllers_elected(self.controllers.term);
        self.set_defaults();
        for node in 0..self.nodes.len() {
            self.nodes[node].starting = true;
            self.queue.put(self.now, Event::Start { node });
        }
        self.queue.put(self.now, Event::Controller);
    }

    /// Schedules the faults of the plan, whose times count from now, and their end.
    pub(crate) fn schedule_faults(&mut self) {
        self.faults.ended = false;
        for number in 0..self.faults.plan.len() {
            self.queue.put(
                self.now + self.faults.plan[number].at,
                Event::Fault { number },
            );
        }
        self.queue
            .put(self.now + self.params.faults_until, Event::EndFaults);
    }

    fn dispatch(&mut self, event: Event<World>) {
        let node = self.node_of(&event);
        if let Some(node) = node
            && self.nodes[node].paused
        {
            self.queue.held.entry(node).or_default().push(event);
            return;
        }
        if let Some(node) = node {
            self.nodes[node].set_clock(self.now);
        }
        // Only shard steps and log recovery change replicas.
        let stepped = matches!(
            event,
            Event::Node {
                kind: NodeEvent::ShardStep { .. } | NodeEvent::Recover,
                ..
            }
        );
        match event {
            Event::Node {
                node,
                incarnation,
                kind,
            } => {
                if self.nodes[node].incarnation == incarnation && self.nodes[node].broker.is_some()
                {
                    self.node_event(node, kind);
                }
            }
            Event::Arrive { conn, to_leader } => self.arrive(conn, to_leader),
            Event::Request {
                from,
                incarnation,
                to,
                request,
            } => self.requested(from, incarnation, to, request),
            Event::Response {
                to,
                incarnation,
                response,
            } => {
                if self.nodes[to].incarnation == incarnation && self.nodes[to].broker.is_some() {
                    self.on_controller_response(to, response);
                }
            }
            Event::Controller => self.controller_tick(),
            Event::Elected { term } => self.controllers_elected(term),
            Event::Commit(proposal) => {
                self.wipe_joining_broker(&proposal);
                self.on_commit_due(proposal);
            }
            Event::Client(message) => self.client_event(message),
            Event::Group(message) => self.group_event(message),
            Event::Action(_, action) => action(self),
            Event::Fault { number } => self.fault(number),
            Event::Heal { number } => self.heal(number),
            Event::Start { node } => self.start(node),
            Event::EndFaults => self.end_faults(),
            Event::CheckConvergence => self.check_convergence(),
        }
        self.trace.collect_log(self.now, node);
        if let Some(node) = node {
            self.cut_power_if_off(node);
            if stepped {
                let changes = self.observe(node);
                if changes.contains(&LogChange::Compacted) {
                    self.crash_in_swap(node);
                }
            }
        }
    }

    fn controller_tick(&mut self) {
        self.check_lease();
        if !self.is_controller_stopped() {
            self.probe_brokers();
            self.check_sessions();
            self.run_balancer();
            self.create_topic_if_due();
        } else if let Some(sessions) = &mut self.controllers.sessions {
            sessions.paused(Duration::from_micros(TICK));
        }
        self.mark_repaired_nodes();
        self.checker().check_progress();
        self.queue.put(self.now + TICK, Event::Controller);
    }

    /// Returns the node that handles an event. The event waits while that node is paused.
    fn node_of(&self, event: &Event<World>) -> Option<usize> {
        match event {
            Event::Node { node, .. } | Event::Action(Place::Broker(node), _) => Some(*node),
            Event::Arrive { conn, to_leader } => self.receiver(*conn, *to_leader),
            Event::Request { to, .. } => *to,
            Event::Response { to, .. } => Some(*to),
            Event::Client(
                ClientMessage::Produce { node, .. } | ClientMessage::Fetch { node, .. },
            )
            | Event::Group(GroupMessage::Request { node, .. }) => Some(*node),
            _ => None,
        }
    }
}
