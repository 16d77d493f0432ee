//! Injects the faults of one round. For each fault it chooses the nodes, begins the fault, probes
//! for evidence of its effect, holds it for its duration, and undoes it.
//!
//! # Invariants
//! * A fault is undone even if beginning it failed, or the run is ending.
//! * A round's faults begin in order, each after the previous fault has been probed. A fault of
//!   the application disturbs no probe, and does not wait for it.

use std::{cell::Cell, collections::BTreeSet, time::Duration};

use futures::future::{OptionFuture, join_all};
use ottla_client::{Admin, BrokerId, ClientConfig, ConfigChange, ConfigResource};
use ottla_wire::Api;
use parking_lot::Mutex;
use tokio::{
    sync::MutexGuard,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    aim::{Aim, Strike, victim},
    engine::Engine,
    progress::ProbeTopic,
};
use crate::{
    clock::{RunMs, seconds},
    cluster::{Halt, Link, State},
    error::{ChaosError, Context, Result},
    fault::{Action, Fault, LATENCY, Resource, Round, STUTTER_PERIOD, Target},
    proxy::{Catch, SetTrap, Trigger},
    recording::{Injected, Progress},
};

/// How long a fault waits for some node to have its target role, such as leader, while no other
/// fault is in effect.
const RESOLVE_LIMIT: Duration = Duration::from_secs(20);
/// A probe that gets no response for this long shows that the node is out of reach.
const PROBE_LIMIT: Duration = Duration::from_secs(1);
/// A fault that should get its broker fenced and lasts at least this long is held until the fencing
/// is observed (guarantee `fast-failover`).
const FENCED_AFTER: Duration = Duration::from_secs(4);
const FENCING_LIMIT: Duration = Duration::from_secs(15);
/// How long a fault waits for the request of a starting instance, once that instance is due. If none
/// comes, the fault begins without it.
const CUE_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);

/// A round in progress.
struct Injection<'a> {
    engine: &'a Engine<'a>,
    /// Whether the controller can be expected to fence a faulty broker: the round has only one
    /// node's fault, and the quorum survives it.
    can_fence: bool,
    /// The topic for probe writes. Set if the cluster must accept writes during the round's only
    /// node's fault.
    probe_topic: Option<&'a ProbeTopic>,
    /// Held while a fault begins. The mutex is fair, so the round's faults begin in order.
    turn: tokio::sync::Mutex<()>,
    occupied: Mutex<BTreeSet<(Resource, BrokerId)>>,
    /// The number of the nodes' faults that have not ended yet.
    node_faults_left: Cell<usize>,
    /// How long the application's fault keeps its instance away.
    downtime: Duration,
    faults: &'a [Fault],
    report: Mutex<Report>,
}

/// What became of a round's faults.
#[derive(Default)]
pub(super) struct Report {
    /// The faults that began, in order.
    pub injected: Vec<Injected>,
    /// Why the fault of the application could not be injected. The faults after it are left out.
    pub missed: Option<String>,
}

/// What was seen while a fault lasted.
#[derive(Default)]
struct Seen {
    evidence: Option<String>,
    /// Whether the controller fenced the node. `None` if the fault was not expected to get it
    /// fenced.
    is_fenced: Option<bool>,
    progress: Option<Progress>,
}

/// Returns what was injected, and the first error.
pub(super) async fn round(
    engine: &Engine<'_>,
    round: &Round,
    voters: usize,
    probe_topic: Option<&ProbeTopic>,
) -> (Report, Result) {
    let node_faults = round.node_faults().count();
    let injection = Injection {
        engine,
        can_fence: node_faults == 1 && voters >= 3,
        probe_topic,
        turn: tokio::sync::Mutex::default(),
        occupied: Mutex::default(),
        node_faults_left: Cell::new(node_faults),
        downtime: round
            .application_fault()
            .map_or(Duration::ZERO, |fault| fault.duration),
        faults: &round.faults,
        report: Mutex::default(),
    };
    let results = join_all(round.faults.iter().map(|fault| injection.run(fault))).await;
    let mut report = injection.report.into_inner();
    report.injected.sort_by_key(|fault| fault.start_ms);
    (report, results.into_iter().collect())
}

