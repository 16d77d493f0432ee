//! Per-partition state of idempotent producers (KIP-98), used to detect duplicates and gaps.
//!
//! # Invariants
//! * The state depends only on the batches in the log. The leader checks sequences before
//!   appending; followers and recovery reach the same state through [`Producers::apply`] (guarantee
//!   `idempotent-writes`).
//! * The last five batches of each producer are kept, matching the in-flight limit (guarantee
//!   `idempotent-writes`).
//! * Expiration uses the broker's monotonic clock and, across restarts, the cluster's clock. It
//!   never uses client-supplied timestamps (guarantees `idempotent-writes`, `no-early-expiry`).
//! * At most `producer_ids_max` producers without an open transaction are tracked (guarantee
//!   `bounded-resources`). A producer with an open transaction is never removed.
//! * A producer that is dropped before it expires stays listed in [`Forgotten`] (guarantee
//!   `idempotent-writes`).

pub(crate) mod aborted;
mod forgotten;
mod producer;
mod transactions;

use std::collections::HashMap;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchHeader, EndTransaction, next_sequence};
use ottla_types::{
    CLOCK_TOLERANCE_MS, MonotonicMs, Offset, ProducerEpoch, ProducerId, TimeBounds,
    restart_grace_ms,
};

use crate::producers::aborted::AbortedTransaction;

pub(crate) use forgotten::{Forgotten, IdRange};
use producer::NOT_IDLE;
pub use producer::SequenceVerdict;
pub(crate) use producer::{BATCHES_KEPT, Producer, WrittenBatch};
pub(crate) use transactions::{Completed, UnstableTransactions};

/// The memory that is charged for one producer: its batches, its entry in a hash table that is half
/// empty after it has grown, and an allowance for the copies that snapshots make.
pub const PRODUCER_BYTES: usize = 400;

/// Evicted producer ids are remembered in a limited number of ranges: a sixteenth of the maximum
/// number of tracked producers, within these bounds. The first batch of each producer is compared
/// with all ranges.
const RANGES_MIN: usize = 16;
const RANGES_MAX: usize = 1024;

/// The state of one producer, as returned by DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub last_sequence: Option<i32>,
    /// Timestamp of the producer's last batch, in milliseconds.
    pub last_timestamp: i64,
    /// Coordinator epoch of the last transaction marker.
    pub coordinator_epoch: Option<i32>,
    pub last_marker_offset: Option<Offset>,
    pub transaction_start_offset: Option<Offset>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers {
    producers: HashMap<i64, Producer>,
    pub(crate) unstable: UnstableTransactions,
    pub(crate) forgotten: Forgotten,
}

impl Producers {
    pub(crate) fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns whether there is nothing to store, not even forgotten ids.
    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.forgotten.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    pub(crate) fn contains(&self, id: i64) -> bool {
        self.producers.contains_key(&id)
    }

    pub(crate) fn insert(&mut self, id: i64, producer: Producer) {
        if let Some(first) = producer.open_transaction() {
            self.unstable.open.insert(first, id);
        }
        self.producers.insert(id, producer);
    }

    /// Returns a producer's state, unless the producer has only imported batches (below
    /// `imported_end`) and no open transaction (guarantee `ids-never-reused`).
    pub(crate) fn own(&self, id: i64, imported_end: i64) -> Option<&Producer> {
        self.producers.get(&id).filter(|producer| {
            imported_end == 0
                || producer.last_offset() >= Some(imported_end)
                || producer.open_transaction().is_some()
        })
    }

    pub(crate) fn check(&self, header: &BatchHeader, imported_end: i64) -> SequenceVerdict {
        if header.producer_id < 0 || header.attributes.is_control() {
            return SequenceVerdict::New;
        }
        match self.own(header.producer_id, imported_end) {
            Some(producer) => match producer.check(header, imported_end) {
                // The batch may be an old retry: a replica that once evicted this producer knows
                // only the batches written since.
                SequenceVerdict::OutOfOrder { expected }
                    if header.base_sequence < expected
                        && self.forgotten.contains(header.producer_id) =>
                {
                    SequenceVerdict::Forgotten
                }
                verdict => verdict,
            },
            None if self.forgotten.casts_doubt_on(header) => SequenceVerdict::Forgotten,
            // As in Kafka, a new or expired producer may start at any sequence.
            None => SequenceVerdict::New,
        }
    }

