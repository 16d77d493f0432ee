//! Decides which records a cleaning pass retains. No I/O.
//!
//! # Invariants
//! * A record is removed only if a later record has its key, if it has no key, or if it is an
//!   expired tombstone.
//! * A tombstone is removed only below the clean offset that the pass began with. The values that
//!   it deleted are then durably gone, wherever this pass is interrupted.

use std::borrow::Cow;
use std::ops::Range;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, BatchHeader, OpenBatch, emptied_batch};
use ottla_types::{Offset, WallClockMs};

use super::key_map::KeyMap;
use crate::epoch_cache::EpochCache;
use crate::producers::Producers;

/// The rules and the running results of one pass.
#[derive(Debug)]
pub(super) struct Filter {
    pub(super) keys: KeyMap,
    /// The offset range covered by the key map. Its end is lowered if the map fills up.
    pub(super) dirty: Range<Offset>,
    /// Tombstones with a delete horizon up to this time are removed; `None` keeps all.
    pub(super) expire_until: Option<WallClockMs>,
    /// The delete horizon (KIP-534) for tombstones that have none yet.
    pub(super) new_horizon: WallClockMs,
    pub(super) epochs: EpochCache,
    pub(super) producers: Producers,
    /// The offset after the last tombstone removed.
    pub(super) purged: Offset,
    /// The earliest delete horizon among the retained tombstones.
    pub(super) next_horizon: Option<WallClockMs>,
}

impl Filter {
    /// Adds the keys of a batch in the dirty range to the map.
    pub(super) fn map(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        for record in OpenBatch::new(header, batch)?.records() {
            let record = record?;
            let offset = Offset::saturating(record.offset);
            if let Some(key) = record.key
                && self.dirty.contains(&offset)
                && !self.keys.insert(key, offset, record.is_tombstone)
            {
                self.dirty.end = offset;
            }
        }
        Ok(())
    }

    /// Returns the compacted batch: borrowed if unchanged, `None` if it is removed entirely.
    pub(super) fn apply<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
        ends_segment: bool,
    ) -> Result<Option<Cow<'a, [u8]>>, BatchError> {
        if let Some(retained) = self.retained_records(header, batch)? {
            return Ok(Some(retained));
        }
        let ends_epoch = self.epochs.epoch_at(header.next_offset()) != header.leader_epoch();
        let keep_header = ends_segment || ends_epoch || self.producers.depends_on(header);
        Ok(keep_header.then(|| match header.record_count {
            0 => Cow::Borrowed(batch),
            _ => Cow::Owned(emptied_batch(header)),
        }))
    }

    fn retained_records<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
    ) -> Result<Option<Cow<'a, [u8]>>, BatchError> {
        let (first, next) = (header.first_offset(), header.next_offset());
        let old_horizon = header
            .attributes
            .has_delete_horizon()
            .then_some(WallClockMs(header.base_timestamp));
        let is_clean = next <= self.dirty.start;
        let is_mapped = first >= self.dirty.start && next <= self.dirty.end;
        let mut latest = self.keys.latest_in(first, next).peekable();
        let live_values = latest
            .clone()
            .filter(|(_, is_tombstone)| !is_tombstone)
            .count();

        if first >= self.dirty.end {
            return Ok(Some(Cow::Borrowed(batch)));
        }
        if header.record_count == 0 || (is_mapped && latest.peek().is_none()) {
            return Ok(None);
        }
        if Ok(live_values) == usize::try_from(header.record_count)
            || (is_clean && self.keys.is_empty() && old_horizon.is_none())
        {
            return Ok(Some(Cow::Borrowed(batch)));
        }

        let expired = is_clean && old_horizon.is_some() && old_horizon <= self.expire_until;
        let expired = expired || active(Mutant::TombstoneRemovedEarly);
        let open = OpenBatch::new(header, batch)?;
        let (mut retained, mut has_tombstone) = (Vec::new(), false);
        for record in open.records() {
            let record = record?;
            let offset = Offset::saturating(record.offset);
            let mut keep = if offset < self.dirty.start {
                record.key.is_some_and(|key| !self.keys.contains(key))
            } else {
                offset >= self.dirty.end || latest.next_if(|(live, _)| *live == offset).is_some()
            };
            if keep && record.is_tombstone && expired {
                keep = false;
                self.purged = self.purged.max(offset.next().min(self.dirty.start));
            }
            has_tombstone |= keep && record.is_tombstone;
            retained.push(keep);
        }

        // If the key map covers only part of a batch, a later pass sets the batch's delete horizon.
        let is_complete = next <= self.dirty.end;
        let horizon = old_horizon
            .or(is_complete.then_some(self.new_horizon))
            .filter(|_| has_tombstone);
        if is_complete {
            self.next_horizon = self.next_horizon.into_iter().chain(horizon).min();
        }
        Ok(if !retained.contains(&true) {
            None
        } else if !retained.contains(&false) && horizon == old_horizon {
            Some(Cow::Borrowed(batch))
        } else {
            Some(Cow::Owned(
                open.retain(&retained, horizon.map(|time| time.0))?,
            ))
        })
    }
}
