//! Copies an open log to another log directory, for a move between disks. The copy's directory is
//! named `<topic>-<partition>.<topic id>-future`.
//!
//! Segments are copied through the log's reader, so the log's owner is not involved until the final
//! switch to the copy (`moves.rs`). Each step first drops the copied segments that retention,
//! truncation or compaction has outdated.
//!
//! # Invariant
//! Copied bytes are kept only while they are known to be a prefix of the same segment.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use ottla_types::{LogGeneration, Offset};

use crate::{
    dir_state::{DirState, check_partition_read},
    error::DiskError,
    files::{Access, Entry, File, names, read_full_at, write_bytes_at},
    reader::{LogReader, Shared, Snapshot},
    segment::Segment,
};

const CHUNK_BYTES: u64 = 1 << 20;
/// A copied segment is synced after this many bytes, so that other fsyncs on the target disk never
/// wait behind more data.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// How many of the newest producer snapshots are copied.
const SNAPSHOTS: usize = 3;
const INDEXES: [&str; 2] = [names::OFFSET_INDEX, names::TIME_INDEX];

/// The progress of a move, which [`crate::LogDir::take_over`] completes.
#[derive(Debug)]
pub struct LogCopy {
    target: Arc<DirState>,
    pub(super) dir: PathBuf,
    /// Whether `dir` exists and holds only the files listed in `segments` and `attachments`.
    is_created: bool,
    segments: BTreeMap<Offset, CopiedSegment>,
    /// The copied files that the log itself does not write, such as a coordinator's checkpoint.
    attachments: BTreeSet<String>,
}

#[derive(Debug)]
struct CopiedSegment {
    /// The source segment as last seen. The reference is weak, so that a deleted segment's space is
    /// freed.
    source: Weak<Segment>,
    source_file: Weak<dyn File>,
    generation: LogGeneration,
    file: Arc<dyn File>,
    bytes: u64,
    synced_bytes: Option<u64>,
    has_indexes: bool,
}

impl CopiedSegment {
    /// Returns whether the copied bytes are still a prefix of the source segment. Only a truncation
    /// changes bytes in a file, and it replaces the [`Segment`].
    fn is_prefix_in(&self, base_offset: Offset, snapshot: &Snapshot) -> bool {
        let segment = &snapshot.segments[snapshot.index_of(base_offset)];
        self.source_file.ptr_eq(&Arc::downgrade(&segment.file))
            && (self.generation == snapshot.generation
                || self.source.ptr_eq(&Arc::downgrade(segment)))
    }
}

impl LogCopy {
    pub(super) fn new(target: Arc<DirState>, dir: PathBuf) -> LogCopy {
        LogCopy {
            target,
            dir,
            is_created: false,
            segments: BTreeMap::new(),
            attachments: BTreeSet::new(),
        }
    }

    /// Durably creates the directory, in place of any that an earlier process left.
    ///
    /// # Errors
    /// Fails if the target is offline, or the directory cannot be replaced or synced. The next call
    /// starts again.
    pub fn create(&mut self) -> Result<(), DiskError> {
        if !self.is_created {
            self.discard()?;
            let created = self.target.files.create_dir(&self.dir);
            self.target.check_read("create", &self.dir, created)?;
            self.target.sync_dir(&self.target.path)?;
            self.is_created = true;
        }
        Ok(())
    }

    /// Removes the copy. A later step starts again.
    ///
    /// # Errors
    /// Fails if the target is offline, or the directory cannot be removed. The copy's progress is
    /// forgotten anyway, but some of its files may remain.
    pub fn discard(&mut self) -> Result<(), DiskError> {
        self.forget();
        self.target.ensure_online()?;
        match self.target.files.remove_dir_all(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => self.target.check_write("remove", &self.dir, removed),
        }
    }

    pub(super) fn forget(&mut self) {
        *self = LogCopy::new(Arc::clone(&self.target), std::mem::take(&mut self.dir));
    }

    /// Returns the bytes of the segments copied so far.
    pub fn size_bytes(&self) -> u64 {
        self.segments.values().map(|copied| copied.bytes).sum()
    }

    /// Returns the offset up to which `log` has been copied. Within a segment, the offset is
    /// estimated from the byte counts.
    pub fn end_offset(&self, log: &LogReader) -> Offset {
        let snapshot = log.shared().snapshot.load();
        for segment in &snapshot.segments {
            let end = segment.end();
            let bytes = self.bytes_of(segment, &snapshot);
            if bytes < end.position {
                let offsets = end.offset.since(segment.base_offset).unsigned_abs();
                let copied = i64::try_from(offsets * bytes / end.position).unwrap_or(0);
                return segment.base_offset.plus(copied).max(log.log_start_offset());
            }
        }
        log.log_end_offset()
    }

