//! Crashes, full disks, damage and concurrent changes during a pass (guarantee `crash-recovery`).

use super::*;
use crate::files::testing::Faults;
use crate::tests::support::{offset, segment_path};

/// Returns a log with expired tombstones and new dirty segments, and its next compaction pass.
fn second_pass() -> (TestLog, CleanPass) {
    let mut rig = compacted(EAGER);
    rig.put("gone=1 gone");
    rig.put_many(0..30);
    rig.clean(10).unwrap();
    rig.put_many(30..50);
    let pass = rig.begin_pass(after(10 + RETENTION_MS), LIMITS).unwrap();
    rig.checkpoint();
    (rig, pass)
}

fn until_swap(pass: &mut CleanPass) {
    while pass.step().unwrap() != CleanStep::Swap {}
}

fn assert_no_leftovers(rig: &TestLog) {
    for path in rig.files.paths(&rig.partition_dir()) {
        let ending = path.extension().and_then(|ending| ending.to_str());
        assert!(
            !matches!(ending, Some("tmp" | "swap" | "deleted")),
            "{path:?}"
        );
    }
}

#[test]
fn a_crash_or_power_loss_at_any_call_of_a_compaction_pass_loses_nothing() {
    for calls in 0.. {
        let (mut rig, pass) = second_pass();
        let table = rig.table();
        let epochs = rig.log.epochs().clone();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let completed = rig.run_pass(pass).is_ok();
        let cuts = [0, 1, 2].map(|seed| rig.files.after_power_loss(3 * calls + seed));
        for files in cuts.into_iter().chain([rig.files.after_kill()]) {
            let mut rig = TestLog::open(files, rig.log.config().clone());
            assert!(!rig.recovery.damaged_below_durable, "{calls}");
            assert_eq!(
                (&rig.table(), rig.log.epochs()),
                (&table, &epochs),
                "{calls}"
            );
            assert!(rig.records()[0] == "1:gone" || rig.log.cleaner_marks().purged >= offset(2));
            rig.clean(2 * RETENTION_MS);
            rig.clean(4 * RETENTION_MS);
            assert_eq!(
                (&rig.table(), rig.records().len()),
                (&table, table.len()),
                "{calls}"
            );
            assert_no_leftovers(&rig);
        }
        if completed {
            return assert!(calls > 50, "{calls}");
        }
    }
}

#[test]
fn a_full_disk_ends_a_compaction_pass_and_a_later_pass_succeeds() {
    let full = (0..8).map(|n| Faults {
        space_left: Some(n * 60),
        ..Faults::default()
    });
    for faults in full.chain([Faults {
        fail_renames: true,
        ..Faults::default()
    }]) {
        let (mut rig, pass) = second_pass();
        let table = rig.table();
        rig.files.set_faults(faults);
        if let Err(error) = rig.run_pass(pass) {
            assert!(
                matches!(error, CleanError::Disk(crate::DiskError::NoSpace)),
                "{error}"
            );
        }
        assert_no_leftovers(&rig);
        rig.files.set_faults(Faults::default());
        rig.clean(4 * RETENTION_MS).unwrap();
        assert_eq!(rig.table(), table);
    }
}

#[test]
fn a_swap_that_a_full_copy_on_write_disk_interrupts_is_completed_later() {
    let (mut rig, mut pass) = second_pass();
    let table = rig.table();
    until_swap(&mut pass);
    rig.log.apply_cleaning(&mut pass).unwrap();
    rig.files.set_faults(Faults {
        space_left: Some(0),
        copy_on_write: true,
        ..Faults::default()
    });
    assert!(rig.run_pass(pass).is_err() && !rig.dir.failed());
    assert_eq!(rig.table(), table);
    rig.files.set_faults(Faults::default());
    rig.clean(4 * RETENTION_MS).unwrap();
    assert_eq!(rig.power_loss(0).table(), table);
}

#[test]
fn the_minimum_compaction_lag_elapses_even_if_the_earliest_time_bound_is_behind() {
    let mut rig = compacted(CompactionConfig {
        min_lag_ms: 2_000,
        max_lag_ms: None,
        ..EAGER
    });
    rig.put_many(0..30);
    rig.flush();
    let is_due = [0, 1_999, 2_000].map(|ms| {
        let after_a_sleep = ottla_types::TimeBounds {
            earliest: after(ms - 86_400_000),
            latest: after(ms),
        };
        let plan = rig
            .log
            .plan_cleaning(after_a_sleep, rig.log.log_end_offset(), false);
        plan.unwrap().unwrap().is_due
    });
    assert_eq!(is_due, [false, false, true]);
}

#[test]
fn a_damaged_segment_is_reported_and_not_compacted() {
    let (mut rig, pass) = second_pass();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    rig.files.corrupt(&path, |bytes| bytes[65] ^= 1);
    let damaged = rig.files.content(&path);
    assert!(rig.run_pass(pass).is_err());
    assert!(rig.log.damage().is_some() && !rig.dir.failed());
    assert_eq!(
        (rig.clean(4 * RETENTION_MS), rig.files.content(&path)),
        (None, damaged)
    );
}

