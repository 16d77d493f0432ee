//! Tracks idempotent batches that were rejected with a retriable error (guarantee
//! `idempotent-writes`, docs/internals/replication.md#rejected-batches).
//!
//! A producer has several batches in flight. The first may be rejected, for example because this
//! broker is not the leader yet, and the next may arrive after that condition has cleared. The
//! later batch must then fail with a retriable error too, for two reasons:
//!
//! * A log without state for the producer accepts any first sequence. The client would treat the
//!   success as covering the earlier batch, which is lost.
//! * On OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its producer epoch and resends all
//!   unacknowledged batches on every partition, which duplicates those already stored.
//!
//! A new leader cannot know which batches the previous leader rejected. So for a few seconds it
//! treats every sequence gap as the result of a rejection.
//!
//! # Invariant
//! Only shards hold this state. A rejection outside the shard goes through the shard's mailbox, so
//! the shard records it before it sees the producer's next batch.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::BatchHeader;
use ottla_types::{MonotonicMs, PartitionId, PartitionIndex};

use crate::api::ProduceError;

/// How long a rejected batch blocks the later batches of its producer. Clients retry much sooner.
const RETENTION_MS: u64 = 60_000;
/// How long after a rejection a sequence gap gets a retriable error. After that the client is
/// assumed to have dropped the rejected batch, and gets an out-of-order error.
const IN_FLIGHT_MS: u64 = 10_000;
/// How long a new leader assumes that a sequence gap comes from a batch that the previous leader
/// rejected.
const TAKEOVER_MS: u64 = 5_000;
const PRODUCERS_MAX: usize = 1_024;
/// Maximum number of partitions tracked by a shard that does not host them (guarantee
/// `bounded-resources`).
const UNCLAIMED_PARTITIONS_MAX: usize = 4_096;
/// Maximum number of rejected batches that a shard tracks for partitions it does not host
/// (guarantee `bounded-resources`).
const UNCLAIMED_BATCHES_MAX: usize = 65_536;

/// The partition that a rejected batch was addressed to. This broker may not know it yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BatchTarget {
    Id(PartitionId),
    /// A partition identified by topic name, because the metadata cannot resolve it yet.
    Name(Arc<str>, PartitionIndex),
}

/// The position of an idempotent batch in its producer's sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchSequence {
    pub producer_id: i64,
    epoch: i16,
    base_sequence: i32,
}

impl BatchSequence {
    /// Returns `None` if the batch is not idempotent or has an invalid, negative sequence.
    pub fn new(header: &BatchHeader) -> Option<BatchSequence> {
        (header.producer_id >= 0 && header.base_sequence >= 0).then_some(BatchSequence {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        })
    }

    fn precedes(self, other: BatchSequence) -> bool {
        self.epoch == other.epoch && self.base_sequence < other.base_sequence
    }
}

/// The first rejected batch of each producer on one partition, with the time of the rejection.
#[derive(Debug, Default)]
pub struct RejectedBatches {
    first: BTreeMap<i64, (BatchSequence, MonotonicMs)>,
    /// Until when the previous leader may have rejected any producer's batch.
    takeover_until: MonotonicMs,
}

impl RejectedBatches {
    pub fn on_takeover(&mut self, now: MonotonicMs) {
        self.takeover_until = now.plus_ms(TAKEOVER_MS);
    }

    /// Records a rejected batch, unless an earlier batch of the same producer is already recorded.
    pub fn record(&mut self, now: MonotonicMs, batch: BatchSequence) {
        if self.has_earlier(now, batch, RETENTION_MS) {
            return;
        }
        self.first.insert(batch.producer_id, (batch, now));
        if self.first.len() > PRODUCERS_MAX {
            self.expire(now);
        }
        if self.first.len() > PRODUCERS_MAX {
            // Producer ids are allocated in increasing order, so this evicts the oldest producer.
            self.first.pop_first();
        }
    }

    /// Returns whether an earlier batch of the same producer may have been rejected, and is
    /// missing.
    pub fn blocks(&self, now: MonotonicMs, batch: BatchSequence) -> bool {
        self.has_earlier(now, batch, RETENTION_MS) || self.follows_takeover(now, batch)
    }

