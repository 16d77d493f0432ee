//! Starts logs of several histories with each combination of a fresh, stale, missing and corrupt
//! `cleaner-marks` and `ottla-segments` (guarantee `deleted-keys-stay-deleted`). The judge's own tests have
//! made-up evidence, and these have what the writer really leaves.

use ottla_types::{Level, Offset};

use super::replicas::copy_all;
use super::*;
use crate::files::names::{CLEANER_MARKS, SEGMENT_LIST};
use crate::files::testing::{Faults, FileDamage, MemFiles};
use crate::tests::any_damage::copy_of;
use crate::{Access, CleanerMarks, Files as _};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Fresh,
    /// As it was before the last step of the history.
    Stale,
    Missing,
    Corrupt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Stop,
    Kill,
}

/// The last step of a log's history. Tombstones have expired in [`History::Purged`] and the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
enum History {
    Appended,
    Compacted,
    /// The pass has had space for the marks only, and was repeated.
    CompactedOnSecondAttempt,
    /// The key map has filled up inside a batch.
    CompactedInSteps,
    Purged,
    PurgedAndTruncated,
    /// It has copied a purged log.
    Copied,
}

fn uncompacted(level: Level) -> TestLog {
    let mut rig = compacted(EAGER);
    rig.dir.raise_level(level).unwrap();
    for records in ["kept=1", "gone=1", "gone"] {
        rig.put(records);
    }
    let records = Vec::from_iter((0..40).map(|n| format!("long{}={n}", n / 2)));
    rig.put(&records.join(" "));
    rig.put_many(0..20);
    // Roll now, so that no later flush happens to write the list.
    drop(rig.begin_pass(after(10), LIMITS));
    rig
}

/// Returns a log after `history`, and its disk before the last step.
fn live(history: History, level: Level) -> (TestLog, MemFiles) {
    let mut rig = uncompacted(level);
    if history >= History::Purged {
        rig.clean(10).unwrap();
    }
    let mut earlier = copy_of(&rig.files);
    match history {
        History::Appended => rig.put("more=1"),
        History::Compacted => drop(rig.clean(10).unwrap()),
        History::CompactedOnSecondAttempt => rig = compact_after_failed_listing(level),
        History::CompactedInSteps => {
            let key_map_bytes = 0;
            let limits = CleanLimits {
                key_map_bytes,
                ..LIMITS
            };
            while let Some(pass) = rig.begin_pass(after(10), limits) {
                rig.run_pass(pass).unwrap();
            }
        }
        History::Purged | History::PurgedAndTruncated | History::Copied => {
            rig.clean(10 + RETENTION_MS).unwrap();
        }
    }
    if history == History::PurgedAndTruncated {
        let end = rig.log.log_end_offset();
        rig.log.truncate_to(end.plus(-1)).unwrap();
        rig.put("again=1");
    } else if history == History::Copied {
        let mut follower = compacted(EAGER);
        follower.dir.raise_level(level).unwrap();
        earlier = copy_of(&follower.files);
        copy_all(&rig, &mut follower);
        rig = follower;
    }
    rig.flush();
    rig.checkpoint();
    (rig, earlier)
}

/// Returns a log whose first pass has written the marks and found no space for the list, and whose second
/// pass has swapped one segment.
fn compact_after_failed_listing(level: Level) -> TestLog {
    let fail = |space| {
        let mut rig = uncompacted(level);
        let pass = rig.begin_pass(after(10), LIMITS).unwrap();
        rig.files.set_faults(Faults {
            space_left: Some(space),
            ..Faults::default()
        });
        let _ = rig.run_pass(pass);
        rig.files.set_faults(Faults::default());
        (rig.log.cleaner_marks().touched > Offset::ZERO).then_some(rig)
    };
    let mut rig = (0..).step_by(20).find_map(fail).unwrap();
    let mut pass = rig.begin_pass(after(10), LIMITS).unwrap();
    while pass.step().unwrap() != CleanStep::Swap {}
    rig.log.apply_cleaning(&mut pass).unwrap();
    pass.close();
    rig
}

fn put_in_state(files: &MemFiles, earlier: &MemFiles, path: &std::path::Path, state: State) {
    let content = match state {
        State::Fresh => return,
        State::Stale => earlier.content(path),
        State::Missing => None,
        State::Corrupt => files.content(path).map(|mut bytes| {
            FileDamage::Flip { at: 20, mask: 1 }.apply(&mut bytes);
            bytes
        }),
    };
    files.lose(path);
    if let Some(content) = content {
        files.open(path, Access::Create).unwrap();
        files.corrupt(path, |bytes| *bytes = content);
    }
}

