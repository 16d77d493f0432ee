//! Measures usage against a rate limit and computes throttle times, for quotas and for the pacing
//! of background work.
//!
//! Usage adds to a debt that drains at the permitted rate. A client is delayed by the time that its
//! debt exceeds the burst allowance. The allowance shrinks while the debt lasts, so a burst is
//! repaid and the average rate converges on the limit, as it does with Kafka's sampled window.
//!
//! A window of samples would let a greedy client burst again whenever a large sample leaves it. A
//! token bucket would never make a client repay its first burst.

use std::time::Duration;

/// The longest throttle time that the Kafka protocol can express.
const DELAY_MAX: Duration = Duration::from_millis((1 << 31) - 1);

/// How much a client may use without being throttled, as a time at the permitted rate. For example,
/// 10 s with a quota of 1 MB/s allows a burst of 10 MB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst {
    /// The burst allowance of a client that has been idle.
    pub initial: Duration,
    /// The burst allowance that remains for a client that continuously uses its whole quota.
    pub sustained: Duration,
}

impl Burst {
    /// Returns an allowance that does not shrink.
    pub const fn fixed(allowance: Duration) -> Burst {
        Burst {
            initial: allowance,
            sustained: allowance,
        }
    }
}

/// The recent usage of one rate limit. Times are measured from any fixed origin.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateMeter {
    /// The usage that the permitted rate had not yet paid off at the time `updated`.
    debt: f64,
    rate: f64,
    updated: Duration,
    in_debt_since: Duration,
    /// When the debt would reach zero, ignoring refunds. A throttled fetch returns no records and
    /// is refunded, but its client must not count as idle and so get a new burst allowance.
    idle_at: Duration,
}

impl RateMeter {
    /// Creates a meter that treats any usage recorded before `start` as if it happened at `start`.
    pub fn starting_at(start: Duration) -> RateMeter {
        RateMeter {
            updated: start,
            ..RateMeter::default()
        }
    }

    /// Records usage against a limit of `rate` per second. A negative amount is a refund.
    pub fn record(&mut self, now: Duration, rate: f64, amount: f64) {
        if self.is_idle(now) {
            self.in_debt_since = now;
        }
        self.debt = (self.debt_at(now) + amount).max(0.0);
        if self.rate.to_bits() != rate.to_bits() {
            self.idle_at = now;
        }
        self.rate = rate;
        self.updated = self.updated.max(now);
        self.idle_at = self.idle_at.max(now.saturating_add(self.drain_time()));
    }

    /// Returns the throttle time as of the last [`RateMeter::record`].
    pub fn delay(&self, burst: Burst) -> Duration {
        let elapsed = self.updated.saturating_sub(self.in_debt_since);
        let allowance = burst.initial.saturating_sub(elapsed).max(burst.sustained);
        self.drain_time().saturating_sub(allowance).min(DELAY_MAX)
    }

    /// Returns how much longer it takes after `now` until all recorded usage has drained.
    pub fn time_left(&self, now: Duration) -> Duration {
        self.updated
            .saturating_add(self.drain_time())
            .saturating_sub(now)
    }

    /// Returns whether all usage has drained, so that the meter is equivalent to a new one.
    pub fn is_idle(&self, now: Duration) -> bool {
        now >= self.idle_at
    }

    fn drain_time(&self) -> Duration {
        if self.debt <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(self.debt / self.rate).unwrap_or(Duration::MAX)
    }

    fn debt_at(&self, now: Duration) -> f64 {
        (self.debt - self.rate * now.saturating_sub(self.updated).as_secs_f64()).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BURST: Burst = Burst {
        initial: Duration::from_secs(10),
        sustained: Duration::from_secs(1),
    };

    #[test]
    fn a_first_burst_is_throttled_as_in_kafka() {
        for (bytes, seconds) in [(95e3, 0), (130e3, 3), (200e3, 10), (1e6, 90)] {
            let mut meter = RateMeter::default();
            meter.record(Duration::from_secs(500), 10e3, bytes);
            assert_eq!(meter.delay(BURST), Duration::from_secs(seconds));
        }
    }

    #[test]
    fn a_client_that_always_exceeds_its_quota_averages_the_quota_including_its_burst() {
        for request in [1e3, 16e3, 500e3] {
            let mut meter = RateMeter::default();
            let mut now = Duration::ZERO;
            let mut sent = 0.0;
            while now < Duration::from_secs(30) {
                meter.record(now, 1e6, request);
                sent += request;
                now += meter.delay(BURST) + Duration::from_micros(100);
            }
            let rate = sent / now.as_secs_f64();
            assert!((0.95e6..1.05e6).contains(&rate), "{request}: {rate}");
        }
    }

    #[test]
    fn a_client_gets_no_new_burst_allowance_while_its_fetches_are_throttled() {
        let mut meter = RateMeter::default();
        let mut now = Duration::ZERO;
        for _ in 0..30 {
            meter.record(now, 1e6, 1e6);
            let delay = meter.delay(BURST);
            meter.record(now, 1e6, -1e6);
            now += delay + Duration::from_millis(20);
            meter.record(now, 1e6, 1e6);
        }
        assert!((29..=30).contains(&now.as_secs()), "{now:?}");
    }

    #[test]
    fn rate_limited_background_work_waits_for_its_usage_and_gets_no_credit_for_idle_time() {
        let seconds = Duration::from_secs;
        let mut meter = RateMeter::starting_at(seconds(10));
        meter.record(seconds(8), 100.0, 300.0);
        assert_eq!(meter.time_left(seconds(11)), seconds(2));
        assert_eq!(meter.time_left(seconds(20)), Duration::ZERO);
        meter.record(seconds(20), 100.0, 100.0);
        assert_eq!(meter.time_left(seconds(20)), seconds(1));
    }

    #[test]
    fn raising_the_rate_limit_shortens_the_throttle_time() {
        let mut meter = RateMeter::default();
        meter.record(Duration::ZERO, f64::MIN_POSITIVE, 1e6);
        assert_eq!(meter.delay(BURST), DELAY_MAX);
        meter.record(Duration::ZERO, 1e6, 0.0);
        assert_eq!(meter.delay(BURST), Duration::ZERO);
        assert!(meter.is_idle(Duration::from_secs(1)));
    }
}
