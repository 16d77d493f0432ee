//! Starts, monitors and stops the roles of one node.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use ottla_broker::{Broker, BrokerConfig, BrokerHandle, BrokerState};
use ottla_config::{QuorumConfig, ServerConfig};
use ottla_controller::{Controller, ControllerHandle};
use ottla_coordinator_runtime::{
    groups::{Groups, GroupsHandle},
    transactions::{Transactions, TransactionsHandle},
};
use ottla_gateway::{Gateway, GatewayConfig, GatewayListener, GatewayMetrics, Loggers};
use ottla_security::{Principal, Stream};
use parking_lot::Mutex;
use tokio::{net::TcpListener, runtime::Handle, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::info;

use crate::{
    exit::{ExitReason, with_causes},
    http,
    listen::{Bound, BoundListeners},
    members,
    metrics::NodeMetrics,
    preflight::Preflight,
    quorum,
    routes::{self, NodeStatus},
    scrub,
    security::NodeSecurity,
    wiring,
};

const REJECTION_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for stopping the roles that are already running after another role fails to start.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of accepted replication connections queued between the gateway and the broker.
const FOLLOWERS_QUEUED_MAX: usize = 64;

/// A running node.
pub(crate) struct Node {
    config: Arc<ServerConfig>,
    state: Arc<NodeState>,
    controller: Option<Controller>,
    broker: Option<Broker>,
    groups: Option<Groups>,
    transactions: Option<Transactions>,
    gateway: Option<Gateway>,
    shutdown: CancellationToken,
    tasks: TaskTracker,
}

impl Node {
    /// Starts the configured roles. HTTP starts first, so that `/readyz` responds while the node
    /// waits for the quorum. Cancelling `stopping` ends that wait without starting the broker.
    pub(crate) async fn start(
        config: Arc<ServerConfig>,
        bound: BoundListeners,
        loggers: Arc<dyn Loggers>,
        control: &Handle,
        preflight: Preflight,
        stopping: &CancellationToken,
    ) -> Result<Node, ExitReason> {
        let security = Arc::new(NodeSecurity::load(&config).await?);
        let state = Arc::new(NodeState::new(&config, Arc::clone(&security)));
        let mut node = Node {
            config,
            state,
            controller: None,
            broker: None,
            groups: None,
            transactions: None,
            gateway: None,
            shutdown: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let shutdown = node.shutdown.clone();
        node.tasks
            .spawn(shutdown.run_until_cancelled_owned(security.maintain()));
        match node
            .start_roles(bound, loggers, control, &preflight, stopping)
            .await
        {
            Ok(()) => Ok(node),
            Err(reason) => {
                // Stop the started roles before exiting: RocksDB threads that are still running at
                // exit abort the process.
                let stop = async {
                    node.stop_broker(false).await;
                    node.stop_controller().await;
                };
                let _ = tokio::time::timeout(FAILED_START_TIMEOUT, stop).await;
                Err(reason)
            }
        }
    }

    async fn start_roles(
        &mut self,
        mut bound: BoundListeners,
        loggers: Arc<dyn Loggers>,
        control: &Handle,
        preflight: &Preflight,
        stopping: &CancellationToken,
    ) -> Result<(), ExitReason> {
        if let Some(socket) = bound.http.take() {
            self.start_http(socket, Arc::clone(&self.state), control)?;
        }
        if let Some(listener) = bound.controllers.first() {
            let voters = quorum::voters(&self.config, &listener.socket);
            let voters = stopping.run_until_cancelled(voters).await;
            let voters = voters.ok_or(ExitReason::Stopped)??;
            Arc::make_mut(&mut self.config).quorum = QuorumConfig::Voters(voters);
        }
        let (config, state) = (Arc::clone(&self.config), Arc::clone(&self.state));
        let broker_config = if config.roles.broker {
            Some(wiring::broker_config(&config, &bound)?)
        } else {
            None
        };
        let BoundListeners {
            clients,
            controllers,
            ..
        } = bound;
        // Only the first controller listener is served.
        if let Some(Bound { socket, name, .. }) = controllers.into_iter().next() {
            let address = format_address(socket.local_addr());
            info!(listener = name, %address, "starting controller");
            let mut controller_config = wiring::controller_config(&config);
            controller_config
                .cluster_id
                .clone_from(&preflight.cluster_id);
            preflight.label_new_store().await;
            quorum::record_new(&config).await?;
            let controller = Controller::start(controller_config, socket, CancellationToken::new());
            let controller = controller
                .await
                .map_err(|error| ExitReason::Start(with_causes(&error)))?;
            state.controller.lock().replace(controller.handle());
            let label = preflight.clone().label_formed_store(controller.handle());
            let shutdown = self.shutdown.clone();
            self.tasks.spawn(shutdown.run_until_cancelled_owned(label));
            self.controller = Some(controller);
        }
        if let Some(broker_config) = &broker_config {
            tokio::select! {
                checked = preflight.check_controllers(broker_config) => checked?,
                failure = self.failure() => return Err(ExitReason::Fatal(failure)),
                () = stopping.cancelled() => return Ok(()),
            }
        }
        if let Some(broker_config) = broker_config {
            info!(
                inter_broker_listener = config.listeners.inter_broker,
                "starting broker"
            );
            self.start_broker(broker_config, clients, loggers).await?;
        }
        if let Some(controller) = &self.controller {
            let recording = members::keep_current(config, controller.handle());
            self.tasks
                .spawn(self.shutdown.clone().run_until_cancelled_owned(recording));
        }
        Ok(())
    }

    /// Starts the broker, the coordinators on top of it, and the gateway in front of both.
    async fn start_broker(
        &mut self,
        config: BrokerConfig,
        clients: Vec<Bound>,
        loggers: Arc<dyn Loggers>,
    ) -> Result<(), ExitReason> {
        let (replication, mut accepted) = mpsc::channel(FOLLOWERS_QUEUED_MAX);
        let followers = futures::stream::poll_fn(move |cx| accepted.poll_recv(cx));
        let is_open = !self.state.security.inter_broker.protocol().uses_sasl();
        let followers = futures::StreamExt::filter_map(followers, move |(stream, _)| {
            std::future::ready(match stream {
                Stream::Plain(socket) if is_open => Some(socket),
                _ => None,
            })
        });
        let started = Broker::start(config).await;
        let broker = started.map_err(|error| ExitReason::Start(with_causes(&error)))?;
        let groups = Groups::start(
            Arc::new(broker.handle()),
            wiring::groups_config(&self.config),
            CancellationToken::new(),
        );
        let transactions =
            Transactions::start(broker.handle(), wiring::transactions_config(&self.config));
        broker.serve_peers(followers, transactions.routes());
        let gateway = start_gateway(
            &self.config,
            &self.state.security,
            broker.handle(),
            groups.handle(),
            transactions.handle(),
            clients,
            &replication,
            loggers,
        );
        self.state.groups.lock().replace(groups.handle());
        self.state
            .transactions
            .lock()
            .replace(transactions.handle());
        self.state.broker.lock().replace(broker.handle());
        self.state.gateway.lock().replace(gateway.metrics());
        self.broker = Some(broker);
        self.groups = Some(groups);
        self.transactions = Some(transactions);
        self.gateway = Some(gateway);
        Ok(())
    }

    fn start_http(
        &self,
        socket: std::net::TcpListener,
        state: Arc<NodeState>,
        control: &Handle,
    ) -> Result<(), ExitReason> {
        let address = format_address(socket.local_addr());
        let _runtime = control.enter();
        let listener = TcpListener::from_std(socket)
            .map_err(|error| ExitReason::Start(format!("http.listener: {error}")))?;
        info!(%address, "listening for http");
        let tasks = self.tasks.clone();
        let serve = http::serve(
            listener,
            routes::router(state),
            tasks,
            self.shutdown.clone(),
        );
        self.tasks.spawn_on(serve, control);
        Ok(())
    }

    /// Waits until `/readyz` would return 200. Polls, because readiness depends on state in three
    /// crates.
    pub(crate) async fn wait_ready(&self) {
        while self.state.not_ready_reason().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until the broker or controller fails permanently, and returns the reason.
    pub(crate) async fn failure(&self) -> String {
        let controller = async {
            match &self.controller {
                Some(controller) => controller.handle().failure().await,
                None => std::future::pending().await,
            }
        };
        let broker = async {
            match &self.broker {
                Some(broker) => wait_for_rejection(&broker.handle()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = controller => format!("the controller failed: {reason}"),
            reason = broker => format!("the quorum rejected this broker: {reason}"),
        }
    }

    /// Stops the gateway, the coordinators and the broker, in that order. If `hand_over` and
    /// `controlled.shutdown.enable` are set, first transfers partition leadership to other brokers.
    pub(crate) async fn stop_broker(&mut self, hand_over: bool) {
        if let Some(broker) = &self.broker
            && hand_over
            && self.config.cluster.controlled_shutdown_enable
        {
            broker.controlled_shutdown().await;
        }
        if let Some(gateway) = self.gateway.take() {
            gateway.stop().await;
        }
        if let Some(transactions) = self.transactions.take() {
            transactions.stop().await;
        }
        if let Some(groups) = self.groups.take() {
            groups.stop().await;
        }
        if let Some(broker) = self.broker.take() {
            broker.stop().await;
        }
    }

    /// Stops the controller and HTTP. Call this last, because brokers need the controller to shut
    /// down.
    pub(crate) async fn stop_controller(&mut self) {
        if let Some(controller) = self.controller.take() {
            controller.stop().await;
        }
        self.shutdown.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Formats a socket address for logging.
fn format_address(address: std::io::Result<std::net::SocketAddr>) -> String {
    address.map_or_else(|error| error.to_string(), |address| address.to_string())
}

/// Polls until the controller quorum has permanently rejected the broker, and returns the reason.
async fn wait_for_rejection(broker: &BrokerHandle) -> String {
    loop {
        if let Some(reason) = broker.refused() {
            return reason;
        }
        tokio::time::sleep(REJECTION_POLL_INTERVAL).await;
    }
}

fn start_gateway(
    config: &Arc<ServerConfig>,
    security: &NodeSecurity,
    broker: BrokerHandle,
    groups: GroupsHandle,
    transactions: TransactionsHandle,
    clients: Vec<Bound>,
    replication: &mpsc::Sender<(Stream, Principal)>,
    loggers: Arc<dyn Loggers>,
) -> Gateway {
    let mut listeners = Vec::with_capacity(clients.len());
    for bound in clients {
        let address = format_address(bound.socket.local_addr());
        let advertised = bound.advertised.as_ref();
        let advertised =
            advertised.map_or_else(String::new, |(host, port)| format!("{host}:{port}"));
        info!(listener = bound.name, %address, %advertised, "bound kafka listener, which opens once the broker is live");
        let is_inter_broker = config.listeners.inter_broker.as_ref() == Some(&bound.name);
        listeners.push(GatewayListener {
            security: security.listener(&bound.name),
            name: bound.name,
            socket: bound.socket,
            replication: is_inter_broker.then(|| replication.clone()),
        });
    }
    let mut config = GatewayConfig::new(Arc::clone(config));
    config.loggers = loggers;
    config.initial_users.clone_from(&security.initial_users);
    Gateway::start(
        broker,
        groups,
        transactions,
        config,
        listeners,
        CancellationToken::new(),
    )
}

/// Handles used by the HTTP endpoints, set as each role starts.
struct NodeState {
    has_broker: bool,
    security: Arc<NodeSecurity>,
    started_at_seconds: f64,
    controller: Mutex<Option<ControllerHandle>>,
    broker: Mutex<Option<BrokerHandle>>,
    groups: Mutex<Option<GroupsHandle>>,
    transactions: Mutex<Option<TransactionsHandle>>,
    gateway: Mutex<Option<Arc<GatewayMetrics>>>,
}

impl NodeState {
    fn new(config: &ServerConfig, security: Arc<NodeSecurity>) -> NodeState {
        #[allow(
            clippy::disallowed_methods,
            reason = "the start time of the process, which only a dashboard reads"
        )]
        let now = SystemTime::now();
        NodeState {
            has_broker: config.roles.broker,
            security,
            started_at_seconds: now
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs_f64(),
            controller: Mutex::new(None),
            broker: Mutex::new(None),
            groups: Mutex::new(None),
            transactions: Mutex::new(None),
            gateway: Mutex::new(None),
        }
    }

    fn broker_not_ready_reason(&self) -> Option<String> {
        let Some(broker) = self.broker.lock().clone() else {
            return Some("broker is starting and looking for the controller quorum".to_owned());
        };
        if broker.is_ready() {
            let gateway = self.gateway.lock();
            let open = gateway.as_ref().is_some_and(|gateway| gateway.is_open());
            return (!open).then(|| "client listeners are not open yet".to_owned());
        }
        Some(match broker.state() {
            BrokerState::Starting => "broker is looking for the controller quorum".to_owned(),
            BrokerState::Recovering => {
                "broker is recovering its logs or still fenced by the controller".to_owned()
            }
            BrokerState::Running => {
                "broker is running but not ready: its metadata is behind, or a log directory failed"
                    .to_owned()
            }
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown => {
                "broker is shutting down".to_owned()
            }
        })
    }

    fn controller_not_ready_reason(&self) -> Option<String> {
        let Some(controller) = self.controller.lock().clone() else {
            return Some("controller is starting".to_owned());
        };
        let formed = controller.cluster_id().is_some() && controller.leader().is_some();
        (!formed).then(|| "the controller quorum has no leader".to_owned())
    }
}

impl NodeStatus for NodeState {
    fn metrics(&self) -> NodeMetrics {
        NodeMetrics {
            started_at_seconds: self.started_at_seconds,
            certificate_expiries: self.security.certificate_expiries(),
            broker: self
                .broker
                .lock()
                .as_ref()
                .map(BrokerHandle::metrics_snapshot),
            groups: self.groups.lock().as_ref().map(GroupsHandle::metrics),
            transactions: self
                .transactions
                .lock()
                .as_ref()
                .map(|handle| handle.coordinator().metrics()),
            gateway: self.gateway.lock().as_deref().map(GatewayMetrics::snapshot),
            controller: self
                .controller
                .lock()
                .as_ref()
                .map(ControllerHandle::metrics),
        }
    }

    fn not_ready_reason(&self) -> Option<String> {
        // A ready broker is in contact with the active controller, so a lagging controller role on
        // the same node does not make the node unready.
        if self.has_broker {
            self.broker_not_ready_reason()
        } else {
            self.controller_not_ready_reason()
        }
    }

    fn scrub(&self, begin: bool) -> Option<String> {
        let broker = self.broker.lock().clone()?;
        if begin {
            broker.scrub();
        }
        let status = broker.scrub_status();
        Some(scrub::page(broker.broker_id().get(), &status))
    }
}

/// Returns `ottla.shutdown.timeout.ms` as a duration.
pub(crate) fn shutdown_timeout(config: &ServerConfig) -> Duration {
    Duration::from_millis(config.cluster.shutdown_timeout_ms)
}
