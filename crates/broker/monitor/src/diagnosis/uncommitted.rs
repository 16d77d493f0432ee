//! How long records have waited in a partition for which a group has committed no offset.
//!
//! The first record's age would be wrong for a consumer that starts at `latest`: librdkafka never
//! commits a partition from which it has read nothing. So records count only on evidence that the
//! group has not skipped them.

use ottla_types::MonotonicMs;

use super::{evidence::Evidence, measured::Partition};

/// Which records of a partition without a committed offset the group is known to owe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unconsumed {
    #[default]
    NoneKnown,
    /// Those that were written while the group was watched, the first of them before this time.
    Since(MonotonicMs),
    /// All, because the group's consumer has begun at the log start offset.
    All,
}

impl Unconsumed {
    /// Returns a lower bound of the lag in seconds. `now_ms` is `now` on the wall clock.
    pub(crate) fn seconds(self, partition: &Partition, now: MonotonicMs, now_ms: i64) -> f64 {
        match self {
            Unconsumed::NoneKnown => 0.0,
            Unconsumed::Since(at) => now.ms_since(at) as f64 / 1000.0,
            Unconsumed::All => partition.backlog.map_or(0.0, |all| all.age_seconds(now_ms)),
        }
    }
}

/// Returns what is known of each partition with records and no committed offset, from its history
/// and its consumers' fetches. The result is empty for a group without any committed offset, which
/// may keep its offsets elsewhere.
pub(crate) fn unconsumed<'a>(evidence: &Evidence<'a>) -> Vec<(&'a Partition, Unconsumed)> {
    let mut all = evidence.partitions.iter();
    if all.all(|partition| partition.committed.is_none()) {
        return Vec::new();
    }
    let waiting = evidence.waiting();
    let uncommitted = waiting.filter(|(partition, _)| partition.committed.is_none());
    let judged = uncommitted.filter_map(|(partition, track)| {
        let backlog = partition.backlog?;
        let readers = evidence.readers(partition);
        let readings = || readers.iter().map(|reader| reader.reading);
        // Another application can have the same client identity, so all readers must agree.
        let began_at_start = readings().any(|reading| reading.served_at.is_some())
            && readings().all(|reading| reading.first_offset <= backlog.log_start_offset);
        let has_skipped_all = readings().any(|reading| {
            reading.served_at.is_none() && reading.offset >= backlog.last_stable_offset
        });
        let unconsumed = match track.unconsumed {
            Unconsumed::All => Unconsumed::All,
            _ if has_skipped_all => Unconsumed::NoneKnown,
            _ if began_at_start && !evidence.is_share_group() => Unconsumed::All,
            watched => watched,
        };
        Some((partition, unconsumed))
    });
    judged.collect()
}
