//! Tests for appends and idempotent producer state.

use bytes::Bytes;
use ottla_records::{BatchHeader, TimestampType, check_crc};
use ottla_types::{MonotonicMs, WallClockMs};

use super::support::{
    NOW, TestLog, batch, batch_at, config, epoch, id, idempotent, idempotent_at, offset,
};
use crate::files::testing::Faults;
use crate::{AppendError, LogConfig, SequenceVerdict};

#[test]
fn leader_assigns_offsets_and_returns_the_stored_bytes() {
    let mut rig = TestLog::new(config());
    let original = batch("a", 3);
    let address = original.as_ptr();
    let first = rig.log.append_as_leader(original, epoch(4), NOW).unwrap();
    assert_eq!(
        (first.base_offset, first.last_offset),
        (offset(0), offset(2))
    );
    assert_eq!(first.bytes.as_ptr(), address, "the bytes were copied");
    let second = rig
        .log
        .append_as_leader(batch("b", 2), epoch(4), NOW)
        .unwrap();
    assert_eq!(
        (second.base_offset, second.last_offset),
        (offset(3), offset(4))
    );
    assert_eq!(rig.contents(), [first.bytes, second.bytes]);
    assert_eq!(rig.log.latest_epoch(), Some(epoch(4)));
    assert_eq!(second.log_append_time, None);
}

#[test]
fn log_append_time_is_stamped_by_the_leader() {
    let stamped = LogConfig {
        timestamp_type: TimestampType::LogAppendTime,
        ..config()
    };
    let mut rig = TestLog::new(stamped);
    let now = WallClockMs(NOW.0 + 77);
    let appended = rig
        .log
        .append_as_leader(batch("a", 3), epoch(0), now)
        .unwrap();
    assert_eq!(appended.log_append_time, Some(now));
    let header = BatchHeader::parse(&appended.bytes).unwrap();
    assert_eq!(header.max_timestamp, now.0);
    assert!(check_crc(&appended.bytes));
}

#[test]
fn one_append_can_span_several_segments() {
    let mut rig = TestLog::new(config());
    let batches: Vec<_> = (0..60)
        .map(|n| batch(&format!("batch {n}"), 1 + n % 3))
        .collect();
    let appended = rig
        .log
        .append_many_as_leader(batches, epoch(0), NOW)
        .unwrap();
    assert!(rig.log.segment_count() > 3);
    let bytes: Vec<Bytes> = appended.iter().map(|a| a.bytes.clone()).collect();
    assert_eq!(rig.contents(), bytes);
    for pair in appended.windows(2) {
        assert_eq!(pair[0].last_offset.next(), pair[1].base_offset);
    }
}

