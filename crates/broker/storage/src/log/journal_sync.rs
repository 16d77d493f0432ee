//! Journal syncs: make small appends durable through the journal, without waiting for the log's
//! other fsyncs (docs/internals/storage.md#overlapping-syncs).
//!
//! Several journal syncs of a log can be in flight at once, also during a flush, and they can
//! complete in any order.
//!
//! # Invariant (guarantee `crash-recovery`)
//! A journal sync leaves no gap: it starts at or below the end of the previous journal sync or, if
//! none is in flight, the flushed offset. Only a flush with new batches gives the log a
//! ticket, so no journal sync uses that ticket before the flush has ended.

use ottla_types::{LogGeneration, Offset};

use super::Log;
use crate::segment::UNSYNCED_SEGMENTS_MAX;
use crate::{error::LogError, journal::JournalEntry};

/// One log's share of a journal sync: the appends that [`crate::LogDir::sync_journal`] makes
/// durable.
#[derive(Debug)]
pub struct JournalSyncRequest {
    generation: LogGeneration,
    up_to: Offset,
    pub(crate) entries: Vec<JournalEntry>,
    pub(crate) route: Route,
}

/// How the appends of a request become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Through the journal, because the log has more to sync than its active segment's data.
    JournalOnly,
    Journal,
    /// By a sync of their segment (docs/internals/storage.md#a-saturated-volume).
    InPlace,
}

/// The result of a journal sync for one log, to be passed to [`Log::on_journal_synced`].
#[derive(Debug)]
pub struct JournalSyncDone {
    generation: LogGeneration,
    up_to: Offset,
    is_durable: bool,
}

impl JournalSyncRequest {
    /// Returns the size of the appends.
    pub fn size_bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes).sum()
    }

    pub(crate) fn end(self, is_durable: bool) -> JournalSyncDone {
        JournalSyncDone {
            generation: self.generation,
            up_to: self.up_to,
            is_durable,
        }
    }
}

impl Log {
    /// Returns whether the log has appends that a journal sync can make durable now.
    pub fn can_journal(&self) -> bool {
        self.journaling.has_entries_from(self.flushed.expected_offset())
            && !self.segments.is_detached()
            // A producer must not roll segments faster than they are synced (guarantee
            // `tenant-fairness`).
            && self.flushed.unsynced().len() < UNSYNCED_SEGMENTS_MAX
    }

    /// Takes the appends since the last journal sync or flush, to be written to the journal.
    /// Returns `None` if there are none, or if they need [`Log::begin_flush`].
    #[must_use]
    pub fn begin_journal_sync(&mut self) -> Option<JournalSyncRequest> {
        if !self.can_journal() {
            return None;
        }
        let up_to = self.log_end_offset();
        let entries = self.journaling.take_entries(up_to)?;
        self.flushed.on_journal_sync_begun(up_to);
        Some(JournalSyncRequest {
            generation: self.generation,
            up_to,
            entries,
            route: if self.flushed.unsynced().is_empty() && !self.flushed.dir_sync().is_due() {
                Route::Journal
            } else {
                Route::JournalOnly
            },
        })
    }

    /// Applies the result of a journal sync, unless the sync began before a truncation (guarantee
    /// `acked-means-replicated`). If the journal was full, the log now needs a flush.
    ///
    /// # Errors
    /// Fails if the log directory has failed (guarantee `disk-failure-isolation`).
    pub fn on_journal_synced(&mut self, done: &JournalSyncDone) -> Result<(), LogError> {
        if done.generation == self.generation {
            self.flushed
                .on_journal_sync_ended(done.up_to, done.is_durable);
        }
        Ok(self.dir.state().ensure_online()?)
    }
}