    /// Updates the producer state for an appended batch. `marker` is the content of a control
    /// batch. Returns the transaction that the batch aborts, if any.
    pub(crate) fn apply(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTransaction>,
    ) -> Option<AbortedTransaction> {
        let id = header.producer_id;
        if id < 0 || (header.attributes.is_control() && marker.is_none()) {
            return None;
        }
        let producer = self
            .producers
            .entry(id)
            .or_insert_with(|| Producer::new(header.producer_epoch));
        producer.idle_since = NOT_IDLE;
        producer.idle_at = 0;
        producer.is_unsaved = false;
        let Some(marker) = marker else {
            producer.apply(header);
            if header.attributes.is_transactional() && producer.open_transaction().is_none() {
                producer.transaction_start = header.base_offset;
                self.unstable.open.insert(header.base_offset, id);
            }
            return None;
        };
        // A marker fences older producer epochs even if the transaction wrote no records here.
        producer.enter_epoch(header.producer_epoch);
        producer.coordinator_epoch = marker.coordinator_epoch;
        producer.last_timestamp = header.max_timestamp;
        producer.last_marker = header.base_offset;
        let ended = Completed {
            first_offset: producer.open_transaction()?,
            marker_offset: header.base_offset,
        };
        producer.transaction_start = -1;
        self.unstable.complete(ended, marker.commit)
    }

    pub(crate) fn set_last_marker(&mut self, id: i64, offset: i64) {
        if let Some(producer) = self.producers.get_mut(&id) {
            producer.last_marker = offset;
        }
    }

    pub(crate) fn set_idle_at(&mut self, id: i64, at: i64) {
        if let Some(producer) = self.producers.get_mut(&id) {
            producer.idle_at = at;
        }
    }

    /// Replaces the transaction state with the result of scanning the whole log.
    pub(crate) fn adopt_transactions(&mut self, scanned: Producers) {
        for producer in self.producers.values_mut() {
            producer.transaction_start = -1;
        }
        let open = scanned.producers.into_iter();
        self.producers
            .extend(open.filter(|(_, producer)| producer.open_transaction().is_some()));
        self.unstable = scanned.unstable;
    }

    /// Returns the producer state without the batches and markers from `offset` on, and without
    /// transactions. Applying those batches to the result gives this state again.
    pub(crate) fn below(&self, offset: Offset) -> Producers {
        let mut below = Producers {
            forgotten: self.forgotten.clone(),
            ..Producers::default()
        };
        for (id, mut producer) in self.producers.clone() {
            // Leave out a producer whose known batches all lie at or above `offset` and do not
            // start at sequence 0. An entry without batches would expect sequence 0, whereas an
            // unknown producer may start at any sequence.
            let oldest = producer.batches().first();
            if oldest.is_some_and(|batch| {
                batch.last_offset >= offset.get() && batch.first_sequence() != 0
            }) {
                continue;
            }
            let batches = producer.batches.iter().copied();
            producer.batches = batches
                .filter(|batch| batch.last_offset < offset.get())
                .collect();
            producer.last_marker = producer
                .last_marker()
                .filter(|marker| *marker < offset.get())
                .unwrap_or(-1);
            producer.transaction_start = -1;
            if producer.last_offset().is_some() {
                below.insert(id, producer);
            }
        }
        below
    }

    /// Like [`Producers::below`], for a replica that is emptied and starts at `offset`. It may lead
    /// without ever getting the batches from `high_watermark` on. So a producer of which only such batches
    /// are known counts as forgotten: its earlier batches may have been deleted, and must not be stored again.
    pub(crate) fn for_new_replica(&self, offset: Offset, high_watermark: Offset) -> Producers {
        let mut below = self.below(offset);
        let is_uncommitted = |(_, producer): &(&i64, &Producer)| {
            let oldest = producer.batches().first();
            oldest.is_some_and(|batch| {
                batch.last_offset >= high_watermark.get().max(offset.get())
                    && batch.first_sequence() != 0
            })
        };
        let uncommitted = self.producers.iter().filter(is_uncommitted);
        below
            .forgotten
            .extend(uncommitted.map(|(id, producer)| range_of(*id, producer)));
        below
    }

    /// Returns whether compaction must keep this batch's header so that replicas can rebuild its
    /// producer's state. That applies to the last five batches, and to the one before them in case
    /// those five are truncated. It also applies to the last marker, which fences older epochs.
    pub(crate) fn depends_on(&self, header: &BatchHeader) -> bool {
        if header.attributes.is_control() {
            let producer = self.producers.get(&header.producer_id);
            return producer
                .is_some_and(|producer| producer.last_marker() == Some(header.base_offset));
        }
        // Keep the headers of a forgotten producer's batches: a replica that copies the log from
        // offset 0 learns of the producer only from them.
        let tracked = self.producers.get(&header.producer_id);
        if tracked.is_none_or(|producer| producer.batches().len() < BATCHES_KEPT)
            && self.forgotten.covers_epoch_of(header)
        {
            return true;
        }
        let producer = tracked.filter(|producer| producer.epoch == header.producer_epoch);
        producer
            .and_then(|producer| producer.batches().first())
            .is_some_and(|oldest| {
                header.last_offset().get() >= oldest.last_offset
                    || next_sequence(header.last_sequence()) == oldest.first_sequence()
            })
    }

