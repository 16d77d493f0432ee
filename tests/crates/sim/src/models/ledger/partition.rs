//! The transactions in one partition's committed log, as a scan of the uncompacted log finds them.
//!
//! This is the reference for the brokers' last stable offsets and aborted transaction indexes.

use std::{collections::BTreeMap, ops::RangeInclusive};

use ottla_invariants::{BatchFacts, Violation};
use ottla_records::EndTransaction;

/// The batches that one transaction wrote to one partition.
pub(crate) struct Span {
    pub(crate) transaction: usize,
    pub(crate) batches: Vec<BatchFacts>,
}

#[derive(Default)]
pub(crate) struct PartitionHistory {
    pub(crate) topic: String,

    /// Transactions without a committed marker, by producer id.
    pub(crate) open: BTreeMap<i64, Span>,
    /// Ended transactions, by the offset of their marker.
    ended: BTreeMap<i64, Span>,
    /// Whether each data batch of an ended transaction was committed, by base offset.
    pub(crate) is_committed: BTreeMap<i64, bool>,
    /// The coordinator epoch of each producer's latest marker.
    coordinator_epochs: BTreeMap<i64, i32>,
}

impl PartitionHistory {
    pub(crate) fn on_data(
        &mut self,
        transaction: usize,
        batch: BatchFacts,
    ) -> Result<(), Violation> {
        let span = self.open.entry(batch.producer_id).or_insert(Span {
            transaction,
            batches: Vec::new(),
        });
        span.batches.push(batch);
        if span.transaction != transaction {
            let message = format!(
                "{batch:?} of transaction {transaction} joined transaction {}",
                span.transaction
            );
            return Err(Violation::new("transaction-fencing", message));
        }
        Ok(())
    }

    /// Returns the transaction that a marker ends, if the producer has one open here.
    pub(crate) fn on_marker(
        &mut self,
        batch: BatchFacts,
        marker: EndTransaction,
    ) -> Result<Option<&Span>, Violation> {
        let latest = self
            .coordinator_epochs
            .entry(batch.producer_id)
            .or_default();
        *latest = marker.coordinator_epoch.max(*latest);
        // A log may forget a producer whose batches were deleted, and then accept a stale marker.
        // Such a marker is harmless unless it ends a transaction.
        let Some(span) = self.open.remove(&batch.producer_id) else {
            return Ok(None);
        };
        if marker.coordinator_epoch < *latest {
            let message = format!("{batch:?} with {marker:?} follows coordinator epoch {latest}");
            return Err(Violation::new("transaction-fencing", message));
        }
        self.is_committed
            .extend(span.batches.iter().map(|batch| (batch.base, marker.commit)));
        Ok(Some(self.ended.entry(batch.base).or_insert(span)))
    }

    /// Returns all transactions, each with the offset of its marker if it has one.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (Option<i64>, &Span)> {
        let ended = self.ended.iter().map(|(at, span)| (Some(*at), span));
        ended.chain(self.open.values().map(|span| (None, span)))
    }

    /// Returns the valid last stable offsets of a replica (guarantee `read-committed-isolation`).
    /// There can be several: the replica lacks batches below `log_start`, compaction may have
    /// resolved a batch that starts below `compacted`, and after a restart it may remember that
    /// markers above its checkpointed high watermark are committed.
    pub(crate) fn last_stable(
        &self,
        log_start: i64,
        compacted: i64,
        high_watermark: i64,
        log_end: i64,
    ) -> RangeInclusive<i64> {
        let first_unstable = |from: i64, compacted: i64, markers_from: i64| {
            let spans = self.ended.range(markers_from..).map(|(_, span)| span);
            let batches = spans
                .chain(self.open.values())
                .flat_map(|span| &span.batches);
            let batches = batches.filter(|batch| batch.next > from && batch.base >= compacted);
            batches
                .map(|batch| batch.base.max(from))
                .fold(high_watermark, i64::min)
        };
        first_unstable(0, 0, high_watermark)..=first_unstable(log_start, compacted, log_end)
    }
}
