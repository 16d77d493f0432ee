//! Assembles, starts and stops one controller.
//!
//! Raft, its timers and the broker streams run on dedicated threads, so that a busy data path
//! cannot make the leader appear dead.

use std::{
    path::Path,
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};

use futures::StreamExt as _;
use tokio::{
    runtime::Runtime,
    sync::{oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use ottla_metadata::{COMMAND_BYTES_MAX, sessions::Limits};
use ottla_rpc::{controller::controller_server::ControllerServer, raft::raft_server::RaftServer};
use ottla_tasks::{Task, TaskGroup};

use crate::{
    balancer::BalancerHub,
    cluster::Cluster,
    config::{ConfigError, ControllerConfig},
    contact::Contact,
    damaged_store,
    election::Elections,
    formation::Formation,
    handle::ControllerHandle,
    leadership::Leadership,
    listener::{ControllerListener, Incoming, accept_all},
    peers::{MESSAGE_BYTES_MAX, Peers},
    preferred::PreferredLeaders,
    probes::{PING_INTERVAL, ping_voters, probe_disk},
    raft::{Probe, Quorum, QuorumStartError, RaftService, ReplicaKey, StoreError, open_disk},
    service::{ControllerService, proposal_permits},
    sessions::SessionHub,
    upgrade::OldStore,
};

pub const STORE_DIRECTORY: &str = "__cluster_metadata";
/// The maximum size of a broker request: one command plus framing.
const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX + (64 << 10);
/// How long open connections may drain during shutdown.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// Why a controller could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Config(ConfigError),
    #[error("start the controller's threads: {0}")]
    Runtime(#[from] std::io::Error),
    #[error("open the controller's store: {0}")]
    Store(String),
    /// The store belongs to another cluster.
    #[error("this directory belongs to cluster {found:?}, cluster.id is {configured:?}")]
    OtherCluster {
        found: String,
        /// The configured `cluster.id`.
        configured: String,
    },
}

impl From<StoreError> for StartError {
    fn from(error: StoreError) -> StartError {
        StartError::Store(error.to_string())
    }
}

impl From<QuorumStartError> for StartError {
    fn from(error: QuorumStartError) -> StartError {
        StartError::Store(error.to_string())
    }
}

/// A running member of the controller quorum, which owns the threads that it runs on. Dropping it
/// blocks until they have ended, and does not transfer the leadership.
pub struct Controller {
    threads: Threads,
    parts: Arc<Parts>,
    handle: ControllerHandle,
}

/// The controller's tokio runtime. Dropping it waits up to [`STOP_LIMIT`] for its tasks to end.
/// The last of them closes the store, and RocksDB aborts a process that exits during that.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Tokio panics if a thread that runs async code waits for a runtime itself.
            std::thread::scope(|scope| {
                scope.spawn(|| runtime.shutdown_timeout(STOP_LIMIT));
            });
        }
    }
}

/// The components that [`Controller::stop`] shuts down.
struct Parts {
    quorum: Arc<Quorum>,
    elections: Arc<Elections>,
    active: watch::Receiver<Option<Arc<crate::leadership::Active>>>,
    tasks: TaskGroup,
    resigning: CancellationToken,
    leadership: CancellationToken,
    shutdown: CancellationToken,
}

