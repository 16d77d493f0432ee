//! Links: empty files in a partition directory that tie a segment to its journal entries.
//!
//! Entries name a link, not a partition. Deleting or replacing a partition directory therefore
//! invalidates its entries, and so does removing the link, which needs no free disk space.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Journal;
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::{Access, File};
use crate::names;
use crate::segment::Segment;

/// A link file and its segment.
#[derive(Debug)]
pub(crate) struct Link {
    /// Unique within one journal.
    pub(super) number: u64,
    pub(crate) path: PathBuf,
    pub(super) segment: Arc<dyn File>,
}

impl Link {
    /// Syncs the segment and removes the link. The caller syncs the directory.
    pub(crate) fn remove(&self, state: &DirState) -> Result<(), DiskError> {
        state.ensure_online()?;
        state.check_sync("sync", &self.path, self.segment.sync())?;
        state.remove_file(&self.path)
    }
}

impl Journal {
    /// Releases the segment of a link that was removed.
    pub(crate) fn forget(&self, link: &Link) {
        self.state.lock().dirty.remove(&link.number);
    }

    /// Creates a link for a segment in `dir`. The caller syncs both before it journals anything.
    pub(crate) fn link(&self, dir: &Path, segment: &Segment) -> Result<Link, DiskError> {
        let number = self.next_link.fetch_add(1, Ordering::Relaxed);
        let path = dir.join(names::journal_link(segment.base_offset, self.id, number));
        let created = self.dir.files.open(&path, Access::Create);
        self.dir.check_read("create", &path, created)?;
        Ok(Link {
            number,
            path,
            segment: Arc::clone(&segment.file),
        })
    }
}
