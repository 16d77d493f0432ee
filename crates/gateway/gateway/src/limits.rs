//! Connection limits: total count, count per listener and per IP address, and creation rate
//! (guarantee `bounded-resources`).
//!
//! A tenant may use all connections that no other tenant needs. At a limit, a connection of the
//! tenant with the most connections is closed (guarantee `tenant-fairness`). Unfinished logins have
//! a separate limit, so an unauthenticated client never displaces one that has logged in.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use ottla_access::{Burst, RateMeter};
use ottla_config::{ConnectionLimits, ListenerLimits};
use ottla_ledger::{Ledger, Tenant, Usage};

/// Maximum number of unfinished logins. Each holds at most a few SASL messages.
const LOGINS_MAX: usize = 1024;
/// How long an unfinished login is protected from eviction by newer logins from the same address.
const LOGIN_GRACE: Duration = Duration::from_secs(3);
/// The minimum time between two warnings about one limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of file descriptors reserved for other nodes, HTTP and the controller's store. At
/// most an eighth of all descriptors is reserved.
const RESERVED_MAX: usize = 1024;
/// Kafka's default of `max.connections`. Here it means as many as the open file limit allows.
const UNSET: usize = i32::MAX as usize;

pub(crate) struct Connections {
    default_max: usize,
    logins_max: usize,
    open: Mutex<Open>,
}

struct Open {
    next_id: u64,
    by_address: HashMap<IpAddr, usize>,
    logins: Pool,
    clients: Pool,
    by_listener: HashMap<String, Pool>,
    address_warning: Warning,
}

/// The connections that count against one limit, by tenant and age.
struct Pool {
    ledger: Ledger,
    members: BTreeMap<(Tenant, u64), (CancellationToken, Instant)>,
    warning: Warning,
}

/// Rate-limits the warning that a limit closes connections. Holds the time of the last warning.
#[derive(Default)]
struct Warning(Option<Instant>);

impl Warning {
    fn log(&mut self, setting: &str, limit: usize, address: IpAddr) {
        if self.0.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            self.0 = Some(Instant::now());
            tracing::warn!(setting, limit, %address, "closing connections at a limit");
        }
    }
}

/// A guard that counts one connection against the connection limits until it is dropped.
pub(crate) struct ConnectionSlot {
    connections: Arc<Connections>,
    address: IpAddr,
    listener: String,
    key: (Tenant, u64),
    /// The `max.connections` of the broker and of the listener when the connection was accepted.
    limits: (usize, usize),
    is_logged_in: bool,
    /// Cancelled when the connection must be closed.
    pub(crate) evicted: CancellationToken,
}

impl Connections {
    /// Derives the connection limits from `descriptors`, the limit on open files. Half of the
    /// descriptors are left to the logs.
    pub(crate) fn within(descriptors: usize) -> Connections {
        let sockets = descriptors / 2 - (descriptors / 8).min(RESERVED_MAX);
        let logins_max = (sockets / 4).clamp(1, LOGINS_MAX);
        let default_max = sockets.saturating_sub(logins_max);
        tracing::info!(
            open_files = descriptors,
            connections = default_max,
            unfinished_logins = logins_max,
            "the limit on open files (ulimit -n) sets the default of max.connections"
        );
        Connections::new(default_max, logins_max)
    }

    pub(crate) fn new(default_max: usize, logins_max: usize) -> Connections {
        Connections {
            default_max,
            logins_max,
            open: Mutex::new(Open {
                next_id: 0,
                by_address: HashMap::new(),
                logins: Pool::new("logins", logins_max),
                clients: Pool::new("connections", default_max),
                by_listener: HashMap::new(),
                address_warning: Warning::default(),
            }),
        }
    }

