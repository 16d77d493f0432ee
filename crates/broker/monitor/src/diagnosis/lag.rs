//! The causes for which a group consumes, but too slowly.

use std::collections::BTreeSet;

use ottla_stats::Diagnosis;
use ottla_types::Cause;

use super::{
    evidence::Evidence,
    history::{STALL_MS, Sample, Track},
    measured::Partition,
    text::{self, counted, duration, warning},
};

/// How long a throttle must have lasted.
const THROTTLE_MS: u64 = 10_000;
/// The shortest time over which a trend is measured.
const TREND_MS: u64 = 18_000;
/// A group that lags by less time than this is not behind, however many records that is.
const BEHIND_MS: u64 = 27_000;
const SAMPLE_DELAY_MS: i64 = 11_000;
/// A partition is hot if it gets this multiple of the mean of the topic's other partitions.
const HOT_FACTOR: i64 = 3;
/// A hot partition that is being caught up within this time is not reported.
const CATCH_UP_MS: i64 = 300_000;

/// A quota delays a consumer for most of the time, while records wait.
pub(super) fn throttle(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let waiting = evidence
        .waiting()
        .filter(|(_, track)| evidence.age_ms(track.since) >= THROTTLE_MS);
    let readers = waiting.flat_map(|(partition, _)| evidence.readers(partition));
    let (connection, period) = readers.into_iter().find_map(|reader| {
        let period = reader.connection.throttled?;
        let length_ms = period.until.ms_since(period.since);
        let is_throttled = reader.connection.closed_at.is_none()
            && evidence.age_ms(period.until) < THROTTLE_MS
            && length_ms >= THROTTLE_MS
            && 2 * period.total_ms >= length_ms;
        is_throttled.then_some((reader.connection, period))
    })?;
    let summary = format!(
        "A quota has held back the fetches of the {} for most of the last {}, with a lag of {}.",
        text::client(&connection.client),
        duration(evidence.age_ms(period.since)),
        counted(
            evidence
                .waiting()
                .map(|(partition, _)| partition.lag())
                .sum::<u64>(),
            "record"
        ),
    );
    let advice =
        "Raise its consumer_byte_rate or request_percentage; `ottla quota list` shows the quotas.";
    Some(warning(Cause::Throttled, summary, advice))
}

/// How a partition's lag has changed between two commits. Samples between commits would show a
/// consumer that commits rarely as falling behind.
struct Trend<'a> {
    partition: &'a Partition,
    elapsed_ms: i64,
    produced: i64,
    consumed: i64,
    produced_in_topic: i64,
}

impl<'a> Trend<'a> {
    /// Returns the trend of a partition whose consumer advances, but is behind.
    fn of(evidence: &Evidence<'_>, partition: &'a Partition, track: &Track) -> Option<Trend<'a>> {
        let pairs = track.samples.iter().zip(track.samples.iter().skip(1));
        let mut commits = pairs
            .filter(|(a, b)| a.committed < b.committed)
            .map(|(_, b)| b);
        let first: &Sample = commits.next()?;
        let last = commits.next_back()?;
        let elapsed_ms = last.at.ms_since(first.at);
        let is_behind = last.committed < track.end_before(last.at, BEHIND_MS);
        let is_current = evidence.age_ms(last.at) < 2 * STALL_MS;
        (is_behind && is_current && elapsed_ms >= TREND_MS).then_some(Trend {
            partition,
            elapsed_ms: elapsed_ms.cast_signed(),
            produced: last.end - first.end,
            consumed: last.committed?.saturating_sub(first.committed?),
            produced_in_topic: last.topic_end - first.topic_end,
        })
    }

    fn is_growing(&self) -> bool {
        // A sample follows its commit by up to one sampling interval.
        let margin = self.produced.saturating_mul(SAMPLE_DELAY_MS) / self.elapsed_ms;
        self.produced > self.consumed.saturating_add(margin)
    }

    fn per_second(&self, records: i64) -> String {
        format!("{:.1}", records as f64 * 1000.0 / self.elapsed_ms as f64)
    }
}

/// Records arrive faster than the group consumes them, in one hot partition or in all.
pub(super) fn growing_lag(evidence: &Evidence<'_>) -> Option<Diagnosis> {
    let trends = evidence
        .waiting()
        .filter_map(|(partition, track)| Trend::of(evidence, partition, track));
    let trends = Vec::from_iter(trends);
    let worst = trends.iter().max_by_key(|trend| trend.partition.lag())?;
    if let Some(diagnosis) = hot_partition(evidence, worst) {
        return Some(diagnosis);
    }
    let total = Trend {
        produced: trends
            .iter()
            .map(|trend| trend.produced * worst.elapsed_ms / trend.elapsed_ms)
            .sum(),
        consumed: trends
            .iter()
            .map(|trend| trend.consumed * worst.elapsed_ms / trend.elapsed_ms)
            .sum(),
        ..*worst
    };
    let topics = BTreeSet::from_iter(trends.iter().map(|trend| &trend.partition.topic));
    let summary = format!(
        "The group is falling behind in {} of {}: {} records arrive per second, and it consumes {}.",
        counted(trends.len(), "partition"),
        text::list(topics),
        total.per_second(total.produced),
        total.per_second(total.consumed),
    );
    let advice = "Make the handler faster, or add consumers and, if necessary, partitions.";
    total
        .is_growing()
        .then(|| warning(Cause::FallingBehind, summary, advice))
}

fn hot_partition(evidence: &Evidence<'_>, trend: &Trend<'_>) -> Option<Diagnosis> {
    let hot = trend.partition;
    let topic = Vec::from_iter(
        evidence
            .partitions
            .iter()
            .filter(|partition| partition.topic == hot.topic),
    );
    // Without new records, compare those in the log.
    let (own, all) = match trend.produced_in_topic {
        ..=0 => (
            hot.end()?,
            topic
                .iter()
                .map(|partition| partition.end())
                .sum::<Option<i64>>()?,
        ),
        produced => (trend.produced, produced),
    };
    let others = i64::try_from(topic.len() - 1).ok()?;
    let is_skewed =
        others > 0 && own.saturating_mul(others) >= HOT_FACTOR.saturating_mul(all - own);
    let has_most_lag = 2 * hot.lag() > topic.iter().map(|partition| partition.lag()).sum();
    let gained = (trend.consumed - trend.produced).saturating_mul(CATCH_UP_MS / trend.elapsed_ms);
    let summary = format!(
        "{hot} gets {} % of its topic's records and is {} behind: {} arrive per second, and its one consumer handles {}.",
        own.saturating_mul(100) / all.max(1),
        counted(hot.lag(), "record"),
        trend.per_second(trend.produced),
        trend.per_second(trend.consumed),
    );
    let advice = "More consumers do not help. Choose a key that spreads the records, or handle the \
        partition's records in parallel.";
    let is_lasting = trend.is_growing() || (gained > 0 && gained < hot.lag().cast_signed());
    (is_skewed && has_most_lag && is_lasting && !evidence.is_share_group())
        .then(|| warning(Cause::HotPartition, summary, advice))
}
