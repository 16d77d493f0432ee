//! Tests the partition queue against each produce outcome, without a network.

use futures::FutureExt as _;
use tokio::sync::Semaphore;

use ottla_types::{ProducerEpoch, ProducerId};

use super::*;
use crate::{
    metadata::TopicPartition,
    producer::{Delivery, record::ProducerRecord},
};

const IDENTITY: Identity = Identity {
    id: ProducerId(7),
    epoch: ProducerEpoch::ZERO,
};

/// Returns a queue that merges no batches.
fn queue() -> Queue {
    queue_with(BatchLimit::new(1, 1))
}

fn queue_with(limit: BatchLimit) -> Queue {
    Queue::new(QueueRules {
        idempotent: true,
        in_flight_max: 5,
        linger: Duration::from_millis(5),
        limit,
        delivery_timeout: Duration::from_secs(10),
        retry_backoff: Duration::from_millis(20),
        retry_backoff_max: Duration::from_millis(100),
    })
}

/// Returns a batch of `records` records, and the last record's delivery.
fn batch(now: Instant, id: u64, records: usize) -> (Batch, Delivery) {
    let deadline = now + Duration::from_secs(10);
    let mut batch = Batch::new(TopicPartition::new("t", 0), id, now, deadline);
    let permits = std::sync::Arc::new(Semaphore::new(10_000));
    let mut last = None;
    for _ in 0..records {
        let record = ProducerRecord::to("t").value("v");
        let permit = std::sync::Arc::clone(&permits)
            .try_acquire_many_owned(37)
            .unwrap();
        last = Some(batch.push(&record, 0, permit, 0));
    }
    (batch, last.unwrap())
}

fn written(base: i64) -> Outcome {
    Outcome::Written {
        base_offset: Some(base),
        log_append_time: None,
    }
}

fn retry() -> Outcome {
    Outcome::Retry {
        reason: "x".to_owned(),
        may_have_happened: true,
        immediately: true,
    }
}

fn out_of_order() -> Outcome {
    Outcome::OutOfOrder {
        code: ErrorCode::OutOfOrderSequenceNumber,
    }
}

/// Returns a queue with one acknowledged batch and `count` single-record batches waiting.
fn after_first_ack(now: Instant, count: u64) -> (Queue, Vec<Delivery>) {
    let mut queue = queue();
    let (first, _) = batch(now, 1000, 1);
    queue.push(first);
    let first = queue.take(Some(IDENTITY), now).unwrap();
    queue.complete(first, written(0), now);
    let mut waiters = Vec::new();
    for id in 0..count {
        let (batch, waiter) = batch(now, id, 1);
        queue.push(batch);
        waiters.push(waiter);
    }
    (queue, waiters)
}

fn take_all(queue: &mut Queue, now: Instant) -> Vec<Batch> {
    let mut taken = Vec::new();
    while queue.is_ready(now, true) {
        taken.push(queue.take(Some(IDENTITY), now).unwrap());
    }
    taken
}

fn sequences(batches: &[Batch]) -> Vec<(i16, i32)> {
    let stamps = batches.iter().map(|batch| batch.stamp.unwrap());
    stamps
        .map(|(identity, sequence)| (identity.epoch.get(), sequence))
        .collect()
}

#[test]
fn one_batch_is_in_flight_until_the_first_ack_then_five() {
    let now = Instant::now();
    let mut queue = queue();
    for id in 0..9 {
        queue.push(batch(now, id, 2).0);
    }
    let mut first = take_all(&mut queue, now);
    assert_eq!(sequences(&first), [(0, 0)]);
    queue.complete(first.remove(0), written(0), now);
    let more = take_all(&mut queue, now);
    assert_eq!(sequences(&more), [(0, 2), (0, 4), (0, 6), (0, 8), (0, 10)]);
}

