//! The node state that the admin handlers need in addition to the request context.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

use ottla_broker::Connectors;
use ottla_gateway::RequestContext;
use ottla_mirror::Mirrors;
use ottla_monitor::Monitor;
use ottla_remote::Remote;
use ottla_rpc::login_check::ReportCache;
use ottla_types::{ScramMechanism, ScramUser};

use crate::loggers::Loggers;

/// A broker's administrative APIs. Pass it to `Gateway::start`.
pub struct Admin {
    pub loggers: Arc<dyn Loggers>,
    /// SCRAM users that are stored in the metadata before the listeners open.
    pub initial_users: BTreeMap<String, ScramUser>,
    /// The SCRAM users and mechanisms with which this node logs in to other nodes.
    pub own_credentials: Vec<(String, ScramMechanism)>,
    pub events: ottla_events::Events,
    /// Access to tiered storage and backups. `None` if no bucket is configured.
    pub remote: Option<Remote>,
    pub mirrors: Option<Mirrors>,
    /// `None` on a controller.
    pub monitor: Option<Monitor>,
    /// How the broker connects to other nodes.
    pub connectors: Connectors,
    pub(crate) auto_creating: Mutex<BTreeSet<String>>,
    pub(crate) login_report: ReportCache,
}

impl Admin {
    pub fn new(loggers: Arc<dyn Loggers>) -> Admin {
        Admin {
            loggers,
            initial_users: BTreeMap::new(),
            own_credentials: Vec::new(),
            events: ottla_events::Events::default(),
            remote: None,
            mirrors: None,
            monitor: None,
            connectors: Connectors::default(),
            auto_creating: Mutex::default(),
            login_report: ReportCache::default(),
        }
    }

    pub(crate) fn of(cx: &RequestContext) -> &Admin {
        let admin = cx.admin().downcast_ref();
        admin.expect("only an Admin gives these handlers to a gateway")
    }
}
