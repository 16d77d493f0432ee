//! The simulation state (machines, controllers, clients, network) and the event loop.

use std::{collections::BTreeMap, time::Instant};

use futures::FutureExt as _;

use ottla_invariants::{Committed, Violation, Watch};
use ottla_metadata::Command;
use ottla_types::PartitionId;

use crate::{
    check::ReplicaStates,
    clients::Clients,
    compaction::Compaction,
    controller::Controllers,
    event::{ClientMessage, Event, GroupMessage, NodeEvent, Queue},
    groups::Groups,
    late::Late,
    loss::Losses,
    nemesis::End,
    net::{Net, Place},
    node::Node,
    params::{Fault, MS, Micros, Params},
    restore::Backup,
    rng::Rng,
    streams::Conn,
    tasks::Tasks,
    topics::Topics,
    trace::Trace,
    transactions::Transactions,
};

/// Event limit per run. Exceeding it indicates a livelock.
const STEPS_MAX: u64 = 2_000_000;
/// Interval at which an idle broker is polled, which bounds how late its task timers fire.
const POLL_INTERVAL: Micros = 25 * MS;
/// Maximum delay before a shard processes new input.
const STEP_DELAY_MAX: Micros = 60;

/// The complete state of a simulation run.
pub(crate) struct World {
    pub(crate) params: Params,
    pub(crate) plan: Vec<Fault>,
    /// The planned power cut that waits for a truncation.
    pub(crate) cut_after_truncation: Option<usize>,
    pub(crate) now: Micros,
    pub(crate) queue: Queue,
    pub(crate) rng: Rng,
    pub(crate) net: Net,
    pub(crate) nodes: Vec<Node>,
    pub(crate) controllers: Controllers,
    pub(crate) conns: BTreeMap<u64, Conn>,
    pub(crate) late: Late,
    pub(crate) clients: Clients,
    pub(crate) topics: Topics,
    pub(crate) groups: Groups,
    pub(crate) transactions: Transactions,
    pub(crate) tasks: Tasks,
    pub(crate) compaction: Option<Compaction>,
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) seen: ReplicaStates,
    pub(crate) watch: Watch,
    pub(crate) committed: Committed,
    pub(crate) losses: Losses,
    pub(crate) backup: Option<Backup>,
    /// The real disk of each node, while the brokers run on empty directories.
    pub(crate) unmounted: Vec<ottla_storage::testing::MemFiles>,
    pub(crate) violations: Vec<Violation>,
    pub(crate) trace: Trace,
    pub(crate) active_faults: BTreeMap<usize, usize>,
    /// Whether fault injection has ended.
    pub(crate) faults_ended: bool,
    pub(crate) base: Instant,
    pub(crate) faults_ended_at: Micros,
    /// Whether the cluster has converged once, apart from compaction.
    pub(crate) has_converged: bool,
    next_id: u64,
    pub(crate) steps: u64,
    pub(crate) done: bool,
}

impl World {
    pub(crate) fn new(params: Params, plan: Vec<Fault>, with_lines: bool) -> World {
        let mut rng = Rng::new(params.seed);
        let nodes = (1..=params.brokers).map(|id| {
            let drift = i64::try_from(rng.below(20_001)).unwrap_or(0) - 10_000;
            Node::new(i32::try_from(id).unwrap_or(1), rng.draw(), drift)
        });
        let nodes = nodes.collect();
        #[allow(clippy::disallowed_methods, reason = "only differences to it are used")]
        let base = Instant::now();
        World {
            nodes,
            now: 0,
            queue: Queue::default(),
            net: Net::default(),
            controllers: Controllers::default(),
            conns: BTreeMap::new(),
            late: Late::default(),
            clients: Clients::new(params.seed.is_multiple_of(4)),
            topics: Topics::default(),
            groups: Groups::default(),
            transactions: Transactions::default(),
            tasks: Tasks::new(),
            compaction: Compaction::new(&params, &plan),
            partitions: Vec::new(),
            seen: ReplicaStates::new(),
            watch: Watch::default(),
            committed: Committed::default(),
            losses: Losses::default(),
            backup: None,
            unmounted: Vec::new(),
            violations: Vec::new(),
            trace: Trace::new(with_lines),
            active_faults: BTreeMap::new(),
            faults_ended: false,
            base,
            faults_ended_at: 0,
            has_converged: false,
            next_id: 0,
            steps: 0,
            done: false,
            rng,
            params,
            plan,
            cut_after_truncation: None,
        }
    }

