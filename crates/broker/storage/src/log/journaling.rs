//! A log's use of the journal: the batches that wait for a flush, and the links of its segments.

use std::sync::Arc;

use bytes::Bytes;

use ottla_mutants::{Mutant, active};
use ottla_types::Offset;

use super::Log;
use crate::error::DiskError;
use crate::journal::{Journal, JournalEntry, Link};

#[derive(Debug)]
pub(super) struct Journaling {
    journal: Arc<Journal>,
    /// The link of the active segment.
    pub(super) link: Option<Arc<Link>>,
    /// Links that the next flush removes.
    pub(super) retired: Vec<Arc<Link>>,
    /// No batch at or above this offset has a journal entry that could be replayed.
    end_offset: Offset,
    tail: Tail,
}

/// The appends to the active segment since the last flush began.
#[derive(Debug, Default)]
struct Tail {
    offset: Offset,
    position: u64,
    bytes: usize,
    /// Empty if the appends bypass the journal.
    batches: Vec<Bytes>,
}

impl Journaling {
    pub(super) fn new(journal: Arc<Journal>) -> Journaling {
        Journaling {
            journal,
            link: None,
            retired: Vec::new(),
            end_offset: Offset::ZERO,
            tail: Tail::default(),
        }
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
        self.retired.extend(self.link.take());
        self.tail = Tail::default();
    }
}

impl Log {
    /// Returns whether the next flush needs only a journal entry: [`crate::LogDir::sync_journal`].
    pub fn can_journal(&self) -> bool {
        let Journaling { link, tail, .. } = &self.journaling;
        link.is_some()
            && !tail.batches.is_empty()
            && tail.offset == self.flushed_offset
            && !self.has_file_work()
            && !self.snapshot_is_due()
    }

    /// Keeps batches that were just written at the end of the active segment for the next flush.
    pub(super) fn keep_for_journal(&mut self, batches: &[Bytes]) {
        let Journaling { journal, tail, .. } = &mut self.journaling;
        if tail.bytes == 0 {
            (tail.offset, tail.position) = (self.active.end().offset, self.active.end().position);
        }
        tail.bytes = tail
            .bytes
            .saturating_add(batches.iter().map(Bytes::len).sum());
        if journal.config.accepts(&self.config, tail.bytes) {
            tail.batches.extend_from_slice(batches);
        } else {
            tail.batches.clear();
            tail.bytes = usize::MAX;
        }
    }

    /// Returns the journal entry for the flush that is beginning, if it can use the journal.
    /// Otherwise links the active segment if needed, so that later flushes can.
    pub(super) fn take_journal_entry(&mut self) -> Option<JournalEntry> {
        let (can_journal, end_offset) = (self.can_journal(), self.log_end_offset());
        let journaling = &mut self.journaling;
        let tail = std::mem::take(&mut journaling.tail);
        if can_journal {
            journaling.end_offset = end_offset;
            return journaling.link.clone().map(|link| JournalEntry {
                link,
                position: tail.position,
                batches: tail.batches,
                bytes: tail.bytes,
            });
        }
        // A flush succeeds without a link, and the next one tries again.
        if journaling.link.is_none()
            && !tail.batches.is_empty()
            && journaling.journal.request()
            && let Ok(link) = journaling.journal.link(&self.dir, &self.active.segment)
        {
            journaling.link = Some(Arc::new(link));
            self.dir_sync.on_changed();
        }
        None
    }

    /// Ensures that no replay restores batches from `offset` on, which are about to be removed.
    pub(super) fn invalidate_journal_from(&mut self, offset: Offset) -> Result<(), DiskError> {
        if offset < self.journaling.end_offset && !active(Mutant::TruncatedBatchesReplayed) {
            self.remove_links()?;
            self.state.sync_dir(&self.dir)?;
            let removed = self.journaling.retired.clone();
            self.journaling.forget_links(&removed);
            self.journaling.end_offset = Offset::ZERO;
        }
        Ok(())
    }

    /// Syncs the journaled segments and removes their links. The caller syncs the directory.
    pub(super) fn remove_links(&mut self) -> Result<(), DiskError> {
        self.journaling.retire_link();
        let mut links = self.journaling.retired.iter();
        links.try_for_each(|link| link.remove(&self.state))
    }
}