    /// Returns the error for a batch with a sequence gap: retriable if a recent rejection caused
    /// it.
    pub fn gap_error(&self, now: MonotonicMs, batch: BatchSequence) -> ProduceError {
        if self.has_earlier(now, batch, IN_FLIGHT_MS) || self.follows_takeover(now, batch) {
            ProduceError::EarlierBatchRejected
        } else {
            ProduceError::OutOfOrderSequence
        }
    }

    /// Clears the producer's rejection, unless the accepted `batch` precedes the rejected one.
    pub fn accepted(&mut self, batch: BatchSequence) {
        if let Some((rejected, _)) = self.first.get(&batch.producer_id)
            && !batch.precedes(*rejected)
        {
            self.first.remove(&batch.producer_id);
        }
    }

    fn follows_takeover(&self, now: MonotonicMs, batch: BatchSequence) -> bool {
        batch.base_sequence > 0 && now < self.takeover_until
    }

    fn has_earlier(&self, now: MonotonicMs, batch: BatchSequence, within_ms: u64) -> bool {
        let first = self.first.get(&batch.producer_id);
        first.is_some_and(|(first, at)| first.precedes(batch) && now.ms_since(*at) < within_ms)
    }

    fn expire(&mut self, now: MonotonicMs) {
        self.first
            .retain(|_, (_, at)| now.ms_since(*at) < RETENTION_MS);
    }
}

/// Rejected batches for partitions that a shard does not host yet, or knows only by topic name.
#[derive(Debug, Default)]
pub struct UnclaimedBatches {
    by_target: BTreeMap<BatchTarget, RejectedBatches>,
    batch_count: usize,
    expires_at: MonotonicMs,
}

impl UnclaimedBatches {
    pub fn record(&mut self, now: MonotonicMs, target: BatchTarget, batch: BatchSequence) {
        if self.by_target.len() >= UNCLAIMED_PARTITIONS_MAX
            || self.batch_count >= UNCLAIMED_BATCHES_MAX
        {
            *self = UnclaimedBatches::default();
        }
        let rejected = self.by_target.entry(target).or_default();
        self.batch_count -= rejected.first.len();
        rejected.record(now, batch);
        self.batch_count += rejected.first.len();
        self.expires_at = now.plus_ms(RETENTION_MS);
    }

