//! The state of one idempotent producer in one partition, and the check of its next batch (KIP-98).

use ottla_records::{BatchHeader, next_sequence};
use ottla_types::{MonotonicMs, Offset, ProducerEpoch};

/// Number of recent batches per producer that are kept for duplicate detection.
pub(crate) const BATCHES_KEPT: usize = 5;

/// The value of [`Producer::idle_since`] until the first expiration check.
pub(super) const NOT_IDLE: MonotonicMs = MonotonicMs(u64::MAX);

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
    pub(super) fn first_sequence(self) -> i32 {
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

/// The state of one producer in one partition. It is kept small, because a client that uses each
/// producer id once leaves thousands per partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) epoch: i16,
    /// Coordinator epoch of the last transaction marker, or -1 if there was none.
    pub(crate) coordinator_epoch: i32,
    /// Offset of the last transaction marker, or -1.
    pub(super) last_marker: i64,
    /// First offset of the open transaction, or -1.
    pub(crate) transaction_start: i64,
    /// Timestamp of the producer's last batch. Informational only: expiration does not use it.
    pub(crate) last_timestamp: i64,
    /// Time of the first expiration check since the producer last wrote or was loaded.
    pub(super) idle_since: MonotonicMs,
    /// The cluster's wall-clock time at the first expiration check after the producer's last write,
    /// or zero. Unlike `idle_since`, it survives a restart.
    pub(crate) idle_at: i64,
    /// Whether `idle_at` was set after the last snapshot that expiration asked for.
    pub(super) is_unsaved: bool,
    pub(super) batches: Box<[WrittenBatch]>,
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

    pub(super) fn open_transaction(&self) -> Option<i64> {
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
    pub(super) fn last_offset(&self) -> Option<i64> {
        self.last()
            .map(|batch| batch.last_offset)
            .max(self.last_marker())
    }

    pub(super) fn enter_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = Box::default();
        }
    }

    pub(super) fn apply(&mut self, header: &BatchHeader) {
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
    pub(super) fn check(&self, header: &BatchHeader, imported_end: i64) -> SequenceVerdict {
        let is_own = |batch: &WrittenBatch| batch.last_offset >= imported_end;
        if header.producer_epoch == self.epoch {
            let first = header.base_sequence;
            let last = header.last_sequence();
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

/// How a batch's producer epoch and sequence number compare with the producer's state in the log
/// (KIP-98).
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
    /// The batch may be a retry, but the log has dropped the producer state that could confirm it
    /// (guarantee `idempotent-writes`).
    Forgotten,
}