/// Returns the resources that `fault` occupies on each of `nodes`.
fn claims(fault: &Fault, nodes: &[BrokerId]) -> impl Iterator<Item = (Resource, BrokerId)> {
    let resources = fault.kind.resources.iter();
    resources.flat_map(|resource| nodes.iter().map(|node| (*resource, *node)))
}

/// Returns, for example, ", as instance 1 begins to fetch totals-2".
fn describe_cue(catch: &Catch, instance: Option<usize>) -> String {
    let action = match catch.api {
        Api::ListOffsets => "looks up the offsets of",
        Api::Produce => "begins to write to",
        _ => "begins to fetch",
    };
    let partition = catch.partition.as_ref().map(ToString::to_string);
    let who = victim(instance);
    format!(", as {who} {action} {}", partition.unwrap_or_default())
}

impl Injection<'_> {
    async fn run(&self, fault: &Fault) -> Result {
        let turn = self.turn.lock().await;
        let is_due = self.report.lock().missed.is_none() && self.engine.sleep(fault.after).await;
        if fault.target.is_application() {
            return if is_due {
                self.hit_application(fault, turn).await
            } else {
                Ok(())
            };
        }
        let result = if is_due {
            self.hit_nodes(fault, turn).await
        } else {
            Ok(())
        };
        self.node_faults_left.update(|count| count - 1);
        result
    }

    async fn hit_application(&self, fault: &Fault, turn: MutexGuard<'_, ()>) -> Result {
        let aim = Aim {
            engine: self.engine,
            fault,
            is_at_once: !self.occupied.lock().is_empty() || !self.report.lock().injected.is_empty(),
            node_faults_left: &self.node_faults_left,
            turn: Cell::new(Some(turn)),
        };
        match aim.strike().await {
            Ok(Strike::Hit(injected)) => self.report.lock().injected.push(injected),
            Ok(Strike::Missed(reason)) => self.report.lock().missed = Some(reason),
            Err(error) => {
                self.report.lock().missed = Some(error.0.clone());
                return Err(error);
            }
        }
        Ok(())
    }

    /// Waits for the request at which the fault begins, and holds it.
    async fn wait_for_cue(&self, fault: &Fault) -> Option<(SetTrap<'_>, Catch)> {
        let engine = self.engine;
        let trap = engine.proxy.set_trap(Trigger::Start(fault.cue?));
        let triggered = timeout(self.downtime + CUE_LIMIT, trap.triggered());
        let catch = engine.stop.run_until_cancelled(triggered).await?.ok()??;
        Some((trap, catch))
    }

    async fn hit_nodes(&self, fault: &Fault, turn: MutexGuard<'_, ()>) -> Result {
        let engine = self.engine;
        let name = fault.kind.name;
        let (trap, catch) = self.wait_for_cue(fault).await.unzip();
        if engine.stop.is_cancelled() {
            return Ok(());
        }
        let Some((nodes, target)) = self.aim(fault, catch.as_ref()).await? else {
            return Ok(());
        };
        let prober = self.prober(fault, nodes[0]).await;
        let start_ms = engine.clock.now();
        let pid = catch.as_ref().and_then(|catch| catch.ends.pid);
        let instance = pid.and_then(|pid| engine.instances.index_of(pid));
        let description = format!(
            "{}, for {} s{}",
            fault.kind.sentence(&target),
            fault.duration.as_secs_f64(),
            catch.map_or(String::new(), |catch| describe_cue(&catch, instance))
        );
        engine.progress(&format!("{:>7}  {description}", seconds(start_ms)));
        let mut begun = self.begin(fault, &nodes).await;
        drop(trap);
        let mut pairs = self.faults.windows(2);
        let precedes_application =
            pairs.any(|pair| std::ptr::eq(&pair[0], fault) && pair[1].target.is_application());
        let turn = (!precedes_application).then_some(turn);
        let mut seen = Seen::default();
        if begun.is_ok() {
            let [is_probed, is_due, is_over] = std::array::from_fn(|_| CancellationToken::new());
            let hold = async {
                let until = Instant::now() + fault.duration;
                seen.evidence = self.probe(fault, &nodes, prober).await;
                is_probed.cancel();
                drop(turn);
                engine.on_fault_begun();
                let remaining = until.saturating_duration_since(Instant::now());
                if engine.sleep(remaining).await && self.expects_fencing(fault, &nodes) {
                    seen.is_fenced = self.wait_until_fenced(nodes[0], start_ms).await;
                }
                is_due.cancel();
            };
            // If the run ends early, the probe writes are abandoned and give no result.
            let writes = self
                .probe_topic
                .map(|topic| engine.stop.run_until_cancelled(topic.write_until(&is_due)));
            let watch = async {
                let ((), progress) = tokio::join!(hold, OptionFuture::from(writes));
                is_over.cancel();
                progress.flatten()
            };
            let sustain = async {
                is_probed.cancelled().await;
                self.sustain(fault, nodes[0], &is_over).await
            };
            (seen.progress, begun) = tokio::join!(watch, sustain);
        }
        let mut undone = join_all(nodes.iter().map(|node| self.undo(fault, *node))).await;
        if fault.kind.action == Action::Offered {
            let ended = engine.cluster.end_offered(name, &nodes).await;
            undone.push(ended.map(|evidence| seen.evidence = evidence));
        }
        let evidence = match seen.is_fenced {
            Some(true) => seen
                .evidence
                .map(|seen| seen + "; the controller fenced it"),
            Some(false) => None,
            None => seen.evidence,
        };
        for claim in claims(fault, &nodes) {
            self.occupied.lock().remove(&claim);
        }
        self.report.lock().injected.push(Injected {
            kind: name.to_owned(),
            instance,
            description,
            nodes: nodes.iter().map(|node| node.get()).collect(),
            start_ms,
            end_ms: engine.clock.now(),
            recovered_ms: None,
            evidence,
            progress: seen.progress,
        });
        let all: Result = [begun].into_iter().chain(undone).collect();
        all.context(format_args!("{name} {target}"))
    }

    /// Chooses the fault's nodes, marks their resources as occupied, and returns the nodes with a
    /// description. Returns `None` if the run is ending. `catch` is the request that the fault has
    /// waited for.
    async fn aim(
        &self,
        fault: &Fault,
        mut catch: Option<&Catch>,
    ) -> Result<Option<(Vec<BrokerId>, String)>> {
        let engine = self.engine;
        let all = engine.cluster.nodes().iter().map(|node| node.id);
        let mut deadline = Instant::now() + RESOLVE_LIMIT;
        loop {
            let found = match (&fault.target, catch.take()) {
                (Target::All, _) => Some((all.clone().collect(), "every node".to_owned())),
                (Target::Node(node), _) => Some((vec![*node], format!("node {node}"))),
                (Target::Leader(None, _), Some(catch)) => {
                    let node = catch.ends.node;
                    Some((vec![node], format!("node {node}")))
                }
                (role, _) => engine
                    .survey
                    .resolve(role, engine.proxy)
                    .await
                    .map(|(node, role)| (vec![node], format!("node {node} ({role})"))),
            };
            // If another fault occupies the chosen node, keep trying: either the role moves to
            // another node, or the other fault ends.
            if let Some((nodes, target)) = found {
                let mut occupied = self.occupied.lock();
                if !claims(fault, &nodes).any(|claim| occupied.contains(&claim)) {
                    occupied.extend(claims(fault, &nodes));
                    return Ok(Some((nodes, target)));
                }
            }
            if !self.occupied.lock().is_empty() {
                deadline = Instant::now() + RESOLVE_LIMIT;
            }
            if Instant::now() >= deadline {
                let name = fault.kind.name;
                let target = &fault.target;
                return Err(ChaosError(format!(
                    "{name} {target}: no node has that role; check that it names a partition or group that exists (--topic creates a topic)"
                )));
            }
            if !engine.sleep(POLL).await {
                return Ok(None);
            }
        }
    }

    async fn begin(&self, fault: &Fault, nodes: &[BrokerId]) -> Result {
        let cluster = self.engine.cluster;
        match fault.kind.action {
            Action::Halt(how) => cluster.halt(nodes, how).await,
            Action::Wipe => {
                cluster.halt(nodes, Halt::Kill).await?;
                let wiped = join_all(nodes.iter().map(|node| cluster.wipe(*node)));
                wiped.await.into_iter().collect()
            }
            Action::Freeze | Action::Stutter => {
                let frozen = join_all(nodes.iter().map(|node| cluster.set_frozen(*node, true)));
                frozen.await.into_iter().collect()
            }
            Action::Partition { .. } => self.set_link(fault, nodes[0], Link::Partitioned).await,
            Action::Block(block) => cluster.set_block(nodes[0], Some(block)).await,
            Action::Delay => {
                let link = Link::Delayed(fault.latency);
                self.set_link(fault, nodes[0], link).await
            }
            Action::Offered => cluster.begin_offered(fault, nodes).await,
            Action::Disturb(_) => unreachable!("it has no node as its target"),
        }
    }

    /// For a `stutter` fault, freezes and resumes the node in turn until `is_over`. Does nothing
    /// for other faults.
    async fn sustain(&self, fault: &Fault, node: BrokerId, is_over: &CancellationToken) -> Result {
        if fault.kind.action != Action::Stutter {
            return Ok(());
        }
        let running = STUTTER_PERIOD.saturating_sub(fault.latency);
        for (phase, freezes) in [(fault.latency, false), (running, true)]
            .into_iter()
            .cycle()
        {
            if timeout(phase, is_over.cancelled()).await.is_ok() {
                break;
            }
            self.engine.cluster.set_frozen(node, freezes).await?;
        }
        Ok(())
    }

    async fn undo(&self, fault: &Fault, node: BrokerId) -> Result {
        let cluster = self.engine.cluster;
        match fault.kind.action {
            Action::Halt(_) | Action::Wipe => match cluster.state(node).await? {
                State::Exited(_) => cluster.start(node).await,
                State::Running | State::Frozen | State::Absent => Ok(()),
            },
            Action::Freeze => cluster.set_frozen(node, false).await,
            Action::Stutter => match cluster.state(node).await? {
                State::Frozen => cluster.set_frozen(node, false).await,
                State::Running | State::Exited(_) | State::Absent => Ok(()),
            },
            Action::Block(_) => cluster.set_block(node, None).await,
            Action::Partition { .. } | Action::Delay => {
                self.set_link(fault, node, Link::Healthy).await
            }
            Action::Offered | Action::Disturb(_) => Ok(()),
        }
    }

    async fn set_link(&self, fault: &Fault, node: BrokerId, link: Link) -> Result {
        let between_nodes = self.engine.cluster.set_link(node, link).await;
        if !matches!(
            fault.kind.action,
            Action::Partition {
                from_clients: false
            }
        ) {
            self.engine.proxy.set_link(node, link);
        }
        between_nodes
    }

    /// Connects the admin client with which `probe` checks a freeze, partition or delay. Returns
    /// `None` for other faults.
    async fn prober(&self, fault: &Fault, node: BrokerId) -> Option<Admin> {
        let engine = self.engine;
        let address = match fault.kind.action {
            Action::Halt(_)
            | Action::Wipe
            | Action::Stutter
            | Action::Block(_)
            | Action::Offered
            | Action::Disturb(_) => return None,
            Action::Delay if !engine.cluster.supports_delay() => &engine.proxy.bootstrap(),
            Action::Freeze | Action::Partition { .. } | Action::Delay => engine.address(node)?,
        };
        let config = ClientConfig {
            bootstrap: ClientConfig::from_list(address).bootstrap,
            ..engine.direct.clone()
        };
        let admin = Admin::new(config).ok()?;
        admin.connect(2 * PROBE_LIMIT).await.ok()?;
        Some(admin)
    }

    /// Returns evidence that the fault is in effect, or `None` if there is none.
    async fn probe(
        &self,
        fault: &Fault,
        nodes: &[BrokerId],
        prober: Option<Admin>,
    ) -> Option<String> {
        let engine = self.engine;
        if matches!(fault.kind.action, Action::Halt(_) | Action::Wipe) {
            for node in nodes {
                let state = engine.cluster.state(*node).await.ok()?;
                matches!(state, State::Exited(_)).then_some(())?;
            }
            return Some("the process had exited".to_owned());
        }
        if let Action::Block(_) = fault.kind.action {
            let is_blocking = engine.cluster.is_blocking(nodes[0]);
            return is_blocking.then(|| "open connections were blocked".to_owned());
        }
        if matches!(fault.kind.action, Action::Freeze | Action::Stutter) && prober.is_none() {
            let state = engine.cluster.state(nodes[0]).await.ok()?;
            return (state == State::Frozen).then(|| "the process was suspended".to_owned());
        }
        if engine.address(nodes[0]).is_none() {
            return Some("it was applied; the node has no client listener to probe".to_owned());
        }
        // Probe with a validate-only config change. It changes nothing, but the node forwards it to
        // the controller, so it needs the network between the nodes.
        let change = [("log.cleaner.backoff.ms".to_owned(), ConfigChange::Delete)].into();
        let prober = prober?;
        let resource = ConfigResource::Broker(nodes[0]);
        let began = Instant::now();
        let limit = fault.duration.clamp(POLL, PROBE_LIMIT);
        let response = timeout(limit, prober.alter_configs(&resource, &change, true)).await;
        let millis = began.elapsed().as_millis();
        let is_delayed = fault.kind.action == Action::Delay && began.elapsed() >= fault.latency;
        match response {
            Ok(Ok(())) if is_delayed && !engine.cluster.supports_delay() => Some(format!(
                "a request took {millis} ms; only the clients' traffic was delayed, not that \
                 between the nodes"
            )),
            Ok(Ok(())) if is_delayed => Some(format!("a request through it took {millis} ms")),
            Ok(Ok(())) => None,
            Ok(Err(error)) => (began.elapsed() >= fault.latency.max(LATENCY))
                .then(|| format!("a request through it failed: {error}")),
            Err(_) => Some(format!("a request through it hung for {millis} ms")),
        }
    }

    fn expects_fencing(&self, fault: &Fault, nodes: &[BrokerId]) -> bool {
        let engine = self.engine;
        let has_witness = engine.direct.bootstrap.len() > 1;
        let is_one_broker = matches!(nodes, [node] if engine.address(*node).is_some());
        let is_long = fault.kind.expects_fencing && fault.duration >= FENCED_AFTER;
        self.can_fence && has_witness && is_one_broker && is_long
    }

    /// Returns whether the controller fences `node` within `FENCING_LIMIT`, or `None` if the run
    /// ends first.
    async fn wait_until_fenced(&self, node: BrokerId, since: RunMs) -> Option<bool> {
        let deadline = Instant::now() + FENCING_LIMIT;
        while !self.engine.survey.saw_fenced(node, since) {
            if Instant::now() >= deadline {
                return Some(false);
            }
            self.engine.sleep(POLL).await.then_some(())?;
        }
        Some(true)
    }
}
