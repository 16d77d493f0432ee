//! Journal markers: empty files in a partition directory that tie its segments to their journal
//! entries.
//!
//! A journal entry names a marker, not a partition. Deleting or replacing a partition directory
//! therefore invalidates its entries, and so does removing the marker, which needs no free disk
//! space. A marker's file name contains the base offset of the oldest segment that the marker
//! covers, so renaming the marker invalidates the entries of older segments.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_types::Offset;

use super::Journal;
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::{Access, File};
use crate::names;
use crate::segment::Segment;

/// A journal marker file, and the segments whose journal entries it keeps valid.
#[derive(Debug)]
pub(crate) struct JournalMarker {
    pub(crate) path: PathBuf,
    /// The sealed segments, oldest first.
    pub(super) sealed: Vec<Arc<JournaledSegment>>,
    pub(super) newest: Arc<JournaledSegment>,
}

/// How journal entries name a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentKey {
    /// The number of the journal marker that covers the segment. It is unique within one journal.
    pub(super) marker: u64,
    pub(super) base_offset: Offset,
}

/// A segment that can have journal entries.
#[derive(Debug)]
pub(crate) struct JournaledSegment {
    pub(super) key: SegmentKey,
    pub(super) file: Arc<dyn File>,
    pub(super) dir: Arc<Path>,
    /// Whether the file's directory entry is known to be durable.
    has_durable_name: AtomicBool,
}

impl JournalMarker {
    /// Returns the segment to which new entries belong.
    pub(crate) fn newest(&self) -> &Arc<JournaledSegment> {
        &self.newest
    }

    /// Returns the base offsets of the sealed segments that this marker covers. A power loss can
    /// leave their indexes partly written, even below the recovery point.
    pub(crate) fn sealed(&self) -> impl Iterator<Item = Offset> {
        self.sealed.iter().map(|segment| segment.key.base_offset)
    }

    /// Returns whether the marker covers a segment that begins below `offset`.
    pub(crate) fn begins_below(&self, offset: Offset) -> bool {
        self.segments()
            .any(|segment| segment.key.base_offset < offset)
    }

    /// Extends the marker to the new active segment after a roll. This changes nothing on disk.
    pub(crate) fn extend_to(&mut self, segment: &Segment) {
        let key = SegmentKey {
            base_offset: segment.base_offset,
            ..self.newest.key
        };
        let next =
            JournaledSegment::new(key, Arc::clone(&segment.file), Arc::clone(&self.newest.dir));
        self.sealed.push(std::mem::replace(&mut self.newest, next));
    }

    /// Records that the partition directory has no unsynced change.
    pub(crate) fn on_dir_synced(&self) {
        self.segments()
            .for_each(|segment| segment.has_durable_name.store(true, Ordering::Relaxed));
    }

    /// Fsyncs the covered segments and their directory entries, then removes the marker file. The
    /// caller must sync the directory.
    pub(crate) fn remove(&self, state: &DirState) -> Result<(), DiskError> {
        state.ensure_online()?;
        for segment in self.segments() {
            segment.sync(state)?;
        }
        for segment in &self.sealed {
            state.sync_indexes(&segment.dir, segment.key.base_offset)?;
        }
        state.remove_file(&self.path)
    }

    fn segments(&self) -> impl Iterator<Item = &Arc<JournaledSegment>> {
        self.sealed.iter().chain([&self.newest])
    }
}

impl JournaledSegment {
    pub(super) fn new(
        key: SegmentKey,
        file: Arc<dyn File>,
        dir: Arc<Path>,
    ) -> Arc<JournaledSegment> {
        Arc::new(JournaledSegment {
            key,
            file,
            dir,
            has_durable_name: AtomicBool::new(false),
        })
    }

    /// Fsyncs the segment and its directory entry, so that recovery no longer needs the journal
    /// entries that the segment has so far.
    pub(super) fn sync(&self, state: &DirState) -> Result<(), DiskError> {
        state.check_sync("sync", &self.dir, self.file.sync())?;
        if !self.has_durable_name.load(Ordering::Relaxed) {
            state.sync_dir_if_present(&self.dir)?;
            self.has_durable_name.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Journal {
    /// Creates a journal marker file for `segment` in `dir`. The caller must sync the marker and
    /// the directory before it journals any batch of the segment.
    pub(crate) fn create_marker(
        &self,
        dir: &Path,
        segment: &Segment,
    ) -> Result<JournalMarker, DiskError> {
        let key = SegmentKey {
            marker: self.next_marker.fetch_add(1, Ordering::Relaxed),
            base_offset: segment.base_offset,
        };
        let path = self.marker_path(dir, key);
        let created = self.dir.files.open(&path, Access::Create);
        self.dir.check_read("create", &path, created)?;
        let marker = JournalMarker {
            path,
            sealed: Vec::new(),
            newest: JournaledSegment::new(key, Arc::clone(&segment.file), dir.into()),
        };
        // The directory already counts as synced, because the caller syncs it before the segment
        // gets its first journal entry.
        marker.on_dir_synced();
        Ok(marker)
    }

    /// Renames `marker` so that it no longer covers the segments below `offset`. Those segments and
    /// the directory must have been synced since the segments were sealed. The rename is not synced
    /// here: the cleaner syncs the directory before it replaces a segment.
    pub(crate) fn advance(&self, marker: &mut JournalMarker, offset: Offset) -> io::Result<()> {
        let count = marker
            .sealed
            .partition_point(|segment| segment.key.base_offset < offset);
        if count > 0 {
            let first = marker.sealed.get(count).unwrap_or(&marker.newest);
            let path = self.marker_path(&first.dir, first.key);
            self.dir.files.rename(&marker.path, &path)?;
            marker.path = path;
            self.release(&marker.sealed[..count]);
            marker.sealed.drain(..count);
        }
        Ok(())
    }

    /// Stops tracking the segments of a journal marker that was removed.
    pub(crate) fn forget(&self, marker: &JournalMarker) {
        self.release(marker.segments());
    }

    fn release<'a>(&self, segments: impl IntoIterator<Item = &'a Arc<JournaledSegment>>) {
        let mut state = self.state.lock();
        for segment in segments {
            state.dirty.remove(&segment.key);
        }
    }

    fn marker_path(&self, dir: &Path, key: SegmentKey) -> PathBuf {
        dir.join(names::journal_marker(key.base_offset, self.id, key.marker))
    }
}
