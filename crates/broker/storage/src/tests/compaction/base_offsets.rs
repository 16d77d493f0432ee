//! A corrupt base offset next to a compaction gap, where the batch overlaps no neighbour.

use std::path::PathBuf;

use super::*;
use crate::files::testing::{FileDamage, MemFiles};
use crate::segment::index::OFFSET_ENTRY;
use crate::tests::any_damage::{copy_of, serve};
use crate::tests::journal::paths_with;
use crate::tests::support::{batch_at, offset};

/// Returns a log with gaps of several widths before, after and between runs of batches.
fn with_gaps() -> TestLog {
    let mut rig = compacted(EAGER);
    for n in 0..90 {
        let is_kept = [0, 1, 2, 7, 12, 13].contains(&(n % 17));
        let key = if is_kept { n } else { -1 };
        let mut builder = BatchBuilder::new(NOW.0 - 100 + n);
        builder.push(NOW.0 - 100 + n, Some(&key.to_be_bytes()), Some(b"v"), &[]);
        if n % 2 == 0 {
            let second = (key - 1_000).to_be_bytes();
            builder.push(NOW.0 - 100 + n, Some(&second), Some(b"v"), &[]);
        }
        let appended = rig.log.append_as_leader(builder.build(), epoch(0), NOW);
        appended.unwrap();
    }
    rig.clean(10).unwrap();
    rig.put("last=1");
    rig.flush();
    rig
}

/// Returns a follower that has copied the log, and so has indexed the gaps as it appended.
fn copied(leader: &TestLog) -> TestLog {
    let mut follower = compacted(EAGER);
    replicas::copy_all(leader, &mut follower);
    follower.flush();
    follower
}

/// Returns each low bit of the base offset of each batch.
fn flips(files: &MemFiles) -> Vec<(PathBuf, FileDamage)> {
    let mut all = Vec::new();
    for path in paths_with(files, ".log") {
        let content = files.content(&path).unwrap();
        let mut start = 0;
        for (_, batch) in ottla_records::batches(&content).map(Result::unwrap) {
            let at = start + 7;
            all.extend([1, 2, 4, 8].map(|mask| (path.clone(), FileDamage::Flip { at, mask })));
            start += batch.len();
        }
    }
    all
}

/// Opens the log, or returns `None` if the start has already reported the damage.
fn open(files: &MemFiles, intact: &TestLog) -> Option<crate::Log> {
    let log = crate::tests::any_damage::open(&copy_of(files), intact.log.config().clone());
    let (log, recovery) = log?;
    (!recovery.damaged_below_durable && recovery.truncated_bytes == 0).then_some(log)
}

fn is_found_by_scrub(log: &crate::Log) -> bool {
    let mut scrub = log.reader().scrub(log.log_end_offset());
    while scrub.step(&mut [0; 256]).unwrap().is_some() {}
    scrub.damage().is_some()
}

#[test]
fn a_batch_that_has_moved_within_a_gap_is_never_served() {
    let intact = with_gaps();
    let end = intact.log.log_end_offset();
    let ends = [
        ("stop", with_gaps().stop()),
        // There is no recovery point, so the start rebuilds every index.
        ("kill", with_gaps().files.after_kill()),
        ("follower", copied(&intact).stop()),
    ];
    for (name, files) in ends {
        for (path, flip) in flips(&files) {
            let damaged = copy_of(&files);
            damaged.damage(&path, flip);
            let case = format!("{name}, {}, {flip:?}", path.display());
            let Some(log) = open(&damaged, &intact) else {
                continue;
            };
            assert!(is_found_by_scrub(&log), "{case}");
            let log = open(&damaged, &intact).unwrap();
            for at in 0..end.get() {
                let expected = intact.log.reader().read(offset(at), end, 1 << 20, true);
                let expected = expected.unwrap().0;
                let copied = log.reader().read(offset(at), end, 300, true);
                for served in [serve(&log, at), copied.map(|(bytes, _)| bytes)] {
                    let Ok(bytes) = served else { continue };
                    let shared = bytes.len().min(expected.len());
                    assert_eq!(bytes[..shared], expected[..shared], "{case}, offset {at}");
                }
            }
            assert!(log.damage().is_some(), "{case}");
            for timestamp in NOW.0 - 100..NOW.0 {
                let find = |log: &crate::Log| log.reader().offset_for_timestamp(timestamp, end);
                if let Ok(found) = find(&log) {
                    assert_eq!(found, find(&intact.log).unwrap(), "{case}, {timestamp}");
                }
            }
        }
    }
}

#[test]
fn an_index_entry_that_does_not_fit_between_the_neighbours_is_harmless() {
    let intact = with_gaps();
    let files = with_gaps().stop();
    for path in paths_with(&files, ".index") {
        for entry in (0..files.content(&path).unwrap().len()).step_by(OFFSET_ENTRY) {
            // A high bit of the offset, and a low bit of the position.
            for at in [entry + 2, entry + 7] {
                let damaged = copy_of(&files);
                damaged.damage(&path, FileDamage::Flip { at, mask: 4 });
                let rig = TestLog::open(damaged, intact.log.config().clone());
                assert_eq!(rig.contents(), intact.contents());
                assert!(!is_found_by_scrub(&rig.log));
            }
        }
    }
}

#[test]
fn a_zeroed_index_is_harmless() {
    let intact = with_gaps();
    let files = with_gaps().stop();
    for path in paths_with(&files, ".index") {
        files.corrupt(&path, |bytes| bytes.fill(0));
    }
    let rig = TestLog::open(files, intact.log.config().clone());
    assert!(!is_found_by_scrub(&rig.log));
    assert_eq!(rig.contents(), intact.contents());
}

#[test]
fn index_entries_from_before_a_truncation_do_not_accuse_the_batches_after_it() {
    let leader = with_gaps();
    for seed in 0..20 {
        let mut follower = TestLog::new(LogConfig {
            index_interval_bytes: 0,
            segment_bytes: 1 << 20,
            ..leader.log.config().clone()
        });
        let append = |rig: &mut TestLog, at: i64| {
            let mut batch = batch_at(NOW.0 + at, "the same size", 1);
            ottla_records::stamp(&mut batch, offset(at), epoch(0));
            rig.log.append_as_follower(&[batch.freeze()], NOW).unwrap();
        };
        (0..10).for_each(|at| append(&mut follower, at));
        let mut follower = follower.restart();
        follower
            .log
            .truncate_to(offset(if seed % 2 == 0 { 1 } else { 5 }))
            .unwrap();
        let marks = crate::CleanerMarks {
            touched: offset(100),
            ..Default::default()
        };
        assert!(follower.log.continue_from(marks).unwrap());
        [20, 30]
            .into_iter()
            .for_each(|at| append(&mut follower, at));
        follower.flush();
        assert!(!is_found_by_scrub(&follower.power_loss(seed).log), "{seed}");
    }
}
