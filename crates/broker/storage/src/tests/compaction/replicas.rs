//! Copying a compacted log to a follower.

use super::*;
use crate::AppendError;
use crate::files::names::{CLEANER_MARKS, LOG, SEGMENT_LIST};
use crate::files::testing::FileDamage;
use crate::segment::list::SegmentList;
use crate::tests::support::{config, offset, segment_path};

/// Replicates one batch. Returns `false` if the follower must discard its log and start over.
fn copy_batch(leader: &TestLog, follower: &mut TestLog) -> bool {
    let from = follower.log.log_end_offset();
    let to = leader.log.log_end_offset();
    let (batch, _) = leader.log.reader().read(from, to, 0, true).unwrap();
    let marks = leader.log.cleaner_marks_to_send(&batch, to).unwrap();
    let accepted = follower.log.continue_from(marks).unwrap();
    if accepted {
        follower.log.append_as_follower(&[batch], NOW).unwrap();
    }
    accepted
}

pub(super) fn copy_all(leader: &TestLog, follower: &mut TestLog) {
    while follower.log.log_end_offset() < leader.log.log_end_offset() {
        assert!(copy_batch(leader, follower));
    }
}

fn uncompacted() -> TestLog {
    let mut rig = compacted(EAGER);
    for records in ["kept=1", "gone=1", "gone"] {
        rig.put(records);
    }
    rig.put_many(0..50);
    rig
}

fn purged() -> TestLog {
    let mut rig = uncompacted();
    rig.clean(10).unwrap();
    rig.clean(10 + RETENTION_MS).unwrap();
    rig
}

#[test]
fn a_follower_with_compaction_gaps_survives_a_power_loss_after_every_batch() {
    let leader = purged();
    let mut follower = compacted(EAGER);
    while follower.log.log_end_offset() < leader.log.log_end_offset() {
        assert!(copy_batch(&leader, &mut follower));
        follower.flush();
        follower.checkpoint();
        follower = follower.power_loss(1);
        assert_eq!(follower.recovery.truncated_bytes, 0);
    }
    assert_eq!(follower.contents(), leader.contents());
    assert_eq!(follower.log.epochs(), leader.log.epochs());
    assert_eq!(follower.log.cleaner_marks(), leader.log.cleaner_marks());
}

#[test]
fn a_follower_that_missed_a_removed_tombstone_must_rereplicate() {
    let purged = purged();
    let uncompacted = uncompacted();
    // With either first leader, the follower receives the value whose tombstone was purged.
    for first_leader in [&uncompacted, &purged] {
        let mut follower = compacted(EAGER);
        assert!(copy_batch(first_leader, &mut follower));
        assert!(copy_batch(&uncompacted, &mut follower));
        assert!(!copy_batch(&purged, &mut follower));
        follower.log.truncate_fully_and_start_at(offset(0)).unwrap();
        copy_all(&purged, &mut follower);
        assert_eq!(follower.table(), uncompacted.table());
    }
}

#[test]
fn a_follower_expires_the_tombstones_that_it_copied() {
    for prefix in [0, 2] {
        let mut leader = uncompacted();
        let mut follower = compacted(CompactionConfig {
            min_dirty_ratio: 1.0,
            max_lag_ms: None,
            ..EAGER
        });
        (0..prefix).for_each(|_| assert!(copy_batch(&leader, &mut follower)));
        leader.clean(10).unwrap();
        copy_all(&leader, &mut follower);
        follower.clean(20).unwrap();
        follower.clean(10 + RETENTION_MS).unwrap();
        assert_eq!(follower.records(), purged().records());
    }
}

#[test]
fn a_gap_outside_the_compacted_range_is_rejected() {
    let appended = compacted(EAGER)
        .log
        .append_as_follower(&purged().contents(), NOW);
    assert!(matches!(appended, Err(AppendError::OutOfOrder { .. })));
}

#[test]
fn records_appended_after_a_truncation_below_the_compaction_marks_are_compacted() {
    let mut partial_copy = compacted(EAGER);
    assert!(copy_batch(&purged(), &mut partial_copy));
    let mut truncated = purged();
    truncated.log.truncate_to(offset(2)).unwrap();
    for mut rig in [partial_copy, truncated] {
        rig.put("kept=2");
        rig.clean(10).unwrap();
        assert_eq!(rig.restart().records(), ["1:kept=2"]);
    }
}