#[test]
fn a_change_of_the_log_cancels_the_swap_of_a_compacted_segment() {
    let changes: [fn(&mut TestLog); 3] = [
        |rig| rig.log.truncate_to(offset(40)).unwrap(),
        |rig| drop(rig.log.set_log_start_offset(offset(140)).unwrap()),
        |rig| rig.log.set_config(config()),
    ];
    for change in changes {
        let (mut rig, mut pass) = second_pass();
        until_swap(&mut pass);
        change(&mut rig);
        let records = rig.records();
        assert!(matches!(rig.run_pass(pass), Err(CleanError::Interrupted)));
        assert_eq!(rig.restart().records(), records);
    }
}

#[test]
fn compacting_a_deleted_log_does_not_touch_a_new_log_of_the_same_name() {
    let (rig, mut pass) = second_pass();
    let rig = rig.delete();
    let paths = rig.files.paths(&rig.partition_dir());
    while let Ok(step) = pass.step() {
        assert_eq!(step, CleanStep::Continue);
    }
    pass.close();
    assert_eq!(rig.files.paths(&rig.partition_dir()), paths);
    assert!(!rig.dir.failed());
}

#[test]
fn a_fetch_and_a_scrub_complete_although_compaction_swaps_their_segment() {
    let (mut rig, pass) = second_pass();
    let reader = rig.log.reader();
    let end = rig.log.log_end_offset();
    let slice = reader.locate(offset(0), end, 1 << 20, true).unwrap();
    let bytes = slice.read().unwrap();
    let mut scrub = reader.scrub(end);
    scrub.step(&mut [0; 100]).unwrap();
    rig.run_pass(pass).unwrap();
    assert_eq!(reader.checked(&slice).unwrap().read().unwrap(), bytes);
    for mut scrub in [scrub, reader.scrub(end)] {
        while scrub.step(&mut [0; 100]).unwrap().is_some() {}
        assert_eq!(scrub.damage(), None);
    }
}

#[test]
fn a_scrub_does_not_report_a_segment_that_compaction_replaced_as_damaged() {
    let (mut rig, pass) = second_pass();
    let mut scrub = rig.log.reader().scrub(rig.log.log_end_offset());
    rig.run_pass(pass).unwrap();
    while scrub.step(&mut [0; 100]).unwrap().is_some() {}
    assert_eq!(rig.log.damage(), None);
}

#[test]
fn corruption_in_a_merged_segment_is_quarantined_at_a_segment_boundary() {
    let (mut rig, pass) = second_pass();
    let reader = rig.log.reader();
    let before = reader.segment_bases();
    rig.run_pass(pass).unwrap();
    let after = reader.segment_bases();
    let merged = offset(*before.iter().find(|base| !after.contains(base)).unwrap());
    reader.report_damage(merged, merged, 0, &"found late");
    rig.log.quarantine_damage().unwrap();
    assert!(after.contains(&rig.log.log_end_offset().get()));
}

#[test]
fn a_missing_segment_is_distinguished_from_the_offset_gaps_of_compaction() {
    let mut rig = compacted(EAGER);
    for key in 0..120 {
        rig.put(&format!("k{key}=kept"));
        rig.put("again=overwritten");
    }
    rig.clean(10).unwrap();
    let config = rig.log.config().clone();
    let dir = rig.partition_dir();
    let rig = rig.restart();
    assert_eq!(rig.log.damage(), None);
    rig.checkpoint();
    let base = rig.log.reader().segment_bases()[2];
    assert!(base < rig.log.cleaner_marks().clean.get());
    let files = rig.files.after_kill();
    files.lose(&segment_path(&dir, base, "log"));
    let damage = TestLog::open(files, config).log.damage();
    assert_eq!(damage.unwrap().offset.get(), base);
}

#[test]
fn tombstone_retention_starts_at_the_latest_time_bound_and_ends_by_the_earliest() {
    let mut rig = compacted(EAGER);
    rig.put("a=1 a b=1");
    for (earliest, latest, is_kept) in [
        (-5_000, 10, true),
        (500, 9_000, true),
        (2_000, 9_000, false),
    ] {
        let earliest = after(earliest);
        let latest = after(latest);
        let time = ottla_types::TimeBounds { earliest, latest };
        let end = rig.log.log_end_offset();
        rig.log.plan_cleaning(time, end, false).unwrap();
        rig.flush();
        let plan = rig.log.plan_cleaning(time, end, false).unwrap().unwrap();
        let pass = rig.log.begin_cleaning(plan, LIMITS);
        rig.run_pass(pass).unwrap();
        assert_eq!(rig.records().len(), 1 + usize::from(is_kept));
    }
}
