//! The readiness and metrics of a node, for the HTTP endpoints.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use futures::future::BoxFuture;
use parking_lot::Mutex;

use ottla_admin::{Admin, Loggers};
use ottla_broker::{BrokerHandle, BrokerState, Clock, Staleness};
use ottla_config::{MetricsConfig, ServerConfig};
use ottla_controller::ControllerHandle;
use ottla_coordinator_runtime::{
    groups::GroupsHandle, share::ShareHandle, transactions::TransactionsHandle,
};
use ottla_events::Events;
use ottla_gateway::{GatewayMetrics, telemetry::Clients};
use ottla_ledger::Usage;
use ottla_metadata::{CatchUp, Degradation, Image};
use ottla_mirror::Mirrors;
use ottla_monitor::Monitor;
use ottla_registry::Registry;
use ottla_remote::Remote;
use ottla_tasks::Supervisor;
use ottla_types::{Level, PartitionId};

use super::{backlog, contact::QuorumContact};
use crate::{
    metrics::{
        ClientMetrics, ClusterMetricsError, MirrorMetrics, NamedMetrics, NodeMetrics, ProbeMetrics,
        Recent, RemoteMetrics,
    },
    routes::NodeStatus,
    security::{NodeSecurity, hides_names},
};

type ReadUsage = Box<dyn Fn() -> Vec<Usage> + Send>;

/// The handles of a started broker role.
pub(super) struct BrokerRole {
    pub(super) broker: BrokerHandle,
    pub(super) monitor: Monitor,
    pub(super) groups: GroupsHandle,
    pub(super) transactions: TransactionsHandle,
    pub(super) shares: ShareHandle,
    pub(super) registry: Option<Registry>,
    /// `None` without a bucket.
    pub(super) remote: Option<Remote>,
    pub(super) mirrors: Mirrors,
    pub(super) gateway: Arc<GatewayMetrics>,
    pub(super) clients: Arc<Clients>,
    /// The clock of the times in `clients`.
    pub(super) clients_clock: Clock,
}

impl BrokerRole {
    /// Returns the usage of the limits on groups, transactions, the metadata and producers.
    fn state_usage(&self) -> impl Iterator<Item = Usage> {
        let pairs = [self.groups.usage(), self.transactions.coordinator().usage()];
        let coordinators = pairs.into_iter().flatten();
        coordinators
            .chain(self.broker.image().limit_usage())
            .chain(self.broker.log_usage())
    }
}

/// What the HTTP endpoints know of the node. Each role is absent until it has started as a whole.
pub(super) struct NodeState {
    has_broker: bool,
    /// Whether `/readyz`, which needs no login, must not reveal topic names or paths.
    hides_names: bool,
    /// Whether the broker has yet to see all topics of `ottla.create.topics`.
    pub(super) awaits_topics: AtomicBool,
    catch_up: Mutex<CatchUp>,
    contact: QuorumContact,
    pub(super) security: Arc<NodeSecurity>,
    pub(super) events: Events,
    pub(super) supervisor: Supervisor,
    started_at_seconds: f64,
    supported_level_max: Level,
    metrics_config: MetricsConfig,
    recent: Recent,
    /// The budgets of the HTTP ports and the gates, which start at different times.
    port_budgets: Mutex<Vec<ReadUsage>>,
    pub(super) controller: OnceLock<ControllerHandle>,
    pub(super) broker_role: OnceLock<BrokerRole>,
}