impl Controller {
    /// Starts a controller that serves `listeners`. Returns once its store is open; it forms or
    /// joins the quorum in the background, see [`ControllerHandle::wait_formed`]. If the store is
    /// damaged, this first waits until the other voters have a quorum. If it must be migrated, this first
    /// waits until they all run this version.
    ///
    /// # Errors
    /// The configuration, the threads, the listener or the store are unusable.
    #[inline(never)]
    pub fn start(
        config: ControllerConfig,
        listeners: Vec<ControllerListener>,
        shutdown: CancellationToken,
    ) -> futures::future::BoxFuture<'static, Result<Controller, StartError>> {
        // Box the future, because an `async fn` would recompile openraft in the calling crate.
        Box::pin(Controller::launch(config, listeners, shutdown))
    }

    async fn launch(
        config: ControllerConfig,
        listeners: Vec<ControllerListener>,
        shutdown: CancellationToken,
    ) -> Result<Controller, StartError> {
        config.check().map_err(StartError::Config)?;

        let runtime = tokio::runtime::Builder::new_multi_thread()
            // Use one worker thread. A second would be woken for most messages, and would not help
            // during a long command, because it would soon wait for the metadata lock.
            .worker_threads(1)
            .max_blocking_threads(64)
            .thread_name("ottla-control")
            .enable_all()
            .build()?;
        let (done, started) = oneshot::channel();
        runtime.spawn(async move {
            let _ = done.send(assemble(config, listeners, shutdown).await);
        });
        // The caller may cancel this future, which drops the runtime.
        let threads = Threads(Some(runtime));
        let result = started.await.unwrap_or_else(|_| {
            Err(StartError::Store(
                "the controller's thread ended".to_owned(),
            ))
        });
        result.map(|(parts, handle)| Controller {
            threads,
            parts: Arc::new(parts),
            handle,
        })
    }

    pub fn handle(&self) -> ControllerHandle {
        self.handle.clone()
    }

    /// Transfers the raft leadership, ends all streams and closes the store.
    pub async fn stop(mut self) {
        self.end(true).await;
    }

    /// Stops without a leadership transfer, to simulate a crash in tests. The store is still
    /// closed, so that the same process can reopen it.
    pub async fn kill(mut self) {
        self.end(false).await;
    }

    async fn end(&mut self, resign: bool) {
        // The runtime stays in `threads` during the wait, because the caller may cancel it.
        let Some(runtime) = &self.threads.0 else {
            return;
        };
        let parts = self.parts.clone();
        let ending = runtime.spawn(async move { parts.end(resign).await });
        if tokio::time::timeout(STOP_LIMIT, ending).await.is_err() {
            tracing::warn!("the controller did not stop in time");
        }
        // Do not wait for the blocking tasks that remain, such as the probe of a hung disk.
        if let Some(runtime) = self.threads.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.parts.shutdown.cancel();
    }
}

impl Parts {
    async fn end(&self, resign: bool) {
        if resign {
            // Stop accepting proposals, then transfer the leadership, and only then close the
            // streams.
            self.resigning.cancel();
            self.leadership.cancel();
            let inactive = self.active.clone().wait_for(Option::is_none).await.is_ok();
            tracing::debug!(inactive, "no longer accepting proposals");
            self.elections.resign().await;
        }
        self.shutdown.cancel();
        self.quorum.stop().await;
        self.tasks.stop().await;
    }
}

async fn assemble(
    config: ControllerConfig,
    listeners: Vec<ControllerListener>,
    outer: CancellationToken,
) -> Result<(Parts, ControllerHandle), StartError> {
    let mut incoming = accept_all(listeners)?;
    let store = config.data_dir.join(STORE_DIRECTORY);
    if let Some(old) = OldStore::read(&store, config.supported_levels) {
        old.wait(&config, &mut incoming).await?;
    }
    let wiring = match start_quorum(&config, &store, &outer).await {
        Err(StartError::Store(_))
            if damaged_store::replace(&config, &store, &mut incoming).await? =>
        {
            start_quorum(&config, &store, &outer).await
        }
        started => started,
    };
    Ok(wire(&config, incoming, wiring?))
}

/// Opens the store, and starts Raft on it.
async fn start_quorum(
    config: &ControllerConfig,
    store: &Path,
    outer: &CancellationToken,
) -> Result<Wiring, StartError> {
    let shutdown = outer.child_token();
    let tasks = TaskGroup::new(&config.supervisor, shutdown.clone());
    let disk = open_disk(store, config.node_id).await?;
    let identity = disk.identity();
    let me = ReplicaKey {
        node_id: identity.node_id,
        directory_id: identity.directory_id,
    };
    let cluster_id = Arc::new(OnceLock::new());
    let cluster = Arc::new(Cluster::new(cluster_id.clone(), config.supported_levels));
    let connector = config.connector.clone();
    let mut peers = Peers::new(me, &config.voters, cluster_id.clone(), connector);
    peers.lineage = cluster.lineage.clone();
    peers.level = cluster.level.clone();
    peers.links.get_mut().has_broker = config.has_broker;
    let peers = Arc::new(peers);
    let quorum = Quorum::start(
        config,
        disk,
        peers.clone(),
        cluster.clone(),
        &tasks,
        shutdown.clone(),
    );
    let quorum = Arc::new(quorum.await?);
    if let Some(configured) = &config.cluster_id {
        let known = cluster_id.get_or_init(|| configured.clone());
        if known != configured {
            let found = known.clone();
            let configured = configured.clone();
            quorum.stop().await;
            return Err(StartError::OtherCluster { found, configured });
        }
    }
    tracing::info!(replica = %me, cluster_id = peers.cluster_id(), "controller starts");
    Ok(Wiring {
        quorum,
        cluster,
        peers,
        tasks,
        shutdown,
    })
}