    pub(super) fn missing_bytes(&self, log: &Shared) -> u64 {
        let snapshot = log.snapshot.load();
        let missing =
            |segment: &Arc<Segment>| segment.size_bytes() - self.bytes_of(segment, &snapshot);
        snapshot.segments.iter().map(missing).sum()
    }

    fn bytes_of(&self, segment: &Segment, snapshot: &Snapshot) -> u64 {
        let copied = self.segments.get(&segment.base_offset);
        let copied = copied.filter(|copied| copied.is_prefix_in(segment.base_offset, snapshot));
        copied.map_or(0, |copied| copied.bytes)
    }

    /// Copies about `bytes_max` more bytes, blocking on the disk. Returns the bytes copied, and
    /// whether the copy has reached the log's end and is synced.
    ///
    /// # Errors
    /// Fails if a disk failed or is full, or the log changed during a read. The step can be
    /// repeated.
    pub fn step(&mut self, log: &LogReader, bytes_max: u64) -> Result<(u64, bool), DiskError> {
        let log = log.shared();
        let (mut bytes, is_complete) = self.copy_segments(log, bytes_max)?;
        if is_complete {
            bytes += self.copy_attachments(log, &list(log)?)?;
        }
        Ok((bytes, is_complete))
    }

    /// Completes the copy of a log that does not change meanwhile, and makes it durable.
    pub(super) fn finish(&mut self, log: &Shared, entries: &[Entry]) -> Result<(), DiskError> {
        self.copy_segments(log, u64::MAX)?;
        self.copy_attachments(log, entries)?;
        // An earlier attempt may have left files that the log no longer has.
        let own = self.target.files.list(&self.dir);
        for entry in self.target.check_read("list", &self.dir, own)? {
            if is_state(&entry.name) {
                self.target.remove_file(&self.dir.join(entry.name))?;
            }
        }
        let snapshot_of = |name: &str| {
            let (offset, suffix) = names::parse_segment_file(name)?;
            [names::PRODUCERS, names::SNAPSHOT]
                .contains(&suffix)
                .then_some(offset)
        };
        let snapshots =
            BTreeSet::from_iter(entries.iter().filter_map(|entry| snapshot_of(&entry.name)));
        let oldest_kept = snapshots.iter().rev().take(SNAPSHOTS).min();
        for name in entries
            .iter()
            .map(|entry| &*entry.name)
            .filter(|name| is_state(name))
        {
            if snapshot_of(name).is_none_or(|offset| Some(&offset) >= oldest_kept) {
                // Transaction indexes and Kafka's snapshots need no fsync: they have checksums, and
                // can be rebuilt.
                let needs_sync = names::parse_segment_file(name)
                    .is_none_or(|(_, suffix)| suffix == names::PRODUCERS);
                self.copy_file(log, name, needs_sync)?;
            }
        }
        if let Some(&active) = self.segments.keys().last() {
            self.copy_indexes(log, active)?;
        }
        Ok(())
    }

    fn copy_segments(&mut self, log: &Shared, bytes_max: u64) -> Result<(u64, bool), DiskError> {
        self.target.ensure_online()?;
        self.create()?;
        let snapshot = log.snapshot.load_full();
        let outdated = self.segments.iter();
        let outdated = outdated.filter(|(base, copied)| !copied.is_prefix_in(**base, &snapshot));
        for base in Vec::from_iter(outdated.map(|(base, _)| *base)) {
            for suffix in INDEXES.into_iter().chain([names::LOG]) {
                self.target
                    .remove_file(&self.dir.join(names::segment_file(base, suffix)))?;
            }
            self.segments.remove(&base);
        }
        let mut bytes = 0;
        for (at, segment) in snapshot.segments.iter().enumerate() {
            let base = segment.base_offset;
            let end = segment.size_bytes();
            let path = self.dir.join(names::segment_file(base, names::LOG));
            if !self.segments.contains_key(&base) {
                let copied = CopiedSegment {
                    source: Weak::new(),
                    source_file: Arc::downgrade(&segment.file),
                    generation: LogGeneration(0),
                    file: self.create_file(&path)?,
                    bytes: 0,
                    synced_bytes: None,
                    has_indexes: false,
                };
                self.segments.insert(base, copied);
            }
            let Some(copied) = self.segments.get_mut(&base) else {
                continue;
            };
            copied.source = Arc::downgrade(segment);
            copied.generation = snapshot.generation;
            let range =
                copied.bytes..end.min(copied.bytes.saturating_add(bytes_max.saturating_sub(bytes)));
            copy_range(
                &self.target,
                &*segment.file,
                &*copied.file,
                &path,
                range.clone(),
            )?;
            bytes += range.end - range.start;
            copied.bytes = range.end;
            let unsynced = copied.bytes - copied.synced_bytes.unwrap_or(0);
            if unsynced >= UNSYNCED_BYTES_MAX
                || (copied.bytes == end && copied.synced_bytes != Some(end))
            {
                self.target.check_sync("sync", &path, copied.file.sync())?;
                copied.synced_bytes = Some(copied.bytes);
            }
            if copied.bytes < end {
                return Ok((bytes, false));
            }
            if !copied.has_indexes && at + 1 < snapshot.segments.len() {
                let index_bytes = self.copy_indexes(log, base)?;
                bytes += index_bytes.unwrap_or(0);
                self.segments
                    .entry(base)
                    .and_modify(|copied| copied.has_indexes = index_bytes.is_some());
            }
        }
        Ok((bytes, true))
    }

