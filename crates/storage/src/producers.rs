//! Per-partition state of idempotent producers (KIP-98), used to detect duplicates and gaps.
//!
//! # Invariants
//! * The state depends only on the batches in the log. The leader checks sequences before
//!   appending; followers and recovery reach the same state through [`Producers::apply`].
//! * The last five batches of each producer are kept, matching the in-flight limit (P-8).
//! * Expiration uses the broker's monotonic clock and, across restarts, the cluster's clock. It never
//!   uses client-supplied timestamps (P-8, P-50, P-35).
//! * At most `producer_ids_max` producers without an open transaction are tracked. A
//!   producer with an open transaction is never removed.

mod transactions;

use std::collections::HashMap;

use ottla_records::{BatchHeader, EndTransaction, next_sequence};
use ottla_types::{
    CLOCK_TOLERANCE_MS, MonotonicMs, Offset, ProducerEpoch, ProducerId, TimeBounds,
    restart_grace_ms,
};

use crate::aborted::AbortedTransaction;

pub(crate) use transactions::{Completed, UnstableTransactions};

/// Number of recent batches per producer that are kept for duplicate detection.
pub(crate) const BATCHES_KEPT: usize = 5;

/// The memory that is charged for one producer: its batches, its entry in a hash table that is half
/// empty after it has grown, and an allowance for the copies that snapshots make.
pub const PRODUCER_BYTES: usize = 400;

/// The value of [`Producer::idle_since`] until the first expiration check.
const NOT_IDLE: MonotonicMs = MonotonicMs(u64::MAX);

/// Number of distinct sequence numbers before they wrap to zero.
const SEQUENCES: i64 = i32::MAX as i64 + 1;

/// Sequence and offset range of a recently appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrittenBatch {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: i64,
    pub(crate) offset_delta: i32,
    pub(crate) timestamp: i64,
}

impl WrittenBatch {
    fn first_sequence(self) -> i32 {
        let first =
            (i64::from(self.last_sequence) - i64::from(self.offset_delta)).rem_euclid(SEQUENCES);
        i32::try_from(first).unwrap_or(0)
    }

    fn first_offset(self) -> Offset {
        Offset::saturating(
            self.last_offset
                .saturating_sub(i64::from(self.offset_delta)),
        )
    }
}

/// Kept small, because a client that uses each producer id once leaves thousands per partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) epoch: i16,
    /// Coordinator epoch of the last transaction marker, or -1 if there was none.
    pub(crate) coordinator_epoch: i32,
    /// Offset of the last transaction marker, or -1.
    last_marker: i64,
    /// First offset of the open transaction, or -1.
    pub(crate) transaction_start: i64,
    /// Timestamp of the producer's last batch. Informational only: expiration does not use it.
    pub(crate) last_timestamp: i64,
    /// Time of the first expiration check since the producer last wrote or was loaded.
    idle_since: MonotonicMs,
    /// The cluster's time at an expiration check since the producer last wrote, or zero.
    pub(crate) idle_at: i64,
    /// Whether `idle_at` was set after the last snapshot that expiration asked for.
    is_unsaved: bool,
    batches: Box<[WrittenBatch]>,
}

const _: () = assert!(size_of::<Producer>() <= 64);

impl Producer {
    pub(crate) fn new(epoch: i16) -> Producer {
        Producer {
            epoch,
            coordinator_epoch: -1,
            last_marker: -1,
            transaction_start: -1,
            last_timestamp: -1,
            idle_since: NOT_IDLE,
            idle_at: 0,
            is_unsaved: false,
            batches: Box::default(),
        }
    }

    pub(crate) fn last_marker(&self) -> Option<i64> {
        (self.last_marker >= 0).then_some(self.last_marker)
    }

    fn open_transaction(&self) -> Option<i64> {
        (self.transaction_start >= 0).then_some(self.transaction_start)
    }

    /// Returns the producer's recent batches, oldest first.
    pub(crate) fn batches(&self) -> &[WrittenBatch] {
        &self.batches
    }

    pub(crate) fn last(&self) -> Option<WrittenBatch> {
        self.batches().last().copied()
    }

    pub(crate) fn push(&mut self, batch: WrittenBatch) {
        if self.batches.len() == BATCHES_KEPT {
            self.batches.copy_within(1.., 0);
            self.batches[BATCHES_KEPT - 1] = batch;
        } else {
            self.batches = [&*self.batches, &[batch]].concat().into();
        }
        self.last_timestamp = batch.timestamp;
    }

    /// Returns the offset of the producer's last batch or marker.
    fn last_offset(&self) -> Option<i64> {
        self.last()
            .map(|batch| batch.last_offset)
            .max(self.last_marker())
    }