struct Wiring {
    quorum: Arc<Quorum>,
    cluster: Arc<Cluster>,
    peers: Arc<Peers>,
    tasks: TaskGroup,
    shutdown: CancellationToken,
}

impl Wiring {
    /// Starts the probes of the store, of the store's disk and of the links to the other voters.
    fn spawn_probes(&self, config: &ControllerConfig, quorum_limit: Duration) {
        let Wiring {
            quorum,
            peers,
            tasks,
            ..
        } = self;
        let probe = Probe {
            quorum: quorum.clone(),
            peers: peers.clone(),
            quorum_limit,
        };
        // The tasks that depend on Raft or its store may end, because they do when Raft or the
        // store fails. `ControllerHandle::failure` reports that failure.
        tasks.spawn(Task::vital_until_done("store_probe", probe.run()));
        let pinging = ping_voters(quorum.clone(), peers.clone());
        tasks.spawn(Task::vital("voter_pings", pinging));
        let probing = probe_disk(
            quorum.clone(),
            peers.clone(),
            config.data_dir.join(STORE_DIRECTORY),
        );
        tasks.spawn(Task::vital("store_disk_probe", probing));
    }

    /// Starts the tasks that send Raft heartbeats, run elections and transfer the leadership.
    fn spawn_elections(
        &self,
        config: &ControllerConfig,
        contact: &Arc<Contact>,
        resigning: &CancellationToken,
    ) -> Arc<Elections> {
        let elections = Arc::new(Elections {
            cluster: self.cluster.clone(),
            session_timeout: config.session_timeout,
            quorum: self.quorum.clone(),
            peers: self.peers.clone(),
            contact: contact.clone(),
            timing: config.quorum,
            resigning: resigning.clone(),
            shutdown: self.shutdown.clone(),
        });
        for task in [
            Task::vital("raft_heartbeats", elections.clone().send_heartbeats()),
            Task::vital_until_done("raft_elections", elections.clone().run_elections()),
            Task::vital_until_done("raft_leader_watch", elections.clone().watch_leader()),
        ] {
            self.tasks.spawn(task.stops_itself());
        }
        self.tasks.spawn(Task::vital_until_done(
            "raft_transfers",
            elections.clone().transfer_leaderships(),
        ));
        elections
    }
}

