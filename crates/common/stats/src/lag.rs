//! The lag of consumer groups.

use std::{iter::Sum, sync::Arc};

use ottla_types::{GroupState, GroupType, Reported};

use crate::diagnosis::Diagnosis;

/// Consumer lag in records and in seconds. Summing lags adds the records and keeps the highest age.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Lag {
    /// The high watermark minus the committed offset.
    pub records: u64,
    /// The age of the first unconsumed record batch by its timestamp, or 0 if there is none.
    pub seconds: f64,
}

impl Sum for Lag {
    fn sum<I: Iterator<Item = Lag>>(lags: I) -> Lag {
        lags.fold(Lag::default(), |total, lag| Lag {
            records: total.records.saturating_add(lag.records),
            seconds: total.seconds.max(lag.seconds),
        })
    }
}

/// A group's total lag at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LagSample {
    /// Unix milliseconds on the group's coordinator.
    pub time_ms: i64,
    /// The sum over the group's partitions.
    pub lag: Lag,
}

/// How far a group's committed offset is behind the high watermark of one partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartitionLag {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The committed offset, or `None` if the group has committed none.
    pub committed: Option<i64>,
    /// The high watermark, or `None` if no leader responded.
    pub high_watermark: Option<i64>,
    /// The lag, or `None` if no leader responded, or if there are records but no committed offset.
    pub lag: Option<Lag>,
    /// Without a committed offset: how long a record that the group has not skipped is known to have
    /// waited. Otherwise 0.
    pub uncommitted_seconds: f64,
}

/// A group's state, with its lag in total, by partition and over time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupLag {
    /// The type as the group's coordinator reports it.
    pub kind: Reported<GroupType>,
    /// The state as the group's coordinator reports it.
    pub state: Reported<GroupState>,
    pub members: usize,
    /// The sorted names of the topics that are subscribed or have committed offsets.
    pub topics: Vec<Arc<str>>,
    /// The sum over the partitions whose lag is known.
    pub lag: Lag,
    /// The number of partitions that `lag` omits. Unless it is zero, `lag` is a lower bound.
    pub unknown_partitions: usize,
    /// The partitions that the group reads, sorted by topic and index. If very many partitions have
    /// no committed offset, some of them are omitted here and only counted in `unknown_partitions`.
    pub partitions: Vec<PartitionLag>,
    /// Up to 90 samples, oldest first. The history restarts when the coordinator moves.
    pub history: Vec<LagSample>,
    pub diagnosis: Diagnosis,
}

impl GroupLag {
    /// Removes the topics that a user may not describe, the totals that include them, and a
    /// diagnosis that depends on them. The result is the same whether or not such a topic exists.
    pub fn restrict(&mut self, principal: &str, may_describe: impl Fn(&str) -> bool) {
        self.diagnosis
            .restrict(&self.topics, principal, &may_describe);
        let before = self.topics.len();
        self.topics.retain(|topic| may_describe(topic));
        if self.topics.len() < before {
            let topics = &self.topics;
            self.partitions
                .retain(|row| topics.binary_search(&row.topic).is_ok());
            self.lag = self.partitions.iter().filter_map(|row| row.lag).sum();
            self.unknown_partitions = 1 + self
                .partitions
                .iter()
                .filter(|row| row.lag.is_none())
                .count();
            self.history.clear();
        }
    }
}