impl NodeState {
    pub(super) fn new(config: &ServerConfig, security: Arc<NodeSecurity>) -> NodeState {
        #[allow(
            clippy::disallowed_methods,
            reason = "the start time of the process, which only a dashboard reads"
        )]
        let now = SystemTime::now();
        NodeState {
            has_broker: config.roles.broker,
            hides_names: hides_names(config),
            awaits_topics: AtomicBool::new(!config.topics.declared.is_empty()),
            catch_up: Mutex::default(),
            contact: QuorumContact::new(config),
            security,
            events: if config.roles.broker {
                Events::new(config.node_id)
            } else {
                Events::default()
            },
            supervisor: Supervisor::default(),
            started_at_seconds: now
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs_f64(),
            supported_level_max: config.cluster.supported_levels.max,
            metrics_config: config.metrics.clone(),
            recent: Recent::new(tokio::runtime::Handle::current()),
            port_budgets: Mutex::default(),
            controller: OnceLock::new(),
            broker_role: OnceLock::new(),
        }
    }

    /// Returns the handlers of the administrative APIs, without the bucket and the mirrors.
    pub(super) fn admin(&self, loggers: Arc<dyn Loggers>) -> Admin {
        let mut admin = Admin::new(loggers);
        admin.events = self.events.clone();
        admin.initial_users = self.security.initial_users.clone();
        admin.own_credentials = [&self.security.controller, &self.security.inter_broker]
            .into_iter()
            .filter_map(|client| client.scram_credential())
            .collect();
        admin
    }

    pub(super) fn report(&self, usage: impl Fn() -> Vec<Usage> + Send + 'static) {
        self.port_budgets.lock().push(Box::new(usage));
    }

    /// Returns the reported budgets, with those of several listeners added up.
    fn port_budgets(&self) -> Vec<Usage> {
        let mut sums = Vec::<Usage>::new();
        for usage in self.port_budgets.lock().iter().flat_map(|read| read()) {
            match sums.iter_mut().find(|sum| sum.resource == usage.resource) {
                None => sums.push(usage),
                Some(sum) => {
                    sum.capacity += usage.capacity;
                    sum.used += usage.used;
                    sum.largest = sum.largest.max(usage.largest);
                    sum.refusals += usage.refusals;
                }
            }
        }
        sums
    }

    pub(super) fn broker(&self) -> Option<&BrokerHandle> {
        self.broker_role.get().map(|role| &role.broker)
    }

    pub(super) fn staleness(&self) -> Option<Staleness> {
        self.contact.staleness(self.broker(), self.controller.get())
    }

    pub(super) fn broker_not_serving_reason(&self) -> Option<String> {
        let Some(BrokerRole {
            broker, gateway, ..
        }) = self.broker_role.get()
        else {
            return Some("broker is starting and looking for the controller quorum".to_owned());
        };
        let stale = self.staleness();
        if broker.is_ready() && stale.is_none() {
            return (!gateway.is_open()).then(|| "client listeners are not open yet".to_owned());
        }
        Some(match broker.state() {
            BrokerState::Starting => "broker is looking for the controller quorum".to_owned(),
            BrokerState::Recovering | BrokerState::Running
                if broker.log_dirs().iter().all(|dir| dir.failed) =>
            {
                "broker's log directory has failed".to_owned()
            }
            BrokerState::Recovering if stale.is_some_and(|stale| !stale.has_quorum) => {
                "broker is recovering and has no contact with the controller quorum".to_owned()
            }
            BrokerState::Recovering => {
                "broker is recovering its logs or still fenced by the controller".to_owned()
            }
            BrokerState::Running => match (stale, broker.image().broker(broker.broker_id())) {
                (Some(stale), _) => format!("broker's metadata is stale: {stale}"),
                (None, Some(own)) if !own.fenced => self
                    .broker_degradation()
                    .unwrap_or_else(|| "broker's disk has stalled".to_owned()),
                (None, _) => "broker is fenced".to_owned(),
            },
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown => {
                "broker is shutting down".to_owned()
            }
        })
    }

    fn missing_topics(&self) -> Option<String> {
        let reason = "a topic of ottla.create.topics does not exist yet: see the node's log";
        let is_waiting = self.awaits_topics.load(Ordering::Relaxed);
        is_waiting.then(|| reason.to_owned())
    }

    /// Describes the worst hang or demotion of a serving broker. Such a broker is not ready,
    /// because its partitions are short of a replica.
    fn broker_degradation(&self) -> Option<String> {
        let Degradation { kind, evidence } = self.broker()?.degradations().into_iter().next()?;
        Some(if self.hides_names {
            format!("broker is degraded ({kind}): see `ottla cluster health`")
        } else {
            format!("broker is degraded ({kind}): {evidence}")
        })
    }

    /// Describes the replicas that a serving broker has yet to catch up on (guarantee
    /// `safe-rolling-restart`).
    fn broker_backlog(&self) -> Option<String> {
        let broker = self.broker()?;
        // Read the demotion before the image, so that the image is no older than the demotion.
        let demoted_at = broker.demoted_at();
        let image = broker.image();
        let broker_id = broker.broker_id();
        // An earlier image still shows the ISR memberships of the previous registration.
        let own = image.broker(broker_id);
        if !own.is_some_and(|own| !own.fenced && Some(own.epoch) == broker.broker_epoch()) {
            return Some("broker's metadata is behind its registration".to_owned());
        }
        let mut catch_up = self.catch_up.lock();
        catch_up.on_demotion(demoted_at);
        if catch_up.is_complete() {
            return None;
        }
        let damaged = broker.scrub_status().damaged;
        let is_damaged = |id: PartitionId| {
            damaged.iter().any(|damage| {
                image.topic_name(id.topic_id) == Some(&*damage.topic)
                    && damage.partition == id.partition
            })
        };
        let backlog = catch_up.backlog(&image, broker_id, is_damaged)?;
        Some(backlog::describe(&backlog, &image, !self.hides_names))
    }

    fn restore_obstacle(&self) -> Option<String> {
        let obstacle = self
            .broker_role
            .get()?
            .remote
            .as_ref()?
            .restore_obstacle()?;
        Some(if self.hides_names {
            "the restore waits for other brokers: see ottla.restore.broker.ids".to_owned()
        } else {
            obstacle.to_string()
        })
    }

    fn controller_not_serving_reason(&self) -> Option<String> {
        let Some(controller) = self.controller.get() else {
            return Some("controller is starting".to_owned());
        };
        let formed = controller.cluster_id().is_some() && controller.leader().is_some();
        if !formed {
            return Some("the controller quorum has no leader".to_owned());
        }
        let stale = self.staleness()?;
        Some(format!("controller's metadata is stale: {stale}"))
    }
}