    pub(crate) fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Processes events until the cluster converges or an invariant is violated.
    pub(crate) fn run(&mut self) {
        self.begin();
        while self.violations.is_empty() && !self.done {
            let Some((at, event)) = self.queue.next() else {
                return;
            };
            self.now = at.max(self.now);
            self.steps += 1;
            self.dispatch(event);
            if self.steps > STEPS_MAX {
                self.violated("R-19", "event limit exceeded".to_owned());
            }
        }
    }

    fn begin(&mut self) {
        self.controllers_elected(self.controllers.term);
        self.commit(Command::Bootstrap {
            cluster_id: "sim".to_owned(),
            features: BTreeMap::new(),
            formation_id: uuid::Uuid::from_u128(1),
        });
        for node in 0..self.nodes.len() {
            self.nodes[node].starting = true;
            self.queue.put(0, Event::Start { node });
        }
        for number in 0..self.plan.len() {
            self.queue
                .put(self.plan[number].at, Event::Fault { number });
        }
        self.queue.put(0, Event::Controller);
        self.queue.put(self.params.faults_until, Event::EndFaults);
    }

    fn dispatch(&mut self, event: Event) {
        let node = self.node_of(&event);
        if let Some(node) = node
            && let Some(waiting) = &mut self.nodes[node].paused
        {
            waiting.push(event);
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
                request,
            } => self.requested(from, incarnation, request),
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
            Event::Commit {
                from,
                incarnation,
                token,
                term,
                command,
            } => self.on_commit_due(from, incarnation, token, term, *command),
            Event::Client(message) => self.client_event(message),
            Event::Group(message) => self.group_event(message),
            Event::Action(_, action) => action(self),
            Event::Fault { number } => self.fault(number),
            Event::Heal { number } => self.heal(number),
            Event::PowerCut { node, number } => self.cut_power(node, number),
            Event::Start { node } => self.start(node),
            Event::EndFaults => self.end_faults(),
            Event::CheckConvergence => self.check_convergence(),
        }
        if let Some(node) = node {
            self.cut_power_if_off(node);
            if stepped {
                self.without_corruption(node, |world| world.check_node(node));
                self.crash_in_swap(node);
            }
        }
    }

    fn controller_tick(&mut self) {
        self.probe_brokers();
        self.check_sessions();
        self.create_topic_if_due();
        self.mark_repaired_nodes();
        self.queue.put(self.now + 20 * MS, Event::Controller);
    }

    /// Returns the node that handles an event. The event waits while that node is paused.
    fn node_of(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Node { node, .. } | Event::Action(Place::Broker(node), _) => Some(*node),
            Event::Arrive { conn, to_leader } => self.receiver(*conn, *to_leader),
            Event::Response { to, .. } => Some(*to),
            Event::Client(
                ClientMessage::Produce { node, .. } | ClientMessage::Fetch { node, .. },
            )
            | Event::Group(GroupMessage::Request { node, .. }) => Some(*node),
            _ => None,
        }
    }

    fn node_event(&mut self, node: usize, kind: NodeEvent) {
        match kind {
            NodeEvent::ShardStep { shard } => {
                let planned = &mut self.nodes[node].step_at[shard];
                let Some(planned) = planned.iter_mut().find(|at| **at == Some(self.now)) else {
                    return;
                };
                *planned = None;
                if let Some(broker) = &mut self.nodes[node].broker {
                    broker.step(shard);
                }
                self.pump(node);
            }
            NodeEvent::Pump => {
                if self.nodes[node].pump_at == Some(self.now) {
                    self.nodes[node].pump_at = None;
                    self.pump(node);
                }
            }
            NodeEvent::Disk { job } => self.disk_done(node, job),
            NodeEvent::Poll => {
                let hand_over = self.nodes[node].hand_over.as_mut();
                if hand_over.is_some_and(|future| future.now_or_never().is_some()) {
                    return self.stop_now(node);
                }
                self.poll_link(node);
                self.poll_streams(node);
                self.node_later(node, POLL_INTERVAL, NodeEvent::Poll);
                self.pump(node);
            }
            NodeEvent::Recover => self.recover(node),
            NodeEvent::Metadata => self.metadata_arrives(node),
            NodeEvent::Groups => self.step_groups(node),
        }
    }

    fn node_later(&mut self, node: usize, after: Micros, kind: NodeEvent) {
        let incarnation = self.nodes[node].incarnation;
        self.queue.put(
            self.now + after,
            Event::Node {
                node,
                incarnation,
                kind,
            },
        );
    }

    fn disk_done(&mut self, node: usize, job: u64) {
        let until = self.nodes[node].stalled_until;
        if self.now < until {
            self.node_later(node, until - self.now, NodeEvent::Disk { job });
            return;
        }
        if let Some(job) = self.nodes[node].jobs.remove(&job) {
            job();
        }
        self.pump(node);
    }

    /// Collects a broker's outgoing messages, responses and disk jobs, and schedules its next shard
    /// steps.
    pub(crate) fn pump(&mut self, node: usize) {
        // Poll all futures first, because they may queue messages and disk jobs.
        if let Some(broker) = &mut self.nodes[node].broker {
            broker.poll_tasks();
        }
        self.collect_responses(node);
        self.poll_tasks(node);
        self.pump_shares(node);
        self.pump_groups(node);
        self.poll_outbox(node);
        self.send_commands(node);
        self.take_jobs(node);
        self.send_streams(node);
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        for shard in 0..broker.shard_count() {
            let at = &self.nodes[node];
            let Some(broker) = &at.broker else { return };
            let next = broker.next_step(shard);
            // Each shard has one step scheduled for new input and one for its next timer.
            let arrived = next <= at.clock.now();
            let (when, late) = if arrived {
                (
                    self.now + self.rng.between(2, STEP_DELAY_MAX),
                    STEP_DELAY_MAX,
                )
            } else {
                (at.when(next, self.now) + MS, 2 * MS)
            };
            let planned = at.step_at[shard][usize::from(arrived)];
            let planned = planned.filter(|planned| *planned >= self.now);
            if planned.is_none_or(|planned| planned > when + late) {
                self.nodes[node].step_at[shard][usize::from(arrived)] = Some(when);
                let incarnation = self.nodes[node].incarnation;
                let kind = NodeEvent::ShardStep { shard };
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
    }

    fn take_jobs(&mut self, node: usize) {
        while let Some(job) = self.nodes[node].take_job() {
            let number = self.new_id();
            let took = match self.rng.below(100) {
                0 => self.rng.between(10, 80) * MS,
                _ => self.rng.between(60, 3_000),
            };
            self.nodes[node].jobs.insert(number, job);
            self.node_later(node, took, NodeEvent::Disk { job: number });
        }
    }

    fn start(&mut self, node: usize) {
        self.nodes[node].starting = false;
        if self.nodes[node].broker.is_some() {
            return;
        }
        let (id, now) = (self.nodes[node].id, self.now);
        if !self.nodes[node].start(now, &self.params) {
            self.trace
                .line(now, || format!("broker {id} does not start"));
            self.end(node, End::Kill, 500 * MS);
            return;
        }
        let incarnation = self.nodes[node].incarnation;
        self.trace.line(now, || {
            format!("broker {id} starts, incarnation {incarnation}")
        });
        let takes = self.rng.between(1, 300) * MS;
        self.node_later(node, takes, NodeEvent::Recover);
        self.node_later(node, MS, NodeEvent::Poll);
        self.nodes[node].link.metadata_scheduled = true;
        self.node_later(node, 2 * MS, NodeEvent::Metadata);
    }

    fn recover(&mut self, node: usize) {
        let Some(broker) = &mut self.nodes[node].broker else {
            return;
        };
        match broker.recover() {
            Ok(damaged) => {
                // Let the shards take ownership of the recovered logs before any metadata arrives.
                for shard in 0..broker.shard_count() {
                    broker.step(shard);
                }
                if damaged > 0 {
                    self.trace.reach("recovery found damage");
                }
                self.without_corruption(node, |world| {
                    world.check_recovery(node, damaged > 0);
                });
                self.nodes[node].recovered = true;
                self.pump(node);
            }
            Err(_) => self.end(node, End::Kill, 500 * MS),
        }
    }

    fn cut_power_if_off(&mut self, node: usize) {
        let at = &self.nodes[node];
        if at.files.is_off() && at.broker.is_some() {
            self.trace.reach("power failed between file operations");
            let after = self.rng.between(100, 3_000) * MS;
            self.end(node, End::PowerCutInCall, after);
        }
    }
}
