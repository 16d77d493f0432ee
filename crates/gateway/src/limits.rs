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
pub(crate) struct ConnectionPlace {
    counts: Arc<ConnectionCounts>,
    address: IpAddr,
}

impl ConnectionCounts {
    /// Registers a new connection, or returns `None` if a connection limit is reached.
    pub(crate) fn enter(
        self: &Arc<Self>,
        address: IpAddr,
        limits: &ConnectionLimits,
    ) -> Option<ConnectionPlace> {
        // An IPv4 client of a dual-stack listener is counted under its IPv4 address.
        let address = address.to_canonical();
        let of_address = limits
            .max_connections_per_ip_overrides
            .get(&address)
            .copied();
        let of_address = of_address.unwrap_or(limits.max_connections_per_ip);
        let mut open = self.open.lock();
        let here = open.by_address.get(&address).copied().unwrap_or(0);
        if open.total >= limits.max_connections || here >= of_address {
            return None;
        }
        open.total += 1;
        open.by_address.insert(address, here + 1);
        Some(ConnectionPlace {
            counts: Arc::clone(self),
            address,
        })
    }
}

impl Drop for ConnectionPlace {
    fn drop(&mut self) {
        let mut open = self.counts.open.lock();
        open.total = open.total.saturating_sub(1);
        if let Some(here) = open.by_address.get_mut(&self.address) {
            *here = here.saturating_sub(1);
            if *here == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

/// Limits the connection creation rate, allowing a burst of one second's worth of connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionRate {
    /// The time at which the latest connection would have arrived at exactly the configured rate.
    even: Mutex<Option<Instant>>,
}

impl ConnectionRate {
    const BURST: Duration = Duration::from_secs(1);

    /// Returns how long to delay a new connection, or `None` if `delayed_max` are already delayed.
    pub(crate) fn admit(
        &self,
        now: Instant,
        a_second: usize,
        delayed_max: u32,
    ) -> Option<Duration> {
        let interval = Self::BURST / u32::try_from(a_second.max(1)).unwrap_or(u32::MAX);
        let mut even = self.even.lock();
        let at = even.map_or(now, |even| even.max(now)) + interval;
        let delay = at.saturating_duration_since(now + Self::BURST);
        if delay > interval * delayed_max {
            return None;
        }
        *even = Some(at);
        Some(delay)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn places_are_limited_in_total_and_by_address_and_come_back() {
        let (one, two): (IpAddr, IpAddr) =
            ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let limits = ConnectionLimits {
            max_connections: 3,
            max_connections_per_ip: 2,
            max_connections_per_ip_overrides: BTreeMap::from([(two, 1)]),
            max_connection_creation_rate: 1,
        };
        let counts = Arc::new(ConnectionCounts::default());
        let first = counts.enter(one, &limits).unwrap();
        let mapped = "::ffff:10.0.0.1".parse().unwrap();
        let _second = counts.enter(mapped, &limits).unwrap();
        assert!(counts.enter(one, &limits).is_none(), "limit of the address");
        let _other = counts.enter(two, &limits).unwrap();
        assert!(
            counts.enter("10.0.0.3".parse().unwrap(), &limits).is_none(),
            "limit of all"
        );
        drop(first);
        assert!(
            counts.enter(two, &limits).is_none(),
            "limit of the overridden address"
        );
        assert!(counts.enter(one, &limits).is_some());
    }

    #[test]
    fn connections_beyond_the_rate_come_in_evenly() {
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
