//! The readiness and metrics of a node, for the HTTP endpoints.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use futures::future::BoxFuture;
use parking_lot::Mutex;

use ottla_admin::{Admin, Loggers};
use ottla_broker::{BrokerHandle, BrokerState, Clock, Staleness};
use ottla_budget::Usage;
use ottla_config::{MetricsConfig, ServerConfig};
use ottla_controller::ControllerHandle;
use ottla_coordinator_runtime::{
    groups::GroupsHandle, share::ShareHandle, transactions::TransactionsHandle,
};
use ottla_events::Events;
use ottla_gateway::{GatewayMetrics, telemetry::Clients};
use ottla_metadata::{CatchUp, Image};
use ottla_mirror::Mirrors;
use ottla_monitor::Monitor;
use ottla_registry::Registry;
use ottla_remote::Remote;
use ottla_tasks::Supervisor;
use ottla_types::{Level, PartitionId};

use super::{backlog, staleness::QuorumContact};
use crate::{
    metrics::{ClientMetrics, MirrorMetrics, NamedMetrics, NodeMetrics, Recent, RemoteMetrics},
    routes::NodeStatus,
    security::{NodeSecurity, hides_names},
};

type ReadUsage = Box<dyn Fn() -> Vec<Usage> + Send>;

/// Handles used by the HTTP endpoints, set as each role starts.
pub(super) struct NodeState {
    has_broker: bool,
    /// Whether `/readyz`, which needs no login, must not reveal topic names.
    hides_names: bool,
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
    pub(super) monitor: Mutex<Option<Monitor>>,
    pub(super) controller: Mutex<Option<ControllerHandle>>,
    pub(super) broker: Mutex<Option<BrokerHandle>>,
    pub(super) groups: Mutex<Option<GroupsHandle>>,
    pub(super) transactions: Mutex<Option<TransactionsHandle>>,
    pub(super) shares: Mutex<Option<ShareHandle>>,
    pub(super) registry: Mutex<Option<Registry>>,
    pub(super) remote: Mutex<Option<Remote>>,
    pub(super) mirrors: Mutex<Option<Mirrors>>,
    pub(super) clients: Mutex<Option<(Arc<Clients>, Clock)>>,
    pub(super) gateway: Mutex<Option<Arc<GatewayMetrics>>>,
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
            monitor: Mutex::new(None),
            controller: Mutex::new(None),
            broker: Mutex::new(None),
            groups: Mutex::new(None),
            transactions: Mutex::new(None),
            shares: Mutex::new(None),
            registry: Mutex::new(None),
            remote: Mutex::new(None),
            mirrors: Mutex::new(None),
            clients: Mutex::new(None),
            gateway: Mutex::new(None),
        }
    }

    /// Returns the handlers of the administrative APIs, with the roles that have started.
    pub(super) fn admin(&self, loggers: Arc<dyn Loggers>) -> Admin {
        let mut admin = Admin::new(loggers);
        admin.events = self.events.clone();
        admin.remote = self.remote.lock().clone();
        admin.mirrors = self.mirrors.lock().clone();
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

    pub(super) fn staleness(&self) -> Option<Staleness> {
        let broker = self.broker.lock().clone();
        let controller = self.controller.lock().clone();
        self.contact.staleness(&(broker, controller))
    }

    fn monitored_broker(&self) -> Option<(BrokerHandle, Monitor)> {
        let broker = self.broker.lock().clone();
        broker.zip(self.monitor.lock().clone())
    }

    fn broker_not_serving_reason(&self) -> Option<String> {
        let Some(broker) = self.broker.lock().clone() else {
            return Some("broker is starting and looking for the controller quorum".to_owned());
        };
        let stale = self.staleness();
        if broker.is_ready() && stale.is_none() {
            let gateway = self.gateway.lock();
            let open = gateway.as_ref().is_some_and(|gateway| gateway.is_open());
            return (!open).then(|| "client listeners are not open yet".to_owned());
        }
        Some(match broker.state() {
            BrokerState::Starting => "broker is looking for the controller quorum".to_owned(),
            BrokerState::Recovering if stale.is_some_and(|stale| !stale.has_quorum) => {
                "broker is recovering and has no contact with the controller quorum".to_owned()
            }
            BrokerState::Recovering => {
                "broker is recovering its logs or still fenced by the controller".to_owned()
            }
            BrokerState::Running if broker.log_dirs().iter().all(|dir| dir.failed) => {
                "broker's log directory has failed".to_owned()
            }
            BrokerState::Running => match (stale, broker.image().broker(broker.broker_id())) {
                (Some(stale), _) => format!("broker's metadata is stale: {stale}"),
                (None, Some(own)) if !own.fenced => "broker's disk has stalled".to_owned(),
                (None, _) => "broker is fenced".to_owned(),
            },
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown => {
                "broker is shutting down".to_owned()
            }
        })
    }

    /// Describes the replicas that a serving broker has yet to catch up on (P-36).
    fn broker_backlog(&self) -> Option<String> {
        let broker = self.broker.lock().clone()?;
        let (image, broker_id) = (broker.image(), broker.broker_id());
        // An earlier image still shows the ISR memberships of the previous registration.
        let own = image.broker(broker_id);
        if !own.is_some_and(|own| !own.fenced && Some(own.epoch) == broker.broker_epoch()) {
            return Some("broker's metadata is behind its registration".to_owned());
        }
        let mut catch_up = self.catch_up.lock();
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

    fn controller_not_serving_reason(&self) -> Option<String> {
        let Some(controller) = self.controller.lock().clone() else {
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

impl NodeState {
    /// Returns the usage of the limits on groups, transactions and producers.
    fn state_usage(&self) -> Vec<Usage> {
        let broker = self.broker.lock().clone();
        let of_image = |broker: &BrokerHandle| {
            let image = broker.image();
            [image.group_config_ledger(), image.partition_ledger()].map(|ledger| ledger.usage())
        };
        let pairs = [
            self.groups.lock().as_ref().map(GroupsHandle::usage),
            (self.transactions.lock().as_ref()).map(|handle| handle.coordinator().usage()),
            broker.as_ref().map(BrokerHandle::log_usage),
            broker.as_ref().map(of_image),
        ];
        pairs.into_iter().flatten().flatten().collect()
    }
}

impl NodeStatus for NodeState {
    fn metrics(&self) -> NodeMetrics {
        let gateway = self.gateway.lock().as_deref().map(GatewayMetrics::snapshot);
        let controller = self
            .controller
            .lock()
            .as_ref()
            .map(ControllerHandle::metrics);
        let broker = self.broker.lock().clone();
        let mut budgets = self.port_budgets();
        budgets.extend(self.state_usage());
        budgets.extend(self.events.usage());
        budgets.extend(
            self.gateway
                .lock()
                .iter()
                .flat_map(|gateway| gateway.budgets()),
        );
        budgets.extend(self.registry.lock().iter().flat_map(Registry::budgets));
        let remote = self.remote.lock().clone();
        budgets.extend(remote.iter().flat_map(Remote::usage));
        let finalized = |image: &Image| image.features.get(Level::FEATURE).copied();
        let on_controller = self
            .controller
            .lock()
            .as_ref()
            .and_then(|controller| controller.with_image(finalized));
        let on_broker = broker
            .as_ref()
            .and_then(|broker| finalized(&broker.image()));
        let stale_for = self.staleness().map(|stale| stale.age);
        NodeMetrics {
            stale_for,
            clients: (self.clients.lock().clone()).map(|(clients, clock)| {
                ClientMetrics::read(&clients, clock.now(), &self.metrics_config)
            }),
            finalized_level: on_controller.max(on_broker).unwrap_or(0),
            supported_level_max: self.supported_level_max.0,
            budgets,
            tasks: self.supervisor.statuses(),
            events: self.has_broker.then(|| self.events.counts()),
            recent: self.recent.window(gateway.as_ref(), controller.as_ref()),
            named: self.monitored_broker().map(|(broker, monitor)| {
                NamedMetrics::local(
                    self.metrics_config.clone(),
                    &broker,
                    &monitor,
                    stale_for.is_some(),
                )
            }),
            health: broker
                .as_ref()
                .map(|broker| (broker.state(), broker.log_dirs())),
            started_at_seconds: self.started_at_seconds,
            certificate_expiries: self.security.certificate_expiries(),
            registry: self.registry.lock().as_ref().map(Registry::metrics),
            remote: remote.as_ref().map(RemoteMetrics::of),
            mirrors: MirrorMetrics::of(self.mirrors.lock().as_ref(), broker.as_ref()),
            broker: broker.as_ref().map(BrokerHandle::metrics_snapshot),
            groups: self.groups.lock().as_ref().map(GroupsHandle::metrics),
            shares: self.shares.lock().as_ref().map(ShareHandle::metrics),
            transactions: self
                .transactions
                .lock()
                .as_ref()
                .map(|handle| handle.coordinator().metrics()),
            gateway,
            controller,
        }
    }

    fn cluster_metrics(&self) -> BoxFuture<'_, Result<NamedMetrics, String>> {
        Box::pin(async {
            if let Some(reason) = self.not_serving_reason() {
                return Err(reason);
            }
            let (broker, monitor) = self.monitored_broker().ok_or("this node is not a broker")?;
            NamedMetrics::cluster(self.metrics_config.clone(), broker, monitor).await
        })
    }

    fn not_ready_reason(&self) -> Option<String> {
        let controller = || {
            let controller = self.controller.lock().clone()?;
            controller.not_ready_reason().map(str::to_owned)
        };
        self.not_serving_reason()
            .or_else(|| self.broker_backlog())
            .or_else(controller)
    }

    fn not_serving_reason(&self) -> Option<String> {
        // A serving broker is in contact with the active controller, so it does not depend on the
        // controller role of the same node.
        if self.has_broker {
            let reason = self.broker_not_serving_reason()?;
            let controller = self.controller.lock().clone();
            Some(
                match controller
                    .as_ref()
                    .and_then(ControllerHandle::not_ready_reason)
                {
                    Some(cause) => format!("{reason}; {cause}"),
                    None => reason,
                },
            )
        } else {
            self.controller_not_serving_reason()
        }
    }
}
