//! The part of a round that bypasses the journal: the largest backlogs are synced in their segments,
//! and so are written once (docs/internals/storage.md#a-saturated-volume).
//!
//! # Invariant (guarantee `crash-recovery`)
//! No later entry of a log is written before its sync in place has succeeded. So a round must not
//! overlap any other sync of the journal, and a failure cancels the log's ticket.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_mutants::{Mutant, active};
use ottla_types::PartitionId;

use super::{Journal, JournalEntry};

/// The most logs that one round syncs in place. Even a disk that seeks must finish a round well
/// before it counts as stalled.
const LOGS_MAX: usize = 128;

impl Journal {
    /// Returns the logs with the largest backlogs, as far as those are worth a sync each.
    pub(crate) fn largest_backlogs<'a>(
        &self,
        entries: impl Iterator<Item = &'a JournalEntry>,
    ) -> Vec<PartitionId> {
        let mut backlogs = BTreeMap::<PartitionId, usize>::new();
        for entry in entries.filter(|entry| entry.ticket.is_valid()) {
            *backlogs.entry(entry.ticket.id).or_default() += entry.bytes;
        }
        backlogs.retain(|_, bytes| *bytes >= self.config.in_place_bytes_min);
        let mut largest = Vec::from_iter(backlogs);
        largest.sort_by_key(|(_, bytes)| Reverse(*bytes));
        largest
            .into_iter()
            .take(LOGS_MAX)
            .map(|(id, _)| id)
            .collect()
    }

    /// Records that the sync which has just been reserved is a round.
    pub(crate) fn on_round(&self) {
        self.state.lock().is_saturated = true;
    }

    /// Syncs the segments of `entries`, and runs `meanwhile` while the disk writes them. Returns for
    /// each entry whether it is now durable.
    pub(crate) fn sync_in_place<T>(
        &self,
        entries: &[&JournalEntry],
        meanwhile: impl FnOnce() -> T,
    ) -> (Vec<bool>, T) {
        if entries.is_empty() {
            return (Vec::new(), meanwhile());
        }
        let key = |entry: &JournalEntry| (entry.ticket.id, entry.segment.base_offset);
        let valid = entries.iter().filter(|entry| entry.ticket.is_valid());
        let segments = BTreeMap::from_iter(valid.map(|entry| (key(entry), *entry)));
        let next_block = self.state.lock().next_block;
        // The disk writes them all at once, so the fsync of the last saves the metadata of the others too.
        let files = segments.values().map(|entry| &entry.segment.file);
        files.for_each(|file| file.start_writeback());
        let other = meanwhile();
        for JournalEntry {
            ticket, segment, ..
        } in segments.values().rev().copied()
        {
            if active(Mutant::InPlaceNotSynced) || segment.sync(&self.dir).is_ok() {
                self.state.lock().on_synced(ticket.id, segment, next_block);
            } else {
                // The log flushes its segment, or finds that its directory is offline.
                ticket.cancel();
            }
        }
        let durable = entries.iter().filter(|entry| entry.ticket.is_valid());
        let bytes: usize = durable.map(|entry| entry.bytes).sum();
        self.state.lock().stats.in_place_bytes += bytes as u64;
        let is_durable = entries.iter().map(|entry| entry.ticket.is_valid());
        (is_durable.collect(), other)
    }
}
