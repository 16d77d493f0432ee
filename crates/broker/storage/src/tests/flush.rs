//! Tests for flushing and the flushed offset.

use super::support::{NOW, TestLog, batch, batch_at, config, epoch, offset, segment_path};

#[test]
fn flush_covers_only_earlier_appends() {
    let mut rig = TestLog::new(config());
    rig.append("a", 2);
    let job = rig.log.begin_flush().unwrap();
    rig.append("b", 2);
    assert_eq!(rig.log.flushed_offset(), offset(0));
    rig.log.on_flushed(job.run()).unwrap();
    assert_eq!(rig.log.flushed_offset(), offset(2));
    rig.flush();
    assert_eq!(rig.log.flushed_offset(), offset(4));
    assert!(rig.log.begin_flush().is_none());
}

#[test]
fn flush_started_before_a_truncation_is_ignored() {
    let mut rig = TestLog::new(config());
    for n in 0..5 {
        rig.append(&format!("{n}"), 2);
    }
    let job = rig.log.begin_flush().unwrap();
    let done = job.run();
    rig.log.truncate_to(offset(4)).unwrap();
    for _ in 0..5 {
        rig.log
            .append_as_leader(batch("other", 2), epoch(1), NOW)
            .unwrap();
    }
    rig.log.on_flushed(done).unwrap();
    assert!(
        rig.log.flushed_offset() <= offset(4),
        "{}",
        rig.log.flushed_offset()
    );
}

/// Simulates a replica that is reassigned away and back during a flush.
#[test]
fn flush_of_a_deleted_log_is_ignored_by_the_recreated_log() {
    let mut rig = TestLog::new(config());
    for n in 0..20 {
        rig.append(&format!("{n}"), 2);
    }
    let job = rig.log.begin_flush().unwrap();
    let late = rig.log.begin_flush();
    let done = job.run();
    let mut rig = rig.delete();
    // The late flush finds its files missing or replaced. That must not fail the log directory.
    assert!(late.is_some_and(|late| late.run().is_ok()));
    rig.append("new", 2);
    rig.log.on_flushed(done).unwrap();
    assert_eq!(rig.log.flushed_offset(), offset(0));
    assert!(rig.log.needs_flush());
    rig.flush();
    let expected = rig.contents();
    let epochs = rig.log.epochs().clone();
    assert_eq!(expected.len(), 1);
    let rig = rig.power_loss(3);
    assert_eq!((rig.contents(), rig.log.epochs()), (expected, &epochs));
}

#[test]
fn a_log_deleted_under_a_flush_does_not_fail_the_directory() {
    let mut rig = TestLog::new(config());
    for n in 0..40 {
        rig.append(&format!("{n}"), 2);
    }
    assert!(
        rig.log.segment_count() > 2,
        "the directory must need a sync"
    );
    let late = rig.log.begin_flush().unwrap();
    rig.dir.delete_log(rig.log).unwrap();
    assert!(late.run().is_ok());
    assert!(!rig.dir.failed());
}

#[test]
fn flush_makes_rolled_segments_and_their_directory_entries_durable() {
    for seed in 0..200 {
        let mut rig = TestLog::new(config());
        let mut expected = Vec::new();
        for n in 0..40 {
            expected.push(rig.append(&format!("batch {n}"), 2).bytes);
        }
        assert!(rig.log.segment_count() > 2);
        rig.flush();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        // Flushed records must survive even without a checkpoint.
        let rig = rig.power_loss(seed);
        assert_eq!(rig.contents(), expected, "seed {seed}");
        assert!(!rig.recovery.damaged_below_durable);
    }
}

#[test]
fn concurrent_flushes_do_not_depend_on_each_other() {
    for seed in 0..100 {
        let mut rig = TestLog::new(config());
        let mut expected = Vec::new();
        for n in 0..20 {
            expected.push(rig.append(&format!("batch {n}"), 2).bytes);
        }
        let first = rig.log.begin_flush().unwrap();
        for n in 20..40 {
            expected.push(rig.append(&format!("batch {n}"), 2).bytes);
        }
        // The second flush must cover all records, even though the first never runs.
        let second = rig.log.begin_flush().unwrap();
        rig.log.on_flushed(second.run()).unwrap();
        drop(first);
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        let rig = rig.power_loss(seed);
        assert_eq!(rig.contents(), expected, "seed {seed}");
    }
}

#[test]
fn flush_without_new_data_does_not_sync() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    rig.flush();
    let before = rig.files.syncs();
    rig.append("b", 1);
    rig.flush();
    // An acknowledged produce must cost exactly one fsync.
    assert_eq!(rig.files.syncs() - before, 1);
    rig.flush();
    assert_eq!(rig.files.syncs() - before, 1);
}

/// Covers a segment that is sealed while a flush of all its batches is in progress.
#[test]
fn indexes_of_a_segment_that_is_sealed_during_a_flush_survive_a_power_loss() {
    for (seed, flushed) in (0..300).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut rig = TestLog::new(config());
        for n in 0.. {
            let job = rig.log.begin_flush();
            let batch = batch_at(NOW.0 + n * 1000, "later", 2);
            rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
            if let Some(job) = job {
                rig.log.on_flushed(job.run()).unwrap();
            }
            if rig.log.segment_count() > 1 {
                break;
            }
        }
        if flushed {
            rig.flush();
        }
        rig.checkpoint();
        let index = segment_path(&rig.partition_dir(), 0, "timeindex");
        let last = |rig: &TestLog| {
            rig.files
                .content(&index)
                .unwrap()
                .last_chunk::<12>()
                .copied()
        };
        let before = last(&rig);
        let rig = rig.power_loss(seed);
        if rig.log.segment_count() > 1 {
            assert_eq!(last(&rig), before, "seed {seed}, flushed {flushed}");
        }
    }
}
