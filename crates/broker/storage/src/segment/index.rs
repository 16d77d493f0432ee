//! A segment's sparse indexes: offset to file position, and timestamp to offset.
//!
//! Indexes are only hints (guarantee `crash-recovery`). A lookup verifies the batch that an entry
//! points to, and scans from the start of the segment on a mismatch, unless the entry shows that the
//! batch may be corrupt (`misplaced.rs`). The active segment's indexes
//! are in memory and written lazily. A sealed segment's entries are read from its files on demand,
//! so they use no memory.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_types::Offset;

use crate::files::names;
use crate::files::{File, Files, is_unreadable, read_full_at, read_small_file};
use crate::segment::memory_index::MemoryIndex;
use crate::segment::scan::{HeaderScan, LOOKUP_CHUNK, ScanError};

/// Size in bytes of an [`OffsetEntry`].
pub const OFFSET_ENTRY: usize = 8;
/// Size in bytes of a [`TimeEntry`].
pub const TIME_ENTRY: usize = 12;

/// Maximum size of an index file that is loaded into memory. It allows one entry per batch in a
/// segment full of minimal batches.
const INDEX_BYTES_MAX: usize = 512 << 20;

/// An offset index entry: the batch with last offset `base_offset + relative` starts at `position`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    pub relative: u32,
    pub position: u32,
}

/// A time index entry: `timestamp` is the largest timestamp up to offset `base_offset + relative`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    pub timestamp: i64,
    pub relative: u32,
}

impl OffsetEntry {
    /// Padding or a zeroed sector, unless it is the first entry and a different one follows.
    const ZERO: OffsetEntry = OffsetEntry {
        relative: 0,
        position: 0,
    };

    /// Returns the entry for a batch of the segment at `base_offset`, if its numbers fit in one.
    pub(crate) fn of(
        base_offset: Offset,
        position: u64,
        last_offset: Offset,
    ) -> Option<OffsetEntry> {
        Some(OffsetEntry {
            relative: u32::try_from(last_offset.since(base_offset)).ok()?,
            position: u32::try_from(position).ok()?,
        })
    }

    pub(crate) fn last_offset(self, base_offset: Offset) -> Offset {
        base_offset.plus(i64::from(self.relative))
    }

    pub(crate) fn encode(self) -> [u8; OFFSET_ENTRY] {
        ((u64::from(self.relative) << 32) | u64::from(self.position)).to_be_bytes()
    }

    pub fn decode(bytes: [u8; OFFSET_ENTRY]) -> OffsetEntry {
        OffsetEntry::from_word(u64::from_be_bytes(bytes))
    }

    /// Returns whether this entry may come after `last` in an index.
    pub fn follows(self, last: OffsetEntry) -> bool {
        self.relative > last.relative && self.position > last.position
    }

    fn word(self) -> u64 {
        u64::from_be_bytes(self.encode())
    }

    fn from_word(word: u64) -> OffsetEntry {
        let [a, b, c, d, e, f, g, h] = word.to_be_bytes();
        OffsetEntry {
            relative: u32::from_be_bytes([a, b, c, d]),
            position: u32::from_be_bytes([e, f, g, h]),
        }
    }
}

impl TimeEntry {
    pub(crate) fn encode(self) -> [u8; TIME_ENTRY] {
        let mut bytes = [0; TIME_ENTRY];
        bytes[..8].copy_from_slice(&self.timestamp.to_be_bytes());
        bytes[8..].copy_from_slice(&self.relative.to_be_bytes());
        bytes
    }

    pub fn decode(bytes: [u8; TIME_ENTRY]) -> TimeEntry {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
        TimeEntry {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            relative: u32::from_be_bytes([i, j, k, l]),
        }
    }

    /// Returns whether this entry may come after `last` in an index.
    pub fn follows(self, last: TimeEntry) -> bool {
        self.timestamp > last.timestamp && self.relative > last.relative
    }
}