#[test]
fn failed_batches_are_resent_in_order_once_no_batch_is_in_flight() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 6);
    let mut sent = take_all(&mut queue, now);
    assert_eq!(sequences(&sent), [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)]);
    // Simulate a broken connection: results arrive in any order, and one is a success.
    queue.complete(sent.remove(3), retry(), now);
    assert!(!queue.is_ready(now, true));
    queue.complete(sent.remove(2), retry(), now);
    queue.complete(sent.remove(0), written(1), now);
    queue.complete(sent.remove(1), retry(), now);
    assert!(!queue.is_ready(now, true), "one is still in flight");
    queue.complete(sent.remove(0), retry(), now);
    assert_eq!(
        sequences(&take_all(&mut queue, now)),
        [(0, 2), (0, 3), (0, 4), (0, 5), (0, 6)]
    );
}

#[test]
fn gap_after_an_incomplete_batch_is_retried_in_the_same_epoch() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 2);
    let mut sent = take_all(&mut queue, now);
    queue.complete(sent.remove(0), retry(), now);
    queue.complete(sent.remove(0), out_of_order(), now);
    let later = now + Duration::from_secs(1);
    assert_eq!(sequences(&take_all(&mut queue, later)), [(0, 1), (0, 2)]);
}

#[test]
fn a_sequence_gap_that_no_batch_can_fill_bumps_the_producer_epoch() {
    let now = Instant::now();
    let (mut queue, mut waiters) = after_first_ack(now, 3);
    let mut sent = take_all(&mut queue, now);
    let rejected = rejected(ErrorCode::InvalidRecord, false);
    queue.complete(sent.remove(0), Outcome::Failed(rejected.clone()), now);
    queue.complete(sent.remove(0), out_of_order(), now);
    queue.complete(sent.remove(0), out_of_order(), now);
    assert_eq!((&mut waiters[0]).now_or_never().unwrap(), Err(rejected));
    let later = now + Duration::from_secs(1);
    // In a new producer epoch, only one batch is in flight until it is acknowledged.
    let mut sent = take_all(&mut queue, later);
    assert_eq!(sequences(&sent), [(1, 0)]);
    queue.complete(sent.remove(0), written(5), later);
    assert_eq!(sequences(&take_all(&mut queue, later)), [(1, 1)]);
    assert_eq!(
        (&mut waiters[1]).now_or_never().unwrap().unwrap().offset,
        Some(5)
    );
}

#[test]
fn a_batch_of_unknown_outcome_keeps_its_sequence_after_an_earlier_one_expired() {
    let now = Instant::now();
    let (mut queue, mut waiters) = after_first_ack(now, 2);
    let mut sent = take_all(&mut queue, now);
    sent[0].expire(true);
    queue.complete(sent.remove(0), retry(), now);
    queue.complete(sent.remove(0), retry(), now);
    let Err(error) = (&mut waiters[0]).now_or_never().unwrap() else {
        panic!("delivered")
    };
    assert!(error.may_have_happened());
    // The second batch may be in the log, so it keeps its sequence until the broker rejects it.
    let mut sent = take_all(&mut queue, now);
    assert_eq!(sequences(&sent), [(0, 2)]);
    queue.complete(sent.remove(0), out_of_order(), now);
    let later = now + Duration::from_secs(1);
    assert_eq!(sequences(&take_all(&mut queue, later)), [(1, 0)]);
}

#[test]
fn a_batch_that_is_too_large_is_split_and_keeps_its_send_order() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 0);
    let (large, mut waiter) = batch(now, 1, 5);
    queue.push(large);
    queue.push(batch(now, 2, 1).0);
    let mut sent = take_all(&mut queue, now);
    assert_eq!(sequences(&sent), [(0, 1), (0, 6)]);
    let too_large = Outcome::TooLarge {
        code: ErrorCode::MessageTooLarge,
    };
    queue.complete(sent.remove(0), too_large.clone(), now);
    queue.complete(sent.remove(0), out_of_order(), now);
    let later = now + Duration::from_secs(1);
    let mut sent = take_all(&mut queue, later);
    assert_eq!(sequences(&sent), [(0, 1), (0, 3), (0, 6)]);
    // The second half is still too large and is split again, keeping its order.
    queue.complete(sent.remove(0), written(1), later);
    queue.complete(sent.remove(0), too_large, later);
    queue.complete(sent.remove(0), out_of_order(), later);
    let later = later + Duration::from_secs(1);
    let mut sent = take_all(&mut queue, later);
    assert_eq!(sequences(&sent), [(0, 3), (0, 4), (0, 6)]);
    queue.complete(sent.remove(0), written(3), later);
    queue.complete(sent.remove(0), written(4), later);
    assert_eq!(
        (&mut waiter).now_or_never().unwrap().unwrap().offset,
        Some(5)
    );
}

