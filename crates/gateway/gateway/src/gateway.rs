//! Starts and stops the gateway.

mod acceptor;
mod controller;
mod local;
mod socket;

use std::{sync::Arc, time::Duration};

use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use ottla_broker::{BrokerHandle, Clock};
use ottla_coordinator_runtime::{
    groups::GroupsHandle, share::ShareHandle, transactions::TransactionsHandle,
};
use ottla_security::{ListenerSecurity, Principal, Stream};
use ottla_tasks::{Task, TaskGroup};
use ottla_types::Level;
use ottla_wire::CLIENT_SOFTWARE_NAME;

use crate::{
    GatewayConfig,
    abandoned::Senders,
    budgets::Budgets,
    context::{Administration, BrokerParts, Role, Routes, Shared},
    fetch_session::FetchSessions,
    handlers::ROUTES,
    limits::{ConnectionRate, Connections},
    metrics::GatewayMetrics,
    quota::QuotaManager,
    rejection_log::RejectionLog,
    revocations::Revocations,
    telemetry::Clients,
    translate::share_config::start_shares,
};

use acceptor::Acceptor;
pub use controller::ControllerGateway;

/// About as long as Kafka 4.3.1 goes on serving after a controlled shutdown.
const LINGER_MAX: Duration = Duration::from_secs(2);
const LINGER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A bound socket on which the gateway accepts Kafka clients.
#[derive(Debug)]
pub struct GatewayListener {
    /// The upper-case listener name from the `listeners` config.
    pub name: String,
    pub security: Arc<ListenerSecurity>,
    /// A bound, non-blocking socket that is not listening yet.
    pub socket: std::net::TcpListener,
    /// On the inter-broker listener: receives the connections that start with the HTTP/2 preface.
    pub replication: Option<mpsc::Sender<(Stream, Principal)>>,
}

/// The Kafka protocol server of a broker.
pub struct Gateway {
    shared: Arc<Shared>,
    tasks: TaskGroup,
}

impl Gateway {
    /// Starts serving Kafka clients. Cancelling `shutdown` has the same effect as
    /// [`Gateway::stop`].
    ///
    /// The sockets start listening only once this broker is unfenced. Until then its metadata is
    /// stale: it may lack ACLs (guarantee `access-control`) and would make clients drop live
    /// brokers. Followers need not connect earlier, because a fenced broker leads no partitions.
    #[must_use]
    pub fn start(
        broker: BrokerHandle,
        groups: GroupsHandle,
        transactions: TransactionsHandle,
        admin: Box<dyn Administration>,
        config: GatewayConfig,
        listeners: Vec<GatewayListener>,
        shutdown: CancellationToken,
    ) -> Gateway {
        let shares = start_shares(
            transactions.peers(),
            groups.clone(),
            Arc::clone(&config.server),
        );
        let role = Role::Broker(BrokerParts {
            broker,
            groups,
            transactions,
            shares,
        });
        let names = listeners.iter().map(|listener| listener.name.clone());
        let gateway = Gateway::new(role, admin, config, names.collect(), shutdown);
        let shared = &gateway.shared;
        shared
            .metrics
            .gateway
            .get_or_init(|| Arc::<Shared>::downgrade(shared));
        let rate = Arc::new(ConnectionRate::default());
        for GatewayListener {
            name,
            security,
            socket,
            replication,
        } in listeners
        {
            let acceptor = Acceptor::new(
                shared,
                gateway.tasks.token(),
                name,
                security,
                replication,
                Arc::clone(&rate),
            );
            let accepting = Task::vital("kafka_listener", acceptor.run(socket));
            gateway.tasks.spawn(accepting.stops_itself());
        }
        let preparing = prepare_after_upgrade(Arc::clone(shared));
        let preparing = Task::vital_until_done("level_upgrade", preparing);
        gateway.tasks.spawn(preparing);
        gateway
    }