#[derive(Debug)]
pub(crate) struct MemoryIndexes {
    offsets: MemoryIndex<1>,
    times: MemoryIndex<2>,
}

impl MemoryIndexes {
    pub(crate) fn new() -> MemoryIndexes {
        MemoryIndexes {
            offsets: MemoryIndex::new(),
            times: MemoryIndex::new(),
        }
    }

    pub(crate) fn push_offset(&self, entry: OffsetEntry) -> bool {
        self.offsets.push([entry.word()])
    }

    pub(crate) fn push_time(&self, entry: TimeEntry) -> bool {
        self.times
            .push([entry.timestamp.cast_unsigned(), u64::from(entry.relative)])
    }

    pub(crate) fn offset_count(&self) -> usize {
        self.offsets.len()
    }

    pub(crate) fn time_count(&self) -> usize {
        self.times.len()
    }

    pub(crate) fn offset(&self, index: usize) -> Option<OffsetEntry> {
        self.offsets
            .get(index)
            .map(|[word]| OffsetEntry::from_word(word))
    }

    pub(crate) fn time(&self, index: usize) -> Option<TimeEntry> {
        self.times
            .get(index)
            .map(|[timestamp, relative]| TimeEntry {
                timestamp: timestamp.cast_signed(),
                relative: u32::try_from(relative).unwrap_or(u32::MAX),
            })
    }
}

/// The index files of a sealed segment, opened on first use.
#[derive(Debug)]
pub(crate) struct IndexFiles {
    offsets: LazyIndex,
    times: LazyIndex,
}

#[derive(Debug)]
struct LazyIndex {
    file: Option<Arc<dyn File>>,
    open: OnceLock<OpenIndex>,
}

#[derive(Debug)]
struct OpenIndex {
    file: Arc<dyn File>,
    count: usize,
}

impl OpenIndex {
    fn entry<const SIZE: usize>(&self, index: usize) -> io::Result<Option<[u8; SIZE]>> {
        if index >= self.count {
            return Ok(None);
        }
        let mut bytes = [0; SIZE];
        let read = read_full_at(&*self.file, &mut bytes, (index * SIZE) as u64)?;
        Ok((read == SIZE).then_some(bytes))
    }
}

impl IndexFiles {
    /// Creates lazy handles to the segment's current index files. The handles follow later renames.
    /// `ending` follows the usual names, and is empty unless the files are temporary.
    pub(crate) fn new(
        files: &dyn Files,
        dir: &Path,
        base_offset: Offset,
        ending: &str,
    ) -> IndexFiles {
        let [offsets, times] = [names::OFFSET_INDEX, names::TIME_INDEX].map(|suffix| {
            let path = dir.join(names::segment_file(base_offset, suffix) + ending);
            LazyIndex {
                file: files.open_lazily(&path).ok(),
                open: OnceLock::new(),
            }
        });
        IndexFiles { offsets, times }
    }

    fn offsets(&self) -> io::Result<Option<&OpenIndex>> {
        self.offsets.get(OFFSET_ENTRY)
    }

    fn times(&self) -> io::Result<Option<&OpenIndex>> {
        self.times.get(TIME_ENTRY)
    }
}

impl LazyIndex {
    /// Returns the open index, or `None` if the file cannot be opened. The next call retries.
    ///
    /// # Errors
    /// Fails if the index is not open yet, and this thread is in non-blocking mode.
    fn get(&self, entry_bytes: usize) -> io::Result<Option<&OpenIndex>> {
        let (None, Some(file)) = (self.open.get(), &self.file) else {
            return Ok(self.open.get());
        };
        let size = match file.size() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
            size => size.ok().and_then(|size| usize::try_from(size).ok()),
        };
        Ok(size.map(|size| {
            self.open.get_or_init(|| OpenIndex {
                file: Arc::clone(file),
                count: size / entry_bytes,
            })
        }))
    }
}

