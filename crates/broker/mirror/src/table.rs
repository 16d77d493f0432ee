//! What a `read_committed` consumer of a compacted log ends up with: the last record of each key.
//!
//! This module does no I/O. Two logs have equal tables however far each is compacted, unless one
//! log has missed a tombstone or a transaction marker that the other log has since removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    ops::Range,
};

use ottla_records::{BatchError, BatchHeader, OpenBatch, end_transaction};
use ottla_types::Offset;

/// The keys whose hash, divided by `modulus`, leaves `remainder`. A large log is compared in
/// several passes, one for each range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRange {
    remainder: u128,
    modulus: u128,
}

impl KeyRange {
    pub(crate) const ALL: KeyRange = KeyRange {
        remainder: 0,
        modulus: 1,
    };

    pub(crate) fn halves(self) -> [KeyRange; 2] {
        let modulus = self.modulus.saturating_mul(2);
        [self.remainder, self.remainder.saturating_add(self.modulus)]
            .map(|remainder| KeyRange { remainder, modulus })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    offset: i64,
    is_tombstone: bool,
}

/// The last record of each key, by the hash of the key.
type Entries = BTreeMap<u128, Entry>;

pub(crate) struct Table {
    hasher: RandomState,
    keys: KeyRange,
    /// The offsets of the records that have been applied.
    offsets: Range<Offset>,
    committed: Entries,
    /// The records of each producer's open transaction.
    open: BTreeMap<i64, Entries>,
    /// The first batch with records of each open transaction.
    first_batches: BTreeMap<i64, BatchHeader>,
    /// The base offset of the last batch whose own marker is missing, so that the marker of a later
    /// transaction committed it.
    unmarked: Option<i64>,
    /// How many more entries fit in the table.
    free_entries: usize,
}

/// Why a batch could not be applied to a [`Table`]. The table must then be discarded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TableError {
    #[error("it has too many keys")]
    Full,
    #[error(transparent)]
    Batch(#[from] BatchError),
}

impl Table {
    /// Creates a table for the keys in `keys` and the records from offset `start` on, with space
    /// for `entries_max` entries.
    pub(crate) fn new(
        hasher: RandomState,
        keys: KeyRange,
        start: Offset,
        entries_max: usize,
    ) -> Self {
        Table {
            hasher,
            keys,
            offsets: start..start,
            committed: Entries::new(),
            open: BTreeMap::new(),
            first_batches: BTreeMap::new(),
            unmarked: None,
            free_entries: entries_max,
        }
    }

    /// Returns the offset after the last batch.
    pub(crate) fn end(&self) -> Offset {
        self.offsets.end
    }

    /// Applies the log's next batch.
    pub(crate) fn apply(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), TableError> {
        self.offsets.end = header.next_offset().max(self.offsets.end);
        if header.attributes.is_control() {
            if let Some(marker) = end_transaction(batch)? {
                self.end_transaction(header, marker.commit);
            }
            return Ok(());
        }
        for record in OpenBatch::new(header, batch)?.records() {
            let record = record?;
            // Kafka's compaction removes records without a key.
            let Some(key) = record.key else { continue };
            let [high, low] = [0_u8, 1].map(|half| u128::from(self.hasher.hash_one((half, key))));
            let hash = high << 64 | low;
            if hash % self.keys.modulus != self.keys.remainder
                || !self.offsets.contains(&Offset::saturating(record.offset))
            {
                continue;
            }
            let entries = if header.attributes.is_transactional() {
                self.first_batches
                    .entry(header.producer_id)
                    .or_insert(*header);
                self.open.entry(header.producer_id).or_default()
            } else {
                &mut self.committed
            };
            let entry = Entry {
                offset: record.offset,
                is_tombstone: record.is_tombstone,
            };
            if entries.insert(hash, entry).is_none() {
                self.free_entries = self.free_entries.checked_sub(1).ok_or(TableError::Full)?;
            }
        }
        Ok(())
    }

