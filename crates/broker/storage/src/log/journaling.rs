//! A log's use of the journal: the batches that wait for a journal sync, and the ticket under which
//! the journal takes them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ottla_mutants::{Mutant, active};
use ottla_types::{Offset, PartitionId};

use super::prepare::PreparedBatch;
use crate::config::LogConfig;
use crate::error::DiskError;
use crate::journal::{Journal, JournalEntry, JournalTicket, JournaledSegment};
use crate::partition_dir::PartitionDir;
use crate::segment::{Segment, SegmentEnd};

#[derive(Debug)]
pub(super) struct Journaling {
    journal: Arc<Journal>,
    id: PartitionId,
    /// `None` while the log needs a flush before it can use the journal.
    admission: Option<Admission>,
    /// No batch at or above this offset has a journal entry that could be replayed.
    end_offset: Offset,
    pending: Pending,
}

/// A log's ticket for the journal, and its active segment. Dropping it withdraws the entries that
/// the journal has not begun to write.
#[derive(Debug)]
struct Admission {
    ticket: Arc<JournalTicket>,
    active: Arc<JournaledSegment>,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.ticket.cancel();
    }
}

/// The appends that no journal sync or flush has taken yet.
#[derive(Debug, Default)]
enum Pending {
    #[default]
    Empty,
    Small {
        offset: Offset,
        bytes: usize,
        /// One entry per segment. Empty if the log has no ticket.
        entries: Vec<JournalEntry>,
    },
    /// The journal does not accept these appends, for example because they are too large. They need
    /// a flush.
    Bypassed,
}

impl Journaling {
    /// `end_offset` is the offset after the entries that an earlier process has left of the log.
    pub(super) fn new(journal: Arc<Journal>, id: PartitionId, end_offset: Offset) -> Journaling {
        Journaling {
            journal,
            id,
            admission: None,
            end_offset,
            pending: Pending::default(),
        }
    }

    /// Stops journaling until the next flush, which the appends that wait for a journal sync then
    /// need too.
    pub(super) fn pause(&mut self) {
        self.admission = None;
        self.pending = Pending::default();
    }

    /// Continues journaling in `segment`, the new active segment after a roll.
    pub(super) fn on_rolled(&mut self, dir: &PartitionDir, segment: &Segment) {
        match &mut self.admission {
            Some(admission) => admission.active = JournaledSegment::new(segment, dir.path()),
            None => self.pending = Pending::default(),
        }
    }

    /// Records that the partition directory has no unsynced change.
    pub(super) fn on_dir_synced(&self) {
        if let Some(admission) = &self.admission {
            admission.active.on_dir_synced();
        }
    }

    /// Records that the records below `offset` are synced in their segments, whose names are synced too.
    pub(super) fn on_synced_below(&self, offset: Offset) {
        self.journal.on_synced_below(self.id, offset);
    }

    /// Returns the journaled bytes that a flush would write too.
    pub(super) fn unwritten_bytes(&self) -> usize {
        self.journal.unwritten_bytes(self.id..=self.id)
    }

    /// Returns whether the pending journal entries hold all batches from the offset `from` on.
    #[inline]
    pub(super) fn has_entries_from(&self, from: Offset) -> bool {
        matches!(&self.pending, Pending::Small { offset, entries, .. } if *offset <= from && !entries.is_empty())
    }

    /// Keeps batches for the next journal sync. They were just written at `end` of the active
    /// segment.
    #[inline]
    pub(super) fn keep(&mut self, config: &LogConfig, end: SegmentEnd, batches: &[PreparedBatch]) {
        if matches!(self.pending, Pending::Empty) {
            self.pending = Pending::Small {
                offset: end.offset,
                bytes: 0,
                entries: Vec::new(),
            };
        }
        let (Pending::Small { bytes, entries, .. }, Some(first), Some(last)) =
            (&mut self.pending, batches.first(), batches.last())
        else {
            return;
        };
        let added: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
        let batches = batches.iter().map(|batch| batch.bytes.clone());
        *bytes += added;
        let admission = self.admission.as_ref();
        let queued = admission.map_or(0, |admission| admission.ticket.queued_bytes.load(Relaxed));
        if !self.journal.config.accepts(config, queued + *bytes) {
            self.pending = Pending::Bypassed;
        } else if let Some(entry) = entries.last_mut().filter(|_| end.position > 0) {
            entry.batches.extend(batches);
            entry.bytes += added;
            entry.end_offset = last.header.next_offset();
        } else if let Some(admission) = admission {
            entries.reserve_exact(1);
            entries.push(JournalEntry {
                ticket: Arc::clone(&admission.ticket),
                segment: Arc::clone(&admission.active),
                position: end.position,
                leader_epoch: first.header.partition_leader_epoch,
                first_offset: first.header.first_offset(),
                end_offset: last.header.next_offset(),
                batches: batches.collect(),
                bytes: added,
            });
        }
    }

    /// Takes the pending entries for a journal sync up to `end_offset`. Check
    /// [`Journaling::has_entries_from`] first.
    pub(super) fn take_entries(&mut self, end_offset: Offset) -> Option<Vec<JournalEntry>> {
        self.end_offset = self.end_offset.max(end_offset);
        let Pending::Small { entries, bytes, .. } = std::mem::take(&mut self.pending) else {
            return None;
        };
        entries
            .first()?
            .ticket
            .queued_bytes
            .fetch_add(bytes, Relaxed);
        Some(entries)
    }

    /// Drops the pending batches and withdraws the queued ones, because a flush will sync them in
    /// the active `segment`. The appends after that flush get a new ticket.
    pub(super) fn bypass(&mut self, dir: &PartitionDir, segment: &Segment) {
        let is_small = matches!(self.pending, Pending::Small { .. });
        let may_journal = self.admission.is_some() || (is_small && self.journal.request());
        self.pause();
        self.admission = may_journal.then(|| Admission {
            ticket: JournalTicket::new(self.id),
            active: JournaledSegment::new(segment, dir.path()),
        });
    }

    /// Ensures that no replay restores batches from `offset` on, which are about to be removed.
    pub(super) fn invalidate_from(&mut self, offset: Offset) -> Result<(), DiskError> {
        if offset < self.end_offset && !active(Mutant::TruncatedBatchesReplayed) {
            self.pause();
            self.journal.invalidate(self.id)?;
            self.end_offset = Offset::ZERO;
        }
        Ok(())
    }
}