/// Decodes an offset index up to the first entry that does not increase.
pub(crate) fn increasing_offsets(index: &[u8]) -> Vec<OffsetEntry> {
    let mut entries: Vec<OffsetEntry> = Vec::new();
    for bytes in index.as_chunks::<OFFSET_ENTRY>().0 {
        let entry = OffsetEntry::decode(*bytes);
        if entries.last().is_some_and(|last| !entry.follows(*last)) {
            break;
        }
        entries.push(entry);
    }
    if entries == [OffsetEntry::ZERO] {
        entries.clear();
    }
    entries
}

/// The strictly increasing prefix of the entries in a segment's index files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredEntries {
    pub(crate) offsets: Vec<OffsetEntry>,
    pub(crate) times: Vec<TimeEntry>,
    /// The offset entries that follow `offsets`, but whose batches must be scanned again.
    pub(crate) later_offsets: Vec<OffsetEntry>,
}

impl StoredEntries {
    /// Reads both index files of a segment up to the first entry that does not increase (Kafka pads
    /// active index files with zeros). An unreadable file counts as empty.
    pub(crate) fn read(files: &dyn Files, dir: &Path, base_offset: Offset) -> StoredEntries {
        let read = |suffix| {
            let path = dir.join(names::segment_file(base_offset, suffix));
            read_small_file(files, &path, INDEX_BYTES_MAX)
                .ok()
                .flatten()
                .unwrap_or_default()
        };
        let mut known = StoredEntries {
            offsets: increasing_offsets(&read(names::OFFSET_INDEX)),
            ..StoredEntries::default()
        };
        for bytes in read(names::TIME_INDEX).as_chunks::<TIME_ENTRY>().0 {
            let entry = TimeEntry::decode(*bytes);
            let increases = known.times.last().is_none_or(|last| entry.follows(*last));
            if !increases {
                break;
            }
            known.times.push(entry);
        }
        known
    }

    /// Sets aside the offset index entries after the last time index entry, so that those batches are
    /// scanned again. A crash can lose the end of the active `.timeindex` alone, and with it the
    /// largest timestamp.
    pub(crate) fn limit_to_time_index(mut self) -> StoredEntries {
        let timed = self.times.last().map(|last| last.relative);
        let kept = self
            .offsets
            .partition_point(|entry| Some(entry.relative) <= timed);
        self.later_offsets = self.offsets.split_off(kept);
        self
    }

    /// Returns the entries for batches that start before byte `size`. If the last of these entries
    /// does not match the segment file, returns no entries, so that the whole segment is scanned.
    pub(crate) fn checked_below(
        &self,
        file: &dyn File,
        base_offset: Offset,
        size: u64,
    ) -> Result<StoredEntries, ScanError> {
        let below = self
            .offsets
            .partition_point(|entry| u64::from(entry.position) < size);
        let Some(last) = below.checked_sub(1).map(|at| self.offsets[at]) else {
            return Ok(StoredEntries::default());
        };
        let position = u64::from(last.position);
        let found = match HeaderScan::new(file, position, size, LOOKUP_CHUNK).next() {
            Ok(found) => found,
            Err(ScanError::Bad { .. }) => None,
            Err(error @ ScanError::Io(_)) => return Err(error),
        };
        let last_offset = last.last_offset(base_offset);
        if found.is_none_or(|found| found.header.last_offset() != last_offset) {
            return Ok(StoredEntries::default());
        }
        let times = self
            .times
            .iter()
            .take_while(|entry| entry.relative <= last.relative);
        Ok(StoredEntries {
            offsets: self.offsets[..below].to_vec(),
            times: times.copied().collect(),
            later_offsets: Vec::new(),
        })
    }

