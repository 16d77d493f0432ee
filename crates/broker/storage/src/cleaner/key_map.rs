//! The latest offset of every key in the dirty part of a log, in bounded memory.

use hashbrown::HashTable;
use siphasher::sip128::SipHasher24;

use ottla_types::Offset;

/// The peak memory per hash table bucket: the entry and its control byte, plus half of that for the
/// old table while the table grows.
const BUCKET_BYTES: usize = (size_of::<Entry>() + 1) * 3 / 2 + 1;

/// 96 bits of a key's keyed hash, and the key's latest record.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u64,
    more_hash: u32,
    /// The offset relative to the map's base, doubled, plus one for a tombstone.
    record: u32,
}

#[derive(Debug)]
pub(super) struct KeyMap {
    hasher: SipHasher24,
    table: HashTable<Entry>,
    keys_max: usize,
    /// Offset of the first record inserted.
    base: Offset,
    /// The `record` of every entry in ascending order, after [`KeyMap::finish`].
    latest: Vec<u32>,
}

impl KeyMap {
    /// Creates an empty map of at most `bytes_max` bytes. `secret` must be unpredictable: a client
    /// that knew it could make two keys collide.
    pub(super) fn new(secret: &[u8; 16], bytes_max: usize) -> KeyMap {
        // The table has a power of two of buckets and fills seven eighths of them.
        let buckets = 1 << (bytes_max / BUCKET_BYTES).max(8).ilog2();
        KeyMap {
            hasher: SipHasher24::new_with_key(secret),
            table: HashTable::new(),
            keys_max: buckets / 8 * 7,
            base: Offset::ZERO,
            latest: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Makes `offset` the latest record of `key`. Returns false, without a change, if the map is
    /// full. Offsets must ascend.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset, is_tombstone: bool) -> bool {
        if self.is_empty() {
            self.base = offset;
        }
        let Ok(relative) = i32::try_from(offset.since(self.base)) else {
            return false;
        };
        let record = relative.cast_unsigned() << 1 | u32::from(is_tombstone);
        let (hash, more_hash) = self.hash(key);
        if let Some(entry) = self
            .table
            .find_mut(hash, |e| (e.hash, e.more_hash) == (hash, more_hash))
        {
            entry.record = record;
        } else if self.table.len() < self.keys_max {
            self.table.insert_unique(
                hash,
                Entry {
                    hash,
                    more_hash,
                    record,
                },
                |entry| entry.hash,
            );
        } else {
            return false;
        }
        true
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let (hash, more_hash) = self.hash(key);
        self.table
            .find(hash, |e| (e.hash, e.more_hash) == (hash, more_hash))
            .is_some()
    }

    /// Sorts the latest offsets for [`KeyMap::latest_in`]. Call it after the last insert.
    pub(super) fn finish(&mut self) {
        self.latest = self.table.iter().map(|entry| entry.record).collect();
        self.latest.sort_unstable();
    }

    /// Yields `(offset, is_tombstone)` in offset order for each record in `from..to` that is the
    /// latest for its key. This lets the cleaner keep or drop most batches without decompressing
    /// them again.
    pub(super) fn latest_in(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = (Offset, bool)> + Clone {
        let offset = |record: &u32| self.base.plus(i64::from(record >> 1));
        let first = self.latest.partition_point(|record| offset(record) < from);
        self.latest[first..]
            .iter()
            .map(move |record| (offset(record), record & 1 == 1))
            .take_while(move |(offset, _)| *offset < to)
    }

    fn hash(&self, key: &[u8]) -> (u64, u32) {
        let (first, second) = self.hasher.hash(key).as_u64();
        (first, (second >> 32) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_stays_within_its_memory_and_still_updates_known_keys() {
        let mut map = KeyMap::new(&[1; 16], 110_000);
        let keys =
            (0i64..).take_while(|n| map.insert(&n.to_be_bytes(), Offset::saturating(*n), false));
        assert_eq!(keys.count(), 3584);
        assert!(map.table.allocation_size() * 3 / 2 <= 110_000);
        assert!(map.insert(&7i64.to_be_bytes(), Offset::saturating(5000), true));
        assert!(!map.insert(&7i64.to_be_bytes(), Offset::saturating(1 << 31), true));
    }

    #[test]
    fn the_hash_of_a_key_depends_on_the_secret() {
        let hash = |secret| KeyMap::new(&[secret; 16], 0).hash(b"key");
        assert_ne!(hash(1), hash(2));
    }
}