    /// Returns the offset of a record that is the live value of its key, or is in an open
    /// transaction, in only one of the two tables. `None` if the tables are equal.
    pub(crate) fn difference(&self, other: &Self) -> Option<i64> {
        let only_in = |a: &Self, b: &Self| {
            let live = a.committed.iter().filter(|(_, entry)| !entry.is_tombstone);
            live.filter(|(hash, entry)| b.committed.get(hash) != Some(entry))
                .map(|(_, entry)| entry.offset)
                .min()
        };
        let open = |table: &Self| {
            BTreeSet::from_iter(
                table
                    .open
                    .values()
                    .flat_map(Entries::values)
                    .map(|entry| entry.offset),
            )
        };
        let open_in_one = || {
            open(self)
                .symmetric_difference(&open(other))
                .next()
                .copied()
        };
        only_in(self, other)
            .or_else(|| only_in(other, self))
            .or_else(open_in_one)
            // A missed abort marker counts even if later records have overwritten the aborted
            // records in the table, because a consumer would still read them.
            .or(self.unmarked.filter(|_| self.unmarked != other.unmarked))
    }

    fn end_transaction(&mut self, marker: &BatchHeader, commit: bool) {
        let producer_id = marker.producer_id;
        // A commit raises the producer's epoch by at most one (KIP-890), so a larger step shows
        // that the transaction's own marker is missing.
        if let Some(first) = self.first_batches.remove(&producer_id)
            && commit
            && marker.producer_epoch > first.producer_epoch.saturating_add(1)
        {
            self.unmarked = Some(first.base_offset);
        }
        let entries = self.open.remove(&producer_id).unwrap_or_default();
        let before = self.committed.len();
        self.free_entries += entries.len();
        for (hash, entry) in entries.into_iter().filter(|_| commit) {
            let last = self.committed.entry(hash).or_insert(entry);
            *last = entry.max(*last);
        }
        self.free_entries -= self.committed.len() - before;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use ottla_records::{BatchBuilder, end_transaction_marker, stamp};
    use ottla_types::{LeaderEpoch, ProducerEpoch, ProducerId};

    use super::*;

    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

    fn table(
        keys: KeyRange,
        entries_max: usize,
        records: &[(i64, &str, Option<&str>)],
    ) -> Result<Table, TableError> {
        let mut table = Table::new(HASHER.clone(), keys, Offset::ZERO, entries_max);
        for &(offset, key, value) in records {
            let mut builder = BatchBuilder::new(0);
            builder.push(0, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
            let mut batch = builder.build();
            stamp(&mut batch, Offset::saturating(offset), LeaderEpoch::ZERO);
            table.apply(&BatchHeader::parse(&batch)?, &batch)?;
        }
        Ok(table)
    }

    #[test]
    fn a_missed_abort_marker_is_detected_even_if_the_key_was_written_again() {
        let producer = ProducerId(7);
        let record = |epoch, value: Option<&[u8]>| {
            let mut builder = BatchBuilder::new(0)
                .producer(producer, ProducerEpoch::saturating(epoch), 0)
                .transactional();
            builder.push(0, Some(b"key"), value, &[]);
            builder.build()
        };
        let marker = |epoch, commit| {
            end_transaction_marker(0, producer, ProducerEpoch::saturating(epoch), commit, 0)
        };
        let log = [
            record(0, None),
            marker(1, false),
            record(1, Some(b"again")),
            marker(2, true),
        ];
        let with_offsets = |offsets: &[u8]| {
            let mut table = table(KeyRange::ALL, 10, &[]).unwrap();
            for &offset in offsets {
                let mut batch = log[usize::from(offset)].clone();
                stamp(
                    &mut batch,
                    Offset::saturating(offset.into()),
                    LeaderEpoch::ZERO,
                );
                table
                    .apply(&BatchHeader::parse(&batch).unwrap(), &batch)
                    .unwrap();
            }
            table
        };
        let source = with_offsets(&[2, 3]);
        assert_eq!(with_offsets(&[0, 1, 2, 3]).difference(&source), None);
        assert_eq!(with_offsets(&[0, 2, 3]).difference(&source), Some(0));
    }

    #[test]
    fn a_missed_tombstone_is_detected_in_exactly_one_pass_and_compaction_alone_is_not() {
        let log = [
            (0, "a", Some("1")),
            (1, "b", Some("1")),
            (2, "a", None),
            (3, "b", Some("2")),
        ];
        let differences = |copy: &[_]| {
            let quarters = KeyRange::ALL
                .halves()
                .into_iter()
                .flat_map(KeyRange::halves);
            Vec::from_iter(quarters.filter_map(|keys| {
                table(keys, 2, &log[3..])
                    .unwrap()
                    .difference(&table(keys, 2, copy).unwrap())
            }))
        };
        assert!(differences(&log).is_empty());
        assert_eq!(differences(&[log[0], log[3]]), [0]);
        assert!(matches!(
            table(KeyRange::ALL, 1, &log),
            Err(TableError::Full)
        ));
    }
}
