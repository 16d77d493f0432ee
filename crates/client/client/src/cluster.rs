//! The client's connection pool and cached cluster metadata.
//!
//! # Invariants
//! * There is one connection per address and [`ConnectionKind`], so requests on it stay in order.
//! * One task at a time refreshes the metadata, at most once per retry backoff. The first look-up of
//!   a topic waits for neither.

mod call;
mod refresh;

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use ottla_types::{Backoff, BrokerId};

use crate::{
    config::ClientConfig,
    connection::Connection,
    error::RequestError,
    metadata::{Metadata, Node, TopicPartition},
};

pub use refresh::TopicError;
pub(crate) use refresh::Wanted;

/// A class of requests with its own connection to each broker. Brokers respond in order, so a long
/// fetch or JoinGroup would otherwise delay urgent requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ConnectionKind {
    /// Produce and Fetch requests.
    Data,
    /// Short requests: metadata, offsets, heartbeats and administration.
    Control,
    /// Slow requests: JoinGroup and SyncGroup, which wait for other members, and health checks,
    /// which wait for the quorum.
    Group,
}

/// A handle to the connection pool and metadata cache; cheap to clone.
#[derive(Clone)]
pub(crate) struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    config: ClientConfig,
    metadata: watch::Sender<Arc<Metadata>>,
    wanted: Mutex<Wanted>,
    refreshing: tokio::sync::Mutex<refresh::Refreshing>,
    /// Number of finished metadata refresh attempts. A task uses it to detect that another task
    /// refreshed the metadata while it waited for the `refreshing` lock.
    refreshes: std::sync::atomic::AtomicU64,
    refresh_wanted: Notify,
    slots: Mutex<HashMap<(String, ConnectionKind), Arc<Slot>>>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

/// A pooled connection and its reconnect backoff.
struct Slot {
    state: tokio::sync::Mutex<SlotState>,
}

struct SlotState {
    connection: Option<Connection>,
    backoff: Backoff,
    not_before: Option<Instant>,
}

impl Cluster {
    pub(crate) fn new(config: ClientConfig) -> Cluster {
        let backoff = Backoff::new(config.retry_backoff, config.retry_backoff_max);
        let cluster = Cluster {
            inner: Arc::new(Inner {
                metadata: watch::Sender::new(Arc::default()),
                wanted: Mutex::default(),
                refreshing: tokio::sync::Mutex::new(refresh::Refreshing::new(backoff)),
                refreshes: std::sync::atomic::AtomicU64::new(0),
                refresh_wanted: Notify::new(),
                slots: Mutex::default(),
                tasks: TaskTracker::new(),
                shutdown: CancellationToken::new(),
                config,
            }),
        };
        let refresh_loop = refresh::refresh_loop(cluster.clone());
        let shutdown = cluster.inner.shutdown.clone();
        cluster.inner.tasks.spawn(async move {
            shutdown.run_until_cancelled(refresh_loop).await;
        });
        cluster
    }

    pub(crate) fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    pub(crate) fn tasks(&self) -> &TaskTracker {
        &self.inner.tasks
    }

    /// Returns the token that is cancelled when the client closes.
    pub(crate) fn shutdown(&self) -> &CancellationToken {
        &self.inner.shutdown
    }

    pub(crate) fn metadata(&self) -> Arc<Metadata> {
        self.inner.metadata.borrow().clone()
    }

    /// Subscribes to metadata changes.
    pub(crate) fn watch_metadata(&self) -> watch::Receiver<Arc<Metadata>> {
        self.inner.metadata.subscribe()
    }

    /// Closes all connections and waits for all background tasks.
    pub(crate) async fn close(&self) {
        self.end();
        self.inner.tasks.wait().await;
    }

    /// Closes all connections without waiting for the background tasks.
    pub(crate) fn end(&self) {
        self.inner.shutdown.cancel();
        self.inner.tasks.close();
    }

