//! The end of a file, kept in memory so that many small appends share one write (ADR 68).
//!
//! # Invariants
//! * The tail begins at or before the end of the data in the file. Bytes leave the tail only after
//!   they were written.
//! * Neither a read nor an append to the tail waits for the disk.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::files::{File, write_bytes_at};

const TAIL_BYTES_MAX: usize = 32 << 10;
/// The limit for all tails of one log directory.
const TOTAL_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Tail {
    unwritten: Mutex<Unwritten>,
    /// Held while the tail is written, so that a sync or a truncation cannot overtake the write.
    writing: Mutex<()>,
    /// The size of all tails of the log directory.
    total_bytes: Arc<AtomicUsize>,
}

#[derive(Clone, Debug, Default)]
struct Unwritten {
    /// The position of `bytes` in the file.
    position: u64,
    bytes: Vec<u8>,
}

impl Unwritten {
    fn range(&self) -> Option<Range<u64>> {
        let end = self.position + self.bytes.len() as u64;
        (self.position < end).then_some(self.position..end)
    }
}

/// The result of [`Tail::read`].
pub(super) enum TailRead {
    /// This many bytes were copied from the tail.
    Copied(usize),
    /// The position is before the tail. The file has at most this many of the requested bytes.
    InFile(usize),
}

impl Tail {
    pub(super) fn new(total_bytes: Arc<AtomicUsize>) -> Tail {
        Tail {
            unwritten: Mutex::default(),
            writing: Mutex::default(),
            total_bytes,
        }
    }

    /// Returns the byte range that may be only in memory, or `None` if the tail is empty.
    pub(super) fn range(&self) -> Option<Range<u64>> {
        self.unwritten.lock().range()
    }