    /// Copies a segment's index files and returns their size. `None` if an index is missing, as
    /// while compaction swaps the segment.
    fn copy_indexes(&self, log: &Shared, base: Offset) -> Result<Option<u64>, DiskError> {
        let mut total = Some(0);
        for suffix in INDEXES {
            let bytes = self.copy_file(log, &names::segment_file(base, suffix), true)?;
            total = total.zip(bytes).map(|(a, b)| a + b);
        }
        Ok(total)
    }

    fn copy_attachments(&mut self, log: &Shared, entries: &[Entry]) -> Result<u64, DiskError> {
        let mut bytes = 0;
        for Entry { name, is_directory } in entries {
            if !is_directory && is_attachment(name) && !self.attachments.contains(name) {
                bytes += self.copy_file(log, name, true)?.unwrap_or(0);
                self.attachments.insert(name.clone());
            }
        }
        Ok(bytes)
    }

    /// Copies a whole file and returns its size, or `None` if the log has no such file.
    fn copy_file(&self, log: &Shared, name: &str, sync: bool) -> Result<Option<u64>, DiskError> {
        let from = log.dir.join(name);
        let to = self.dir.join(name);
        let source = match log.state.files.open(&from, Access::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return self.target.remove_file(&to).map(|()| None);
            }
            opened => check_partition_read("open", &from, opened)?,
        };
        let size = check_partition_read("stat", &from, source.size())?;
        let file = self.create_file(&to)?;
        copy_range(&self.target, &*source, &*file, &to, 0..size)?;
        if sync {
            self.target.check_sync("sync", &to, file.sync())?;
        }
        Ok(Some(size))
    }

    pub(super) fn create_file(&self, path: &Path) -> Result<Arc<dyn File>, DiskError> {
        let created = self.target.files.open(path, Access::Replace);
        self.target.check_read("create", path, created)
    }
}

pub(super) fn list(log: &Shared) -> Result<Vec<Entry>, DiskError> {
    check_partition_read("list", &log.dir, log.state.files.list(&log.dir))
}

fn copy_range(
    target: &DirState,
    source: &dyn File,
    file: &dyn File,
    path: &Path,
    range: std::ops::Range<u64>,
) -> Result<(), DiskError> {
    let mut position = range.start;
    let mut buffer = Vec::new();
    while position < range.end {
        let len = CHUNK_BYTES.min(range.end - position);
        buffer.resize(usize::try_from(len).unwrap_or(0), 0);
        let read = read_full_at(source, &mut buffer, position).and_then(|read| {
            (read == buffer.len())
                .then_some(())
                .ok_or(io::ErrorKind::UnexpectedEof.into())
        });
        check_partition_read("read the source of", path, read)?;
        target.check_write("write", path, write_bytes_at(file, &buffer, position))?;
        position += len;
    }
    Ok(())
}

/// Returns whether a file changes with the log, and so is copied only at the final switch.
fn is_state(name: &str) -> bool {
    use names::{CLEANER_MARKS, EPOCHS, PARTITION_METADATA, PRODUCERS, SNAPSHOT, TXN_INDEX};
    let suffix = names::parse_segment_file(name).map(|(_, suffix)| suffix);
    [
        CLEANER_MARKS,
        EPOCHS,
        PARTITION_METADATA,
        names::SEGMENT_LIST,
        super::removals::READDED,
    ]
    .contains(&name)
        || suffix.is_some_and(|suffix| [PRODUCERS, SNAPSHOT, TXN_INDEX].contains(&suffix))
        || names::parse_log_start_file(name).is_some()
}

/// Returns whether a file is neither part of the log nor temporary. Such a file is copied once,
/// because any version of it is valid.
fn is_attachment(name: &str) -> bool {
    if names::parse_segment_file(name).is_some() {
        return name.ends_with(names::LOST) || name.ends_with(names::CUT);
    }
    let is_local = name == names::RECOVERY_FLOOR || names::parse_log_active_file(name).is_some();
    !is_state(name) && !is_local && !name.ends_with(names::TEMPORARY)
}