    fn new(
        role: Role,
        admin: Box<dyn Administration>,
        config: GatewayConfig,
        listeners: Vec<String>,
        shutdown: CancellationToken,
    ) -> Gateway {
        let mut routes = Routes::join(ROUTES, admin.routes());
        let (metadata, connections) = match &role {
            Role::Broker(parts) => (
                parts.broker.metadata(),
                Connections::within(open_files_max()),
            ),
            Role::Controller(controller_client) => {
                routes
                    .0
                    .retain(|route| controller::APIS.contains(&route.api));
                let connections =
                    Connections::new(controller::CONNECTIONS_MAX, controller::LOGINS_MAX);
                (controller_client.metadata.clone(), connections)
            }
        };
        let network = &config.server.network;
        let apis = routes.0.iter().map(|route| route.api);
        let metrics = Arc::new(GatewayMetrics::new(listeners, apis));
        let quotas = QuotaManager::new(config.server.quotas, Arc::clone(&metrics.quotas));
        let tasks = TaskGroup::new(&config.supervisor, shutdown.clone());
        let shared = Arc::new(Shared {
            shutdown: tasks.token().clone(),
            listener_gaps: Default::default(),
            role,
            revocations: Revocations::new(metadata.clone()),
            senders: Senders::new(),
            metadata,
            clock: Clock::system(),
            clients: Arc::default(),
            metrics,
            quotas: Arc::new(quotas),
            sessions: FetchSessions::new(
                network.max_incremental_fetch_session_cache_slots,
                ottla_budget::memory_limit(),
            ),
            routes,
            admin,
            rejections: RejectionLog::default(),
            tasks: tasks.tracker().clone(),
            connections: Arc::new(connections),
            budgets: Budgets::new(network),
            config,
        });
        let revoking = shared.revocations.clone().run(shutdown);
        tasks.spawn(Task::vital("credential_revocations", revoking).stops_itself());
        Gateway { shared, tasks }
    }

    /// Returns the connected clients, and the clock that their timestamps come from.
    pub fn clients(&self) -> (Arc<Clients>, Clock) {
        (Arc::clone(&self.shared.clients), self.shared.clock.clone())
    }

    pub fn metrics(&self) -> Arc<GatewayMetrics> {
        Arc::clone(&self.shared.metrics)
    }

    pub fn shares(&self) -> ShareHandle {
        self.shared.role.parts().shares.clone()
    }

    /// Goes on serving for up to two seconds, while clients of other libraries than ours are connected.
    ///
    /// Call this after the leaderships have moved. A client then gets NOT_LEADER_OR_FOLLOWER or
    /// NOT_COORDINATOR, and asks this same broker where to go. If the connection were closed instead,
    /// kafka-ts 1.5.0 would lose its membership, and the stream of @platformatic/kafka 2.12.1 would end.
    pub async fn linger(&self, limit: Duration) {
        let deadline = Instant::now() + limit.min(LINGER_MAX);
        let has_clients = || {
            let mut connections = self.shared.clients.all().into_iter();
            connections.any(|connection| connection.client.software()[0] != CLIENT_SOFTWARE_NAME)
        };
        while Instant::now() < deadline && has_clients() {
            tokio::time::sleep(LINGER_POLL_INTERVAL).await;
        }
    }

    /// Stops accepting, waits up to the drain timeout for in-flight requests, and closes all
    /// connections.
    pub async fn stop(self) {
        let limit = self.shared.config.drain_limit + Duration::from_secs(1);
        if tokio::time::timeout(limit, self.tasks.stop())
            .await
            .is_err()
        {
            tracing::warn!(
                tasks = self.shared.tasks.len(),
                "gateway tasks still running after shutdown"
            );
        }
    }
}

/// Lets a broker that has started below feature level 5 store its initial users' passwords without a
/// restart, so that its next start notices a change.
async fn prepare_after_upgrade(shared: Arc<Shared>) {
    let broker = &shared.role.parts().broker;
    broker.wait_live().await;
    if broker.image().level() < Level::V5 {
        let metadata = &shared.metadata;
        metadata.until(|image| image.level() >= Level::V5).await;
        shared.admin.prepare(broker, &shared.config).await;
    }
}

fn open_files_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit
        .and_then(|limit| limit.try_into().ok())
        .unwrap_or(usize::MAX)
}
