//! A log's directory, the operations on all files of one segment, and the small files that both a start
//! and a running log change.

pub(crate) mod active_file;
pub(crate) mod quarantine;
pub(crate) mod recovery_floor;
pub(crate) mod unsaved;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_types::{Offset, WallClockMs};

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names;
use crate::segment::Segment;
use crate::segment::active::ActiveSegment;

/// A segment's file suffixes in deletion order. `.log` is first, because startup removes orphaned
/// indexes.
pub(crate) const SUFFIXES: [&str; 4] = [
    names::LOG,
    names::OFFSET_INDEX,
    names::TIME_INDEX,
    names::TXN_INDEX,
];

/// The path of a partition directory, and the log directory through which its files are reached.
#[derive(Debug)]
pub(crate) struct PartitionDir {
    state: Arc<DirState>,
    path: PathBuf,
}

impl PartitionDir {
    pub(crate) fn new(state: Arc<DirState>, path: PathBuf) -> PartitionDir {
        PartitionDir { state, path }
    }

    #[inline]
    pub(crate) fn state(&self) -> &Arc<DirState> {
        &self.state
    }

    #[inline]
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn segment_path(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        self.join(names::segment_file(base_offset, suffix))
    }

    /// Fsyncs the directory.
    pub(crate) fn sync(&self) -> Result<(), DiskError> {
        self.state.sync_dir(&self.path)
    }

    /// Creates an empty segment. The caller syncs the directory.
    pub(crate) fn create_segment(
        &self,
        base_offset: Offset,
        now: WallClockMs,
    ) -> Result<ActiveSegment, DiskError> {
        ActiveSegment::create(&self.state, &self.path, base_offset, now)
    }

    pub(crate) fn remove_segment(&self, base_offset: Offset) -> Result<(), DiskError> {
        for suffix in SUFFIXES {
            self.state
                .remove_file(&self.segment_path(base_offset, suffix))?;
        }
        Ok(())
    }

    /// Renames a segment's files to `.deleted`.
    pub(crate) fn rename_to_deleted(&self, segment: &Segment) -> Result<(), DiskError> {
        for suffix in SUFFIXES {
            let name = names::segment_file(segment.base_offset, suffix);
            self.state.mark_deleted(&self.join(name))?;
        }
        Ok(())
    }
}