#[test]
fn batch_larger_than_a_segment_is_rejected() {
    let mut rig = TestLog::new(config());
    let error = rig
        .log
        .append_as_leader(batch("x", 500), epoch(0), NOW)
        .unwrap_err();
    assert!(
        matches!(
            error,
            AppendError::BatchTooLarge {
                segment_bytes: 1000,
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(rig.log.log_end_offset(), offset(0));
}

#[test]
fn leader_epoch_never_decreases() {
    let mut rig = TestLog::new(config());
    rig.log
        .append_as_leader(batch("a", 1), epoch(3), NOW)
        .unwrap();
    let error = rig
        .log
        .append_as_leader(batch("b", 1), epoch(2), NOW)
        .unwrap_err();
    assert!(matches!(error, AppendError::EpochRegressed { .. }));
}

#[test]
fn follower_stores_the_leaders_bytes_unchanged() {
    let mut leader = TestLog::new(config());
    let mut follower = TestLog::new(config());
    let mut stream = Vec::new();
    for n in 0..40 {
        let appended = leader
            .log
            .append_as_leader(batch(&format!("{n}"), 2), epoch(n / 10), NOW)
            .unwrap();
        stream.extend_from_slice(&appended.bytes);
        if n % 7 == 6 {
            let bytes = Bytes::from(std::mem::take(&mut stream));
            follower.log.append_as_follower(&[bytes], NOW).unwrap();
            assert_eq!(follower.log.log_end_offset(), leader.log.log_end_offset());
        }
    }
    follower
        .log
        .append_as_follower(&[Bytes::from(stream)], NOW)
        .unwrap();
    assert_eq!(leader.contents(), follower.contents());
    assert_eq!(leader.log.epochs(), follower.log.epochs());
}

#[test]
fn follower_rejects_out_of_order_and_corrupt_batches() {
    let mut leader = TestLog::new(config());
    let a = leader.append("a", 2).bytes;
    let b = leader.append("b", 2).bytes;
    let mut follower = TestLog::new(config());
    let rejected = |follower: &mut TestLog, bytes: Bytes| {
        let error = follower.log.append_as_follower(&[bytes], NOW).unwrap_err();
        assert_eq!(follower.log.log_end_offset(), offset(0));
        error
    };
    assert!(matches!(
        rejected(&mut follower, b.clone()),
        AppendError::OutOfOrder { .. }
    ));
    let mut flipped = a.to_vec();
    flipped[70] ^= 1;
    assert!(matches!(
        rejected(&mut follower, flipped.into()),
        AppendError::Corrupt(_)
    ));
    let mut short = a.to_vec();
    short.extend_from_slice(&b[..b.len() - 1]);
    assert!(matches!(
        rejected(&mut follower, short.into()),
        AppendError::Corrupt(_)
    ));
    assert!(matches!(
        rejected(&mut follower, Bytes::new()),
        AppendError::Corrupt(_)
    ));
    follower
        .log
        .append_as_follower(std::slice::from_ref(&a), NOW)
        .unwrap();
    let again = follower.log.append_as_follower(&[a], NOW).unwrap_err();
    assert!(matches!(again, AppendError::OutOfOrder { .. }));
}

#[test]
fn a_follower_may_start_inside_a_batch() {
    let mut leader = TestLog::new(config());
    leader.append("a", 10);
    let b = leader.append("b", 10);
    let mut follower = TestLog::new(config());
    follower
        .log
        .truncate_fully_and_start_at(offset(15))
        .unwrap();
    follower
        .log
        .append_as_follower(std::slice::from_ref(&b.bytes), NOW)
        .unwrap();
    assert_eq!(follower.log.log_start_offset(), offset(15));
    assert_eq!(follower.log.log_end_offset(), offset(20));
    assert_eq!(follower.contents(), [b.bytes]);
}

#[test]
fn append_below_the_log_start_rolls_back_on_a_full_disk() {
    let mut leader = TestLog::new(config());
    leader.append("a", 10);
    // The rollback must need no space to record this producer.
    let first = leader
        .log
        .append_as_leader(idempotent(3, 0, 0, 10), epoch(0), NOW)
        .unwrap()
        .bytes;
    let more: Vec<Bytes> = (0..8)
        .map(|n| leader.append(&format!("{n}"), 9).bytes)
        .collect();
    let mut all = [std::slice::from_ref(&first), &more[..]].concat();
    // Put two batches in one buffer, as a leader may.
    let last_two = all.split_off(7).concat();
    all.push(last_two.into());
    for space in 0..2500 {
        let mut follower = TestLog::new(config());
        follower
            .log
            .truncate_fully_and_start_at(offset(15))
            .unwrap();
        follower.files.set_faults(Faults {
            space_left: Some(space),
            ..Faults::default()
        });
        let before = follower.log.generation();
        let result = follower.log.append_as_follower(&all, NOW);
        follower.files.set_faults(Faults::default());
        if let Err(error) = result {
            assert!(matches!(error, AppendError::NoSpace), "{space}: {error}");
            assert_eq!(follower.log.log_end_offset(), offset(15), "{space}");
            assert_eq!(follower.log.log_start_offset(), offset(15), "{space}");
            assert!(follower.contents().is_empty() && !follower.dir.failed());
            let killed = TestLog::open(follower.files.after_kill(), config());
            assert_eq!(killed.log.log_start_offset(), offset(15), "{space}");
            assert!(!killed.recovery.damaged_below_durable, "{space}");
            follower.log.append_as_follower(&all, NOW).unwrap();
        }
        assert!(follower.log.generation() > before, "acked-means-replicated");
        assert!(follower.log.flushed_offset() <= offset(10));
        let expected: Vec<Bytes> = [first.clone()].into_iter().chain(more.clone()).collect();
        assert_eq!(follower.contents(), expected, "{space}");
        assert_eq!(follower.log.log_start_offset(), offset(15));
        follower.flush();
        let end = follower.log.log_end_offset();
        follower.checkpoint();
        let follower = follower.power_loss(space);
        assert_eq!(follower.contents(), expected, "{space}");
        assert_eq!(follower.log.log_end_offset(), end);
        assert!(!follower.recovery.damaged_below_durable, "{space}");
    }
}

#[test]
fn segments_roll_by_age_and_by_index_size() {
    let by_age = LogConfig {
        segment_ms: 1000,
        ..config()
    };
    let mut rig = TestLog::new(by_age);
    rig.log
        .append_as_leader(batch_at(NOW.0, "a", 1), epoch(0), NOW)
        .unwrap();
    rig.log
        .append_as_leader(batch_at(NOW.0 + 1000, "b", 1), epoch(0), NOW)
        .unwrap();
    assert_eq!(rig.log.segment_count(), 1);
    rig.log
        .append_as_leader(batch_at(NOW.0 + 1001, "c", 1), epoch(0), NOW)
        .unwrap();
    assert_eq!(rig.log.segment_count(), 2);
    assert!(!rig.log.maybe_roll(WallClockMs(NOW.0 + 2001)).unwrap());
    assert!(rig.log.maybe_roll(WallClockMs(NOW.0 + 2002)).unwrap());

    let small_index = LogConfig {
        segment_index_bytes: 24,
        index_interval_bytes: 0,
        ..config()
    };
    for in_one_call in [false, true] {
        let mut rig = TestLog::new(small_index.clone());
        let batch = |n: i32| batch_at(NOW.0, &n.to_string(), 1);
        if in_one_call {
            let batches = (0..20).map(batch).collect();
            let appended = rig.log.append_many_as_leader(batches, epoch(0), NOW);
            assert_eq!(appended.unwrap().len(), 20);
        } else {
            (0..20).for_each(|n| drop(rig.append(&n.to_string(), 1)));
        }
        assert!(rig.log.segment_count() > 4, "{}", rig.log.segment_count());
    }
}

fn verdict(rig: &TestLog, id: i64, epoch: i16, sequence: i32, count: usize) -> SequenceVerdict {
    let header = BatchHeader::parse(&idempotent(id, epoch, sequence, count)).unwrap();
    rig.log.check_sequence(&header)
}

fn write(rig: &mut TestLog, id: i64, producer_epoch: i16, sequence: i32, count: usize) {
    assert_eq!(
        verdict(rig, id, producer_epoch, sequence, count),
        SequenceVerdict::New
    );
    let batch = idempotent(id, producer_epoch, sequence, count);
    rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
}

#[test]
fn duplicates_are_detected_and_gaps_rejected() {
    let mut rig = TestLog::new(config());
    // An unknown producer may start at any sequence number.
    write(&mut rig, 9, 0, 100, 5);
    for n in 0..7 {
        write(&mut rig, 9, 0, 105 + n * 5, 5);
    }
    // The last five batches are detected as duplicates, with their offsets. Older ones are not.
    for n in 0..5i32 {
        let sequence = 115 + n * 5;
        let base = i64::from(15 + n * 5);
        let expected = SequenceVerdict::Duplicate {
            base_offset: offset(base),
            last_offset: offset(base + 4),
            timestamp: NOW.0,
        };
        assert_eq!(verdict(&rig, 9, 0, sequence, 5), expected);
    }
    let out_of_order = SequenceVerdict::OutOfOrder { expected: 140 };
    assert_eq!(verdict(&rig, 9, 0, 110, 5), out_of_order);
    assert_eq!(verdict(&rig, 9, 0, 141, 5), out_of_order);
    // A batch with the same first but a different last sequence number is not a duplicate.
    assert_eq!(verdict(&rig, 9, 0, 135, 4), out_of_order);
}

#[test]
fn newer_producer_epoch_fences_older_ones() {
    let mut rig = TestLog::new(config());
    write(&mut rig, 9, 3, 0, 5);
    assert!(matches!(
        verdict(&rig, 9, 2, 5, 1),
        SequenceVerdict::FencedEpoch { .. }
    ));
    // A batch from an older producer epoch is fenced even if its sequence numbers match.
    assert!(matches!(
        verdict(&rig, 9, 2, 0, 5),
        SequenceVerdict::FencedEpoch { .. }
    ));
    assert_eq!(
        verdict(&rig, 9, 4, 5, 1),
        SequenceVerdict::OutOfOrder { expected: 0 }
    );
    write(&mut rig, 9, 4, 0, 5);
    assert!(matches!(
        verdict(&rig, 9, 3, 0, 5),
        SequenceVerdict::FencedEpoch { .. }
    ));
}

#[test]
fn sequence_numbers_wrap_to_zero_after_the_maximum() {
    let mut rig = TestLog::new(config());
    write(&mut rig, 9, 0, i32::MAX - 2, 2);
    // This batch has the sequence numbers MAX, 0 and 1.
    write(&mut rig, 9, 0, i32::MAX, 3);
    assert!(matches!(
        verdict(&rig, 9, 0, i32::MAX, 3),
        SequenceVerdict::Duplicate { .. }
    ));
    write(&mut rig, 9, 0, 2, 1);
    assert_eq!(
        verdict(&rig, 9, 0, i32::MAX, 1),
        SequenceVerdict::OutOfOrder { expected: 3 }
    );
}

#[test]
fn producers_are_bounded_and_expire() {
    let bounded = LogConfig {
        producer_ids_max: 100,
        ..config()
    };
    let mut rig = TestLog::new(bounded);
    for id in 0..1000 {
        write(&mut rig, id, 0, 0, 1);
        assert!(rig.log.producer_count() <= 100);
    }
    // The most recently active producers are kept.
    assert!(matches!(
        verdict(&rig, 999, 0, 0, 1),
        SequenceVerdict::Duplicate { .. }
    ));
    let day = 24 * 60 * 60 * 1000;
    let idle_since = 5_000;
    rig.log
        .expire_producers(MonotonicMs(idle_since), Default::default());
    rig.log
        .expire_producers(MonotonicMs(idle_since + day), Default::default());
    assert!(rig.log.producer_count() > 0);
    write(&mut rig, 5000, 0, 0, 1);
    rig.log
        .expire_producers(MonotonicMs(idle_since + day + 1), Default::default());
    assert_eq!(
        rig.log.producer_count(),
        1,
        "only the active producer remains"
    );
    assert_eq!(rig.log.id(), id());
}

#[test]
fn producer_expiration_ignores_record_timestamps() {
    let day_ms = 24 * 60 * 60 * 1000;
    for timestamp in [-1, 0, NOW.0 - 2 * day_ms, NOW.0 + 2 * day_ms] {
        for restart in [false, true] {
            let mut rig = TestLog::new(config());
            for n in 0..6 {
                let batch = idempotent_at(timestamp, 9, 0, n * 2, 2);
                rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
            }
            rig.log.expire_producers(MonotonicMs(1), Default::default());
            rig.log
                .expire_producers(MonotonicMs(60_000), Default::default());
            if restart {
                rig = rig.restart();
                rig.log.expire_producers(MonotonicMs(1), Default::default());
            }
            for n in 1..6i32 {
                let found = verdict(&rig, 9, 0, n * 2, 2);
                let known = matches!(found, SequenceVerdict::Duplicate { .. });
                assert!(known, "{timestamp}, restart {restart}: {found:?}");
            }
        }
    }
}

#[test]
fn idle_times_and_evictions_of_producers_survive_restarts() {
    const HOUR: u64 = 3_600_000;
    let at = |hours: u64| ottla_types::WallClockMs(NOW.0 + (hours * HOUR).cast_signed()).into();
    let restart = |mut rig: TestLog| {
        if let Some(job) = rig.log.begin_flush() {
            rig.log.on_flushed(job.run()).unwrap();
        }
        rig.restart()
    };
    let mut rig = TestLog::new(config());
    for id in 0..100 {
        write(&mut rig, id, 0, 0, 1);
    }
    assert_eq!(rig.log.evict_producers(10), 91);
    // Each process runs for an hour. A producer survives the first expiration check after a
    // restart, even after a long outage.
    for (started, kept) in [(0, 9), (12, 9), (48, 0)] {
        rig = restart(rig);
        rig.log.expire_producers(MonotonicMs(0), at(started));
        assert_eq!(rig.log.producer_count(), 9);
        rig.log.expire_producers(MonotonicMs(HOUR), at(started + 1));
        assert_eq!(rig.log.producer_count(), kept, "started at {started} h");
    }
}
