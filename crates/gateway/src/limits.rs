//! Connection limits: total count, count per IP address, and creation rate.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_config::ConnectionLimits;

/// Counts open client connections, in total and per IP address.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCounts {
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// A guard that counts one connection against the connection limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    counts: Arc<ConnectionCounts>,
    address: IpAddr,
}

impl ConnectionCounts {
    /// Registers a new connection, or returns `None` if a connection limit is reached.
    pub(crate) fn try_register(
        self: &Arc<Self>,
        address: IpAddr,
        limits: &ConnectionLimits,
    ) -> Option<ConnectionSlot> {
        // An IPv4 client of a dual-stack listener is counted under its IPv4 address.
        let address = address.to_canonical();
        let address_limit = limits
            .max_connections_per_ip_overrides
            .get(&address)
            .copied();
        let address_limit = address_limit.unwrap_or(limits.max_connections_per_ip);
        let mut open = self.open.lock();
        let count = open.by_address.get(&address).copied().unwrap_or(0);
        if open.total >= limits.max_connections || count >= address_limit {
            return None;
        }
        open.total += 1;
        open.by_address.insert(address, count + 1);
        Some(ConnectionSlot {
            counts: Arc::clone(self),
            address,
        })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut open = self.counts.open.lock();
        open.total = open.total.saturating_sub(1);
        if let Some(count) = open.by_address.get_mut(&self.address) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

/// Limits the connection creation rate, allowing a burst of one second's worth of connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionRate {
    /// The time at which the latest connection would have arrived at exactly the configured rate.
    scheduled: Mutex<Option<Instant>>,
}

impl ConnectionRate {
    const BURST: Duration = Duration::from_secs(1);

    /// Returns how long to delay a new connection, or `None` if `delayed_max` are already delayed.
    pub(crate) fn admit(
        &self,
        now: Instant,
        per_second: usize,
        delayed_max: u32,
    ) -> Option<Duration> {
        let interval = Self::BURST / u32::try_from(per_second.max(1)).unwrap_or(u32::MAX);
        let mut scheduled = self.scheduled.lock();
        let at = scheduled.map_or(now, |scheduled| scheduled.max(now)) + interval;
        let delay = at.saturating_duration_since(now + Self::BURST);
        if delay > interval * delayed_max {
            return None;
        }
        *scheduled = Some(at);
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn slots_are_limited_in_total_and_per_address_and_released_on_drop() {
        let (one, two): (IpAddr, IpAddr) =
            ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let limits = ConnectionLimits {
            max_connections: 3,
            max_connections_per_ip: 2,
            max_connections_per_ip_overrides: BTreeMap::from([(two, 1)]),
            max_connection_creation_rate: 1,
        };
        let counts = Arc::new(ConnectionCounts::default());
        let first = counts.try_register(one, &limits).unwrap();
        let mapped = "::ffff:10.0.0.1".parse().unwrap();
        let _second = counts.try_register(mapped, &limits).unwrap();
        assert!(
            counts.try_register(one, &limits).is_none(),
            "limit of the address"
        );
        let _other = counts.try_register(two, &limits).unwrap();
        assert!(
            counts
                .try_register("10.0.0.3".parse().unwrap(), &limits)
                .is_none(),
            "total connection limit"
        );
        drop(first);
        assert!(
            counts.try_register(two, &limits).is_none(),
            "limit of the overridden address"
        );
        assert!(counts.try_register(one, &limits).is_some());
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
