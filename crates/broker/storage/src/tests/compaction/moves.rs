//! Tests of moves between log directories while the log is appended to, truncated, trimmed by
//! retention or compacted.

use std::path::Path;
use std::sync::Arc;

use ottla_types::BrokerId;

use super::{EAGER, compacted};
use crate::files::testing::{Faults, MemFiles, Seeded};
use crate::files::{Access, Files as _};
use crate::tests::support::{NOW, TOPIC, TestLog, config, fill, id, idempotent, offset, read_all};
use crate::{Log, LogCopy, LogDir, LogDirError};

fn open(path: &str, files: &MemFiles) -> LogDir {
    LogDir::open(Path::new(path), BrokerId(1), Arc::new(files.clone()))
        .unwrap()
        .0
}

fn switch(
    rig: &mut TestLog,
    target: &LogDir,
    copy: &mut LogCopy,
) -> Result<Option<Log>, LogDirError> {
    let end = rig.log.log_end_offset();
    target.take_over(&rig.dir, &mut rig.log, copy, end, NOW)
}

/// Returns the parts of a log's state that a move between log directories must preserve.
fn state(log: &Log) -> impl PartialEq + std::fmt::Debug + use<> {
    let reader = log.reader();
    let offsets = log.log_start_offset()..log.log_end_offset();
    let aborted = reader.aborted_transactions(reader.aborted_version(), offsets.clone());
    let mut epochs = log.epochs().entries().to_vec();
    epochs.retain(|entry| entry.start_offset < offsets.end);
    let records = (read_all(log).unwrap(), aborted.unwrap());
    (
        offsets,
        records,
        epochs,
        log.producers(),
        log.cleaner_marks(),
    )
}

#[test]
fn a_copy_follows_appends_truncation_retention_and_compaction() {
    for seed in 0..30 {
        let mut random = Seeded(seed);
        let mut rig = compacted(EAGER);
        let files = MemFiles::new();
        let target = open("/other", &files);
        let mut copy = target.begin_copy(TOPIC, id());
        rig.put_many(0..40);
        rig.log
            .append_as_leader(idempotent(9, 0, 0, 2), rig.log.latest_epoch().unwrap(), NOW)
            .unwrap();
        for round in 0..25 {
            let start = rig.log.log_start_offset();
            let end = rig.log.log_end_offset();
            let few = i64::try_from(random.below(12)).unwrap();
            match random.below(6) {
                0 => rig
                    .log
                    .truncate_to(
                        end.plus(-few)
                            .max(start.next())
                            .max(rig.log.cleaner_marks().touched),
                    )
                    .unwrap(),
                1 if start.plus(few) < end => {
                    drop(rig.log.set_log_start_offset(start.plus(few)).unwrap())
                }
                2 => drop(rig.clean(10 + round)),
                3 => {
                    rig.put_in_transaction(100 + round, "k1=aborted");
                    rig.end_transaction(100 + round, false);
                }
                _ => (0..few).for_each(|n| rig.put(&format!("k{n}={round}"))),
            }
            copy.step(&rig.log.reader(), 1 + random.below(3_000) as u64)
                .unwrap();
        }
        // Append records of the same size at the offsets of records that were already copied.
        rig.put("last=a");
        if seed % 2 == 0 {
            assert!(copy.step(&rig.log.reader(), u64::MAX).unwrap().1);
            assert_eq!(copy.end_offset(&rig.log.reader()), rig.log.log_end_offset());
        }
        rig.log
            .truncate_to(rig.log.log_end_offset().plus(-1))
            .unwrap();
        rig.put("last=b");
        let before = state(&rig.log);
        let generation = rig.log.generation();
        let moved = switch(&mut rig, &target, &mut copy).unwrap().unwrap();
        assert_eq!(state(&moved), before, "seed {seed}");
        assert!(
            moved.generation() > generation && moved.flushed_offset() == moved.log_end_offset()
        );
        assert_eq!(rig.dir.list_partitions().unwrap(), []);
        let target = open("/other", &files.after_power_loss(seed));
        let (log, found) = target.open_log(TOPIC, id(), config(), NOW).unwrap();
        assert!(!found.damaged_below_durable, "seed {seed}");
        assert_eq!(
            read_all(&log).unwrap(),
            read_all(&moved).unwrap(),
            "seed {seed}"
        );
        assert_eq!(log.producers(), moved.producers(), "seed {seed}");
    }
}

