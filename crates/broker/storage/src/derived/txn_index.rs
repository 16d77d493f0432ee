//! Kafka's `.txnindex` files, each of which lists the transactions aborted in one segment.
//!
//! The format has no checksum, and a missing file means that nothing was aborted. The files are
//! therefore written together with a producer snapshot, which stores their checksums in a
//! [`Manifest`]. Recovery uses no entry that a manifest does not confirm.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};

use ottla_types::{Offset, ProducerId};

use crate::error::DiskError;
use crate::files::names;
use crate::files::read_small_file;
use crate::producers::aborted::AbortedTransaction;
use crate::reader::Shared;

/// Size in bytes of a [`TxnEntry`]: a format version and four 64-bit fields.
pub const TXN_ENTRY: usize = 34;
/// Maximum file size. Even a 2 GiB segment of abort markers has a smaller index.
const FILE_BYTES_MAX: usize = 1 << 30;

/// An entry of a `.txnindex` file as it is stored. See [`AbortedTransaction`] for its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnEntry {
    /// The format version, of which only 0 exists.
    pub version: i16,
    pub producer_id: i64,
    pub first_offset: i64,
    pub last_offset: i64,
    pub last_stable_offset: i64,
}

impl TxnEntry {
    pub fn decode(bytes: [u8; TXN_ENTRY]) -> TxnEntry {
        let mut fields = &bytes[..];
        TxnEntry {
            version: fields.get_i16(),
            producer_id: fields.get_i64(),
            first_offset: fields.get_i64(),
            last_offset: fields.get_i64(),
            last_stable_offset: fields.get_i64(),
        }
    }
}

/// The length and CRC-32C of the leading entries of a `.txnindex` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) len: usize,
    pub(crate) crc: u32,
}

impl Checksum {
    fn new(bytes: &[u8]) -> Checksum {
        Checksum {
            len: bytes.len(),
            crc: crc32c::crc32c(bytes),
        }
    }
}

/// The checksums of the aborted transactions between `start` and a producer snapshot's offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) start: Offset,
    /// Checksums by segment base offset. Segments without aborted transactions are omitted.
    pub(crate) segments: BTreeMap<Offset, Checksum>,
}

/// The `.txnindex` files that may exist in a partition directory.
#[derive(Debug, Default)]
pub(crate) struct TxnIndexFiles {
    /// The checksum of each file by segment base offset, or `None` if its content is unknown.
    files: BTreeMap<Offset, Option<Checksum>>,
}

impl TxnIndexFiles {
    /// Registers a file found at startup.
    pub(crate) fn insert(&mut self, base_offset: Offset) {
        self.files.insert(base_offset, None);
    }

    /// Makes the next [`TxnIndexFiles::write`] rewrite or remove the files of these segments.
    pub(crate) fn invalidate(&mut self, base_offsets: impl std::ops::RangeBounds<Offset>) {
        for (_, checksum) in self.files.range_mut(base_offsets) {
            *checksum = None;
        }
    }

    /// Reads the entries that `manifest` lists for the log's segments. Returns `None` if a file is
    /// missing or differs, or if the manifest does not match the segments.
    pub(crate) fn read(
        &mut self,
        log: &Shared,
        manifest: &Manifest,
    ) -> Option<Vec<AbortedTransaction>> {
        let start = log.snapshot.load().segments[0].base_offset;
        if manifest.start > start {
            return None;
        }
        let mut entries = Vec::new();
        for (base_offset, expected) in manifest.segments.range(start..) {
            let path = path(&log.dir, *base_offset);
            let bytes = read_small_file(&*log.state.files, &path, FILE_BYTES_MAX).ok()??;
            let listed = bytes.get(..expected.len)?;
            if Checksum::new(listed) != *expected {
                return None;
            }
            entries.extend(listed.as_chunks().0.iter().map(decode));
            let is_exact = listed.len() == bytes.len();
            self.files
                .insert(*base_offset, is_exact.then_some(*expected));
        }
        Some(entries)
    }

    /// Updates the files to list the transactions aborted below `end`, and returns their manifest.
    pub(crate) fn write(&mut self, log: &Shared, end: Offset) -> Result<Manifest, DiskError> {
        let mut manifest = Manifest::default();
        if log.aborted.end() > Offset::ZERO {
            let snapshot = log.snapshot.load_full();
            let bases = snapshot.segments.iter().map(|segment| segment.base_offset);
            manifest.start = snapshot.segments[0].base_offset;
            for (base, next) in bases.clone().zip(bases.skip(1).chain([end])) {
                let checksum = self.write_segment(log, base..next.min(end))?;
                manifest.segments.extend(checksum.map(|sum| (base, sum)));
            }
        }
        let known: Vec<Offset> = self.files.keys().copied().collect();
        for base_offset in known {
            if !manifest.segments.contains_key(&base_offset) {
                log.state.remove_file(&path(&log.dir, base_offset))?;
                self.files.remove(&base_offset);
            }
        }
        Ok(manifest)
    }

    fn write_segment(
        &mut self,
        log: &Shared,
        offsets: Range<Offset>,
    ) -> Result<Option<Checksum>, DiskError> {
        let len = log.aborted.count(offsets.clone()) * TXN_ENTRY;
        if len == 0 {
            return Ok(None);
        }
        let written = self.files.entry(offsets.start).or_default();
        if written.is_none_or(|written| written.len != len) {
            let path = path(&log.dir, offsets.start);
            let bytes = encode(&log.aborted.ending_in(offsets));
            // Sync the file, because a torn one would make recovery scan the whole log.
            log.state.replace_file(&path, &bytes)?;
            *written = Some(Checksum::new(&bytes));
        }
        Ok(*written)
    }
}

fn path(dir: &Path, base_offset: Offset) -> PathBuf {
    dir.join(names::segment_file(base_offset, names::TXN_INDEX))
}

fn encode(entries: &[AbortedTransaction]) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.len() * TXN_ENTRY);
    for entry in entries {
        out.put_i16(0);
        out.put_i64(entry.producer_id.get());
        out.put_i64(entry.first_offset.get());
        out.put_i64(entry.last_offset.get());
        out.put_i64(entry.last_stable_offset.get());
    }
    out
}

fn decode(bytes: &[u8; TXN_ENTRY]) -> AbortedTransaction {
    let entry = TxnEntry::decode(*bytes);
    AbortedTransaction {
        producer_id: ProducerId(entry.producer_id),
        first_offset: Offset::saturating(entry.first_offset),
        last_offset: Offset::saturating(entry.last_offset),
        last_stable_offset: Offset::saturating(entry.last_stable_offset),
    }
}
