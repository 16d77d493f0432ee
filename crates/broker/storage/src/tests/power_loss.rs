//! Simulates a power loss at every call of the operations that change several names in a directory,
//! on a disk that keeps any subset of the unsynced changes
//! (docs/internals/storage.md#directory-changes).

use std::sync::Arc;

use ottla_types::{BrokerId, Offset, WallClockMs};

use super::support::*;
use crate::files::testing::{Faults, MemFiles};
use crate::{LogDir, LogError};

/// How many random subsets of the unsynced changes are tried after each call.
const SEEDS: u64 = 12;

/// Returns a log of five segments and 80 records, which uses the journal and has no checkpoint.
fn journaled_log() -> TestLog {
    let mut rig = TestLog::new(config());
    for _ in 0..40 {
        rig.append("some value", 2);
        rig.flush();
        rig.maintain_journal(0);
    }
    rig
}

fn try_flush(rig: &mut TestLog) -> Result<(), LogError> {
    rig.sync_journal()?;
    let job = rig.log.begin_flush();
    job.map_or(Ok(()), |job| rig.log.on_flushed(job.run()))
}

/// Checks that no power loss during `operation` is reported as damage, moves the log start offset
/// above `start_max`, or loses a flushed record below `kept_below`.
fn assert_safe(start_max: i64, kept_below: i64, operation: fn(&mut TestLog) -> Option<()>) {
    for calls in 0.. {
        let mut rig = journaled_log();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let is_done = operation(&mut rig).is_some() && !rig.files.is_off();
        let durable = rig.log.flushed_offset().min(offset(kept_below));
        for seed in calls * SEEDS..(calls + 1) * SEEDS {
            let after = TestLog::open(rig.files.after_power_loss(seed), config());
            assert_eq!(after.log.damage(), None, "seed {seed}");
            assert!(!after.recovery.damaged_below_durable, "seed {seed}");
            assert!(
                after.log.log_start_offset() <= offset(start_max),
                "seed {seed}"
            );
            assert!(after.log.log_end_offset() >= durable, "seed {seed}");
            after.contents();
        }
        if is_done {
            return;
        }
    }
}

fn roll_twice(rig: &mut TestLog) -> Option<()> {
    for _ in 0..5 {
        rig.log
            .append_as_leader(batch("value", 25), epoch(0), NOW)
            .ok()?;
        rig.sync_journal().ok()?;
    }
    Some(())
}

#[test]
fn records_in_a_new_segment_survive_whichever_changes_of_the_roll_are_lost() {
    assert_safe(0, i64::MAX, |rig| {
        roll_twice(rig)?;
        try_flush(rig).ok()
    });
}

#[test]
fn journal_entries_stay_valid_until_the_names_of_their_segments_are_durable() {
    assert_safe(0, i64::MAX, |rig| {
        roll_twice(rig)?;
        rig.log.sync_all().ok()
    });
}

#[test]
fn a_deletion_that_a_power_loss_partly_undoes_loses_no_later_record() {
    assert_safe(70, i64::MAX, |rig| {
        rig.log.set_log_start_offset(offset(70)).ok()?;
        try_flush(rig).ok()?;
        let deleted = rig.log.set_log_start_offset(offset(70)).ok()?;
        deleted.iter().try_for_each(|segment| segment.remove().ok())
    });
}

#[test]
fn the_expiry_of_a_whole_log_keeps_its_end_offset() {
    assert_safe(80, i64::MAX, |rig| {
        let later = WallClockMs(2 * NOW.0);
        rig.log.apply_retention(later, Offset::MAX).ok()?;
        try_flush(rig).ok()?;
        rig.log.apply_retention(later, Offset::MAX).ok().map(drop)
    });
}

#[test]
fn a_partly_undone_truncation_leaves_a_prefix() {
    assert_safe(0, 10, |rig| rig.log.truncate_to(offset(10)).ok());
    assert_safe(200, 0, |rig| {
        rig.log.truncate_fully_and_start_at(offset(200)).ok()
    });
}

#[test]
fn a_new_log_opens_whichever_of_its_first_files_are_lost() {
    let open_dir = |files: &MemFiles| {
        LogDir::open(&root(), BrokerId(1), Arc::new(files.clone()))
            .unwrap()
            .0
    };
    for batches in [1, 30] {
        let files = MemFiles::new();
        let dir = open_dir(&files);
        dir.create_log(TOPIC, id()).unwrap();
        let (mut log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
        for _ in 0..batches {
            log.append_as_leader(batch("value", 2), epoch(0), NOW)
                .unwrap();
        }
        for seed in 0..100 {
            let dir = open_dir(&files.after_power_loss(seed));
            assert_eq!(dir.list_partitions().unwrap().len(), 1, "seed {seed}");
            let (log, recovery) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
            assert!(
                log.damage().is_none() && !recovery.damaged_below_durable,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_deletion_that_a_full_copy_on_write_disk_refuses_is_repeated() {
    let mut rig = journaled_log();
    rig.log.set_log_start_offset(offset(70)).unwrap();
    rig.flush();
    rig.files.set_faults(Faults {
        space_left: Some(0),
        copy_on_write: true,
        ..Faults::default()
    });
    assert!(rig.log.set_log_start_offset(offset(70)).is_err());
    rig.files.set_faults(Faults::default());
    let deleted = rig.log.set_log_start_offset(offset(70)).unwrap();
    assert_eq!(deleted[0].base_offset, offset(0));
}
