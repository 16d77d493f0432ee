//! Tests which records compaction removes and when a pass is due.

use ottla_types::{MonotonicMs, ProducerEpoch, ProducerId};

use super::*;
use crate::tests::support::offset;

#[test]
fn the_latest_record_of_each_key_stays_at_its_offset() {
    let mut rig = compacted(EAGER);
    for records in ["a=1 b=0", "b=1 =1 a=2", "b=2 =2"] {
        rig.put(records);
    }
    assert_eq!(rig.clean(10).unwrap().removed_records, 4);
    assert_eq!(rig.records(), ["4:a=2", "5:b=2", "6:=2"]);
    assert_eq!(
        (rig.log.log_start_offset(), rig.headers()[0].base_offset),
        (offset(0), 2)
    );
    rig.put("a=3");
    rig.clean(10).unwrap();
    let mut rig = rig.restart();
    assert_eq!(rig.records(), ["5:b=2", "6:=2", "7:a=3"]);
    assert_eq!((rig.clean(10), rig.log.segment_count()), (None, 2));
}

#[test]
fn a_record_without_a_key_stays_even_if_it_has_no_value() {
    let mut rig = compacted(EAGER);
    for records in ["?=1", "a=1 ?=2 b", "a=2", "?", "a=3"] {
        rig.put(records);
    }
    rig.clean(10).unwrap();
    assert_eq!(rig.records(), ["0:?=1", "2:?=2", "3:b", "5:?", "6:a=3"]);
    rig.put("a=4");
    rig.clean(10 + RETENTION_MS).unwrap();
    assert_eq!(rig.records(), ["0:?=1", "2:?=2", "5:?", "7:a=4"]);
    assert_eq!(rig.clean(10 * RETENTION_MS), None);
}

#[test]
fn a_tombstone_expires_on_an_idle_log_even_after_a_restart() {
    let mut rig = compacted(EAGER);
    rig.put("a=1 b=1");
    rig.put("a");
    rig.clean(10).unwrap();
    assert_eq!(rig.records(), ["1:b=1", "2:a"]);
    assert_eq!(rig.headers()[1].base_timestamp, after(10 + RETENTION_MS).0);
    let mut rig = rig.power_loss(1);
    assert_eq!(rig.clean(9 + RETENTION_MS), None);
    let held = rig
        .log
        .plan_cleaning(after(10 + RETENTION_MS), offset(3), true);
    assert!(!held.unwrap().unwrap().is_due);
    rig.clean(10 + RETENTION_MS).unwrap();
    assert_eq!(rig.records(), ["1:b=1"]);
    assert_eq!(rig.log.cleaner_marks().purged, offset(3));
    assert_eq!(rig.clean(10 * RETENTION_MS), None);
}

#[test]
fn keys_beyond_the_memory_limit_take_several_passes_even_within_one_batch() {
    let mut rig = compacted(EAGER);
    rig.put_many(0..40);
    rig.put(
        &(0..30)
            .map(|n| format!("k{n}{}", ["", "=x"][n % 2]))
            .collect::<Vec<_>>()
            .join(" "),
    );
    let table = rig.table();
    let mut passes = 0;
    let limits = CleanLimits {
        key_map_bytes: 0,
        ..LIMITS
    };
    while let Some(pass) = rig.begin_pass(after(10 + passes * RETENTION_MS), limits) {
        rig.run_pass(pass).unwrap();
        assert_eq!(rig.table(), table);
        passes += 1;
    }
    assert!(passes > 5, "{passes}");
    assert_eq!(rig.records().len(), table.len());
}

#[test]
fn the_dirty_ratio_must_be_exceeded_and_unchanged_segments_are_not_rewritten() {
    let mut rig = compacted(CompactionConfig {
        min_dirty_ratio: 0.5,
        max_lag_ms: None,
        ..EAGER
    });
    // Each batch fills a segment, so each append rolls the previous one.
    let written = (0..5).map(|n| {
        rig.put(&format!("k{n}={}", "x".repeat(800)));
        rig.clean(10).map(|stats| stats.written_bytes)
    });
    assert_eq!(
        written.collect::<Vec<_>>(),
        [None, Some(0), None, Some(0), None]
    );
}

#[test]
fn compaction_keeps_a_value_if_its_successor_is_too_young_uncommitted_or_unflushed() {
    let mut rig = compacted(CompactionConfig {
        min_lag_ms: 50,
        ..EAGER
    });
    rig.put("a=1 a=2");
    let is_due = |rig: &mut TestLog, ms, high_watermark| {
        let plan = rig
            .log
            .plan_cleaning(after(ms), offset(high_watermark), false);
        plan.unwrap().is_some_and(|plan| plan.is_due)
    };
    assert!(!is_due(&mut rig, 50, 2));
    rig.flush();
    assert!(!is_due(&mut rig, 49, 2));
    assert!(!is_due(&mut rig, 50, 1));
    assert!(is_due(&mut rig, 50, 2));
}

#[test]
fn producer_state_and_epochs_can_be_rebuilt_from_a_compacted_log() {
    let mut rig = compacted(EAGER);
    for sequence in 0..10 {
        let builder = BatchBuilder::new(NOW.0).producer(
            ProducerId(7),
            ProducerEpoch::saturating(0),
            sequence,
        );
        rig.put_with(builder, "k1=old");
    }
    rig.put_many(0..60);
    let before = rig.log.rebuild_derived_state();
    rig.clean(10).unwrap();
    assert_eq!(rig.log.rebuild_derived_state(), before);
    let of_producer = |rig: &TestLog| {
        rig.headers()
            .iter()
            .filter(|header| header.producer_id == 7)
            .count()
    };
    assert_eq!(of_producer(&rig), 6);
    rig.log.expire_producers(MonotonicMs(0), Default::default());
    rig.log
        .expire_producers(MonotonicMs(u64::MAX), Default::default());
    rig.clean(10 + RETENTION_MS).unwrap();
    assert_eq!(of_producer(&rig), 0);
}

#[test]
fn an_emptied_batch_does_not_hide_the_greatest_timestamp() {
    let mut rig = compacted(EAGER);
    rig.put("a=1");
    rig.log.assign_epoch(epoch(1), offset(1));
    rig.put("a=2");
    rig.clean(10).unwrap();
    let found = rig.log.reader().max_timestamp(offset(2)).unwrap();
    assert_eq!(found, Some((offset(1), NOW.0, Some(epoch(1)))));
}

#[test]
fn a_future_timestamp_does_not_postpone_the_maximum_compaction_lag() {
    let mut rig = compacted(EAGER);
    rig.put("a=1 a=2");
    assert_eq!(rig.clean(-60_000), None);
    rig.clean(-59_990).unwrap();
    assert_eq!(rig.records(), ["1:a=2"]);
}

#[test]
fn a_future_timestamp_delays_cleaning_only_by_the_minimum_lag() {
    let mut rig = compacted(CompactionConfig {
        min_lag_ms: 100,
        max_lag_ms: Some(200),
        ..EAGER
    });
    rig.put("k=1 k=2");
    // The records are a day ahead of the clock. The second call rolls their segment.
    let mut cleans = |ms: i64| rig.clean(ms - 86_400_000).is_some();
    assert_eq!(
        [0, 201, 300, 301].map(&mut cleans),
        [false, false, false, true]
    );
    assert_eq!(rig.records(), ["1:k=2"]);
}