#[test]
fn a_leader_with_damaged_compaction_marks_assumes_that_it_removed_tombstones() {
    let leader = purged();
    let uncompacted = uncompacted();
    let mut follower = compacted(EAGER);
    (0..2).for_each(|_| assert!(copy_batch(&uncompacted, &mut follower)));
    let path = leader.partition_dir().join(CLEANER_MARKS);
    leader.files.corrupt(&path, |bytes| bytes[10] ^= 1);
    let mut leader = leader.restart();
    leader.clean(20 + RETENTION_MS).unwrap();
    let leader = leader.restart();
    assert!(!copy_batch(&leader, &mut follower));
    follower.log.truncate_fully_and_start_at(offset(0)).unwrap();
    copy_all(&leader, &mut follower);
    assert_eq!(follower.table(), uncompacted.table());
}

#[test]
fn compaction_marks_that_are_removed_after_a_crash_count_as_damaged() {
    let mut truncated = purged();
    let end = truncated.log.log_end_offset();
    truncated.log.truncate_to(end.plus(-1)).unwrap();
    for rig in [purged(), truncated] {
        let files = rig.files.after_kill();
        let path = rig.partition_dir().join(CLEANER_MARKS);
        files.damage(&path, FileDamage::Remove);
        let restarted = TestLog::open(files, rig.log.config().clone());
        assert!(restarted.log.cleaner_marks().touched >= rig.log.cleaner_marks().touched);
        assert_eq!(restarted.records(), rig.records());
    }
}

#[test]
fn removed_compaction_marks_are_noticed_after_a_pass_that_a_crash_had_interrupted() {
    for calls in 0.. {
        let mut rig = uncompacted();
        let pass = rig.begin_pass(after(10), LIMITS).unwrap();
        rig.files.set_faults(crate::files::testing::Faults {
            calls_left: Some(calls),
            ..Default::default()
        });
        if rig.run_pass(pass).is_ok() {
            break;
        }
        let mut rig = TestLog::open(rig.files.after_kill(), rig.log.config().clone());
        if let Some(mut pass) = rig.begin_pass(after(10), LIMITS)
            && std::iter::repeat_with(|| pass.step().unwrap())
                .find(|step| matches!(step, CleanStep::Swap | CleanStep::Done))
                == Some(CleanStep::Swap)
        {
            let files = rig.files.after_kill();
            let path = rig.partition_dir().join(CLEANER_MARKS);
            files.damage(&path, FileDamage::Remove);
            let restarted = TestLog::open(files, rig.log.config().clone());
            let touched = restarted.log.cleaner_marks().touched;
            assert!(touched >= rig.log.cleaner_marks().touched, "{calls}");
        }
    }
}

#[test]
fn compaction_marks_that_are_removed_after_the_segment_list_count_as_damaged() {
    let compacted = purged();
    let mut files = compacted.files.after_kill();
    for name in [SEGMENT_LIST, CLEANER_MARKS] {
        let path = compacted.partition_dir().join(name);
        files.damage(&path, FileDamage::Remove);
        let restarted = TestLog::open(files, compacted.log.config().clone());
        assert!(restarted.log.cleaner_marks().touched >= compacted.log.cleaner_marks().touched);
        files = restarted.files.after_kill();
    }
}

/// Restarts a log without the two files that show it to be compacted.
fn without_marks_and_segment_list(rig: &TestLog) -> TestLog {
    let files = rig.files.after_kill();
    for name in [SEGMENT_LIST, CLEANER_MARKS] {
        let path = rig.partition_dir().join(name);
        files.damage(&path, FileDamage::Remove);
    }
    TestLog::open(files, rig.log.config().clone())
}

#[test]
fn the_batches_show_that_a_log_without_marks_and_segment_list_was_compacted() {
    let leaves_gap: &[&str] = &["gone", "kept=1"];
    let leaves_smaller_batch: &[&str] = &["gone kept=1"];
    for batches in [leaves_gap, leaves_smaller_batch] {
        let mut leader = compacted(EAGER);
        let mut follower = compacted(EAGER);
        leader.put("gone=1 other=1");
        copy_all(&leader, &mut follower);
        batches.iter().for_each(|records| leader.put(records));
        leader.clean(10).unwrap();
        leader.clean(10 + RETENTION_MS).unwrap();
        let leader = without_marks_and_segment_list(&leader).restart().kill();
        assert!(!copy_batch(&leader, &mut follower), "{batches:?}");
        follower.log.truncate_fully_and_start_at(offset(0)).unwrap();
        copy_all(&leader, &mut follower);
        assert_eq!(follower.records(), leader.records());
    }
}

#[test]
fn marks_that_are_adopted_from_a_leader_do_not_hide_the_loss_of_marks_and_segment_list() {
    let mut absent = compacted(EAGER);
    (0..2).for_each(|_| assert!(copy_batch(&uncompacted(), &mut absent)));
    let mut returned = without_marks_and_segment_list(&purged());
    let mut leader = purged();
    leader.put_many(50..100);
    leader.clean(20 + RETENTION_MS).unwrap();
    copy_all(&leader, &mut returned);
    assert!(!copy_batch(&returned, &mut absent));
}