/// Returns whether some file can show that the marks are not the latest.
fn is_detectable(level: Level, end: End, marks: State, list: State) -> bool {
    match (marks, list) {
        (State::Stale, State::Fresh) => level >= Level::V5,
        (State::Stale | State::Missing, State::Stale) => end == End::Stop,
        (State::Stale, State::Missing | State::Corrupt) => false,
        _ => true,
    }
}

fn check(history: History, level: Level, end: End) {
    let (rig, earlier) = live(history, level);
    let real = rig.log.cleaner_marks();
    let has_purged = history >= History::Purged;
    assert_eq!(real.purged > Offset::ZERO, has_purged, "{history:?}");
    let records = rig.records();
    let dir = rig.partition_dir();
    let config = rig.log.config().clone();
    let ended = match end {
        End::Stop => rig.stop(),
        End::Kill => rig.files.after_kill(),
    };
    let states = [State::Fresh, State::Stale, State::Missing, State::Corrupt];
    for (marks, list) in states
        .into_iter()
        .flat_map(|marks| states.map(|list| (marks, list)))
    {
        let case = format!("{history:?} at {level}, {end:?}, marks {marks:?}, list {list:?}");
        let files = copy_of(&ended);
        put_in_state(&files, &earlier, &dir.join(CLEANER_MARKS), marks);
        put_in_state(&files, &earlier, &dir.join(SEGMENT_LIST), list);
        let started = TestLog::open(files, config.clone());
        let found = started.log.cleaner_marks();
        if history == History::Appended || (marks == State::Fresh && list != State::Stale) {
            assert_eq!(found, real, "{case}");
        }
        if !is_detectable(level, end, marks, list) {
            continue;
        }
        let covers = |found: CleanerMarks| !real.exceed(found);
        assert!(covers(found), "{case}: {found:?} instead of {real:?}");
        assert_eq!(started.records(), records, "{case}");
        assert!(!started.recovery.damaged_below_durable, "{case}");

        // The start has repaired both files, so either may be lost next.
        for lost in [CLEANER_MARKS, SEGMENT_LIST] {
            let files = started.files.after_power_loss(0);
            files.lose(&dir.join(lost));
            let found = TestLog::open(files, config.clone()).log.cleaner_marks();
            assert!(covers(found), "{case}, then no {lost}: {found:?}");
        }
    }
}

#[test]
fn a_start_never_believes_in_less_compaction_than_any_file_shows() {
    for history in [
        History::Appended,
        History::Compacted,
        History::CompactedOnSecondAttempt,
        History::CompactedInSteps,
        History::Purged,
        History::PurgedAndTruncated,
        History::Copied,
    ] {
        for level in [Level::V4, Level::V5] {
            check(history, level, End::Stop);
            check(history, level, End::Kill);
        }
    }
}

#[test]
fn a_crash_while_the_marks_rise_or_fall_does_not_make_them_look_stale() {
    for calls in 0.. {
        let mut rig = uncompacted(Level::V5);
        rig.clean(10).unwrap();
        let pass = rig.begin_pass(after(10 + RETENTION_MS), LIMITS).unwrap();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let batch = crate::tests::support::batch("lowers the marks", 1);
        let is_done = rig.run_pass(pass).is_ok()
            && rig.log.truncate_to(Offset::saturating(1)).is_ok()
            && rig.log.append_as_leader(batch, epoch(9), NOW).is_ok();
        for files in [rig.files.after_kill(), rig.files.after_power_loss(calls)] {
            let marks = TestLog::open(files, rig.log.config().clone())
                .log
                .cleaner_marks();
            assert!(marks.clean > Offset::ZERO, "{calls}: {marks:?}");
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn a_shortened_segment_is_no_sign_of_stale_marks() {
    let (rig, _) = live(History::Purged, Level::V5);
    let real = rig.log.cleaner_marks();
    let config = rig.log.config().clone();
    let stopped = rig.stop();
    for path in crate::tests::journal::paths_with(&stopped, ".log") {
        for damage in FileDamage::all_at(70, 1) {
            let files = copy_of(&stopped);
            files.damage(&path, damage);
            let found = TestLog::open(files, config.clone()).log.cleaner_marks();
            assert_eq!(found, real, "{path:?}, {damage:?}");
        }
    }
}