    /// Registers a new connection, or returns `None` if a connection limit is reached.
    pub(crate) fn try_register(
        self: &Arc<Self>,
        address: IpAddr,
        listener: &str,
        listener_limits: ListenerLimits,
        limits: &ConnectionLimits,
        needs_login: bool,
    ) -> Option<ConnectionSlot> {
        // An IPv4 client of a dual-stack listener is counted under its IPv4 address.
        let address = address.to_canonical();
        let address_limit = limits.max_connections_per_ip_overrides.get(&address);
        let address_limit = *address_limit.unwrap_or(&limits.max_connections_per_ip);
        let total_limit = match limits.max_connections {
            UNSET.. => self.default_max,
            configured => configured,
        };
        let mut open = self.open.lock();
        let count = open.by_address.get(&address).copied().unwrap_or(0);
        if count >= address_limit {
            open.address_warning
                .log("max.connections.per.ip", address_limit, address);
            return None;
        }
        open.by_address.insert(address, count + 1);
        open.next_id += 1;
        let mut slot = ConnectionSlot {
            connections: Arc::clone(self),
            address,
            listener: listener.to_owned(),
            key: (Tenant::address(address), open.next_id),
            limits: (total_limit, listener_limits.max_connections),
            is_logged_in: false,
            evicted: CancellationToken::new(),
        };
        if needs_login {
            let is_admitted = open.logins.admit_login(&slot, self.logins_max);
            drop(open);
            return is_admitted.then_some(slot);
        }
        drop(open);
        slot.log_in(&Tenant::address(address)).then_some(slot)
    }

    pub(crate) fn usage(&self) -> [Usage; 2] {
        let open = self.open.lock();
        [open.clients.ledger.usage(), open.logins.ledger.usage()]
    }
}

enum Age {
    Oldest,
    Newest,
}

impl Pool {
    fn new(resource: &'static str, capacity: usize) -> Pool {
        Pool {
            ledger: Ledger::new(resource, capacity),
            members: BTreeMap::new(),
            warning: Warning::default(),
        }
    }

    /// Adds a connection, or returns `false`. At the limit, it evicts the newest connection of the
    /// tenant with the most connections, if that makes the tenants' shares more even.
    fn admit(&mut self, slot: &ConnectionSlot, limit: usize, setting: &str) -> bool {
        self.ledger.set_capacity(limit);
        if self.members.len() >= limit {
            self.warning.log(setting, limit, slot.address);
            let wanted = self.ledger.refuse(&slot.key.0, 1).held + 1;
            if self.ledger.largest().is_none_or(|(_, held)| held <= wanted) {
                return false;
            }
            self.evict(Age::Newest);
        }
        self.insert(slot);
        true
    }

    /// Adds an unfinished login, or returns `false`. At the limit, it evicts the oldest login of
    /// the address with the most logins, if that makes the shares more even or the new login's
    /// address has none. Otherwise it may evict only a login from the same address that is older
    /// than [`LOGIN_GRACE`]. Without that grace, a burst would evict each login just before it
    /// finishes.
    fn admit_login(&mut self, slot: &ConnectionSlot, limit: usize) -> bool {
        if self.members.len() >= limit {
            self.warning
                .log("unfinished logins, set by ulimit -n", limit, slot.address);
            let tenant = &slot.key.0;
            let held = self.ledger.refuse(tenant, 1).held;
            if held == 0
                || self
                    .ledger
                    .largest()
                    .is_some_and(|(_, most)| most > held + 1)
            {
                self.evict(Age::Oldest);
            } else if let Some((key, (evicted, since))) =
                self.members.range((tenant.clone(), 0)..).next()
                && since.elapsed() >= LOGIN_GRACE
            {
                evicted.cancel();
                self.remove(&key.clone());
            } else {
                return false;
            }
        }
        self.insert(slot);
        true
    }

    fn insert(&mut self, slot: &ConnectionSlot) {
        self.ledger.charge(&slot.key.0, 1);
        let member = (slot.evicted.clone(), Instant::now());
        self.members.insert(slot.key.clone(), member);
    }

    /// Closes the oldest or newest connection of the tenant with the most connections.
    fn evict(&mut self, age: Age) {
        let Some((tenant, _)) = self.ledger.largest() else {
            return;
        };
        let mut held = self
            .members
            .range((tenant.clone(), 0)..=(tenant.clone(), u64::MAX));
        let chosen = match age {
            Age::Oldest => held.next(),
            Age::Newest => held.next_back(),
        };
        if let Some((key, (evicted, _))) = chosen {
            evicted.cancel();
            self.remove(&key.clone());
        }
    }

