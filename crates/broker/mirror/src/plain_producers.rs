//! Notices a compaction of the source that has removed no record.
//!
//! Ottla's cleaner rewrites committed batches as non-transactional ("plain") batches. A consistent
//! cut between such a batch and its marker would commit only a part of the transaction (guarantee
//! `consistent-mirror`). Only the marker reveals that the batch was rewritten.

use std::collections::BTreeSet;

use ottla_records::{BatchHeader, batches};
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::context::Context;

const PRODUCERS_MAX: usize = 1_024;
const READS_MAX: usize = 32;

/// The producers that have written non-transactional batches since the copy last caught up with the
/// source. `Any` stands for too many producers, or unknown ones.
pub(crate) enum PlainProducers {
    Known(BTreeSet<i64>),
    Any,
}

impl Default for PlainProducers {
    fn default() -> Self {
        Self::Known(BTreeSet::new())
    }
}

impl PlainProducers {
    /// Collects the producers of non-transactional batches between the consistent cut and `end`,
    /// the end of the copy. A new leader calls this before it starts to fetch.
    pub(crate) async fn beyond_cut(
        cx: &Context,
        id: PartitionId,
        epoch: LeaderEpoch,
        end: Offset,
    ) -> Self {
        let mut found = Self::default();
        let mut next = cx.broker.image().mirror_bounds(id).unwrap_or_default().end;
        for _ in 0..READS_MAX {
            if next >= end {
                return found;
            }
            let Ok(bytes) = cx.broker.read_batches(id, epoch, next..end).await else {
                break;
            };
            for (header, _) in batches(&bytes).map_while(Result::ok) {
                found.shows_compaction(&header);
                next = header.next_offset();
            }
        }
        Self::Any
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Known(ids) if ids.is_empty())
    }

    /// Records the next batch, and returns whether it is a transaction marker from a producer with
    /// an earlier non-transactional batch, which shows that the source was compacted.
    pub(crate) fn shows_compaction(&mut self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        let attributes = header.attributes;
        let Self::Known(ids) = self else {
            return attributes.is_control();
        };
        if attributes.is_control() {
            return ids.contains(&id);
        }
        if !attributes.is_transactional() && id >= 0 && ids.insert(id) && ids.len() > PRODUCERS_MAX
        {
            *self = Self::Any;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, end_transaction_marker};
    use ottla_types::{ProducerEpoch, ProducerId};

    use super::*;

    fn header(batch: &[u8]) -> BatchHeader {
        batches(batch).next().unwrap().unwrap().0
    }

    fn data(builder: BatchBuilder, producer: i64) -> BatchHeader {
        let mut builder = builder.producer(ProducerId(producer), ProducerEpoch::saturating(0), 0);
        builder.push(0, None, None, &[]);
        header(&builder.build())
    }

    fn marker(producer: i64) -> BatchHeader {
        header(&end_transaction_marker(
            0,
            ProducerId(producer),
            ProducerEpoch::saturating(0),
            true,
            0,
        ))
    }

    #[test]
    fn a_marker_after_a_plain_batch_of_its_producer_shows_a_compaction() {
        let mut plain = PlainProducers::default();
        assert!(!plain.shows_compaction(&data(BatchBuilder::new(0).transactional(), 1)));
        assert!(plain.is_empty());
        assert!(!plain.shows_compaction(&data(BatchBuilder::new(0), 2)));
        assert!(!plain.shows_compaction(&marker(1)));
        assert!(plain.shows_compaction(&marker(2)));
        for producer in (3..).take(PRODUCERS_MAX) {
            plain.shows_compaction(&data(BatchBuilder::new(0), producer));
        }
        assert!(plain.shows_compaction(&marker(1)), "too many to remember");
    }
}
