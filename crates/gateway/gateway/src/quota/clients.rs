//! The quota usage of each client, in bounded memory (guarantee `bounded-resources`).

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::QuotaKind;

/// Maximum number of quotas that are reported under the names of their clients.
const QUOTAS_MAX: usize = 1_000;
/// Maximum length of a user name and a client id together, because every metric series repeats
/// them.
const NAMES_BYTES_MAX: usize = 512;
/// The user name and client id reported for clients beyond `QUOTAS_MAX` or `NAMES_BYTES_MAX`.
const OTHER: &str = "<other>";
/// The time after which an unused quota is no longer reported.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// One quota and the clients that share it. A name is empty if the quota does not depend on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaClient {
    pub kind: QuotaKind,
    /// The principal's name, without `User:`.
    pub user: String,
    /// The `client.id` of the requests.
    pub client_id: String,
}

/// The counters of one quota, since it was last idle.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct QuotaUsage {
    /// The configured limit per second, or `None` for a sum over several quotas.
    pub limit: Option<f64>,
    /// The total usage, such as bytes for a quota in bytes per second.
    pub used: f64,
    pub throttles: u64,
    pub throttle_time: Duration,
}

/// The usage of recently used quotas, by kind and meter key. The key `None` collects the clients
/// that are reported as `<other>`.
#[derive(Debug, Default)]
pub(crate) struct ClientMetrics(Mutex<HashMap<(QuotaKind, Option<u64>), Entry>>);

#[derive(Debug)]
struct Entry {
    client: QuotaClient,
    used_at: Instant,
    limit: Option<f64>,
    usage: Arc<Mutex<QuotaUsage>>,
}

impl ClientMetrics {
    /// Returns the counters to which a request adds its usage of one quota.
    pub(crate) fn usage(
        &self,
        kind: QuotaKind,
        meter: u64,
        limit: f64,
        user: &str,
        client_id: &str,
    ) -> Arc<Mutex<QuotaUsage>> {
        let now = Instant::now();
        let mut entries = self.0.lock();
        let is_named = user.len() + client_id.len() <= NAMES_BYTES_MAX
            && (entries.len() < QUOTAS_MAX || entries.contains_key(&(kind, Some(meter))));
        let name = |name| if is_named { name } else { OTHER };
        let entry = entries
            .entry((kind, is_named.then_some(meter)))
            .or_insert_with(|| Entry {
                client: QuotaClient {
                    kind,
                    user: name(user).to_owned(),
                    client_id: name(client_id).to_owned(),
                },
                used_at: now,
                limit: None,
                usage: Arc::default(),
            });
        entry.used_at = now;
        entry.limit = is_named.then_some(limit);
        Arc::clone(&entry.usage)
    }

    /// Drops idle quotas and returns the usage of the rest. Quotas with the same kind, user and
    /// client id are summed.
    pub(crate) fn snapshot(&self, now: Instant) -> BTreeMap<QuotaClient, QuotaUsage> {
        let mut entries = self.0.lock();
        entries.retain(|_, entry| now - entry.used_at < IDLE_MAX);
        let mut sums = BTreeMap::<_, QuotaUsage>::new();
        for entry in entries.values() {
            let usage = *entry.usage.lock();
            let limit = entry.limit;
            let add = |sum: &mut QuotaUsage| {
                sum.limit = None;
                sum.used += usage.used;
                sum.throttles += usage.throttles;
                sum.throttle_time += usage.throttle_time;
            };
            let sum = sums.entry(entry.client.clone());
            sum.and_modify(add).or_insert(QuotaUsage { limit, ..usage });
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_beyond_the_limits_share_one_metric_series_until_idle_clients_expire() {
        let metrics = ClientMetrics::default();
        let charge = |meter: u64, client_id: &str| {
            let usage = metrics.usage(QuotaKind::Produce, meter, 9.0, "", client_id);
            usage.lock().used += 1.0;
        };
        charge(0, &"x".repeat(NAMES_BYTES_MAX + 1));
        (1..1_500).for_each(|meter| charge(meter, &meter.to_string()));
        let snapshot = metrics.snapshot(Instant::now());
        let (other, usage) = snapshot.last_key_value().unwrap();
        assert_eq!((snapshot.len(), &*other.user), (QUOTAS_MAX, OTHER));
        assert_eq!((usage.used, usage.limit), (501.0, None));

        assert!(metrics.snapshot(Instant::now() + IDLE_MAX).is_empty());
        charge(1_499, "late");
        let (client, usage) = metrics.snapshot(Instant::now()).pop_first().unwrap();
        assert_eq!((&*client.client_id, usage.limit), ("late", Some(9.0)));
    }
}