impl NodeStatus for NodeState {
    fn metrics(&self) -> NodeMetrics {
        let role = self.broker_role.get();
        let broker = self.broker();
        let gateway = role.map(|role| role.gateway.snapshot());
        let controller = self.controller.get().map(ControllerHandle::metrics);
        let registry = role.and_then(|role| role.registry.as_ref());
        let remote = role.and_then(|role| role.remote.as_ref());
        let mut budgets = self.port_budgets();
        budgets.extend(role.into_iter().flat_map(BrokerRole::state_usage));
        budgets.extend(self.events.usage());
        budgets.extend(role.into_iter().flat_map(|role| role.gateway.budgets()));
        budgets.extend(registry.into_iter().flat_map(Registry::budgets));
        budgets.extend(remote.into_iter().flat_map(Remote::usage));
        let finalized = |image: &Image| image.features.get(Level::FEATURE).copied();
        let on_controller = self
            .controller
            .get()
            .and_then(|controller| controller.with_image(finalized));
        let on_broker = broker.and_then(|broker| finalized(&broker.image()));
        let stale_for = self.staleness().map(|stale| stale.age);
        NodeMetrics {
            stale_for,
            clients: role.map(|role| {
                ClientMetrics::read(
                    &role.clients,
                    role.clients_clock.now(),
                    &self.metrics_config,
                )
            }),
            finalized_level: on_controller.max(on_broker).unwrap_or(0),
            supported_level_max: self.supported_level_max.0,
            open_brokers: role
                .map(|role| ottla_broker::brokers_without_authorizer(&role.broker.image()).len()),
            budgets,
            tasks: self.supervisor.statuses(),
            events: self.has_broker.then(|| self.events.counts()),
            recent: self.recent.window(gateway.as_ref(), controller.as_ref()),
            named: role.map(|role| {
                NamedMetrics::local(
                    self.metrics_config.clone(),
                    &role.broker,
                    &role.monitor,
                    stale_for.is_some(),
                )
            }),
            health: broker.map(|broker| (broker.state(), broker.log_dirs())),
            probes: ProbeMetrics::read(broker, self.controller.get()),
            started_at_seconds: self.started_at_seconds,
            certificate_expiries: self.security.certificate_expiries(),
            registry: registry.map(Registry::metrics),
            remote: remote.map(RemoteMetrics::of),
            mirrors: MirrorMetrics::of(role.map(|role| &role.mirrors), broker),
            broker: broker.map(BrokerHandle::metrics_snapshot),
            groups: role.map(|role| role.groups.metrics()),
            shares: role.map(|role| role.shares.metrics()),
            transactions: role.map(|role| role.transactions.coordinator().metrics()),
            gateway,
            controller,
        }
    }

    fn cluster_metrics(&self) -> BoxFuture<'_, Result<NamedMetrics, ClusterMetricsError>> {
        Box::pin(async {
            if let Some(reason) = self.not_serving_reason() {
                return Err(ClusterMetricsError::NotServing { reason });
            }
            let role = self.broker_role.get();
            let role = role.ok_or(ClusterMetricsError::NotABroker)?;
            let broker = role.broker.clone();
            let monitor = role.monitor.clone();
            NamedMetrics::cluster(self.metrics_config.clone(), broker, monitor).await
        })
    }

    fn not_ready_reason(&self) -> Option<String> {
        let controller = || {
            let controller = self.controller.get()?;
            controller.not_ready_reason().map(str::to_owned)
        };
        self.not_serving_reason()
            .or_else(|| self.broker_degradation())
            .or_else(|| self.broker_backlog())
            .or_else(|| self.restore_obstacle())
            .or_else(controller)
    }

    fn not_serving_reason(&self) -> Option<String> {
        // A serving broker is in contact with the active controller, so it does not depend on the
        // controller role of the same node.
        if self.has_broker {
            let reason = self
                .broker_not_serving_reason()
                .or_else(|| self.missing_topics())?;
            let controller = self.controller.get();
            Some(
                match controller.and_then(ControllerHandle::not_ready_reason) {
                    Some(cause) => format!("{reason}; {cause}"),
                    None => reason,
                },
            )
        } else {
            self.controller_not_serving_reason()
        }
    }
}