#[test]
fn the_batches_after_an_oversized_record_get_a_new_epoch_at_once_unless_they_may_be_in_the_log() {
    for (may_have_happened, expected) in [(false, (1, 0)), (true, (0, 2))] {
        let now = Instant::now();
        let (mut queue, _waiters) = after_first_ack(now, 2);
        let mut sent = take_all(&mut queue, now);
        let code = ErrorCode::MessageTooLarge;
        queue.complete(sent.remove(0), Outcome::TooLarge { code }, now);
        let held_back = Outcome::Retry {
            reason: "x".to_owned(),
            may_have_happened,
            immediately: true,
        };
        queue.complete(sent.remove(0), held_back, now);
        assert_eq!(sequences(&take_all(&mut queue, now)), [expected]);
    }
}

#[test]
fn unsent_batch_expires_as_definitely_not_written() {
    let now = Instant::now();
    let mut queue = queue();
    let (waiting, mut waiter) = batch(now, 1, 1);
    queue.push(waiting);
    queue.expire(now + Duration::from_secs(10));
    let error = (&mut waiter).now_or_never().unwrap().unwrap_err();
    assert!(!error.may_have_happened());
    assert!(queue.is_idle());
}

#[test]
fn sequence_numbers_wrap_to_zero_after_i32_max() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 0);
    queue.next_sequence = i32::MAX;
    queue.push(batch(now, 1, 3).0);
    queue.push(batch(now, 2, 1).0);
    assert_eq!(
        sequences(&take_all(&mut queue, now)),
        [(0, i32::MAX), (0, 2)]
    );
}

#[test]
fn incomplete_batch_stays_within_the_brokers_deduplication_window() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 9);
    let mut sent = take_all(&mut queue, now);
    assert_eq!(sent.len(), 5);
    // The first batch keeps failing with an unknown outcome while later batches succeed.
    queue.complete(sent.remove(0), retry(), now);
    for batch in sent {
        queue.complete(batch, written(2), now);
    }
    for _ in 0..3 {
        let mut again = take_all(&mut queue, now);
        assert_eq!(sequences(&again), [(0, 1)]);
        queue.complete(again.remove(0), retry(), now);
    }
    let mut again = take_all(&mut queue, now);
    queue.complete(again.remove(0), written(1), now);
    assert_eq!(
        sequences(&take_all(&mut queue, now)),
        [(0, 6), (0, 7), (0, 8), (0, 9)]
    );
}

#[test]
fn full_window_does_not_schedule_an_early_wakeup() {
    let now = Instant::now();
    let (mut queue, _waiters) = after_first_ack(now, 9);
    let linger = now + Duration::from_millis(5);
    assert_eq!(queue.next_wakeup(now), Some(linger));
    let _sent = take_all(&mut queue, now);
    // The remaining batches are past their linger, but the send window is full.
    let later = now + Duration::from_millis(50);
    assert_eq!(
        queue.next_wakeup(later),
        Some(now + Duration::from_secs(10))
    );
}

#[test]
fn after_unknown_producer_id_only_batches_that_cannot_be_in_the_log_are_resent() {
    let now = Instant::now();
    let forgotten = || Outcome::OutOfOrder {
        code: ErrorCode::UnknownProducerId,
    };
    let (mut queue, mut waiters) = after_first_ack(now, 2);
    let first = queue.take(Some(IDENTITY), now).unwrap();
    queue.complete(first, retry(), now);
    for sent in take_all(&mut queue, now) {
        queue.complete(sent, forgotten(), now);
    }
    assert!((&mut waiters[0]).now_or_never().unwrap().is_err());
    let resent = take_all(&mut queue, now + Duration::from_secs(1));
    assert_eq!(sequences(&resent), [(1, 0)]);
}