#[test]
fn a_crash_at_any_step_of_a_move_between_disks_leaves_one_complete_log() {
    let mut duplicates = 0;
    for calls in 0.. {
        let mut is_done = false;
        for seed in 0..3 {
            // Both directories are on one simulated disk, so that they lose power together.
            let mut rig = TestLog::new(config());
            let files = rig.files.clone();
            let target = open("/other", &rig.files);
            fill(&mut rig, 24);
            rig.flush();
            rig.maintain_journal(0);
            rig.log.set_log_start_offset(offset(3)).unwrap();
            rig.dir.write_log_starts().unwrap();
            let mut copy = target.begin_copy(TOPIC, id());
            copy.step(&rig.log.reader(), 1_500).unwrap();
            for _ in 0..3 {
                rig.append("journaled", 1);
                rig.flush();
            }
            let before = state(&rig.log);
            files.set_faults(Faults {
                calls_left: Some(calls),
                ..Faults::default()
            });
            let _ = switch(&mut rig, &target, &mut copy);
            is_done = !files.is_off();

            let files = if seed == 0 {
                files.after_kill()
            } else {
                files.after_power_loss(seed)
            };
            let dirs = ["/other", "/data"].map(|path| open(path, &files));
            let holders = || {
                Vec::from_iter(
                    dirs.iter()
                        .filter(|log_dir| !log_dir.list_partitions().unwrap().is_empty()),
                )
            };
            duplicates += holders().len() / 2;
            dirs[0].finish_moves_to(&dirs[1]).unwrap();
            dirs[1].finish_moves_to(&dirs[0]).unwrap();
            let [holder] = holders()[..] else {
                panic!("{} logs after {calls} calls", holders().len());
            };
            let (log, found) = holder.open_log(TOPIC, id(), config(), NOW).unwrap();
            assert!(!found.damaged_below_durable, "{calls} calls, seed {seed}");
            assert_eq!(state(&log), before, "{calls} calls, seed {seed}");
            assert!(!is_done || holder.path() == Path::new("/other"));
        }
        if is_done {
            break;
        }
    }
    assert!(duplicates > 0);
}

#[test]
fn a_failed_move_between_disks_leaves_the_source_in_use_and_can_be_repeated() {
    let full = || Faults {
        space_left: Some(0),
        ..Faults::default()
    };
    let no_renames = || Faults {
        fail_renames: true,
        ..Faults::default()
    };
    for (faults, on_target) in [
        (full(), true),
        (no_renames(), true),
        (full(), false),
        (no_renames(), false),
    ] {
        let mut rig = TestLog::new(config());
        let files = MemFiles::new();
        let target = open("/other", &files);
        let mut copy = target.begin_copy(TOPIC, id());
        fill(&mut rig, 24);
        let faulty = if on_target { files } else { rig.files.clone() };
        faulty.set_faults(faults);
        assert!(switch(&mut rig, &target, &mut copy).is_err());
        assert_eq!(target.list_partitions().unwrap(), []);
        assert_eq!(rig.files.content(&rig.log.path().join("moving.tmp")), None);
        faulty.set_faults(Faults::default());
        rig.append("later", 1);
        rig.flush();
        let before = state(&rig.log);
        assert_eq!(
            state(&switch(&mut rig, &target, &mut copy).unwrap().unwrap()),
            before
        );
    }
}

#[test]
fn the_source_of_an_interrupted_move_is_kept_if_its_copy_has_other_records() {
    let mut rig = TestLog::new(config());
    let files = MemFiles::new();
    let target = open("/other", &files);
    fill(&mut rig, 3);
    let marker = rig.log.path().join("moving.tmp");
    rig.files.open(&marker, Access::Create).unwrap();
    drop(target.open_log(TOPIC, id(), config(), NOW).unwrap());
    let source = open("/data", &rig.files.after_kill());
    source.finish_moves_to(&target).unwrap();
    assert_eq!(source.list_partitions().unwrap().len(), 1);
}
