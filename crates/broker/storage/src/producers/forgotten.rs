//! The ids of producers whose state a log has dropped before they expired (guarantee
//! `idempotent-writes`, docs/internals/storage.md#forgotten-producers).
//!
//! # Invariant
//! Until its ranges expire, the set only grows: merging ranges adds ids and never removes any. An
//! id that is listed by mistake costs its producer a refused batch, whereas a missing id would let
//! a retry be stored twice.

use std::collections::BTreeMap;

use ottla_records::BatchHeader;
use ottla_types::MonotonicMs;

/// Consecutive producer ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IdRange {
    /// The highest producer epoch whose first batch may be in the log. With `None`, a batch with
    /// sequence 0 counts as new in every epoch.
    pub(crate) epoch: Option<i16>,
    pub(crate) first: i64,
    /// The last id of the range, inclusive.
    pub(crate) last: i64,
}

impl IdRange {
    /// The range of all ids, used when producers were lost whose ids are unknown.
    pub(crate) const UNKNOWN: IdRange = IdRange {
        epoch: None,
        first: 0,
        last: i64::MAX,
    };

    fn contains(self, id: i64) -> bool {
        (self.first..=self.last).contains(&id)
    }

    /// Returns the cost of merging this range with the next: the number of ids that the merge adds.
    /// `None` if the ranges must stay apart, because giving [`IdRange::UNKNOWN`] an epoch would
    /// refuse every new producer.
    fn merge_cost(self, next: IdRange) -> Option<i64> {
        if self.epoch == next.epoch {
            Some((next.first - self.last - 1).max(0))
        } else {
            self.epoch.map(|_| i64::MAX)
        }
    }
}

/// A superset of the forgotten producers, in bounded memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forgotten {
    /// Each range, with the time of the first expiration check after its newest ids were added or
    /// loaded. The range expires relative to that time.
    ranges: BTreeMap<IdRange, Option<MonotonicMs>>,
}

impl Forgotten {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = IdRange> {
        self.ranges.keys().copied()
    }

    /// Adds ranges of producer ids, which must not be negative.
    pub(crate) fn extend(&mut self, ranges: impl IntoIterator<Item = IdRange>) {
        self.ranges
            .extend(ranges.into_iter().map(|range| (range, None)));
    }

    pub(crate) fn has_unknown_ids(&self) -> bool {
        self.ranges.contains_key(&IdRange::UNKNOWN)
    }

    pub(crate) fn contains(&self, id: i64) -> bool {
        self.ranges().any(|range| range.contains(id))
    }

    /// Returns whether a batch from a producer that has no state may be a retry, or may follow a
    /// batch that the log has forgotten.
    pub(crate) fn casts_doubt_on(&self, header: &BatchHeader) -> bool {
        match header.base_sequence {
            // The group coordinator writes transactional offsets without sequence numbers.
            ..0 => false,
            0 => self.covers_epoch_of(header),
            1.. => self.contains(header.producer_id),
        }
    }

    /// Returns whether the batch's producer may have been forgotten in the batch's epoch or a later
    /// one.
    pub(crate) fn covers_epoch_of(&self, header: &BatchHeader) -> bool {
        self.ranges().any(|range| {
            range.contains(header.producer_id) && range.epoch >= Some(header.producer_epoch)
        })
    }

    /// Merges the closest ranges until at most `count_max` remain, which must be at least 2.
    pub(crate) fn merge_to(&mut self, count_max: usize) {
        let ranges = Vec::from_iter(std::mem::take(&mut self.ranges));
        // Among merges of equal cost, prefer the one with the shortest result, so that old ranges
        // stop growing and can expire.
        let cost_after = |at: usize| {
            let range = ranges[at].0;
            let next = ranges.get(at + 1)?.0;
            Some((range.merge_cost(next)?, next.last - range.first, at))
        };
        let mut merges = Vec::from_iter((0..ranges.len()).filter_map(cost_after));
        merges.sort_unstable();
        let mut joins_next = vec![false; ranges.len()];
        for (_, _, at) in merges.iter().take(ranges.len().saturating_sub(count_max)) {
            joins_next[*at] = true;
        }
        let mut open: Option<(IdRange, Option<MonotonicMs>)> = None;
        for ((mut range, mut since), joins_next) in ranges.into_iter().zip(joins_next) {
            if let Some((earlier, earlier_since)) = open.take() {
                range.first = range.first.min(earlier.first);
                range.last = range.last.max(earlier.last);
                since = since
                    .zip(earlier_since)
                    .map(|(later, earlier)| later.max(earlier));
            }
            if joins_next {
                open = Some((range, since));
            } else {
                self.ranges.insert(range, since);
            }
        }
    }

    /// Drops the ranges whose producers would have expired by now. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: MonotonicMs, expiration_ms: u64) -> bool {
        let before = self.ranges.len();
        self.ranges
            .retain(|_, since| now.ms_since(*since.get_or_insert(now)) <= expiration_ms);
        self.ranges.len() < before
    }
}
