//! Turns a broker's counters into rates, and keeps the recent throughput of every broker.

use std::{collections::BTreeMap, time::Duration};

use ottla_stats::{Rates, ThroughputSample};
use ottla_types::BrokerId;

/// The time constant of a meter's average. A younger meter has the plain mean of its rates.
const AVERAGE_TIME: Duration = Duration::from_mins(15);
/// How long throughput samples are kept.
const HISTORY_MS: i64 = 15 * 60 * 1000;
/// A throughput sample is included in the totals only once it is this old. By then every broker
/// should have taken its sample for that time, despite clock skew.
const SETTLED_MS: i64 = 500;

/// The latest values of the traffic counters, in the order of [`Rates`], and their rates since the
/// previous reading.
#[derive(Clone, Copy, Default)]
pub(crate) struct Meter {
    counts: [u64; 4],
    pub(crate) rates: Rates,
    /// The exponentially weighted average of `rates`, as in Kafka's `FifteenMinuteRate`.
    pub(crate) average: Rates,
    age: Duration,
}

impl Meter {
    /// Returns the meter after another reading. A counter that went down has restarted from zero.
    pub(crate) fn advance(self, counts: [u64; 4], elapsed: Duration) -> Meter {
        let [records_in, bytes_in, bytes_out, follower_bytes_out] = std::array::from_fn(|index| {
            let increase = counts[index].checked_sub(self.counts[index]);
            increase.unwrap_or(counts[index]) as f64 / elapsed.as_secs_f64().max(0.001)
        });
        let age = self.age + elapsed;
        let weight =
            (elapsed.as_secs_f64() / age.min(AVERAGE_TIME).as_secs_f64().max(0.001)).min(1.0);
        let mix = |average: f64, rate: f64| average + weight * (rate - average);
        Meter {
            counts,
            rates: Rates {
                records_in,
                bytes_in,
                bytes_out,
                follower_bytes_out,
            },
            average: Rates {
                records_in: mix(self.average.records_in, records_in),
                bytes_in: mix(self.average.bytes_in, bytes_in),
                bytes_out: mix(self.average.bytes_out, bytes_out),
                follower_bytes_out: mix(self.average.follower_bytes_out, follower_bytes_out),
            },
            age,
        }
    }
}

/// Each broker's throughput samples, by time in Unix milliseconds. Keeping copies of other brokers'
/// samples keeps past totals correct after a broker dies.
#[derive(Default)]
pub(crate) struct Throughput(BTreeMap<BrokerId, BTreeMap<i64, Rates>>);

impl Throughput {
    pub(crate) fn add(&mut self, broker: BrokerId, samples: Vec<(i64, Rates)>) {
        self.0.entry(broker).or_default().extend(samples);
    }

    /// Drops old samples, and those in the future after a clock jump.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, samples| {
            samples.retain(|time_ms, _| (now_ms - HISTORY_MS..=now_ms).contains(time_ms));
            !samples.is_empty()
        });
    }

    /// Returns the time of a broker's newest known sample, or zero.
    pub(crate) fn newest(&self, broker: BrokerId) -> i64 {
        let newest = self.0.get(&broker).and_then(BTreeMap::last_key_value);
        newest.map_or(0, |(time_ms, _)| *time_ms)
    }

    pub(crate) fn after(&self, broker: BrokerId, time_ms: i64) -> Vec<(i64, Rates)> {
        let samples = self.0.get(&broker).into_iter();
        let newer = samples.flat_map(|samples| samples.range(time_ms.saturating_add(1)..));
        newer.map(|(time_ms, rates)| (*time_ms, *rates)).collect()
    }

    pub(crate) fn by_broker(&self) -> BTreeMap<i32, Vec<ThroughputSample>> {
        let sample = |(&time_ms, &rates)| ThroughputSample { time_ms, rates };
        let brokers = self.0.iter();
        brokers
            .map(|(id, samples)| (id.get(), samples.iter().map(sample).collect()))
            .collect()
    }

    /// Returns the sums over all brokers, whose samples were copied at `copied_ms`.
    pub(crate) fn total(&self, copied_ms: i64) -> Vec<ThroughputSample> {
        let mut sums = BTreeMap::<i64, Rates>::new();
        for (time_ms, rates) in self
            .0
            .values()
            .flat_map(|samples| samples.range(..copied_ms - SETTLED_MS))
        {
            *sums.entry(*time_ms).or_default() += *rates;
        }
        sums.into_iter()
            .map(|(time_ms, rates)| ThroughputSample { time_ms, rates })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_of_a_recreated_topic_count_from_zero() {
        let elapsed = Duration::from_secs(2);
        let meter = Meter::default()
            .advance([10, 100, 0, 0], elapsed)
            .advance([30, 8, 0, 0], elapsed);
        assert_eq!((meter.rates.records_in, meter.rates.bytes_in), (10.0, 4.0));
    }

    #[test]
    fn a_dead_broker_stays_in_the_past_totals_until_they_expire() {
        let rates = Rates {
            records_in: 1.0,
            ..Rates::default()
        };
        let mut history = Throughput::default();
        history.add(
            BrokerId(1),
            vec![(2_000, rates), (4_000, rates), (6_000, rates)],
        );
        history.add(BrokerId(2), vec![(2_000, rates)]);
        let totals: Vec<_> = history
            .total(6_100)
            .iter()
            .map(|sample| sample.rates.records_in)
            .collect();
        assert_eq!(totals, [2.0, 1.0]);
        history.expire(HISTORY_MS + 3_000);
        assert_eq!([1, 2].map(|id| history.newest(BrokerId(id))), [6_000, 0]);
    }
}
