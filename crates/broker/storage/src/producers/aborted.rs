//! The in-memory index of a log's aborted transactions, which `read_committed` fetches query.
//!
//! # Invariants
//! * Every transactional batch whose abort marker is in the log is covered by an entry (guarantee
//!   `read-committed-isolation`).
//! * The marker of every entry is in the log. Without the marker, a consumer would also discard the
//!   producer's later, committed transactions.
//! * Removing an entry changes the version, so that a reader never combines records located before
//!   the removal with a list taken after it.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::SeqCst};

use parking_lot::RwLock;

use ottla_types::{Offset, ProducerId};

/// The offset range of an aborted transaction, whose records `read_committed` consumers skip
/// (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset after the abort. No transaction aborted later starts below it.
    pub last_stable_offset: Offset,
}

/// The aborted transactions of one log. Only the log's owner modifies the index.
#[derive(Debug, Default)]
pub(crate) struct AbortedIndex {
    /// Sorted by marker offset.
    entries: RwLock<Vec<AbortedTransaction>>,
    /// The offset after the last abort marker. Reads from this offset on take no lock.
    end: AtomicI64,
    version: AtomicU64,
}

impl AbortedIndex {
    pub(crate) fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Invalidates the `read_committed` reads in progress.
    pub(crate) fn bump_version(&self) {
        self.version.fetch_add(1, SeqCst);
    }

    /// Returns the offset after the last abort marker, or 0 if the index is empty.
    pub(crate) fn end(&self) -> Offset {
        Offset::saturating(self.end.load(SeqCst))
    }

    pub(crate) fn push(&self, entry: AbortedTransaction) {
        self.entries.write().push(entry);
        self.end.store(entry.last_offset.next().get(), SeqCst);
    }

    /// Replaces the entries whose marker is in `markers`.
    pub(crate) fn replace(&self, markers: Range<Offset>, new: Vec<AbortedTransaction>) {
        let mut entries = self.entries.write();
        let positions = positions(&entries, markers);
        if !positions.is_empty() {
            self.bump_version();
        }
        entries.splice(positions, new);
        let capacity = entries.len() * 2;
        entries.shrink_to(capacity);
        let end = entries.last().map(|last| last.last_offset.next().get());
        self.end.store(end.unwrap_or(0), SeqCst);
    }

    /// Removes the entries whose marker is in `markers`.
    pub(crate) fn remove(&self, markers: Range<Offset>) {
        self.replace(markers, Vec::new());
    }

    /// Returns the number of entries whose marker is in `markers`.
    pub(crate) fn count(&self, markers: Range<Offset>) -> usize {
        positions(&self.entries.read(), markers).len()
    }

    /// Returns the entries whose marker is in `markers`.
    pub(crate) fn ending_in(&self, markers: Range<Offset>) -> Vec<AbortedTransaction> {
        let entries = self.entries.read();
        entries[positions(&entries, markers)].to_vec()
    }

    /// Returns the transactions that overlap `offsets`, in marker order.
    pub(crate) fn overlapping(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        if offsets.start >= self.end() {
            return found;
        }
        let entries = self.entries.read();
        let first = entries.partition_point(|entry| entry.last_offset < offsets.start);
        for entry in &entries[first..] {
            if entry.first_offset < offsets.end {
                found.push(*entry);
            }
            if entry.last_stable_offset >= offsets.end {
                break;
            }
        }
        found
    }
}

fn positions(entries: &[AbortedTransaction], markers: Range<Offset>) -> Range<usize> {
    let position = |offset| entries.partition_point(|entry| entry.last_offset < offset);
    position(markers.start)..position(markers.end.max(markers.start))
}