    /// Moves the unexpired rejections for a partition, by id or by topic name, to its own table.
    pub fn claim(
        &mut self,
        now: MonotonicMs,
        id: PartitionId,
        topic: &Arc<str>,
        into: &mut RejectedBatches,
    ) {
        if self.by_target.is_empty() {
            return;
        }
        if now >= self.expires_at {
            *self = UnclaimedBatches::default();
        }
        for target in [
            BatchTarget::Name(Arc::clone(topic), id.partition),
            BatchTarget::Id(id),
        ] {
            let mut claimed = self.by_target.remove(&target).unwrap_or_default();
            self.batch_count -= claimed.first.len();
            claimed.expire(now);
            for (batch, _) in claimed.first.into_values() {
                into.record(now, batch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::TopicId;

    use super::*;

    fn batch(producer_id: i64, epoch: i16, base_sequence: i32) -> BatchSequence {
        BatchSequence {
            producer_id,
            epoch,
            base_sequence,
        }
    }

    #[test]
    fn a_rejected_batch_blocks_the_producers_later_batches_until_it_is_accepted() {
        let now = MonotonicMs(1_000);
        let mut rejected = RejectedBatches::default();
        for sequence in [3, 0, 1, 2] {
            rejected.record(now, batch(7, 0, sequence));
        }
        assert!(rejected.blocks(now, batch(7, 0, 3)));
        assert!(rejected.blocks(now, batch(7, 0, 1)));
        assert!(!rejected.blocks(now, batch(7, 0, 0)));
        assert!(!rejected.blocks(now, batch(8, 0, 3)), "another producer");
        assert!(!rejected.blocks(now, batch(7, 1, 3)), "another epoch");
        rejected.accepted(batch(7, 0, 0));
        assert!(!rejected.blocks(now, batch(7, 0, 3)));
        rejected.record(now, batch(7, 0, 6));
        rejected.accepted(batch(7, 0, 5));
        assert!(rejected.blocks(now, batch(7, 0, 7)), "5 came before 6");
        rejected.accepted(batch(7, 1, 0));
        assert!(!rejected.blocks(now, batch(7, 0, 7)), "a new epoch");
    }

    #[test]
    fn expired_rejections_do_not_block_batches() {
        let mut rejected = RejectedBatches::default();
        rejected.record(MonotonicMs(0), batch(7, 0, 0));
        let later = MonotonicMs(RETENTION_MS);
        assert!(!rejected.blocks(later, batch(7, 0, 3)));
        rejected.record(later, batch(7, 0, 5));
        assert!(!rejected.blocks(later, batch(7, 0, 5)));
        assert!(rejected.blocks(later, batch(7, 0, 6)));
    }

    #[test]
    fn a_gap_is_retriable_shortly_after_a_rejection() {
        let mut rejected = RejectedBatches::default();
        rejected.record(MonotonicMs(0), batch(7, 0, 4));
        let error = |now, sequence| rejected.gap_error(MonotonicMs(now), batch(7, 0, sequence));
        assert_eq!(error(1, 5), ProduceError::EarlierBatchRejected);
        assert_eq!(error(1, 3), ProduceError::OutOfOrderSequence, "it is older");
        assert_eq!(error(IN_FLIGHT_MS, 5), ProduceError::OutOfOrderSequence);
    }

    #[test]
    fn a_sequence_gap_is_retriable_only_shortly_after_a_leader_change() {
        let mut rejected = RejectedBatches::default();
        let end = MonotonicMs(TAKEOVER_MS);
        rejected.on_takeover(MonotonicMs(0));
        rejected.record(MonotonicMs(1), batch(7, 0, 5));
        assert!(!rejected.blocks(end, batch(7, 0, 5)) && rejected.blocks(end, batch(7, 0, 6)));
        let error = rejected.gap_error(end, batch(7, 0, 5));
        assert_eq!(error, ProduceError::OutOfOrderSequence);
    }

    #[test]
    fn tracked_producers_are_bounded() {
        let now = MonotonicMs(1_000);
        let mut rejected = RejectedBatches::default();
        for id in 0..3_000 {
            rejected.record(now, batch(id, 0, 0));
        }
        assert_eq!(rejected.first.len(), PRODUCERS_MAX);
        assert!(rejected.blocks(now, batch(2_999, 0, 1)));
    }

    #[test]
    fn rejections_from_before_a_partition_exists_are_passed_to_it_once() {
        let topic: Arc<str> = Arc::from("t");
        let id = |index| PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(index),
        };
        let is_blocked = |unclaimed: &mut UnclaimedBatches, now, index| {
            let mut rejected = RejectedBatches::default();
            unclaimed.claim(MonotonicMs(now), id(index), &topic, &mut rejected);
            rejected.blocks(MonotonicMs(now), batch(7, 0, 1))
        };
        for target in [
            BatchTarget::Id(id(0)),
            BatchTarget::Name(topic.clone(), PartitionIndex(0)),
        ] {
            let unclaimed = &mut UnclaimedBatches::default();
            for sequence in 0..3 {
                unclaimed.record(MonotonicMs(0), target.clone(), batch(7, 0, sequence));
            }
            assert!(!is_blocked(unclaimed, 1, 1), "another partition");
            assert!(is_blocked(unclaimed, 1, 0));
            assert!(!is_blocked(unclaimed, 1, 0), "already claimed");
            unclaimed.record(MonotonicMs(0), target, batch(7, 0, 0));
            assert!(!is_blocked(unclaimed, RETENTION_MS, 0), "expired");
        }
    }

    #[test]
    fn rejections_for_unknown_partitions_are_bounded() {
        for partitions in [100, 10_000] {
            let mut unclaimed = UnclaimedBatches::default();
            for producer in 0..70_000 {
                let target =
                    BatchTarget::Name(Arc::from("t"), PartitionIndex(producer % partitions));
                unclaimed.record(MonotonicMs(0), target, batch(producer.into(), 0, 0));
            }
            let counts = unclaimed.by_target.values().map(|one| one.first.len());
            assert!(counts.len() <= UNCLAIMED_PARTITIONS_MAX);
            assert!(counts.sum::<usize>() <= UNCLAIMED_BATCHES_MAX);
        }
    }
}