    /// Returns whether the last time index entry, if there is one, has the timestamp of its batch.
    pub(crate) fn has_intact_last_time(
        &self,
        file: &dyn File,
        base_offset: Offset,
        size: u64,
    ) -> Result<bool, ScanError> {
        let Some(last) = self.times.last() else {
            return Ok(true);
        };
        let before = self
            .offsets
            .iter()
            .rfind(|entry| entry.relative <= last.relative);
        let position = before.map_or(0, |entry| entry.position.into());
        let mut scan = HeaderScan::new(file, position, size, LOOKUP_CHUNK);
        loop {
            match scan.next() {
                Ok(Some(found))
                    if found.header.last_offset().since(base_offset) < last.relative.into() => {}
                Ok(found) => {
                    return Ok(
                        found.is_some_and(|found| found.header.max_timestamp == last.timestamp)
                    );
                }
                Err(ScanError::Bad { .. }) => return Ok(false),
                Err(error @ ScanError::Io(_)) => return Err(error),
            }
        }
    }
}

/// The offset and time indexes of one segment, in memory or in files.
#[derive(Debug)]
pub(crate) struct Indexes {
    source: Source,
    /// Set once an entry did not match the segment. Lookups then ignore the indexes.
    distrusted: AtomicBool,
}

#[derive(Debug)]
enum Source {
    Memory(Arc<MemoryIndexes>),
    Files(IndexFiles),
}

impl Indexes {
    pub(crate) fn in_memory(indexes: Arc<MemoryIndexes>) -> Indexes {
        Indexes {
            source: Source::Memory(indexes),
            distrusted: AtomicBool::new(false),
        }
    }

    pub(crate) fn in_files(files: IndexFiles) -> Indexes {
        Indexes {
            source: Source::Files(files),
            distrusted: AtomicBool::new(false),
        }
    }

    /// Disables both indexes, so that lookups scan the segment instead.
    pub(crate) fn distrust(&self) {
        if !self.distrusted.swap(true, Ordering::Relaxed) {
            tracing::warn!("ignoring an index that does not match its segment");
        }
    }

    pub(crate) fn is_distrusted(&self) -> bool {
        self.distrusted.load(Ordering::Relaxed)
    }

    fn offset_count(&self) -> io::Result<usize> {
        Ok(match &self.source {
            _ if self.is_distrusted() => 0,
            Source::Memory(indexes) => indexes.offset_count(),
            Source::Files(files) => files.offsets()?.map_or(0, |index| index.count),
        })
    }

    fn offset_entry(&self, index: usize) -> io::Result<Option<OffsetEntry>> {
        match &self.source {
            Source::Memory(indexes) => Ok(indexes.offset(index)),
            Source::Files(files) => match files.offsets()? {
                Some(open) => Ok(open.entry(index)?.map(OffsetEntry::decode)),
                None => Ok(None),
            },
        }
    }

    fn time_count(&self) -> io::Result<usize> {
        Ok(match &self.source {
            _ if self.is_distrusted() => 0,
            Source::Memory(indexes) => indexes.time_count(),
            Source::Files(files) => files.times()?.map_or(0, |index| index.count),
        })
    }

    fn time_entry(&self, index: usize) -> io::Result<Option<TimeEntry>> {
        match &self.source {
            Source::Memory(indexes) => Ok(indexes.time(index)),
            Source::Files(files) => match files.times()? {
                Some(open) => Ok(open.entry(index)?.map(TimeEntry::decode)),
                None => Ok(None),
            },
        }
    }

    /// Finds the last entry that satisfies `predicate` by binary search. `predicate` must be true
    /// for a prefix of the index and false after it.
    pub(crate) fn last_offset_where(
        &self,
        predicate: impl Fn(OffsetEntry) -> bool,
    ) -> io::Result<Option<OffsetEntry>> {
        let found = last_where(
            self.offset_count()?,
            |index| self.offset_entry(index),
            predicate,
        );
        Ok(self.hint(found)?.map(|(_, entry)| entry))
    }

