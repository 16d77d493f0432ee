//! A log's use of the journal: the batches that wait for a commit, and the links of its segments.

use std::io::ErrorKind;
use std::sync::Arc;

use ottla_mutants::{Mutant, active};
use ottla_types::Offset;

use super::partition_dir::PartitionDir;
use super::prepare::PreparedBatch;
use crate::config::{JournalConfig, LogConfig};
use crate::error::DiskError;
use crate::files::is_no_space;
use crate::journal::{Journal, JournalEntry, Link};
use crate::segment::{Segment, SegmentEnd};

#[derive(Debug)]
pub(super) struct Journaling {
    journal: Arc<Journal>,
    /// The link of the active segment.
    link: Option<Link>,
    /// Links that the next flush removes.
    retired: Vec<Arc<Link>>,
    /// No batch at or above this offset has a journal entry that could be replayed.
    end_offset: Offset,
    pending: Pending,
}

/// The appends that no commit or flush has taken yet.
#[derive(Debug, Default)]
enum Pending {
    #[default]
    Empty,
    Small {
        offset: Offset,
        bytes: usize,
        /// One per segment, or none without a link.
        entries: Vec<JournalEntry>,
    },
    /// The journal does not accept them.
    Bypassed,
}

impl Journaling {
    pub(super) fn new(journal: Arc<Journal>) -> Journaling {
        Journaling {
            journal,
            link: None,
            retired: Vec::new(),
            end_offset: Offset::ZERO,
            pending: Pending::default(),
        }
    }

    /// Returns the link of the active segment.
    pub(super) fn link(&self) -> Option<&Link> {
        self.link.as_ref()
    }

    /// Returns the links that the next flush removes.
    #[inline]
    pub(super) fn retired_links(&self) -> &[Arc<Link>] {
        &self.retired
    }

    /// Drops retired links whose removal is durable.
    pub(super) fn forget_links(&mut self, removed: &[Arc<Link>]) {
        for link in removed {
            self.journal.forget(link);
            self.retired.retain(|retired| !Arc::ptr_eq(retired, link));
        }
    }

    /// Stops journaling to the current link, because the active segment is sealed or replaced.
    pub(super) fn retire_link(&mut self) {
        self.retired.extend(self.link.take().map(Arc::new));
        self.pending = Pending::default();
    }

    /// Goes on with `segment`, which a roll has started.
    pub(super) fn on_rolled(&mut self, segment: &Segment) {
        match &mut self.link {
            Some(link) => link.extend_to(segment),
            None => self.pending = Pending::default(),
        }
    }

    /// Ensures that no replay writes to the segments below `offset`, which a flush has synced, so that
    /// compaction may replace them.
    pub(super) fn release_below(
        &mut self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<(), DiskError> {
        // A failed append has retired the link during that flush.
        if self.retired.iter().any(|link| link.begins_below(offset)) {
            return self.invalidate_all(dir);
        }
        match self
            .link
            .as_mut()
            .map(|link| self.journal.advance(link, offset))
        {
            None | Some(Ok(())) => Ok(()),
            // Unlike a rename, this works on a full disk, and if someone has removed the link.
            Some(Err(error)) if is_no_space(&error) || error.kind() == ErrorKind::NotFound => {
                self.invalidate_all(dir)
            }
            Some(failed) => dir.state().check_write("rename", dir.path(), failed),
        }
    }

    /// Returns whether the kept entries hold all batches from `from` on.
    #[inline]
    pub(super) fn has_entries_from(&self, from: Offset) -> bool {
        matches!(&self.pending, Pending::Small { offset, entries, .. } if *offset <= from && !entries.is_empty())
    }

    pub(super) fn config(&self) -> &JournalConfig {
        &self.journal.config
    }

    /// Returns whether an append of `bytes` is likely to be made durable by the journal.
    pub(super) fn would_keep(&self, config: &LogConfig, bytes: usize) -> bool {
        self.link.is_some() && self.journal.config.accepts(config, bytes)
    }

    /// Keeps batches that were just written at `end` of the active segment for the next commit.
    #[inline]
    pub(super) fn keep(&mut self, config: &LogConfig, end: SegmentEnd, batches: &[PreparedBatch]) {
        if matches!(self.pending, Pending::Empty) {
            self.pending = Pending::Small {
                offset: end.offset,
                bytes: 0,
                entries: Vec::new(),
            };
        }
        let Pending::Small { bytes, entries, .. } = &mut self.pending else {
            return;
        };
        let added: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
        let batches = batches.iter().map(|batch| batch.bytes.clone());
        *bytes += added;
        if !self.journal.config.accepts(config, *bytes) {
            self.pending = Pending::Bypassed;
        } else if let Some(entry) = entries.last_mut().filter(|_| end.position > 0) {
            entry.batches.extend(batches);
            entry.bytes += added;
        } else if let Some(link) = &self.link {
            entries.reserve_exact(1);
            entries.push(JournalEntry {
                segment: Arc::clone(link.newest()),
                position: end.position,
                batches: batches.collect(),
                bytes: added,
            });
        }
    }

    /// Returns the entries for a commit up to `end_offset`. See [`Journaling::has_entries_from`].
    pub(super) fn take_entries(&mut self, end_offset: Offset) -> Option<Vec<JournalEntry>> {
        self.end_offset = end_offset;
        match std::mem::take(&mut self.pending) {
            Pending::Small { entries, .. } => Some(entries),
            Pending::Empty | Pending::Bypassed => None,
        }
    }

    /// Drops the kept batches for a flush that syncs them, and links the active `segment` if needed, so
    /// that later appends can use the journal. Returns whether it created a link in `dir`.
    #[must_use]
    pub(super) fn bypass(&mut self, dir: &PartitionDir, segment: &Segment) -> bool {
        let pending = std::mem::take(&mut self.pending);
        // A flush succeeds without a link, and the next one tries again.
        if self.link.is_none()
            && matches!(pending, Pending::Small { .. })
            && self.journal.request()
            && let Ok(link) = self.journal.link(dir.path(), segment)
        {
            self.link = Some(link);
            return true;
        }
        false
    }

    /// Ensures that no replay restores batches from `offset` on, which are about to be removed.
    pub(super) fn invalidate_from(
        &mut self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<(), DiskError> {
        if offset < self.end_offset && !active(Mutant::TruncatedBatchesReplayed) {
            self.invalidate_all(dir)?;
        }
        Ok(())
    }

    fn invalidate_all(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        self.remove_links(dir)?;
        dir.sync()?;
        let removed = self.retired.clone();
        self.forget_links(&removed);
        self.end_offset = Offset::ZERO;
        Ok(())
    }

    /// Syncs the journaled segments and removes their links. The caller syncs the directory.
    pub(super) fn remove_links(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        self.retire_link();
        let mut links = self.retired.iter();
        links.try_for_each(|link| link.remove(dir.state()))
    }
}
