//! An in-memory buffer of recent metadata records, so that a slightly lagging broker needs no
//! snapshot.
//!
//! # Invariant
//! The buffer holds every record committed after `start`. A broker whose image is older needs a
//! snapshot.

use std::collections::VecDeque;

use bytes::Bytes;

const ENTRIES_MAX: usize = 10_000;
const BYTES_MAX: usize = 32 << 20;
/// An entry is evicted once this many bytes of later entries follow it. The entry itself may be
/// larger, such as the fencing of a broker with many partitions.
const LATER_BYTES_MAX: usize = 8 << 20;

/// A bounded buffer of the most recently committed metadata records.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The log index after which the buffered records begin.
    start: u64,
    entries: VecDeque<(u64, Bytes)>,
    bytes: usize,
}

impl Changes {
    pub(crate) fn starting_at(start: u64) -> Changes {
        Changes {
            start,
            ..Changes::default()
        }
    }

    /// Appends the encoded records of one log entry, evicting the oldest entries if needed.
    pub(crate) fn push(&mut self, index: u64, records: Bytes) {
        self.bytes += records.len();
        self.entries.push_back((index, records));
        while self.must_evict() {
            let Some((index, records)) = self.entries.pop_front() else {
                break;
            };
            self.start = index;
            self.bytes -= records.len();
        }
    }

    fn must_evict(&self) -> bool {
        let oldest = self.entries.front().map_or(0, |(_, records)| records.len());
        self.entries.len() > ENTRIES_MAX
            || self.bytes > BYTES_MAX
            || self.bytes - oldest > LATER_BYTES_MAX
    }

    /// Returns the entries after `index`, or `None` if some of them have been evicted.
    pub(crate) fn after(&self, index: u64) -> Option<Vec<(u64, Bytes)>> {
        if index < self.start {
            return None;
        }
        let from = self.entries.partition_point(|(at, _)| *at <= index);
        Some(self.entries.range(from..).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicted_entries_are_reported_as_missing() {
        let mut changes = Changes::starting_at(5);
        assert_eq!(changes.after(4), None);
        assert_eq!(changes.after(5), Some(Vec::new()));
        for index in 6..6 + 2 * ENTRIES_MAX as u64 {
            changes.push(index, Bytes::from_static(b"r"));
        }
        let start = changes.start;
        assert!(changes.after(start - 1).is_none());
        let tail = changes.after(start).unwrap();
        assert_eq!((tail.len(), tail[0].0), (ENTRIES_MAX, start + 1));
    }

    #[test]
    fn the_buffer_of_recent_records_is_bounded_in_bytes() {
        let mut changes = Changes::default();
        for index in 1..=100 {
            changes.push(index, Bytes::from(vec![0; 1 << 20]));
        }
        assert!(changes.bytes <= BYTES_MAX);
        assert_eq!(changes.after(99).unwrap().len(), 1);
    }

    #[test]
    fn a_large_entry_is_evicted_only_after_enough_later_bytes() {
        let mut changes = Changes::default();
        let large = Bytes::from(vec![0; LATER_BYTES_MAX]);
        changes.push(1, Bytes::from(vec![0; 2 * LATER_BYTES_MAX]));
        changes.push(2, large);
        assert!(changes.after(0).is_some());
        changes.push(3, Bytes::from_static(b"x"));
        assert!(changes.after(0).is_none() && changes.after(1).is_some());
    }
}