    fn enter_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = Box::default();
        }
    }

    fn apply(&mut self, header: &BatchHeader) {
        self.enter_epoch(header.producer_epoch);
        self.last_timestamp = header.max_timestamp;
        if header.base_sequence >= 0 {
            self.push(WrittenBatch {
                last_sequence: header.last_sequence(),
                last_offset: header.last_offset().get(),
                offset_delta: header.last_offset_delta,
                timestamp: header.max_timestamp,
            });
        }
    }

    /// Checks a batch in Kafka's order: duplicate, then producer epoch, then sequence number.
    /// Ignores the batches below `imported_end`.
    fn check(&self, header: &BatchHeader, imported_end: i64) -> SequenceVerdict {
        let is_own = |batch: &WrittenBatch| batch.last_offset >= imported_end;
        if header.producer_epoch == self.epoch {
            let (first, last) = (header.base_sequence, header.last_sequence());
            let same = |batch: &&WrittenBatch| {
                batch.first_sequence() == first && batch.last_sequence == last && is_own(batch)
            };
            if let Some(batch) = self.batches().iter().find(same) {
                return SequenceVerdict::Duplicate {
                    base_offset: batch.first_offset(),
                    last_offset: Offset::saturating(batch.last_offset),
                    timestamp: batch.timestamp,
                };
            }
        }
        if header.producer_epoch < self.epoch {
            return SequenceVerdict::FencedEpoch {
                current: ProducerEpoch::saturating(self.epoch),
            };
        }
        // The group coordinator writes transactional offsets without sequence numbers.
        if header.base_sequence < 0 && header.attributes.is_transactional() {
            return SequenceVerdict::New;
        }
        let expected = if header.producer_epoch > self.epoch {
            0
        } else {
            // After a transaction marker bumps the producer epoch, sequences restart at 0.
            self.last()
                .filter(is_own)
                .map_or(0, |batch| next_sequence(batch.last_sequence))
        };
        if header.base_sequence != expected {
            return SequenceVerdict::OutOfOrder { expected };
        }
        if self.open_transaction().is_some() && !header.attributes.is_transactional() {
            return SequenceVerdict::TransactionOpen;
        }
        SequenceVerdict::New
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceVerdict {
    New,
    /// The batch is already in the log. Respond with success and its original offsets.
    Duplicate {
        /// The base offset of the original batch.
        base_offset: Offset,
        /// The last offset of the original batch.
        last_offset: Offset,
        /// The max timestamp of the original batch, which is the append time under `LogAppendTime`.
        timestamp: i64,
    },
    /// The sequence number leaves a gap, or is older than the last five batches.
    OutOfOrder {
        expected: i32,
    },
    FencedEpoch {
        current: ProducerEpoch,
    },
    /// The batch is non-transactional, but the producer has an open transaction in this partition.
    TransactionOpen,
}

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
}

impl Producers {
    pub(crate) fn len(&self) -> usize {
        self.producers.len()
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

    /// Returns a producer, unless all that is known of it was imported and is complete (C-19).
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
            Some(producer) => producer.check(header, imported_end),
            // An unknown producer (new, expired or removed by retention) may start at any sequence.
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
        (producer.idle_since, producer.idle_at, producer.is_unsaved) = (NOT_IDLE, 0, false);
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

    /// Returns the state without the batches and markers from `offset` on, and without transactions.
    /// Applying those batches leads to this state again.
    pub(crate) fn below(&self, offset: Offset) -> Producers {
        let mut below = Producers::default();
        for (id, mut producer) in self.producers.clone() {
            // Without a batch, an entry expects sequence 0. An unknown producer may start anywhere.
            let oldest = producer.batches().first();
            if oldest.is_some_and(|it| it.last_offset >= offset.get() && it.first_sequence() != 0) {
                continue;
            }
            let batches = producer.batches.iter().copied();
            producer.batches = batches.filter(|it| it.last_offset < offset.get()).collect();
            producer.last_marker = producer
                .last_marker()
                .filter(|it| *it < offset.get())
                .unwrap_or(-1);
            producer.transaction_start = -1;
            if producer.last_offset().is_some() {
                below.insert(id, producer);
            }
        }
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
        let producer = self
            .producers
            .get(&header.producer_id)
            .filter(|producer| producer.epoch == header.producer_epoch);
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
        let mut is_snapshot_due = false;
        self.producers.retain(|_, producer| {
            producer.idle_since = producer.idle_since.min(now);
            let idle_ms = now.ms_since(producer.idle_since);
            if producer.idle_at == 0 && time.earliest.0 > 0 {
                (producer.idle_at, producer.is_unsaved) = (time.latest.0, true);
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

    /// If more than `max` producers have no open transaction, evicts the least recently active of
    /// them down to 90% of `max`.
    pub(crate) fn bound(&mut self, max: usize) {
        if self.producers.len() <= max.saturating_add(self.unstable.open.len()) {
            return;
        }
        let mut order: Vec<(i64, i64)> = self
            .producers
            .iter()
            .filter(|(_, producer)| producer.open_transaction().is_none())
            .map(|(id, producer)| (producer.last_offset().unwrap_or(-1), *id))
            .collect();
        order.sort_unstable();
        let surplus = order.len().saturating_sub(max - max / 10);
        for (_, id) in order.into_iter().take(surplus) {
            self.producers.remove(&id);
        }
        self.shrink();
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