    /// Adds `slices` at `position`, which is the end of the file. Returns false if they do not fit.
    pub(super) fn append(&self, slices: &[IoSlice<'_>], position: u64) -> bool {
        let added: usize = slices.iter().map(|slice| slice.len()).sum();
        let mut unwritten = self.unwritten.lock();
        if unwritten.bytes.len() + added > TAIL_BYTES_MAX
            || self.total_bytes.load(Ordering::Relaxed) + added > TOTAL_BYTES_MAX
        {
            return false;
        }
        match unwritten.range() {
            Some(range) => assert_eq!(range.end, position, "an append must continue the tail"),
            None => unwritten.position = position,
        }
        self.total_bytes.fetch_add(added, Ordering::Relaxed);
        // Round the capacity up to a power of two: few distinct sizes fragment the heap less, and
        // the capacity still stays within `TAIL_BYTES_MAX`.
        let length = unwritten.bytes.len();
        let capacity = (length + added).next_power_of_two();
        unwritten.bytes.reserve_exact(capacity - length);
        for slice in slices {
            unwritten.bytes.extend_from_slice(slice);
        }
        true
    }

    pub(super) fn read(&self, buffer: &mut [u8], position: u64) -> TailRead {
        let unwritten = self.unwritten.lock();
        let Some(range) = unwritten.range() else {
            return TailRead::InFile(buffer.len());
        };
        let distance = usize::try_from(position.abs_diff(range.start)).unwrap_or(usize::MAX);
        if position < range.start {
            return TailRead::InFile(buffer.len().min(distance));
        }
        let rest = unwritten.bytes.get(distance..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        TailRead::Copied(count)
    }

    /// Writes the tail to `file`, and returns the number of bytes written. After an error, the tail
    /// stays readable.
    pub(super) fn write_to(&self, file: &dyn File) -> io::Result<usize> {
        if self.range().is_none() {
            return Ok(0);
        }
        let _writing = self.writing.lock();
        let Unwritten { position, bytes } = self.unwritten.lock().clone();
        write_bytes_at(file, &bytes, position)?;
        let mut unwritten = self.unwritten.lock();
        unwritten.position += bytes.len() as u64;
        unwritten.bytes = unwritten.bytes[bytes.len()..].to_vec();
        self.total_bytes.fetch_sub(bytes.len(), Ordering::Relaxed);
        Ok(bytes.len())
    }
}

/// Dropping a tail discards its bytes. That is safe, because the journal keeps a file open until
/// its acknowledged batches are synced.
impl Drop for Tail {
    fn drop(&mut self) {
        let bytes = self.unwritten.get_mut().bytes.len();
        self.total_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::files::{Access, CachedFiles, Files, read_full_at};
    use crate::testing::{Faults, MemFiles};

    struct Rig {
        disk: MemFiles,
        cache: CachedFiles,
        file: Arc<dyn File>,
    }

    fn path() -> &'static Path {
        Path::new("/data/file")
    }

    /// Returns a file that has "ab" on disk and "cd" in its tail.
    fn rig() -> Rig {
        let disk = MemFiles::new();
        disk.create_dir(Path::new("/data")).unwrap();
        let cache = CachedFiles::new(Arc::new(disk.clone()), 1);
        let file = cache.open(path(), Access::Create).unwrap();
        write_bytes_at(&*file, b"ab", 0).unwrap();
        assert!(file.append_to_tail(&[IoSlice::new(b"cd")], 2));
        Rig { disk, cache, file }
    }

    fn contents(file: &dyn File) -> String {
        let mut buffer = [0; 8];
        let read = read_full_at(file, &mut buffer, 0).unwrap();
        assert_eq!(file.size().unwrap(), read as u64);
        String::from_utf8_lossy(&buffer[..read]).into_owned()
    }

    #[test]
    fn every_other_access_to_a_file_writes_its_in_memory_tail_first() {
        let check = |call: fn(&Rig), expected| {
            let rig = rig();
            assert_eq!(contents(&*rig.file), "abcd");
            call(&rig);
            assert_eq!(
                contents(&*rig.disk.open(path(), Access::Read).unwrap()),
                expected
            );
        };
        check(|_| {}, "ab");
        check(|rig| rig.file.sync().unwrap(), "abcd");
        check(|rig| rig.file.set_size(3).unwrap(), "abc");
        check(|rig| write_bytes_at(&*rig.file, b"e", 4).unwrap(), "abcde");
        check(|rig| drop(rig.file.reopen_uncached()), "abcd");
        check(|rig| drop(rig.cache.open(path(), Access::Read)), "abcd");
        check(|rig| drop(rig.cache.open_lazily(path())), "abcd");
        check(|rig| drop(rig.cache.open_uncached(path())), "abcd");
    }

    #[test]
    fn a_tail_that_cannot_be_written_stays_readable_and_fails_every_later_sync() {
        let rig = rig();
        rig.disk.set_faults(Faults {
            space_left: Some(0),
            ..Faults::default()
        });
        assert!(!crate::files::is_no_space(
            &rig.file.write_tail().unwrap_err()
        ));
        assert_eq!(contents(&*rig.file), "abcd");
        rig.disk.set_faults(Faults::default());
        assert!(rig.file.sync().is_err());
    }

    #[test]
    fn in_memory_tails_are_limited_per_file_and_per_log_directory() {
        let total = Arc::new(AtomicUsize::new(0));
        let bytes = vec![0; TAIL_BYTES_MAX];
        let fill = |tail: &Tail| tail.append(&[IoSlice::new(&bytes)], 0);
        let tails = std::iter::repeat_with(|| Tail::new(Arc::clone(&total)));
        let mut full = Vec::from_iter(tails.take(1_000).take_while(fill));
        assert_eq!(full.len(), TOTAL_BYTES_MAX / TAIL_BYTES_MAX);
        full.truncate(1);
        assert!(!full[0].append(&[IoSlice::new(b"a")], bytes.len() as u64));
        assert!(fill(&Tail::new(total)));
    }
}
