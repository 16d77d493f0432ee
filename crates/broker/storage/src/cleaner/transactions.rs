//! The transaction outcomes that a compaction pass needs.

use std::collections::{BTreeMap, BTreeSet};

use ottla_records::BatchHeader;
use ottla_types::Offset;

use crate::producers::aborted::AbortedTransaction;

/// Identifies aborted batches, and commit markers whose transaction still has records.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The first offset of each aborted transaction, by producer id and marker offset.
    aborted: BTreeMap<(i64, Offset), Offset>,
    /// The producers with retained records since their last marker.
    with_records: BTreeSet<i64>,
    /// The value of `with_records` at the start of the current segment.
    at_segment_start: BTreeSet<i64>,
}

impl Transactions {
    pub(super) fn new(aborted: &[AbortedTransaction]) -> Transactions {
        let aborted = aborted.iter().map(|entry| {
            (
                (entry.producer_id.get(), entry.last_offset),
                entry.first_offset,
            )
        });
        Transactions {
            aborted: aborted.collect(),
            ..Transactions::default()
        }
    }

    pub(super) fn is_aborted(&self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        let offset = header.first_offset();
        header.attributes.is_transactional()
            && self
                .aborted
                .range((id, offset)..)
                .next()
                .is_some_and(|((producer_id, _), first)| *producer_id == id && *first <= offset)
    }

    /// Notes that the pass retains records of this batch.
    pub(super) fn on_retained(&mut self, header: &BatchHeader) {
        if header.producer_id >= 0 {
            self.with_records.insert(header.producer_id);
        }
    }

    /// Returns whether the pass retained records of the transaction that this marker ends.
    pub(super) fn on_marker(&mut self, header: &BatchHeader) -> bool {
        self.with_records.remove(&header.producer_id)
    }

    pub(super) fn begin_segment(&mut self) {
        self.at_segment_start.clone_from(&self.with_records);
    }

    /// Prepares for filtering the current segment again from its start.
    pub(super) fn rewind_segment(&mut self) {
        self.with_records.clone_from(&self.at_segment_start);
    }
}