    fn remove(&mut self, key: &(Tenant, u64)) {
        if self.members.remove(key).is_some() {
            self.ledger.release(&key.0, 1);
        }
    }
}

impl ConnectionSlot {
    pub(crate) fn is_logged_in(&self) -> bool {
        self.is_logged_in
    }

    /// Counts the connection for `tenant` from now on. Returns `false`, and evicts the connection,
    /// if that exceeds a limit. Re-authentication changes nothing.
    pub(crate) fn log_in(&mut self, tenant: &Tenant) -> bool {
        if self.is_logged_in {
            return true;
        }
        let open = &mut *self.connections.open.lock();
        open.logins.remove(&self.key);
        self.key.0 = tenant.clone();
        let listener = open.by_listener.entry(self.listener.clone());
        let listener = listener.or_insert_with(|| Pool::new("connections", 0));
        self.is_logged_in = !self.evicted.is_cancelled()
            && listener.admit(self, self.limits.1, "max.connections of the listener")
            && open.clients.admit(
                self,
                self.limits.0,
                "max.connections, by default set by ulimit -n",
            );
        if !self.is_logged_in {
            self.evicted.cancel();
        }
        self.is_logged_in
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let open = &mut *self.connections.open.lock();
        let listener = open.by_listener.get_mut(&self.listener);
        for pool in listener
            .into_iter()
            .chain([&mut open.logins, &mut open.clients])
        {
            pool.remove(&self.key);
        }
        if let Some(count) = open.by_address.get_mut(&self.address) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

/// Limits the connection creation rate, allowing a burst of one second's worth of connections.
#[derive(Debug)]
pub(crate) struct ConnectionRate {
    meter: Mutex<RateMeter>,
    /// The origin of the meter's times.
    started: Instant,
}

impl Default for ConnectionRate {
    fn default() -> ConnectionRate {
        ConnectionRate {
            meter: Mutex::default(),
            started: Instant::now(),
        }
    }
}

impl ConnectionRate {
    const BURST: Burst = Burst::fixed(Duration::from_secs(1));

    /// Returns how long to delay a new connection, or `None` if `delayed_max` are already delayed.
    pub(crate) fn admit(
        &self,
        now: Instant,
        per_second: usize,
        delayed_max: u32,
    ) -> Option<Duration> {
        let rate = per_second.max(1) as f64;
        let mut meter = self.meter.lock();
        // Charge a copy of the meter, so that a refused connection does not count against the rate.
        let mut charged = *meter;
        charged.record(now.saturating_duration_since(self.started), rate, 1.0);
        let delay = charged.delay(Self::BURST);
        if delay > Duration::from_secs_f64(f64::from(delayed_max) / rate) {
            return None;
        }
        *meter = charged;
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broker(Arc<Connections>, ConnectionLimits, ListenerLimits);

    impl Broker {
        /// A limit of 64 open files allows 18 connections and 6 unfinished logins.
        fn new() -> Broker {
            let limits = ConnectionLimits {
                max_connections: UNSET,
                max_connections_per_ip: UNSET,
                max_connections_per_ip_overrides: BTreeMap::new(),
                max_connection_creation_rate: 1,
            };
            let listener = ListenerLimits {
                max_connections: usize::MAX,
                max_connection_creation_rate: 1,
            };
            Broker(Arc::new(Connections::within(64)), limits, listener)
        }

        fn open(&self, address: &str, needs_login: bool) -> Option<ConnectionSlot> {
            self.0
                .try_register(address.parse().unwrap(), "A", self.2, &self.1, needs_login)
        }

        fn fill(&self, address: &str, needs_login: bool) -> Vec<ConnectionSlot> {
            Vec::from_iter((0..30).filter_map(|_| self.open(address, needs_login)))
        }
    }

    fn alive(slots: &[ConnectionSlot]) -> usize {
        let alive = slots.iter().filter(|slot| !slot.evicted.is_cancelled());
        alive.count()
    }

    #[test]
    fn connections_are_limited_in_total_and_per_address_and_released_on_drop() {
        let mut broker = Broker::new();
        let one = "10.0.0.1";
        let two = "10.0.0.2";
        broker.1.max_connections = 3;
        broker.1.max_connections_per_ip = 2;
        broker.1.max_connections_per_ip_overrides = BTreeMap::from([(two.parse().unwrap(), 1)]);
        let first = broker.open(one, false).unwrap();
        let _second = broker.open("::ffff:10.0.0.1", false).unwrap();
        assert!(broker.open(one, false).is_none(), "limit of the address");
        drop(first);
        let _other = broker.open(two, false).unwrap();
        assert!(broker.open(two, false).is_none(), "the overridden limit");
        let third = broker.open("10.0.0.3", false).unwrap();
        assert!(broker.open("10.0.0.4", false).is_none(), "total limit");
        drop(third);
        assert!(broker.open(one, false).is_some());
    }

    #[test]
    fn tenants_end_up_with_equal_shares_of_the_broker_or_listener_connection_limit() {
        for (listener_max, limit) in [(usize::MAX, 18), (4, 4)] {
            let mut broker = Broker::new();
            broker.2.max_connections = listener_max;
            let first = broker.fill("10.0.0.1", false);
            assert_eq!(alive(&first), limit);
            let second = broker.fill("10.0.0.2", false);
            assert_eq!(
                (alive(&first[..limit / 2]), alive(&first)),
                (limit / 2, limit / 2)
            );
            assert_eq!(alive(&second), limit / 2);
            drop((first, second));
            assert_eq!(broker.0.usage().map(|usage| usage.used), [0, 0]);
        }
    }

    #[test]
    fn unfinished_logins_displace_neither_clients_nor_other_addresses() {
        let broker = Broker::new();
        let alice = Tenant::named("User:alice");
        let log_in = |mut slot: ConnectionSlot| slot.log_in(&alice).then_some(slot);
        let clients = Vec::from_iter((0..30).filter_map(|_| log_in(broker.open("::1", true)?)));
        let mut slow = broker.open("10.0.0.1", true).unwrap();
        let strangers = broker.fill("10.0.0.2", true);
        assert_eq!((alive(&clients), alive(&strangers)), (18, 5));
        assert!(slow.log_in(&Tenant::named("User:bob")));
        assert_eq!(alive(&clients), 17);
    }

    #[test]
    fn a_burst_of_logins_evicts_only_logins_past_their_grace_period() {
        let broker = Broker::new();
        let first = broker.fill("10.0.0.1", true);
        assert_eq!((first.len(), alive(&first)), (6, 6));
        let second = broker.fill("10.0.0.2", true);
        assert_eq!((second.len(), alive(&first)), (3, 3));
        assert!(broker.open("10.0.0.1", true).is_none());
        for (_, since) in broker.0.open.lock().logins.members.values_mut() {
            *since -= LOGIN_GRACE;
        }
        assert_eq!(broker.fill("10.0.0.1", true).len(), 3);
        assert_eq!((alive(&first), alive(&second)), (0, 3));
    }

    #[test]
    fn connections_over_the_rate_are_evenly_delayed() {
        let rate = ConnectionRate::default();
        let now = Instant::now();
        let waits: Vec<u128> = (0..7)
            .map(|_| rate.admit(now, 5, 2).unwrap().as_millis())
            .collect();
        assert_eq!(waits, [0, 0, 0, 0, 0, 200, 400]);
        assert_eq!(rate.admit(now, 5, 2), None, "two are delayed already");
        let later = now + Duration::from_secs(10);
        assert_eq!(rate.admit(later, 5, 2), Some(Duration::ZERO));
        let unlimited = ConnectionRate::default();
        for _ in 0..1000 {
            assert_eq!(unlimited.admit(now, usize::MAX, 2), Some(Duration::ZERO));
        }
    }
}
