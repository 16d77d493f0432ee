//! The cleaner's rules for a remote log. The caller reads and writes the batches.

use std::{borrow::Cow, ops::Range};

use ottla_records::{BatchError, BatchHeader};
use ottla_types::{Offset, TimeBounds, WallClockMs};

use super::{filter::Filter, key_map::KeyMap, transactions::Transactions};
use crate::{
    config::CompactionConfig,
    producers::{Producers, aborted::AbortedTransaction},
};

/// One compaction pass over a remote log. Call [`Compactor::map`] for the batches of the dirty
/// range, then [`Compactor::finish_map`], and then [`Compactor::filter`] for all batches of the
/// log, each time in offset order.
#[derive(Debug)]
pub struct Compactor(Filter);

impl Compactor {
    /// Starts a pass. `aborted` must list all aborted transactions that overlap `dirty`. `secret`
    /// keys the hash of record keys, and must be unknown to clients.
    pub fn new(
        dirty: Range<Offset>,
        aborted: &[AbortedTransaction],
        config: CompactionConfig,
        now: TimeBounds,
        secret: &[u8; 16],
        key_map_bytes: usize,
    ) -> Compactor {
        Compactor(Filter {
            keys: KeyMap::new(secret, key_map_bytes),
            dirty,
            keyless: None,
            expire_until: Some(now.earliest),
            new_horizon: WallClockMs(
                now.latest
                    .0
                    .saturating_add_unsigned(config.delete_retention_ms),
            ),
            purge_end: Offset::MAX,
            epochs: None,
            producers: Producers::default(),
            transactions: Transactions::new(aborted),
            purged: Offset::ZERO,
            next_horizon: None,
        })
    }

    /// Returns the offset below which the pass compacts. It is lowered when the key map fills up.
    pub fn end(&self) -> Offset {
        self.0.dirty.end
    }

    /// Adds the keys of a batch in the dirty range to the key map. Control batches and aborted
    /// batches are skipped.
    ///
    /// # Errors
    /// Fails if the batch's records cannot be decoded. The keys before the malformed record stay in
    /// the map.
    pub fn map(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        self.0.map(header, batch)
    }

    pub fn finish_map(&mut self) {
        self.0.keys.finish();
    }

    /// Returns what remains of a batch: borrowed if it is unchanged, and `None` if it is removed.
    /// If `ends_segment` is true, at least the batch header remains.
    ///
    /// # Errors
    /// Fails if the batch's records cannot be decoded, or what is left of them cannot be encoded.
    pub fn filter<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
        ends_segment: bool,
    ) -> Result<Option<Cow<'a, [u8]>>, BatchError> {
        self.0.apply(header, batch, ends_segment)
    }

    /// Returns the earliest time at which a retained tombstone or marker expires.
    pub fn next_horizon(&self) -> Option<WallClockMs> {
        self.0.next_horizon
    }
}
