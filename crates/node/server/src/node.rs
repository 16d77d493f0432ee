//! Starts, monitors and stops the roles of one node.

mod backlog;
mod console;
mod contact;
mod controller_gateway;
mod declared_topics;
mod events;
mod http;
mod mirrors;
mod registry;
mod remote;
mod staleness;
mod state;
mod usage;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::sync::CancellationToken;
use tracing::info;

use ottla_admin::Loggers;
use ottla_broker::{Broker, BrokerConfig, BrokerHandle};
use ottla_client::ClientConfig;
use ottla_config::{QuorumConfig, ServerConfig};
use ottla_controller::Controller;
use ottla_coordinator_runtime::{
    groups::{Groups, GroupsConfig, GroupsHandle},
    peer_routes,
    transactions::Transactions,
};
use ottla_gateway::{Gateway, GatewayConfig, GatewayListener};
use ottla_monitor::Monitor;
use ottla_security::{Principal, Stream};
use ottla_storage::Files;
use ottla_tasks::{Task, TaskGroup};
use ottla_types::with_causes;

use crate::{
    access::Role,
    exit::ExitReason,
    http_auth::HttpAuth,
    implied_listeners,
    listen::{Bound, BoundListeners},
    members,
    peers::Peers,
    preflight::Preflight,
    quorum,
    remote::NodeBucket,
    routes::NodeStatus,
    security::NodeSecurity,
    wiring,
};

use state::{BrokerRole, NodeState};

const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);
const REJECTION_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for stopping the roles that are already running after another role fails to start.
const FAILED_START_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of accepted replication connections queued between the gateway and the broker.
const FOLLOWERS_QUEUED_MAX: usize = 64;