/// Returns a log that has removed a tombstone from a batch, and a follower that lacks the tombstone.
fn purged_from_a_batch() -> (TestLog, TestLog) {
    let mut leader = compacted(EAGER);
    let mut absent = compacted(EAGER);
    leader.put("first=intact");
    leader.put("gone=1");
    copy_all(&leader, &mut absent);
    leader.put("gone kept=1");
    leader.clean(10).unwrap();
    leader.clean(10 + RETENTION_MS).unwrap();
    (leader, absent)
}

#[test]
fn a_pass_or_a_read_for_a_follower_notices_lost_marks_that_an_old_segment_list_denies() {
    for has_pass in [true, false] {
        let (leader, mut absent) = purged_from_a_batch();
        let files = leader.files.after_kill();
        let path = |name| leader.partition_dir().join(name);
        files.damage(&path(CLEANER_MARKS), FileDamage::Remove);
        let old_list = SegmentList::default().encode();
        files.corrupt(&path(SEGMENT_LIST), |bytes| *bytes = old_list);
        let mut leader = TestLog::open(files, leader.log.config().clone());
        if has_pass {
            leader.clean(20 + RETENTION_MS).unwrap();
        }
        assert!(!copy_batch(&leader, &mut absent), "{has_pass}");
    }
}

#[test]
fn a_corrupt_batch_does_not_hide_the_compaction_after_it() {
    let (leader, _) = purged_from_a_batch();
    let segment = segment_path(&leader.partition_dir(), 0, LOG);
    let leader = leader.restart();
    leader.files.corrupt(&segment, |bytes| bytes[70] ^= 1);
    let leader = without_marks_and_segment_list(&leader);
    assert_eq!(leader.log.cleaner_marks().purged, offset(4));
}

#[test]
fn a_corrupt_base_offset_in_a_log_without_a_segment_list_is_no_sign_of_compaction() {
    let mut rig = TestLog::new(config());
    rig.put_many(0..50);
    let rig = rig.restart();
    let mut segments = rig.files.paths(&rig.partition_dir());
    segments.retain(|path| path.extension().is_some_and(|suffix| suffix == LOG));
    assert!(segments.len() > 2);
    for segment in segments {
        let content = rig.files.content(&segment).unwrap();
        let mut position = 0;
        for (header, _) in ottla_records::batches(&content).map(Result::unwrap) {
            for bit in [1, 4] {
                let files = rig.files.after_power_loss(0);
                files.corrupt(&segment, |bytes| bytes[position + 7] ^= bit);
                files.damage(&rig.partition_dir().join(SEGMENT_LIST), FileDamage::Remove);
                let marks = TestLog::open(files, config()).log.cleaner_marks();
                assert_eq!(marks.touched, offset(0), "{header:?}, bit {bit}");
            }
            position += header.size_bytes();
        }
    }
}

#[test]
fn a_log_without_marks_and_segment_list_that_lacks_no_record_assumes_nothing() {
    let mut leader = without_marks_and_segment_list(&uncompacted());
    copy_all(&leader, &mut compacted(EAGER));
    leader.clean(10).unwrap();
    copy_all(&leader, &mut compacted(EAGER));
    assert_eq!(leader.log.cleaner_marks().purged, offset(0));
}

#[test]
fn a_pass_that_ends_inside_a_batch_is_no_sign_of_lost_marks() {
    let mut leader = compacted(EAGER);
    let records = Vec::from_iter((0..40).map(|n| format!("k{}={n}", n / 2)));
    leader.put(&records.join(" "));
    let limits = CleanLimits {
        key_map_bytes: 0,
        ..LIMITS
    };
    while let Some(pass) = leader.begin_pass(after(10), limits) {
        leader.run_pass(pass).unwrap();
        copy_all(&leader, &mut compacted(EAGER));
        assert_eq!(leader.log.cleaner_marks().purged, offset(0));
    }
    assert_eq!(leader.records().len(), 20);
}

/// Without the list, a start would read the whole log to learn that it was never compacted.
#[test]
fn a_log_with_a_producer_snapshot_gets_a_segment_list_and_keeps_it() {
    let mut rig = TestLog::new(config());
    let list = rig.partition_dir().join(SEGMENT_LIST);
    rig.put_many(0..50);
    rig.log.write_producer_snapshot();
    rig.flush();
    assert!(rig.files.content(&list).is_some());

    rig.log.truncate_to(offset(40)).unwrap();
    assert!(rig.files.content(&list).is_some());
    rig.log.write_producer_snapshot();
    rig.flush();
    rig.files.damage(&list, FileDamage::Remove);
    assert!(rig.kill().files.content(&list).is_some());
}