/// Connects the controller's components to each other and starts their tasks.
fn wire(
    config: &ControllerConfig,
    incoming: Incoming,
    wiring: Wiring,
) -> (Parts, ControllerHandle) {
    let resigning = wiring.shutdown.child_token();
    let leadership_token = wiring.shutdown.child_token();
    let contact = Arc::new(Contact::new(config.quorum.lease));
    // Allow one extra heartbeat interval: even a healthy majority's last response can be that old.
    let quorum_limit = config.quorum.lease + config.quorum.heartbeat;
    wiring.spawn_probes(config, quorum_limit);
    let elections = wiring.spawn_elections(config, &contact, &resigning);
    let Wiring {
        quorum,
        cluster,
        peers,
        tasks,
        shutdown,
    } = wiring;
    let formation = Arc::new(Formation {
        quorum: quorum.clone(),
        cluster: cluster.clone(),
        peers: peers.clone(),
        shutdown: shutdown.clone(),
    });
    tasks
        .spawn(Task::vital_until_done("quorum_formation", formation.clone().form()).stops_itself());

    let limits = Limits::new(config.session_timeout, config.session_grace);
    let sessions = Arc::new(SessionHub::new(
        quorum.clone(),
        cluster.clone(),
        elections.clone(),
        limits,
    ));
    let balancer = Arc::new(BalancerHub::new(
        quorum.clone(),
        cluster.clone(),
        sessions.clone(),
    ));
    let preferred = Arc::new(PreferredLeaders {
        quorum: quorum.clone(),
        cluster: cluster.clone(),
        sessions: sessions.clone(),
        interval: config.leader_imbalance_check_interval,
        preferred: config.auto_leader_rebalance,
    });
    let activations = Arc::new(AtomicU64::new(0));
    let leadership = Leadership {
        quorum: quorum.clone(),
        cluster: cluster.clone(),
        formation: formation.clone(),
        contact: contact.clone(),
        cluster_id: config.cluster_id.clone(),
        initial_cluster_configs: config.initial_cluster_configs.clone(),
        file_configs: config.file_configs.clone(),
        origin: config.origin.clone(),
        activations: activations.clone(),
        supervisor: config.supervisor.clone(),
        shutdown: leadership_token.clone(),
    };
    let (publish, active) = watch::channel(None);
    let hub = sessions.clone();
    let members = formation.clone();
    let mover = balancer.clone();
    let leading = leadership.run(publish, move |active, period| {
        hub.begin(&active, period);
        let reconciling = members.clone().reconcile(active.ended.clone());
        period.spawn(Task::vital("quorum_voters", reconciling).stops_itself());
        mover.begin(&active, period);
        let electing = preferred.clone().run(active);
        period.spawn(Task::vital("preferred_leaders", electing).stops_itself());
    });
    tasks.spawn(Task::vital_until_done("controller_leadership", leading).stops_itself());

    let rejections = Arc::new(AtomicU64::new(0));
    let (report, lag) = watch::channel(0);
    let measuring = measure_lag(quorum.clone(), report, shutdown.clone());
    tasks.spawn(Task::vital("apply_lag", measuring).stops_itself());
    let raft = RaftService {
        quorum: quorum.clone(),
        peers: peers.clone(),
        contact: contact.clone(),
        data_dir: config.data_dir.clone(),
        quorum_limit,
        snapshot_timeout: config.quorum.snapshot_timeout,
        resigning: resigning.clone(),
        shutdown: shutdown.clone(),
    };
    let brokers = ControllerService {
        quorum: quorum.clone(),
        cluster: cluster.clone(),
        peers: peers.clone(),
        sessions: sessions.clone(),
        balancer: balancer.clone(),
        active: active.clone(),
        formation,
        voter_request: Arc::new(tokio::sync::Semaphore::new(1)),
        permits: proposal_permits(),
        pending_growth: Arc::default(),
        tasks: tasks.tracker().clone(),
        shutdown: shutdown.clone(),
        rejections: rejections.clone(),
    };
    let serving = serve(incoming, raft, brokers, shutdown.clone());
    tasks.spawn(Task::vital("controller_listener", serving).stops_itself());

    let handle = ControllerHandle {
        contact,
        peers,
        quorum: quorum.clone(),
        cluster,
        sessions,
        balancer,
        active: active.clone(),
        activations,
        rejections,
        lag,
    };
    let parts = Parts {
        quorum,
        elections,
        active,
        tasks,
        resigning,
        leadership: leadership_token,
        shutdown,
    };
    (parts, handle)
}

async fn serve(
    incoming: Incoming,
    raft: RaftService,
    brokers: ControllerService,
    shutdown: CancellationToken,
) {
    let raft = RaftServer::new(raft)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let brokers = ControllerServer::new(brokers)
        .max_decoding_message_size(REQUEST_BYTES_MAX)
        .max_encoding_message_size(usize::MAX);
    let server = Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(1)))
        .http2_keepalive_timeout(Some(Duration::from_secs(2)))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .add_service(raft)
        .add_service(brokers);
    let incoming = incoming.map(std::io::Result::Ok);
    let serving = server.serve_with_incoming_shutdown(incoming, shutdown.cancelled());
    tokio::pin!(serving);
    let drained = async {
        shutdown.cancelled().await;
        tokio::time::sleep(DRAIN_LIMIT).await;
    };
    tokio::select! {
        served = &mut serving => if let Err(error) = served {
            tracing::error!(%error, "the controller listener failed");
        },
        () = drained => {}
    }
}

/// Periodically measures how long the applied state has lagged behind the raft log.
async fn measure_lag(quorum: Arc<Quorum>, report: watch::Sender<u64>, shutdown: CancellationToken) {
    let mut caught_up_at = Instant::now();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep_until(ottla_tasks::next_tick(PING_INTERVAL)) => {}
        }
        let state = quorum.state();
        if state.applied >= state.last_log.map(|id| id.index) {
            caught_up_at = Instant::now();
        }
        let lag = u64::try_from(caught_up_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        report.send_replace(lag);
    }
}