    /// Returns the producers that have an open transaction, oldest transaction first.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch)> {
        self.unstable.open.values().filter_map(|id| {
            let epoch = self.producers.get(id)?.epoch;
            Some((ProducerId(*id), ProducerEpoch::saturating(epoch)))
        })
    }

    /// Removes producers that have been idle for `expiration_ms` and have no open transaction. Idle
    /// time starts at the first call after a write, so producers expire late rather than early.
    /// After a restart they also get a grace period for their retries.
    ///
    /// Returns whether a snapshot is due, to keep the idle times across a restart.
    pub(crate) fn expire(
        &mut self,
        now: MonotonicMs,
        time: TimeBounds,
        expiration_ms: u64,
    ) -> bool {
        let grace_ms = restart_grace_ms(expiration_ms);
        let wait_ms = expiration_ms.saturating_add(CLOCK_TOLERANCE_MS);
        let cutoff = time.earliest.0.saturating_sub_unsigned(wait_ms);
        let mut is_snapshot_due = self.forgotten.expire(now, expiration_ms);
        self.producers.retain(|_, producer| {
            producer.idle_since = producer.idle_since.min(now);
            let idle_ms = now.ms_since(producer.idle_since);
            if producer.idle_at == 0 && time.earliest.0 > 0 {
                producer.idle_at = time.latest.0;
                producer.is_unsaved = true;
            }
            is_snapshot_due |= producer.is_unsaved && idle_ms >= grace_ms;
            let is_old = idle_ms >= grace_ms && (1..=cutoff).contains(&producer.idle_at);
            producer.open_transaction().is_some() || (idle_ms <= expiration_ms && !is_old)
        });
        if is_snapshot_due {
            self.producers
                .values_mut()
                .for_each(|producer| producer.is_unsaved = false);
        }
        self.shrink();
        is_snapshot_due
    }

    /// If more than `max` producers have no open transaction, evicts them down to 90% of `max`.
    /// Returns how many it has evicted.
    #[inline]
    pub(crate) fn bound(&mut self, max: usize) -> usize {
        if self.producers.len() <= max.saturating_add(self.unstable.open.len()) {
            return 0;
        }
        self.evict(max)
    }

    /// Evicts the least recently active producers. Within the older half, those that have sent only
    /// one batch go first, so that short-lived producers do not displace an idle long-lived one.
    fn evict(&mut self, max: usize) -> usize {
        let mut order: Vec<(i64, i64)> = self
            .producers
            .iter()
            .filter(|(_, producer)| producer.open_transaction().is_none())
            .map(|(id, producer)| (producer.last_offset().unwrap_or(-1), *id))
            .collect();
        order.sort_unstable();
        let surplus = order.len().saturating_sub(max - max / 10);
        let older_half = order.len() / 2;
        order[..older_half].sort_by_cached_key(|(_, id)| self.producers[id].batches().len() > 1);
        for (_, id) in order.into_iter().take(surplus) {
            if let Some(producer) = self.producers.remove(&id)
                && !active(Mutant::EvictedProducerAccepted)
            {
                self.forgotten.extend([range_of(id, &producer)]);
            }
        }
        self.forgotten
            .merge_to((max / 16).clamp(RANGES_MIN, RANGES_MAX));
        self.shrink();
        surplus
    }

    /// Returns the ids of all tracked and forgotten producers, in few ranges.
    pub(crate) fn all_ids(&self) -> Forgotten {
        let mut ids = self.forgotten.clone();
        ids.extend(self.iter().map(|(id, producer)| range_of(id, producer)));
        ids.merge_to(RANGES_MIN);
        ids
    }

    fn shrink(&mut self) {
        if self.producers.capacity() > 2 * self.producers.len() {
            self.producers.shrink_to_fit();
        }
    }

    pub(crate) fn describe_one(&self, id: i64) -> Option<ActiveProducer> {
        self.producers.get(&id).map(|producer| ActiveProducer {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch::saturating(producer.epoch),
            last_sequence: producer.last().map(|batch| batch.last_sequence),
            last_timestamp: producer.last_timestamp,
            coordinator_epoch: (producer.coordinator_epoch >= 0)
                .then_some(producer.coordinator_epoch),
            last_marker_offset: producer.last_marker().map(Offset::saturating),
            transaction_start_offset: producer.open_transaction().map(Offset::saturating),
        })
    }

    pub(crate) fn describe(&self) -> Vec<ActiveProducer> {
        let ids = self.producers.keys();
        let mut all: Vec<_> = ids.filter_map(|id| self.describe_one(*id)).collect();
        all.sort_unstable_by_key(|producer| producer.producer_id);
        all
    }
}

fn range_of(id: i64, producer: &Producer) -> IdRange {
    IdRange {
        epoch: producer.last().map(|_| producer.epoch),
        first: id,
        last: id,
    }
}