    /// Finds the last entry that satisfies `predicate` by binary search. `predicate` must be true
    /// for a prefix of the index and false after it.
    pub(crate) fn last_time_where(
        &self,
        predicate: impl Fn(TimeEntry) -> bool,
    ) -> io::Result<Option<TimeEntry>> {
        let found = last_where(
            self.time_count()?,
            |index| self.time_entry(index),
            predicate,
        );
        Ok(self.hint(found)?.map(|(_, entry)| entry))
    }

    /// Returns the offset entries from byte `position` of the segment on, at most `count`.
    pub(crate) fn offsets_from(&self, position: u32, count: usize) -> io::Result<Vec<OffsetEntry>> {
        let read = || {
            let total = self.offset_count()?;
            let is_before = |entry: OffsetEntry| entry.position < position;
            let before = last_where(total, |index| self.offset_entry(index), is_before)?;
            let first = before.map_or(0, |(index, _)| index + 1);
            let count = count.min(total - first);
            let open = match &self.source {
                Source::Memory(indexes) => {
                    let entries = (first..first + count).map(|index| indexes.offset(index));
                    return Ok(entries.collect());
                }
                Source::Files(files) => files.offsets()?,
            };
            let Some(open) = open else { return Ok(None) };
            let mut bytes = vec![0; count * OFFSET_ENTRY];
            let read = read_full_at(&*open.file, &mut bytes, (first * OFFSET_ENTRY) as u64)?;
            let entries = bytes[..read].as_chunks::<OFFSET_ENTRY>().0.iter();
            Ok(Some(entries.copied().map(OffsetEntry::decode).collect()))
        };
        Ok(self.hint(read())?.unwrap_or_default())
    }

    /// Returns whether an entry that a search has found is only zeros in the file.
    pub(crate) fn is_padding(&self, entry: OffsetEntry) -> io::Result<bool> {
        if entry != OffsetEntry::ZERO {
            return Ok(false);
        }
        Ok(match self.offsets_from(0, 2)?[..] {
            [first, second] => first != entry || !second.follows(first),
            _ => true,
        })
    }

    /// Treats an index with a media error like a missing index (guarantee `crash-recovery`).
    fn hint<E>(&self, found: io::Result<Option<E>>) -> io::Result<Option<E>> {
        match found {
            Err(error) if is_unreadable(&error) => {
                self.distrust();
                Ok(None)
            }
            found => found,
        }
    }
}

/// Returns the last entry that satisfies `predicate`, with its number.
fn last_where<E: Copy>(
    count: usize,
    get: impl Fn(usize) -> io::Result<Option<E>>,
    predicate: impl Fn(E) -> bool,
) -> io::Result<Option<(usize, E)>> {
    let mut low = 0;
    let mut high = count;
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        match get(middle)? {
            Some(entry) if predicate(entry) => {
                found = Some((middle, entry));
                low = middle + 1;
            }
            Some(_) | None => high = middle,
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::testing::{Faults, MemFiles};
    use crate::files::{Access, CachedFiles, write_bytes_at};

    #[test]
    fn failed_index_open_is_retried() {
        let files = MemFiles::new();
        let dir = std::path::PathBuf::from("/data");
        files.create_dir(&dir).unwrap();
        let path = dir.join(names::segment_file(Offset::ZERO, names::OFFSET_INDEX));
        let entry = OffsetEntry {
            relative: 9,
            position: 700,
        };
        let file = files.open(&path, Access::Create).unwrap();
        write_bytes_at(&*file, &entry.encode(), 0).unwrap();
        let cached = CachedFiles::new(Arc::new(files.clone()), 1);
        let index = IndexFiles::new(&cached, &dir, Offset::ZERO, "");
        let indexes = Indexes::in_files(index);
        files.set_faults(Faults {
            fail_opens: true,
            ..Faults::default()
        });
        assert_eq!(indexes.last_offset_where(|_| true).unwrap(), None);
        files.set_faults(Faults::default());
        assert_eq!(indexes.last_offset_where(|_| true).unwrap(), Some(entry));
    }
}
