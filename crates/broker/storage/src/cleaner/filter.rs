//! Decides which records a cleaning pass retains. No I/O.
//!
//! # Invariants
//! * A record is removed only if a later record has its key, if it was aborted, or if it is an
//!   expired tombstone. An aborted record never replaces a value. Nothing replaces a record without
//!   a key, which a topic can have from before it was compacted.
//! * A tombstone is removed only below the clean offset that the pass began with. The values that
//!   it deleted are then durably gone, wherever this pass is interrupted.
//! * A retained data batch loses its transactional flag. Below the clean offset no record depends
//!   on a marker, so markers can expire like tombstones.
//! * A marker is kept whole or removed. Some clients fail on a control batch without records.

use std::borrow::Cow;
use std::ops::Range;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, BatchHeader, OpenBatch, clear_transactional, emptied_batch};
use ottla_types::{Offset, WallClockMs};

use super::key_map::KeyMap;
use super::transactions::Transactions;
use crate::epoch_cache::EpochCache;
use crate::producers::Producers;

/// The rules and the running results of one pass.
#[derive(Debug)]
pub(super) struct Filter {
    pub(super) keys: KeyMap,
    /// The offset range covered by the key map. Its end is lowered if the map fills up.
    pub(super) dirty: Range<Offset>,
    /// From the first to the last record without a key in the dirty range.
    pub(super) keyless: Option<Range<Offset>>,
    /// Tombstones with a delete horizon up to this time are removed; `None` keeps all.
    pub(super) expire_until: Option<WallClockMs>,
    /// The delete horizon (KIP-534) for tombstones that have none yet.
    pub(super) new_horizon: WallClockMs,
    /// Tombstones and markers from this offset on are kept, whatever their horizon.
    pub(super) purge_end: Offset,
    /// The log's leader epochs, whose last batches must keep their headers. `None` if no replica
    /// derives leader epochs from the result, as for a remote log.
    pub(super) epochs: Option<EpochCache>,
    pub(super) producers: Producers,
    pub(super) transactions: Transactions,
    /// The offset after the last tombstone or marker removed.
    pub(super) purged: Offset,
    /// The earliest delete horizon among the retained tombstones and markers.
    pub(super) next_horizon: Option<WallClockMs>,
}

impl Filter {
    /// Adds the keys of a batch in the dirty range to the map.
    pub(super) fn map(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        if header.attributes.is_control() || self.transactions.is_aborted(header) {
            return Ok(());
        }
        for record in OpenBatch::new(header, batch)?.records() {
            let record = record?;
            let offset = Offset::saturating(record.offset);
            if !self.dirty.contains(&offset) {
                continue;
            }
            match record.key {
                Some(key) if self.keys.insert(key, offset, record.is_tombstone) => {}
                Some(_) => self.dirty.end = offset,
                None => self.keyless.get_or_insert(offset..offset).end = offset.next(),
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
        if header.first_offset() >= self.dirty.end {
            return Ok(Some(Cow::Borrowed(batch)));
        }
        if header.attributes.is_control() {
            return self.retained_marker(header, batch, ends_segment);
        }
        let mut retained = match self.retained_records(header, batch)? {
            Some(retained) => {
                self.transactions.on_retained(header);
                retained
            }
            None if !self.needs_header(header, ends_segment) => return Ok(None),
            None if header.record_count == 0 => Cow::Borrowed(batch),
            None => Cow::Owned(emptied_batch(header)),
        };
        if header.attributes.is_transactional() {
            clear_transactional(retained.to_mut())?;
        }
        Ok(Some(retained))
    }

    /// Returns whether the header of an emptied batch must be kept, because replicas derive a
    /// segment's end, a leader epoch's end or producer state from it.
    fn needs_header(&self, header: &BatchHeader, ends_segment: bool) -> bool {
        let ends_epoch = self
            .epochs
            .as_ref()
            .is_some_and(|epochs| epochs.epoch_at(header.next_offset()) != header.leader_epoch());
        ends_segment || ends_epoch || self.producers.depends_on(header)
    }

    /// Filters a marker. As in Kafka, it gets a delete horizon once its transaction has no records.
    fn retained_marker<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
        ends_segment: bool,
    ) -> Result<Option<Cow<'a, [u8]>>, BatchError> {
        let has_records = self.transactions.on_marker(header);
        if has_records || header.next_offset() > self.dirty.start.min(self.purge_end) {
            return Ok(Some(Cow::Borrowed(batch)));
        }
        let old_horizon = delete_horizon(header);
        if header.record_count == 0 || (old_horizon.is_some() && old_horizon <= self.expire_until) {
            if self.needs_header(header, ends_segment) {
                return Ok(Some(Cow::Borrowed(batch)));
            }
            self.purged = self.purged.max(header.next_offset());
            return Ok(None);
        }
        let horizon = old_horizon.unwrap_or(self.new_horizon);
        self.next_horizon = self.next_horizon.into_iter().chain([horizon]).min();
        Ok(Some(match old_horizon {
            Some(_) => Cow::Borrowed(batch),
            None => Cow::Owned(OpenBatch::new(header, batch)?.retain(&[true], Some(horizon.0))?),
        }))
    }

    fn retained_records<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
    ) -> Result<Option<Cow<'a, [u8]>>, BatchError> {
        let first = header.first_offset();
        let next = header.next_offset();
        let old_horizon = delete_horizon(header);
        let is_clean = next <= self.dirty.start;
        let is_mapped = first >= self.dirty.start && next <= self.dirty.end;
        let mut latest = self.keys.latest_in(first, next).peekable();
        let live_values = latest
            .clone()
            .filter(|(_, is_tombstone)| !is_tombstone)
            .count();
        let may_have_keyless = self
            .keyless
            .as_ref()
            .is_some_and(|keyless| first < keyless.end && keyless.start < next);

        if header.record_count == 0
            || self.transactions.is_aborted(header)
            || (is_mapped && !may_have_keyless && latest.peek().is_none())
        {
            return Ok(None);
        }
        if Ok(live_values) == usize::try_from(header.record_count)
            || (is_clean && self.keys.is_empty() && old_horizon.is_none())
        {
            return Ok(Some(Cow::Borrowed(batch)));
        }

        let expired = is_clean && old_horizon.is_some() && old_horizon <= self.expire_until;
        let expired = (expired && next <= self.purge_end) || active(Mutant::TombstoneRemovedEarly);
        let open = OpenBatch::new(header, batch)?;
        let mut retained = Vec::new();
        let mut has_tombstone = false;
        for record in open.records() {
            let record = record?;
            let offset = Offset::saturating(record.offset);
            let Some(key) = record.key else {
                retained.push(true);
                continue;
            };
            let mut keep = if offset < self.dirty.start {
                !self.keys.contains(key)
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
        if is_complete && next <= self.purge_end {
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

fn delete_horizon(header: &BatchHeader) -> Option<WallClockMs> {
    let is_set = header.attributes.has_delete_horizon();
    is_set.then_some(WallClockMs(header.base_timestamp))
}
