//! The console's settings and the state that its requests share.

use std::{ops::Deref, sync::Arc, time::Duration};

use ottla_budget::{Budget, Lease};
use ottla_client::{Admin, ClientConfig, Identity};
use ottla_ledger::{Ledger, Tenant, Usage};
use ottla_security::ListenerSecurity;
use ottla_tasks::{Task, TaskGroup};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::{error::PageError, node::Node};

/// The time limit of a call to the cluster, including retries.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of cached Kafka clients. Each client has one connection to each broker that it
/// has used.
const CLIENTS_MAX: usize = 32;
/// The interval at which cached clients are dropped, so that an unused console has no connections.
const CLIENT_LIFETIME: Duration = Duration::from_secs(300);
/// Maximum number of concurrent requests on blocking threads. Downloads have a separate limit of
/// the same size. This bounds their memory, and leaves threads for logins and metrics.
const WORKERS_MAX: usize = 4;

/// What the node gives the console at startup: access to the cluster, the security settings of the
/// HTTP port, and the means to shut down.
pub struct ConsoleConfig {
    /// `node.id`.
    pub node_id: i32,
    pub node: Arc<dyn Node>,
    /// The client settings with which the console connects to the cluster as the node. If this is
    /// `None`, [`Node::image`] must fail.
    pub client: Option<ClientConfig>,
    /// The TLS and SASL settings of the HTTP port.
    pub listener: Arc<ListenerSecurity>,
    /// Whether the HTTP port is bound to a loopback address.
    pub is_loopback: bool,
    /// `ottla.console.anonymous.full.access`.
    pub anonymous_full_access: bool,
    pub tasks: TaskGroup,
}

/// The router's state; cheap to clone.
#[derive(Clone)]
pub(crate) struct Console {
    config: Arc<ConsoleConfig>,
    admins: Arc<Mutex<Admins>>,
    pub(crate) workers: Budget,
    downloads: Budget,
}

/// The cached clients, oldest first.
#[derive(Default)]
struct Admins {
    cached: Vec<(Tenant, Identity, Admin)>,
    evictions: u64,
}

impl Admins {
    fn usage(&self) -> Usage {
        Usage {
            refusals: self.evictions,
            ..self.ledger().usage()
        }
    }

    fn ledger(&self) -> Ledger {
        let owners = self.cached.iter().map(|(tenant, ..)| tenant);
        Ledger::counting("console_clients", CLIENTS_MAX, owners)
    }

    /// Returns the cached client for `identity`, or creates one with `new`. If the cache is full,
    /// evicts the oldest client of the tenant that has the most clients.
    fn get(&mut self, tenant: Tenant, identity: &Identity, new: impl FnOnce() -> Admin) -> Admin {
        if let Some((.., admin)) = self.cached.iter().find(|(_, known, _)| known == identity) {
            return admin.clone();
        }
        if self.cached.len() >= CLIENTS_MAX {
            let ledger = self.ledger();
            let largest = ledger.largest().map(|(tenant, _)| tenant);
            let oldest = self
                .cached
                .iter()
                .position(|(owner, ..)| Some(owner) == largest);
            self.cached.remove(oldest.unwrap_or_default());
            self.evictions += 1;
        }
        let admin = new();
        self.cached.push((tenant, identity.clone(), admin.clone()));
        admin
    }
}

impl Console {
    pub(crate) fn new(config: ConsoleConfig) -> Console {
        let console = Console {
            config: Arc::new(config),
            admins: Arc::default(),
            workers: Budget::new("console_searches", WORKERS_MAX),
            downloads: Budget::new("console_downloads", WORKERS_MAX),
        };
        let admins = Arc::clone(&console.admins);
        console
            .tasks
            .spawn(Task::restarted("console_clients", move || {
                let admins = Arc::clone(&admins);
                async move {
                    loop {
                        tokio::time::sleep(CLIENT_LIFETIME).await;
                        admins.lock().cached.clear();
                    }
                }
            }));
        console
    }

    /// Returns the settings of a client that acts as `identity`.
    pub(crate) fn client_config(&self, identity: Identity) -> ClientConfig {
        ClientConfig {
            client_id: "ottla-console".to_owned(),
            acting_as: Some(identity),
            ..self
                .client
                .clone()
                .expect("pages are served only on a node with a broker")
        }
    }

    pub(crate) fn admin(&self, tenant: Tenant, identity: Identity) -> Admin {
        self.admins.lock().get(tenant, &identity.clone(), || {
            Admin::new(self.client_config(identity))
                .expect("the local broker is a bootstrap server")
                .timeout(CALL_TIMEOUT)
        })
    }

    /// Returns a function that reports the usage of the console's limited resources. The function
    /// does not keep the node alive.
    pub(crate) fn usage(&self) -> impl Fn() -> Vec<Usage> + use<> {
        let budgets = [self.workers.clone(), self.downloads.clone()];
        let admins = Arc::downgrade(&self.admins);
        move || {
            let clients = admins.upgrade().map(|admins| admins.lock().usage());
            budgets.iter().map(Budget::usage).chain(clients).collect()
        }
    }

    /// Waits for a future on a blocking thread. Fails when the node stops.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, PageError> {
        let output = Handle::current().block_on(self.tasks.token().run_until_cancelled(future));
        output.ok_or_else(|| PageError::unavailable("This node is shutting down."))
    }

    pub(crate) fn admit_download(&self, tenant: &Tenant) -> Result<Lease, PageError> {
        let lease = self.downloads.try_acquire(tenant, 1);
        lease.map_err(|_| PageError::unavailable("Too many downloads are running on this node."))
    }

    /// Returns the name of the session cookie. It includes the node id, because browsers share
    /// cookies between all ports of a host.
    pub(crate) fn cookie_name(&self) -> String {
        format!("ottla-session-{}", self.node_id)
    }
}

impl Deref for Console {
    type Target = ConsoleConfig;

    fn deref(&self) -> &ConsoleConfig {
        &self.config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_user_with_many_addresses_evicts_only_its_own_cached_clients() {
        let mut admins = Admins::default();
        for (name, host) in [("alice", 0)]
            .into_iter()
            .chain((0..100).map(|host| ("bob", host)))
        {
            let identity = Identity::User {
                name: name.to_owned(),
                address: [10, 0, 0, host].into(),
            };
            let new = || Admin::new(ClientConfig::new(["127.0.0.1:1"])).unwrap();
            admins.get(Tenant::named(name), &identity, new);
        }
        let held = ["alice", "bob"].map(|name| admins.ledger().held(&Tenant::named(name)));
        assert_eq!(held, [1, CLIENTS_MAX - 1]);
        assert_eq!(admins.usage().refusals, 101 - CLIENTS_MAX as u64);
    }
}
