//! The rate meters of all clients, in bounded memory (guarantee `bounded-resources`).
//!
//! Clients choose their ids freely, so meters are keyed by a randomly seeded hash. Idle meters are
//! dropped. While the table is full, all new clients with the same user and quota share one meter.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash, RandomState},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::{QuotaKind, QuotaValue, RateMeter};

const METERS_MAX: usize = 100_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// One quota of one group of clients.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) kind: QuotaKind,
    pub(crate) value: QuotaValue,
    pub(crate) meter: u64,
    /// The meter to use while the table is full.
    shared_meter: u64,
}

pub(crate) struct Meters {
    origin: Instant,
    hasher: RandomState,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    meters: HashMap<u64, RateMeter>,
    next_sweep: Duration,
}

impl Meters {
    pub(crate) fn new() -> Meters {
        Meters {
            origin: Instant::now(),
            hasher: RandomState::new(),
            table: Mutex::default(),
        }
    }

    /// Returns a quota's limit. All clients with an equal `group` (the user, client id or address
    /// that the quota applies to) share one meter.
    pub(crate) fn limit(
        &self,
        kind: QuotaKind,
        value: QuotaValue,
        user: &str,
        group: impl Hash,
    ) -> Limit {
        Limit {
            kind,
            value,
            meter: self.hasher.hash_one((kind, group)),
            shared_meter: self.hasher.hash_one((kind, value, user)),
        }
    }

    /// Records usage and returns the updated meter.
    pub(crate) fn record(&self, limit: Limit, amount: f64) -> RateMeter {
        let now = self.origin.elapsed();
        let mut table = self.table.lock();
        if now >= table.next_sweep {
            table.next_sweep = now + SWEEP_INTERVAL;
            table.meters.retain(|_, meter| !meter.is_idle(now));
        }
        let key = if table.meters.len() < METERS_MAX || table.meters.contains_key(&limit.meter) {
            limit.meter
        } else {
            limit.shared_meter
        };
        let meter = table.meters.entry(key).or_default();
        meter.record(now, limit.value.get(), amount);
        *meter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_client_ids_take_bounded_memory_and_throttle_no_other_user() {
        let meters = Meters::new();
        let kind = QuotaKind::Produce;
        for client in 0..METERS_MAX + 100 {
            meters.record(
                meters.limit(kind, kind.value(1.0).unwrap(), "a", client),
                1e6,
            );
        }
        assert_eq!(meters.table.lock().meters.len(), METERS_MAX + 1);
        meters.record(
            meters.limit(kind, kind.value(1.0).unwrap(), "b", "new"),
            1e6,
        );
        assert_eq!(meters.table.lock().meters.len(), METERS_MAX + 2);
    }
}
