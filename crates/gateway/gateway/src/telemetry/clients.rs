//! The table of a broker's client connections.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_budget::Budget;
use ottla_ledger::Usage;
use ottla_monitor::Activity;
use ottla_types::MonotonicMs;

use crate::{
    abandoned::ConnectionOrder,
    telemetry::{
        identity::Identity,
        instance::{Instance, Push, TelemetryError},
        series::Sample,
        subscriptions::{Configs, Offer, Subscriptions},
    },
};

/// Maximum memory of all pushed metrics. A Java client that pushes all its metrics takes about 60
/// KiB.
const METRIC_BYTES_MAX: usize = 32 << 20;
const SOFTWARE_CHARACTERS_MAX: usize = 64;

/// A risky client setting that the broker can observe in requests. Each can lose or duplicate
/// records, or waste broker resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    Acks0,
    Acks1,
    NoIdempotence,
    /// Fetches that do not wait for records.
    BusyPolling,
    /// Successive transactions share a producer epoch, so a delayed write can end up in the next
    /// transaction (KIP-890).
    TransactionVersion1,
}

impl Risk {
    pub const ALL: [Risk; 5] = [
        Risk::Acks0,
        Risk::Acks1,
        Risk::NoIdempotence,
        Risk::BusyPolling,
        Risk::TransactionVersion1,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Risk::Acks0 => "acks=0",
            Risk::Acks1 => "acks=1",
            Risk::NoIdempotence => "no idempotence",
            Risk::BusyPolling => "busy polling",
            Risk::TransactionVersion1 => "transaction version 1",
        }
    }
}

/// What the broker has learned about a client from the requests of one connection.
#[derive(Debug, Default)]
pub struct Client {
    /// The source port.
    pub port: u16,
    /// `None` for a client inside a node.
    pub(crate) order: Option<ConnectionOrder>,
    /// Created by the first request that has something to record.
    pub(crate) activity: OnceLock<Activity>,
    id: OnceLock<String>,
    software: OnceLock<[String; 2]>,
    risks: AtomicU8,
    instance: Mutex<Option<Box<Instance>>>,
}

impl Client {
    pub fn new(port: u16) -> Client {
        Client {
            port,
            order: Some(ConnectionOrder::next()),
            ..Client::default()
        }
    }

    /// Returns the first `client_id` that was passed to this method. The connection is listed under
    /// that id.
    pub fn first_id(&self, client_id: &str) -> &str {
        self.id.get_or_init(|| client_id.to_owned())
    }

    /// Records the name and version from the first ApiVersions request (KIP-511).
    pub fn set_software(&self, name: &str, version: &str) {
        let shorten = |text: &str| text.chars().take(SOFTWARE_CHARACTERS_MAX).collect();
        self.software.get_or_init(|| [name, version].map(shorten));
    }

    /// Returns the client's software name and version. Both are `unknown` if the client sent none,
    /// as in Kafka.
    pub fn software(&self) -> [&str; 2] {
        self.software
            .get()
            .map_or(["unknown"; 2], |[name, version]| [name, version])
    }

    /// Handles GetTelemetrySubscriptions.
    ///
    /// # Errors
    /// Fails if the instance has already subscribed or pushed within its push interval.
    pub fn subscribe(&self, now: MonotonicMs, offer: &Offer) -> Result<(), TelemetryError> {
        Instance::of(&mut self.instance.lock(), offer).subscribe(now)
    }

    /// Records that the client uses a risky setting. Cheap to call per request: only the first call
    /// for a risk writes to memory.
    #[inline]
    pub fn note(&self, risk: Risk) {
        if !self.has(risk) {
            self.risks.fetch_or(1 << risk as u8, Relaxed);
        }
    }

    #[inline]
    pub fn has(&self, risk: Risk) -> bool {
        self.risks.load(Relaxed) & (1 << risk as u8) != 0
    }
}

/// An entry in the table of client connections.
#[derive(Debug)]
pub struct Connected {
    pub identity: Identity,
    pub since: MonotonicMs,
    pub client: Arc<Client>,
}

impl Connected {
    /// Returns the client's instance id and the time of its last push, if that is recent.
    pub fn last_push(&self, now: MonotonicMs) -> Option<(Uuid, MonotonicMs)> {
        let instance = self.client.instance.lock();
        let instance = instance.as_ref()?;
        Some((instance.id, instance.recent_push(now)?))
    }

    pub fn samples(&self) -> Vec<Sample> {
        let instance = self.client.instance.lock();
        instance
            .as_ref()
            .map_or_else(Vec::new, |instance| instance.series.samples())
    }
}

/// A guard that keeps a connection in the table of clients until it is dropped.
pub struct Listing(Arc<Clients>, u64);

impl Drop for Listing {
    fn drop(&mut self) {
        let _freed_after_unlock = self.0.table.lock().remove(&self.1);
    }
}