/// Returns a queue that has just sent 8 of 20 two-record batches as one, and their deliveries.
fn after_merging(now: Instant) -> (Queue, Batch, Vec<Delivery>) {
    let size = batch(now, 0, 2).0.size_bytes();
    let mut queue = queue_with(BatchLimit::new(size, 100 * size));
    let deliveries = (0..21).map(|id| {
        let (batch, delivery) = batch(now, id, 2);
        queue.push(batch);
        delivery
    });
    let deliveries = Vec::from_iter(deliveries).split_off(1);
    let first = queue.take(Some(IDENTITY), now).unwrap();
    assert_eq!(first.record_count(), 2);
    queue.complete(first, written(0), now);
    let merged = queue.take(Some(IDENTITY), now).unwrap();
    assert_eq!(merged.record_count(), 16);
    (queue, merged, deliveries)
}

#[test]
fn each_record_of_a_merged_batch_gets_its_own_offset() {
    let now = Instant::now();
    let (mut queue, merged, deliveries) = after_merging(now);
    queue.complete(merged, written(100), now);
    let results = deliveries
        .into_iter()
        .filter_map(|delivery| delivery.now_or_never());
    let offsets = Vec::from_iter(results.map(|result| result.unwrap().offset.unwrap()));
    assert_eq!(offsets, [101, 103, 105, 107, 109, 111, 113, 115]);
    assert_eq!(take_all(&mut queue, now)[0].record_count(), 24);
}

#[test]
fn a_refused_merged_batch_is_resent_in_its_parts_and_later_ones_are_smaller() {
    let too_large = Outcome::TooLarge {
        code: ErrorCode::MessageTooLarge,
    };
    let invalid = Outcome::Failed(rejected(ErrorCode::InvalidRecord, false));
    for refusal in [too_large, invalid] {
        let now = Instant::now();
        let (mut queue, merged, _deliveries) = after_merging(now);
        queue.complete(merged, refusal, now);
        let mut counts = Vec::new();
        let mut next_sequence = 2;
        while let Some(sent) = queue.take(Some(IDENTITY), now) {
            assert_eq!(sent.stamp, Some((IDENTITY, next_sequence)));
            next_sequence = sent.sequence_after(next_sequence);
            counts.push(sent.record_count());
            queue.complete(sent, written(0), now);
        }
        assert_eq!(counts, [2, 2, 2, 2, 2, 2, 2, 2, 8, 8, 8]);
        assert!(queue.window.is_empty());
    }
}

#[test]
fn a_merged_batch_that_may_be_in_the_log_stays_whole() {
    let now = Instant::now();
    let (mut queue, merged, mut deliveries) = after_merging(now);
    queue.complete(merged, retry(), now);
    let again = queue.take(Some(IDENTITY), now).unwrap();
    assert_eq!(again.record_count(), 16);
    let denied = rejected(ErrorCode::TopicAuthorizationFailed, false);
    queue.complete(again, Outcome::Failed(denied), now);
    let error = (&mut deliveries[7]).now_or_never().unwrap().unwrap_err();
    assert!(error.may_have_happened());
}

#[test]
fn a_backlog_expires_only_once_it_stops_draining() {
    let start = Instant::now();
    let (mut queue, mut deliveries) = after_first_ack(start, 5);
    let mut now = start;
    for _ in 0..4 {
        let sent = queue.take(Some(IDENTITY), now).unwrap();
        now += Duration::from_secs(9);
        assert!(now < sent.deadline);
        queue.expire(now);
        queue.complete(sent, written(0), now);
    }
    assert!((&mut deliveries[4]).now_or_never().is_none());
    queue.expire(now + Duration::from_secs(10));
    assert!((&mut deliveries[4]).now_or_never().unwrap().is_err());
}
