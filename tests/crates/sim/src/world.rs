//! The simulation state: machines, controllers, clients, network and pending events.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Instant};

use futures::future::LocalBoxFuture;

use ottla_invariants::{Committed, Violation, Watch};
use ottla_types::PartitionId;

use crate::{
    disks::{Disk, empty_disks},
    event::{Action, Event, NodeEvent, Queue},
    late::Late,
    mix::{FaultKind, Feature},
    net::{Net, Place},
    node::Node,
    params::{Fault, Micros, Params},
    rng::Rng,
    state::{
        bucket::Objects,
        clients::{Clients, Topics},
        compaction::Compaction,
        controllers::Controllers,
        faults::{Backup, Losses},
        groups::Groups,
        mirrors::{SourceCall, SourceLink},
        progress::Progress,
        replicas::ReplicaStates,
        streams::Conn,
        transactions::Transactions,
    },
    trace::Trace,
};

/// A task's future, and the slot in which it leaves an action for the executor.
type Task = (Rc<Cell<Option<Action<World>>>>, LocalBoxFuture<'static, ()>);

/// The complete state of a simulation run.
pub(crate) struct World {
    pub(crate) params: Params,
    pub(crate) plan: Vec<Fault>,
    /// The faults that wait for a broker to reach a certain step.
    pub(crate) armed: BTreeMap<FaultKind, Fault>,
    /// Whether something has happened that may leave a whole log as a stray (S-20).
    pub(crate) may_have_strays: bool,
    pub(crate) now: Micros,
    pub(crate) queue: Queue<World>,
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
    /// All running tasks, by the place where they run and their id.
    pub(crate) tasks: BTreeMap<(Place, u64), Task>,
    pub(crate) compaction: Option<Compaction>,
    pub(crate) objects: Objects,
    /// The requests of mirrors that are on their way to another cluster.
    pub(crate) source_calls: Vec<SourceCall>,
    /// How this cluster treats the requests of a mirror.
    pub(crate) source_link: SourceLink,
    pub(crate) partitions: Vec<PartitionId>,
    pub(crate) seen: ReplicaStates,
    pub(crate) watch: Watch,
    pub(crate) committed: Committed,
    pub(crate) losses: Losses,
    pub(crate) progress: Progress,
    pub(crate) backup: Option<Backup>,
    /// The real disks of each node, while the brokers run on empty directories.
    pub(crate) unmounted: Vec<Vec<Disk>>,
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
    pub(crate) fn new(params: Params, with_lines: bool) -> World {
        let mut rng = Rng::new(params.seed);
        let nodes = (1..=params.brokers).map(|id| {
            let drift = i64::try_from(rng.below(20_001)).unwrap_or(0) - 10_000;
            Node::new(
                i32::try_from(id).unwrap_or(1),
                empty_disks(params.disks, &mut rng),
                drift,
            )
        });
        let nodes = nodes.collect();
        #[allow(clippy::disallowed_methods, reason = "only differences to it are used")]
        let base = Instant::now();
        World {
            nodes,
            now: 0,
            queue: Queue::new(),
            net: Net::default(),
            controllers: Controllers::default(),
            conns: BTreeMap::new(),
            late: Late::default(),
            clients: Clients::new(params.mix.has(Feature::History)),
            topics: Topics::default(),
            groups: Groups::default(),
            transactions: Transactions::default(),
            tasks: BTreeMap::new(),
            compaction: Compaction::new(&params),
            objects: Objects::new(params.seed),
            source_calls: Vec::new(),
            source_link: SourceLink::Open,
            partitions: Vec::new(),
            seen: ReplicaStates::new(),
            watch: Watch::default(),
            committed: Committed::default(),
            losses: Losses::default(),
            progress: Progress::default(),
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
            plan: Vec::new(),
            armed: BTreeMap::new(),
            may_have_strays: false,
        }
    }

    pub(crate) fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Draws the time that a message takes between two nodes.
    pub(crate) fn delay(&mut self, from: Place, to: Place) -> Micros {
        self.net.delay(&mut self.rng, &self.params) + self.net.lag(from, to)
    }

    pub(crate) fn node_later(&mut self, node: usize, after: Micros, kind: NodeEvent) {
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

    pub(crate) fn pump_soon(&mut self, node: usize) {
        self.pump_at(node, self.now);
    }

    pub(crate) fn pump_at(&mut self, node: usize, at: Micros) {
        let known = self.nodes[node].pump_at;
        if known.is_none_or(|known| at < known) {
            self.nodes[node].pump_at = Some(at);
            let incarnation = self.nodes[node].incarnation;
            let kind = NodeEvent::Pump;
            self.queue.put(
                at,
                Event::Node {
                    node,
                    incarnation,
                    kind,
                },
            );
        }
    }

    /// Records a violation of the invariant `id`, which ends the run.
    pub(crate) fn violated(&mut self, id: &'static str, message: String) {
        self.found(vec![Violation::new(id, message)]);
    }

    pub(crate) fn found(&mut self, found: Vec<Violation>) {
        for violation in found {
            self.trace
                .line(self.now, || format!("VIOLATION {violation}"));
            self.violations.push(violation);
        }
    }
}