    /// Applies a leader hint from an error response (KIP-951). Returns whether the metadata
    /// changed.
    pub(crate) fn learn_leader(
        &self,
        partition: &TopicPartition,
        leader: BrokerId,
        leader_epoch: i32,
        endpoint: Option<Node>,
    ) -> bool {
        self.inner.metadata.send_if_modified(|metadata| {
            match metadata.with_leader(partition, leader, leader_epoch, endpoint) {
                Some(updated) => {
                    *metadata = Arc::new(updated);
                    true
                }
                None => false,
            }
        })
    }

    /// Adds a broker's address to the metadata, unless the broker is already known.
    pub(crate) fn learn_node(&self, node: Node) {
        self.inner.metadata.send_if_modified(|metadata| {
            if metadata.brokers.contains_key(&node.id) {
                return false;
            }
            let mut updated = Metadata::clone(metadata);
            updated.brokers.insert(node.id, node);
            *metadata = Arc::new(updated);
            true
        });
    }

    /// Returns the connection to a broker, opening it if necessary.
    pub(crate) async fn connect(
        &self,
        broker: BrokerId,
        kind: ConnectionKind,
        deadline: Instant,
    ) -> Result<Connection, RequestError> {
        let address = self.metadata().brokers.get(&broker).map(Node::address);
        let address = address.ok_or(RequestError::UnknownBroker(broker))?;
        self.connect_to(&address, kind, deadline).await
    }

    /// Closes the connection to an unresponsive broker. Takes an address, because a fenced broker
    /// is no longer in the metadata.
    pub(crate) fn disconnect(&self, address: &str, kind: ConnectionKind, reason: &str) {
        let slot = self.slot(address, kind);
        // If the lock is held, another task is still connecting and there is nothing to close.
        if let Ok(state) = slot.state.try_lock()
            && let Some(connection) = &state.connection
        {
            connection.close(reason);
        }
    }

    pub(crate) async fn connect_to(
        &self,
        address: &str,
        kind: ConnectionKind,
        deadline: Instant,
    ) -> Result<Connection, RequestError> {
        if self.inner.shutdown.is_cancelled() {
            return Err(RequestError::Closed);
        }
        let slot = self.slot(address, kind);
        let mut state = timeout_at(deadline, slot.state.lock())
            .await
            .map_err(|_| RequestError::NotSentInTime)?;
        if let Some(connection) = &state.connection
            && connection.is_open()
        {
            return Ok(connection.clone());
        }
        if let Some(not_before) = state.not_before {
            sleep_until(not_before.min(deadline)).await;
            if not_before > deadline {
                return Err(RequestError::NotSentInTime);
            }
        }
        let tasks = &self.inner.tasks;
        let shutdown = &self.inner.shutdown;
        match Connection::open(address, self.config(), deadline, tasks, shutdown).await {
            Ok(connection) => {
                state.backoff.reset();
                // Back off after a success too, in case the broker closes each connection
                // immediately.
                state.not_before = Some(Instant::now() + self.inner.config.retry_backoff);
                state.connection = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                state.connection = None;
                state.not_before =
                    Some(Instant::now() + state.backoff.next_jittered(rand::random()));
                Err(error)
            }
        }
    }

    fn slot(&self, address: &str, kind: ConnectionKind) -> Arc<Slot> {
        let mut slots = self.inner.slots.lock();
        let slot = slots.entry((address.to_owned(), kind)).or_insert_with(|| {
            let config = &self.inner.config;
            Arc::new(Slot {
                state: tokio::sync::Mutex::new(SlotState {
                    connection: None,
                    backoff: Backoff::new(config.retry_backoff, config.retry_backoff_max),
                    not_before: None,
                }),
            })
        });
        Arc::clone(slot)
    }

    /// Returns whether the last connection attempt to this address failed.
    fn is_failing(&self, address: &str, kind: ConnectionKind) -> bool {
        let slots = self.inner.slots.lock();
        let slot = slots.get(&(address.to_owned(), kind));
        slot.and_then(|slot| {
            slot.state
                .try_lock()
                .ok()
                .map(|state| state.backoff.failures() > 0)
        })
        .unwrap_or(false)
    }
}
