//! Tracks the transactions that hold back a partition's last stable offset (guarantee
//! `read-committed-isolation`).

use std::collections::{BTreeMap, VecDeque};

use ottla_types::{Offset, ProducerId};

use crate::producers::aborted::AbortedTransaction;

/// Maximum number of completed transactions that are tracked separately. Recovery can replay any
/// number of them before it knows the high watermark.
const COMPLETED_MAX: usize = 4096;

/// A transaction that has a marker in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Completed {
    pub(crate) first_offset: i64,
    pub(crate) marker_offset: i64,
}

/// The transactions that are open, or whose marker may not be replicated yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnstableTransactions {
    /// Maps the first offset of each open transaction to its producer id.
    pub(super) open: BTreeMap<i64, i64>,
    /// The completed transactions, sorted by both first and marker offset. A transaction that lies
    /// within a longer transaction is omitted.
    pub(crate) completed: VecDeque<Completed>,
}

impl UnstableTransactions {
    /// Ends an open transaction, and returns its index entry if it was aborted.
    pub(super) fn complete(
        &mut self,
        ended: Completed,
        commit: bool,
    ) -> Option<AbortedTransaction> {
        let producer_id = ProducerId(self.open.remove(&ended.first_offset)?);
        let completed = &mut self.completed;
        completed
            .truncate(completed.partition_point(|other| other.first_offset < ended.first_offset));
        completed.push_back(ended);
        if completed.len() > COMPLETED_MAX {
            // Bound the list by merging its two oldest transactions. That is safe, because it can
            // only hold the last stable offset back.
            completed[1].first_offset = completed[0].first_offset;
            completed.pop_front();
        }
        let last_offset = Offset::saturating(ended.marker_offset);
        (!commit).then(|| AbortedTransaction {
            producer_id,
            first_offset: Offset::saturating(ended.first_offset),
            last_offset,
            last_stable_offset: self.first_open().unwrap_or(last_offset.next()),
        })
    }

    /// Returns the first offset of the oldest open transaction.
    pub(crate) fn first_open(&self) -> Option<Offset> {
        self.open.keys().next().copied().map(Offset::saturating)
    }

    /// Forgets the transactions whose marker is below `high_watermark`, and returns the first
    /// offset of the oldest remaining one.
    pub(crate) fn advance(&mut self, high_watermark: Offset) -> Option<Offset> {
        while let Some(oldest) = self.completed.front() {
            if oldest.marker_offset >= high_watermark.get() {
                let first = Offset::saturating(oldest.first_offset);
                return Some(self.first_open().map_or(first, |open| open.min(first)));
            }
            self.completed.pop_front();
        }
        self.first_open()
    }
}