pub(crate) struct Node {
    config: Arc<ServerConfig>,
    peers: Peers,
    /// The configuration of internal clients, with full authority; `None` without a broker.
    client: Option<ClientConfig>,
    state: Arc<NodeState>,
    controller: Option<Controller>,
    bucket: Option<Arc<NodeBucket>>,
    broker: Option<Broker>,
    groups: Option<Groups>,
    transactions: Option<Transactions>,
    gateway: Option<Gateway>,
    /// The tasks that need the broker, and stop before the broker does.
    services: TaskGroup,
    /// The tasks that run until the node has stopped its roles.
    tasks: TaskGroup,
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
        files: Vec<Arc<dyn Files>>,
        stopping: &CancellationToken,
    ) -> Result<Node, ExitReason> {
        let security = Arc::new(NodeSecurity::load(&config).await?);
        let state = Arc::new(NodeState::new(&config, Arc::clone(&security)));
        let mut node = Node {
            peers: Peers::new(&config, Arc::clone(&security))?,
            bucket: NodeBucket::open(&config).await?,
            services: TaskGroup::new(&state.supervisor, CancellationToken::new()),
            tasks: TaskGroup::new(&state.supervisor, CancellationToken::new()),
            config,
            state,
            client: None,
            controller: None,
            broker: None,
            groups: None,
            transactions: None,
            gateway: None,
        };
        let maintain = move || Arc::clone(&security).maintain();
        node.tasks
            .spawn(Task::restarted("credential_refresh", maintain));
        let state = Arc::clone(&node.state);
        let log = move || staleness::log_changes(Arc::clone(&state));
        node.tasks
            .spawn_on(Task::restarted("quorum_contact", log), control);
        match node
            .start_roles(bound, loggers, control, &preflight, files, stopping)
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
        files: Vec<Arc<dyn Files>>,
        stopping: &CancellationToken,
    ) -> Result<(), ExitReason> {
        let event_file = self.load_events().await;
        let (client, local_sockets) =
            wiring::client_config(&self.config, &bound, &self.state.security).unzip();
        self.client = client;
        let access = if self.config.roles.broker {
            &self.peers.broker
        } else {
            &self.peers.controller
        };
        let auth = Arc::new(HttpAuth::new(
            &self.config,
            &self.state.security,
            Arc::clone(access),
        ));
        let logins = Arc::clone(&auth);
        self.state.report(move || logins.usage());
        if let Some(socket) = bound.http.take() {
            self.start_http(socket, Arc::clone(&auth), control)?;
        }
        if !bound.controllers.is_empty() {
            let voters = quorum::voters(&self.config, &bound.controllers, &self.peers);
            let voters = stopping.run_until_cancelled(voters).await;
            let voters = voters.ok_or(ExitReason::Stopped)??;
            Arc::make_mut(&mut self.config).quorum = QuorumConfig::Voters(voters);
        }
        let config = Arc::clone(&self.config);
        let broker_config = if config.roles.broker {
            Some(self.broker_config(&bound, files)?)
        } else {
            None
        };
        if !bound.controllers.is_empty() {
            let start = self.start_controller(bound.controllers, preflight, Arc::clone(&loggers));
            let started = stopping.run_until_cancelled(start).await;
            started.ok_or(ExitReason::Stopped)??;
        }
        if let Some(broker_config) = &broker_config {
            let check = async {
                preflight.check_controllers(broker_config).await?;
                // A broker that has no cluster id has never registered.
                match preflight.cluster_id {
                    Some(_) => implied_listeners::check_controllers(broker_config).await,
                    None => Ok(()),
                }
            };
            tokio::select! {
                checked = check => checked?,
                failure = self.failure() => return Err(ExitReason::Fatal(failure)),
                () = stopping.cancelled() => return Ok(()),
            }
        }
        if let Some(broker_config) = broker_config {
            info!(
                inter_broker_listener = config.listeners.inter_broker,
                "starting broker"
            );
            self.start_broker(broker_config, bound.clients, loggers, control)
                .await?;
            self.save_events(event_file, control);
        }
        if let Some((gateway, sockets)) = self.gateway.as_ref().zip(local_sockets) {
            gateway.serve_local(sockets);
        }
        self.create_declared_topics()?;
        if let Some(socket) = bound.registry {
            self.serve_registry(socket, auth)?;
        }
        if let Some(controller) = &self.controller {
            let controller = controller.handle();
            let record = move || members::keep_current(Arc::clone(&config), controller.clone());
            self.tasks.spawn(Task::restarted("members_file", record));
        }
        Ok(())
    }

    /// Builds the broker's config. `files` has the file system of each log directory, in order.
    fn broker_config(
        &self,
        bound: &BoundListeners,
        files: Vec<Arc<dyn Files>>,
    ) -> Result<BrokerConfig, ExitReason> {
        let mut config = wiring::broker_config(&self.config, bound)?;
        for (dir, files) in config.log_dirs.iter_mut().zip(files) {
            dir.files = files;
        }
        config.connectors = self.peers.connectors.clone();
        config.supervisor = self.state.supervisor.clone();
        config.events = self.state.events.clone();
        config.remote_reader = self
            .bucket
            .as_ref()
            .map(|remote| ottla_remote::reader(remote.bucket.clone()));
        Ok(config)
    }

    async fn start_controller(
        &mut self,
        bound: Vec<Bound>,
        preflight: &Preflight,
        loggers: Arc<dyn Loggers>,
    ) -> Result<(), ExitReason> {
        for Bound { socket, name, .. } in &bound {
            let address = format_address(socket.local_addr());
            info!(listener = name, %address, "starting controller");
        }
        let mut listeners = self
            .peers
            .controller_listeners(&bound, Some(&self.peers.controller))
            .map_err(quorum::listener_error)?;
        listeners
            .iter()
            .for_each(|listener| self.state.report(listener.gate.usage()));
        let (kafka, accepted) = mpsc::channel(controller_gateway::QUEUED_MAX);
        let is_public = !self.peers.has_private_controller();
        if let Some(first) = listeners.first_mut().filter(|_| is_public) {
            first.gate = first.gate.clone().share_with(kafka);
        }
        let mut config = wiring::controller_config(&self.config);
        config.cluster_id.clone_from(&preflight.cluster_id);
        config.connector = self.peers.connectors.controller.clone();
        config.supervisor = self.state.supervisor.clone();
        config.origin = self.bucket.clone().map(|remote| remote as _);
        preflight.label_new_store().await;
        preflight.restrict_store();
        quorum::record_new(&self.config).await?;
        if let Some(old) = preflight.old_store() {
            let users = Arc::clone(&old.image().scram);
            self.peers.controller.use_until_attached(users);
        }
        let started = Controller::start(config, listeners, CancellationToken::new()).await;
        let controller = started.map_err(|error| ExitReason::Start(with_causes(&error)))?;
        self.peers
            .controller
            .attach(Role::Controller(controller.handle()));
        self.state.controller.get_or_init(|| controller.handle());
        let preflight = preflight.clone();
        let handle = controller.handle();
        let label = move || preflight.clone().label_formed_store(handle.clone());
        self.tasks.spawn(Task::restarted("store_label", label));
        if is_public {
            self.serve_kafka_on_controller(controller.handle(), accepted, loggers);
        }
        self.controller = Some(controller);
        Ok(())
    }

    fn start_monitor(
        &self,
        broker: BrokerHandle,
        groups: GroupsHandle,
        control: &Handle,
    ) -> Monitor {
        let interval = Duration::from_millis(self.config.metrics.sample_interval_ms);
        let monitor = Monitor::new(broker.clone(), groups, control.clone(), interval);
        let sampler = monitor.clone();
        let sample = move || sampler.clone().run();
        self.tasks
            .spawn_on(Task::restarted("metrics_sampling", sample), control);
        let config = Arc::clone(&self.config);
        let report = move || usage::run(broker.clone(), Arc::clone(&config));
        self.tasks
            .spawn_on(Task::restarted("usage_reports", report), control);
        monitor
    }

    /// Starts the tasks that apply the broker's metadata to the node's files and listeners.
    fn start_metadata_watchers(&self, broker: &Broker, control: &Handle) {
        let server = Arc::clone(&self.config);
        let handle = broker.handle();
        let record = move || crate::log_dirs::record_layout(Arc::clone(&server), handle.clone());
        self.tasks.spawn(Task::restarted("log_dir_layout", record));
        let server = Arc::clone(&self.config);
        let handle = broker.handle();
        let security = Arc::clone(&self.state.security);
        let follow = move || {
            crate::dynamic_configs::follow(
                Arc::clone(&server),
                Arc::clone(&security),
                handle.clone(),
            )
        };
        self.tasks
            .spawn_on(Task::restarted("dynamic_configs", follow), control);
    }

    /// Starts the broker, the coordinators on top of it, and the gateway in front of both.
    async fn start_broker(
        &mut self,
        config: BrokerConfig,
        clients: Vec<Bound>,
        loggers: Arc<dyn Loggers>,
        control: &Handle,
    ) -> Result<(), ExitReason> {
        let (replication, mut accepted) = mpsc::channel(FOLLOWERS_QUEUED_MAX);
        let followers = futures::stream::poll_fn(move |cx| accepted.poll_recv(cx));
        let inter_broker = self.config.listeners.inter_broker.as_deref();
        let gate = self.peers.broker_gate(inter_broker.unwrap_or_default());
        self.state.report(gate.usage());
        let started = Broker::start(config).await;
        let broker = started.map_err(|error| ExitReason::Start(with_causes(&error)))?;
        self.start_metadata_watchers(&broker, control);
        let groups = Groups::start(
            broker.handle(),
            GroupsConfig {
                events: self.state.events.clone(),
                ..wiring::groups_config(&self.config)
            },
            CancellationToken::new(),
        );
        let transactions =
            Transactions::start(broker.handle(), wiring::transactions_config(&self.config));
        self.peers.broker.attach(Role::Broker(broker.handle()));
        let monitor = self.start_monitor(broker.handle(), groups.handle(), control);
        let remote = self.start_remote(broker.handle(), transactions.handle());
        let backup = remote.clone().map(crate::remote::server);
        let mirrors = self.start_mirrors(broker.handle(), groups.handle(), transactions.handle());
        let served = mirrors.clone();
        broker.serve_peers(
            gate.accept_shared(Box::pin(followers)),
            peer_routes(
                groups.handle(),
                transactions.handle(),
                monitor.server(),
                backup,
                Arc::new(move |call| served.clone().serve(call).boxed()),
            ),
        );
        let registry = self.start_registry(broker.handle());
        let mut admin = self.state.admin(loggers);
        admin.connectors = self.peers.connectors.clone();
        admin.remote.clone_from(&remote);
        admin.mirrors = Some(mirrors.clone());
        admin.monitor = Some(monitor.clone());
        let mut gateway_config = self.gateway_config();
        gateway_config.activity = monitor.activity();
        if let Some(registry) = registry.clone() {
            gateway_config.schemas = Some(Arc::new(crate::registry::Validation(registry)));
        }
        let gateway = Gateway::start(
            broker.handle(),
            groups.handle(),
            transactions.handle(),
            Box::new(admin),
            gateway_config,
            self.gateway_listeners(clients, &replication),
            CancellationToken::new(),
        );
        let (clients, clients_clock) = gateway.clients();
        self.state.broker_role.get_or_init(|| BrokerRole {
            broker: broker.handle(),
            monitor,
            groups: groups.handle(),
            transactions: transactions.handle(),
            shares: gateway.shares(),
            registry,
            remote,
            mirrors,
            gateway: gateway.metrics(),
            clients,
            clients_clock,
        });
        self.broker = Some(broker);
        self.groups = Some(groups);
        self.transactions = Some(transactions);
        self.gateway = Some(gateway);
        Ok(())
    }

    fn gateway_config(&self) -> GatewayConfig {
        GatewayConfig {
            supervisor: self.state.supervisor.clone(),
            ..GatewayConfig::new(Arc::clone(&self.config))
        }
    }

    fn gateway_listeners(
        &self,
        clients: Vec<Bound>,
        replication: &mpsc::Sender<(Stream, Principal)>,
    ) -> Vec<GatewayListener> {
        let mut listeners = Vec::with_capacity(clients.len());
        for bound in clients {
            let address = format_address(bound.socket.local_addr());
            let advertised = bound.advertised.as_ref();
            let advertised =
                advertised.map_or_else(String::new, |(host, port)| format!("{host}:{port}"));
            info!(listener = bound.name, %address, %advertised, "bound kafka listener, which opens once the broker is live");
            let is_inter_broker = self.config.listeners.inter_broker.as_ref() == Some(&bound.name);
            listeners.push(GatewayListener {
                security: self.state.security.listener(&bound.name),
                name: bound.name,
                socket: bound.socket,
                replication: is_inter_broker.then(|| replication.clone()),
            });
        }
        listeners
    }

    /// Waits until the node serves requests. Polls, because that depends on state in three crates.
    pub(crate) async fn wait_ready(&self) {
        while self.state.not_serving_reason().is_some() {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }

    /// Waits until the broker or controller fails permanently, and returns the reason.
    pub(crate) async fn failure(&self) -> String {
        let controller = async {
            let Some(controller) = &self.controller else {
                return std::future::pending().await;
            };
            controller.handle().failure().await
        };
        let broker = async {
            match &self.broker {
                Some(broker) => wait_for_rejection(&broker.handle()).await,
                None => std::future::pending().await,
            }
        };
        let bucket = async {
            match &self.bucket {
                Some(bucket) => bucket.refusal.wait().await.clone(),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = bucket => reason,
            reason = controller => format!("the controller failed: {reason}"),
            reason = broker => reason,
        }
    }

    /// Stops the gateway, the coordinators and the broker, in that order. If `hand_over` and
    /// `controlled.shutdown.enable` are set, first transfers partition leadership to other brokers.
    pub(crate) async fn stop_broker(&mut self, hand_over: bool) {
        if let Some(broker) = &self.broker
            && hand_over
            && broker.handle().refused().is_none()
            && self.config.cluster.controlled_shutdown_enable
        {
            let started = tokio::time::Instant::now();
            let has_successor = broker.has_successor();
            broker.controlled_shutdown().await;
            if let Some(gateway) = self.gateway.as_ref().filter(|_| has_successor) {
                // Leave most of the shutdown's time for closing the logs.
                let time_left = shutdown_timeout(&self.config).saturating_sub(started.elapsed());
                gateway.linger(time_left / 4).await;
            }
        }
        self.services.token().cancel();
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
        tokio::join!(self.services.stop(), self.tasks.stop());
    }
}

fn format_address(address: std::io::Result<std::net::SocketAddr>) -> String {
    address.map_or_else(|error| error.to_string(), |address| address.to_string())
}

/// Polls until the controller quorum has permanently rejected the broker or it cannot start, and
/// returns the reason.
async fn wait_for_rejection(broker: &BrokerHandle) -> String {
    loop {
        if let Some(reason) = broker.refused() {
            return format!("the quorum rejected this broker: {reason}");
        }
        if let Some(reason) = broker.start_error() {
            return reason;
        }
        tokio::time::sleep_until(ottla_tasks::next_tick(REJECTION_POLL_INTERVAL)).await;
    }
}

/// Returns `ottla.shutdown.timeout.ms` as a duration.
pub(crate) fn shutdown_timeout(config: &ServerConfig) -> Duration {
    Duration::from_millis(config.cluster.shutdown_timeout_ms)
}
