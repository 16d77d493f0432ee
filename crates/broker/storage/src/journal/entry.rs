//! What a log hands to the journal: its batches, the segment that has them too, and a ticket with
//! which it can withdraw them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use smallvec::SmallVec;

use ottla_types::{Offset, PartitionId};

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::File;
use crate::segment::Segment;

/// Consecutive batches of one segment.
#[derive(Debug)]
pub(crate) struct JournalEntry {
    pub(crate) ticket: Arc<JournalTicket>,
    pub(crate) segment: Arc<JournaledSegment>,
    /// The position of the first batch in the segment file.
    pub(crate) position: u64,
    /// The leader epoch of the first batch, as in its header.
    pub(crate) leader_epoch: i32,
    /// The base offset of the first batch.
    pub(crate) first_offset: Offset,
    /// The offset after the last batch.
    pub(crate) end_offset: Offset,
    pub(crate) batches: SmallVec<Bytes, 4>,
    pub(crate) bytes: usize,
}

/// A log's right to have its entries written. Everything before or between the entries of one ticket
/// is synced in the log's segments. The journal skips the entries of a
/// cancelled ticket, and the log then makes their batches durable with a flush.
#[derive(Debug)]
pub(crate) struct JournalTicket {
    pub(crate) id: PartitionId,
    is_cancelled: AtomicBool,
    /// The size of the batches that wait for a journal sync to begin.
    pub(crate) queued_bytes: AtomicUsize,
}

impl JournalTicket {
    pub(crate) fn new(id: PartitionId) -> Arc<JournalTicket> {
        Arc::new(JournalTicket {
            id,
            is_cancelled: AtomicBool::new(false),
            queued_bytes: AtomicUsize::new(0),
        })
    }

    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_valid(&self) -> bool {
        !self.is_cancelled.load(Ordering::SeqCst)
    }
}

/// A segment that can have journal entries.
#[derive(Debug)]
pub(crate) struct JournaledSegment {
    pub(super) base_offset: Offset,
    pub(super) file: Arc<dyn File>,
    dir: Box<Path>,
    /// Whether the file's directory entry is known to be durable.
    has_durable_name: AtomicBool,
}

impl JournaledSegment {
    pub(crate) fn new(segment: &Segment, dir: &Path) -> Arc<JournaledSegment> {
        Arc::new(JournaledSegment {
            base_offset: segment.base_offset,
            file: Arc::clone(&segment.file),
            dir: dir.into(),
            has_durable_name: AtomicBool::new(false),
        })
    }

    /// Records that the partition directory has no unsynced change.
    pub(crate) fn on_dir_synced(&self) {
        self.has_durable_name.store(true, Ordering::Relaxed);
    }

    /// Fsyncs the segment and its directory entry, so that recovery no longer needs the journal
    /// entries that the segment has so far.
    pub(super) fn sync(&self, state: &DirState) -> Result<(), DiskError> {
        state.ensure_online()?;
        state.check_sync("sync", &self.dir, self.file.sync())?;
        if !self.has_durable_name.load(Ordering::Relaxed) {
            state.sync_dir_if_present(&self.dir)?;
            self.on_dir_synced();
        }
        Ok(())
    }
}