/// A broker's open client connections, with the metrics subscriptions (KIP-714) and the memory
/// budget for the metrics that clients push.
pub struct Clients {
    table: Mutex<BTreeMap<u64, Arc<Connected>>>,
    next_key: AtomicU64,
    subscriptions: Subscriptions,
    metric_bytes: Budget,
    dropped: AtomicU64,
}

impl Default for Clients {
    fn default() -> Clients {
        Clients {
            table: Mutex::default(),
            next_key: AtomicU64::new(0),
            subscriptions: Subscriptions::default(),
            metric_bytes: Budget::new("client_metric_bytes", METRIC_BYTES_MAX),
            dropped: AtomicU64::new(0),
        }
    }
}

impl Clients {
    pub fn list(self: &Arc<Self>, connected: Connected) -> Listing {
        let key = self.next_key.fetch_add(1, Relaxed);
        self.table.lock().insert(key, Arc::new(connected));
        Listing(Arc::clone(self), key)
    }

    /// Returns the connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Connected>> {
        self.table.lock().values().cloned().collect()
    }

    /// Returns each client instance that pushes metrics to this broker: its instance id, and the
    /// connection of its latest push.
    pub fn pushing(&self, now: MonotonicMs) -> Vec<(Uuid, Arc<Connected>)> {
        let all = self.all().into_iter();
        let mut pushes = Vec::from_iter(
            all.filter_map(|connected| Some((connected.last_push(now)?, connected))),
        );
        pushes.sort_by_key(|((_, at), _)| *at);
        // The principal is part of the key, so that another user cannot hide a client by pushing
        // under its instance id.
        let keyed = pushes
            .into_iter()
            .map(|((id, _), connected)| ((id, connected.identity.principal.clone()), connected));
        BTreeMap::from_iter(keyed)
            .into_iter()
            .map(|((id, _), connected)| (id, connected))
            .collect()
    }

    /// Returns the metrics and the push interval that `subscriptions` request from a client
    /// instance.
    pub fn offer<'a>(
        &self,
        subscriptions: impl Iterator<Item = &'a Arc<Configs>>,
        instance_id: Uuid,
        identity: &Identity,
        client: &Client,
    ) -> Offer {
        self.subscriptions
            .offer(subscriptions, instance_id, identity, client.software())
    }

    /// Handles PushTelemetry. Series beyond the limits are dropped and counted.
    ///
    /// # Errors
    /// See [`TelemetryError`].
    pub fn push(
        &self,
        now: MonotonicMs,
        identity: &Identity,
        client: &Client,
        offer: &Offer,
        push: &Push<'_>,
    ) -> Result<(), TelemetryError> {
        let mut slot = client.instance.lock();
        let instance = Instance::of(&mut slot, offer);
        let payload = instance.admit(now, push)?;
        let dropped = instance
            .series
            .update(&payload, offer, identity, &self.metric_bytes);
        self.dropped
            .fetch_add(dropped.ok_or(TelemetryError::Malformed)?, Relaxed);
        Ok(())
    }

    /// Returns the number of pushed values that were dropped because they exceeded a limit.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    pub fn usage(&self) -> Usage {
        self.metric_bytes.usage()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use ottla_ledger::Tenant;
    use prost::encoding::bytes::encode;

    use super::*;

    fn field(number: u32, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(number, &body.to_vec(), &mut out);
        out
    }

    #[test]
    fn pushed_metrics_leave_memory_for_another_tenant() {
        let clients = Clients {
            metric_bytes: Budget::new("client_metric_bytes", 4096),
            ..Clients::default()
        };
        let gauge = [field(1, b"lag"), field(5, &field(1, &[]))].concat();
        let push = Push {
            subscription_id: 0,
            is_terminating: false,
            compression: 0,
            payload: &field(1, &field(2, &field(2, &gauge))),
            bytes_max: 1000,
        };
        let offer = Offer {
            instance_id: Uuid::max(),
            subscription_id: 0,
            metrics: ["*".to_owned()].into(),
            interval_ms: 100,
        };
        let connect = |principal: &str| {
            let client = Client::default();
            let address = SocketAddr::from(([10, 0, 0, 1], 1));
            let identity = Identity {
                principal: principal.to_owned(),
                tenant: Tenant::of(principal, address.ip()),
                address,
                client_id: String::new(),
            };
            clients
                .push(MonotonicMs::default(), &identity, &client, &offer, &push)
                .unwrap();
            client
        };
        let flood = Vec::from_iter((0..100).map(|_| connect("User:flood")));
        let dropped = clients.dropped();
        assert!((70..100).contains(&dropped), "{dropped}");
        connect("User:other");
        assert_eq!(clients.dropped(), dropped);
        drop(flood);
        assert_eq!(clients.usage().used, 0);
    }
}
