//! The periodic sampling of throughput, topic rates and consumer lag.

use std::{mem, time::Duration};

use tokio::time::{Instant, sleep};
use tracing::debug;

use ottla_stats::{ClusterStats as _, Rates, THROUGHPUT_INTERVAL_MS};

use super::Monitor;
use crate::{clock::wall_ms, groups, traffic::Meter};

/// The number of intervals after which a lag sample or an unused cached timestamp is dropped.
const STALE_INTERVALS: u32 = 3;

impl Monitor {
    /// Samples throughput, topics and groups until it is dropped.
    pub async fn run(self) {
        tokio::join!(
            self.sample_throughput(),
            self.sample_topics(self.interval),
            self.sample_groups(self.interval)
        );
    }

    /// Samples at multiples of the interval on the wall clock, so that brokers' samples add up.
    async fn sample_throughput(&self) {
        let mut meter = Meter::default();
        let mut sampled_at = Instant::now();
        loop {
            let now_ms = wall_ms();
            // Round to the nearest interval first, because the previous sleep may have ended
            // slightly early.
            let slot = (now_ms + THROUGHPUT_INTERVAL_MS / 2) / THROUGHPUT_INTERVAL_MS + 1;
            let time_ms = slot * THROUGHPUT_INTERVAL_MS;
            sleep(Duration::from_millis(time_ms.abs_diff(now_ms))).await;
            let counters = self.broker.metrics().values();
            let elapsed = mem::replace(&mut sampled_at, Instant::now()).elapsed();
            meter = meter.advance(
                [
                    counters.messages_in,
                    counters.bytes_in,
                    counters.bytes_out,
                    counters.follower_bytes_out,
                ],
                elapsed,
            );
            let mut history = self.state.throughput.lock();
            history.add(self.broker.broker_id(), vec![(time_ms, meter.rates)]);
            history.expire(time_ms);
        }
    }

    async fn sample_topics(&self, interval: Duration) {
        let mut sampled_at = Instant::now();
        loop {
            sleep(interval).await;
            if self.advance_topics(mem::replace(&mut sampled_at, Instant::now()).elapsed()) {
                // Copy the other brokers' throughput samples now, so that they survive those
                // brokers' failure. Skip this without traffic, so that an idle cluster sends no
                // queries.
                self.throughput().await;
            }
        }
    }

    /// Updates the rates of all local topics, and returns whether any had traffic.
    fn advance_topics(&self, elapsed: Duration) -> bool {
        let mut meters = self.state.topics.lock();
        let advanced = self
            .broker
            .topic_counters()
            .into_iter()
            .map(|(name, counters)| {
                let meter = meters.get(&name).copied().unwrap_or_default();
                let counts = [
                    counters.messages_in,
                    counters.bytes_in,
                    counters.bytes_out,
                    0,
                ];
                (name, meter.advance(counts, elapsed))
            });
        *meters = advanced.collect();
        meters.values().any(|meter| meter.rates != Rates::default())
    }

    async fn sample_groups(&self, interval: Duration) {
        let mut sampled_at = Instant::now();
        loop {
            sleep(interval).await;
            let measured = self.measure(None).await;
            self.state.positions.expire(interval * STALE_INTERVALS);
            let image = self.broker.image();
            self.state
                .activity
                .expire(|id| image.partition(id).is_some());
            let mut sampled = self.state.groups.lock();
            let now_ms = wall_ms();
            match measured {
                Ok(mut measured) => {
                    for (id, group) in &mut measured {
                        let earlier = sampled.remove(id).unwrap_or_default().history;
                        groups::extend_history(group, earlier, now_ms);
                    }
                    *sampled = measured;
                    sampled_at = Instant::now();
                }
                Err(_) if sampled_at.elapsed() > interval * STALE_INTERVALS => sampled.clear(),
                Err(error) => debug!(%error, "cannot measure consumer lag"),
            }
        }
    }
}
