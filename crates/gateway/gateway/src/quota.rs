//! Enforces client quotas. A client over its quota gets its response immediately, with a throttle
//! time, and its connection is not read for that long (KIP-219, guarantee `tenant-fairness`).
//!
//! A request to which no quota applies has no [`Throttle`] and takes no lock.

mod clients;
mod meters;
mod metrics;

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use ottla_access::{QuotaKind, Quotas};
use ottla_config::QuotaConfig;

use meters::{Limit, Meters};

pub use clients::{QuotaClient, QuotaUsage};
pub use metrics::{QuotaMetrics, ThrottleSnapshot};

/// The longest delay of a connection over its address's quota before it is closed (KIP-612).
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);

/// Meters the usage of client quotas on this node, and finds the quotas that apply to each request.
pub struct QuotaManager {
    config: QuotaConfig,
    meters: Meters,
    metrics: Arc<QuotaMetrics>,
}

/// The throttling state that a connection carries from one request to the next.
#[derive(Default)]
pub struct ConnectionThrottle {
    /// The end of a mute that the connection has not started yet. A muted connection is not read.
    pub mute_until: Option<Instant>,
    /// The end of the throttle time of a fetch whose records were withheld.
    fetch_due: Option<Instant>,
}

/// The quotas that apply to one request, and the throttle time that it has incurred.
pub struct Throttle {
    manager: Arc<QuotaManager>,
    limits: [Option<(Limit, Arc<Mutex<QuotaUsage>>)>; QuotaKind::ALL.len()],
    connection: Arc<Mutex<ConnectionThrottle>>,
    delay: Mutex<Duration>,
}

impl QuotaManager {
    pub fn new(config: QuotaConfig, metrics: Arc<QuotaMetrics>) -> QuotaManager {
        QuotaManager {
            config,
            meters: Meters::new(),
            metrics,
        }
    }

    /// Returns the throttle for a request, or `None` if the client has no quota.
    pub fn throttle(
        self: &Arc<Self>,
        quotas: &Quotas,
        user: &str,
        client_id: &str,
        connection: &mut Option<Arc<Mutex<ConnectionThrottle>>>,
    ) -> Option<Arc<Throttle>> {
        if quotas.is_empty() {
            return None;
        }
        let found = quotas.for_client(user, client_id);
        let limits = QuotaKind::ALL.map(|kind| {
            let quota = found[kind as usize]?;
            let group = (
                quota.per_user.then_some(user),
                quota.per_client_id.then_some(client_id),
            );
            let limit = self.meters.limit(kind, quota.value, user, group);
            let user = group.0.unwrap_or_default();
            let client_id = group.1.unwrap_or_default();
            let clients = &self.metrics.clients;
            Some((
                limit,
                clients.usage(kind, limit.meter, quota.value.get(), user, client_id),
            ))
        });
        limits.iter().any(Option::is_some).then(|| {
            Arc::new(Throttle {
                manager: Arc::clone(self),
                limits,
                connection: Arc::clone(connection.get_or_insert_default()),
                delay: Mutex::default(),
            })
        })
    }

    /// Delays a new connection as its address's quota requires. Returns `false` to close it.
    pub async fn admit_connection(&self, quotas: &Quotas, address: IpAddr) -> bool {
        let kind = QuotaKind::ConnectionCreation;
        let address = address.to_canonical();
        let Some(value) = quotas.for_address(address) else {
            return true;
        };
        let limit = self.meters.limit(kind, value, "", address);
        let delay = self.record(limit, 1.0);
        let is_admitted = delay <= CONNECTION_DELAY_MAX;
        if !is_admitted {
            self.record(limit, -1.0);
        }
        if !delay.is_zero() {
            let delay = delay.min(CONNECTION_DELAY_MAX);
            self.metrics.record_throttle(kind, delay);
            tokio::time::sleep(delay).await;
        }
        is_admitted
    }

    /// Records usage and returns the resulting delay.
    fn record(&self, limit: Limit, amount: f64) -> Duration {
        let burst = match limit.kind {
            QuotaKind::ControllerMutation => self.config.controller,
            _ => self.config.client,
        };
        self.meters.record(limit, amount).delay(burst)
    }
}

impl Throttle {
    /// Records usage, and throttles the client if it is now over its quota. Returns whether the
    /// client is over its quota.
    pub fn charge(&self, kind: QuotaKind, amount: f64) -> bool {
        let delay = self.record(kind, amount);
        self.impose(kind, delay);
        !delay.is_zero()
    }

    /// Records usage, or a refund if `amount` is negative. Returns the delay without imposing it.
    pub fn record(&self, kind: QuotaKind, amount: f64) -> Duration {
        let Some((limit, usage)) = &self.limits[kind as usize] else {
            return Duration::ZERO;
        };
        usage.lock().used += amount;
        self.manager.record(*limit, amount)
    }

    pub fn has_quota(&self, kind: QuotaKind) -> bool {
        self.limits[kind as usize].is_some()
    }

    /// Runs `work` and charges its duration to the `request_percentage` quota (1 s counts as 100).
    pub fn timed<T>(&self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let output = work();
        self.record(QuotaKind::Request, started.elapsed().as_secs_f64() * 100.0);
        output
    }

    /// Returns the size limit of a Fetch response in bytes: the client's fetch quota times the
    /// length of one quota window.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    pub fn fetch_bytes_max(&self) -> usize {
        let sample = self.manager.config.client.sustained.as_secs_f64();
        self.limits[QuotaKind::Fetch as usize]
            .as_ref()
            .map_or(usize::MAX, |(limit, _)| {
                (limit.value.get() * sample) as usize
            })
    }

    /// Charges fetched bytes to the quota, or returns `false` if the response must omit the
    /// records. A client that has waited out its throttle time always gets them, so that a batch
    /// larger than the allowed burst is delivered too.
    pub fn admit_fetch(&self, bytes: usize) -> bool {
        if bytes == 0 {
            return true;
        }
        let delay = self.record(QuotaKind::Fetch, bytes as f64);
        let now = Instant::now();
        let due = self.connection.lock().fetch_due.take();
        if delay.is_zero() || due.is_some_and(|due| now >= due) {
            return true;
        }
        self.record(QuotaKind::Fetch, -(bytes as f64));
        self.connection.lock().fetch_due = Some(now + delay);
        self.impose(QuotaKind::Fetch, delay);
        false
    }

    /// Applies the request time quota and returns the response's `throttle_time_ms`.
    pub fn finish(&self) -> i32 {
        let sample = self.manager.config.client.sustained;
        self.impose(
            QuotaKind::Request,
            self.record(QuotaKind::Request, 0.0).min(sample),
        );
        i32::try_from(self.delay.lock().as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// Raises the request's throttle time to `delay` and mutes the connection.
    fn impose(&self, kind: QuotaKind, delay: Duration) {
        let mut current = self.delay.lock();
        if delay > *current {
            *current = delay;
            self.manager.metrics.record_throttle(kind, delay);
            if let Some((_, usage)) = &self.limits[kind as usize] {
                let mut usage = usage.lock();
                usage.throttles += 1;
                usage.throttle_time += delay;
            }
            let mut connection = self.connection.lock();
            connection.mute_until = connection.mute_until.max(Some(Instant::now() + delay));
        }
    }
}
