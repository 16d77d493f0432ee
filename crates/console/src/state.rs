//! The console's settings and the state that its requests share.

use std::{collections::HashMap, ops::Deref, sync::Arc, time::Duration};

use ottla_client::{Admin, ClientConfig, Identity};
use ottla_security::ListenerSecurity;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{error::PageError, node::Node};

/// The time limit of a call to the cluster, including retries.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of cached clients. Each has one connection to each broker that it has used.
const CLIENTS_MAX: usize = 32;
/// The interval at which cached clients are dropped, so that an unused console has no connections.
const CLIENT_LIFETIME: Duration = Duration::from_secs(300);
/// Maximum number of blocking requests, and separately of downloads. This bounds their memory, and
/// leaves threads for logins and metrics.
const WORKERS_MAX: usize = 4;

/// The settings and dependencies of a console.
pub struct ConsoleConfig {
    /// `node.id`.
    pub node_id: i32,
    /// The local node.
    pub node: Arc<dyn Node>,
    /// Connects to the cluster with the node's authority. Without it, [`Node::image`] must fail.
    pub client: Option<ClientConfig>,
    /// The TLS and SASL settings of the HTTP port.
    pub listener: Arc<ListenerSecurity>,
    /// Whether the HTTP port is bound to a loopback address.
    pub is_loopback: bool,
    /// `ottla.console.anonymous.full.access`.
    pub anonymous_full_access: bool,
    /// Host names that anonymous requests may use besides `localhost` and IP addresses, or `*`.
    pub allowed_hosts: Vec<String>,
    /// Tracks the console's background work.
    pub tasks: TaskTracker,
    /// Stops the background work.
    pub shutdown: CancellationToken,
}

/// The router's state; cheap to clone.
#[derive(Clone)]
pub(crate) struct Console {
    config: Arc<ConsoleConfig>,
    admins: Arc<Mutex<HashMap<Identity, Admin>>>,
    workers: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

impl Console {
    pub(crate) fn new(config: ConsoleConfig) -> Console {
        let console = Console {
            config: Arc::new(config),
            admins: Arc::default(),
            workers: Arc::new(Semaphore::new(WORKERS_MAX)),
            downloads: Arc::new(Semaphore::new(WORKERS_MAX)),
        };
        let admins = Arc::clone(&console.admins);
        console.tasks.spawn(
            console
                .shutdown
                .clone()
                .run_until_cancelled_owned(async move {
                    loop {
                        tokio::time::sleep(CLIENT_LIFETIME).await;
                        admins.lock().clear();
                    }
                }),
        );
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

    pub(crate) fn admin(&self, identity: Identity) -> Admin {
        let mut admins = self.admins.lock();
        if admins.len() >= CLIENTS_MAX && !admins.contains_key(&identity) {
            admins.extract_if(|_, _| true).next();
        }
        let admin = admins.entry(identity).or_insert_with_key(|identity| {
            let admin = Admin::new(self.client_config(identity.clone()));
            admin
                .expect("the local broker is a bootstrap server")
                .timeout(CALL_TIMEOUT)
        });
        admin.clone()
    }

    /// Runs CPU-bound work on a blocking thread. Once started, it outlives a closed connection.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, PageError> + Send + 'static,
    ) -> Result<T, PageError> {
        let permit = Arc::clone(&self.workers).acquire_owned().await;
        let working = self.tasks.spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        working.await.map_err(PageError::unavailable)?
    }

    /// Waits for a future on a blocking thread. Fails when the node stops.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, PageError> {
        let output = Handle::current().block_on(self.shutdown.run_until_cancelled(future));
        output.ok_or_else(|| PageError::unavailable("This node is shutting down."))
    }

    pub(crate) fn admit_download(&self) -> Result<OwnedSemaphorePermit, PageError> {
        let permit = Arc::clone(&self.downloads).try_acquire_owned();
        permit.map_err(|_| PageError::unavailable("Too many downloads are running on this node."))
    }

    /// Returns the name of the session cookie. Browsers share cookies between the ports of a host.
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
