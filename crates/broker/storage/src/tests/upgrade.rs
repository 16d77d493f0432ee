//! The migration of a journal from a release before 0.5.0 (guarantee `crash-recovery`). The suite
//! `tests/faults/releases` opens directories that those releases have really written.

use std::path::PathBuf;

use bytes::{BufMut, Bytes};
use ottla_format::{Format, JOURNAL_BLOCK, JOURNAL_BLOCK_V2};

use super::journal::paths_with;
use super::journal_damage::{keeping_batches, open_dir};
use super::support::{NOW, TOPIC, TestLog, id, read_all, root, segment_path};
use crate::files::testing::{Faults, MemFiles};
use crate::{Access, Files as _, LogConfig, LogDir};

const FORMATS: [Format; 2] = [JOURNAL_BLOCK, JOURNAL_BLOCK_V2];
const SIZE_FILE: &str = "ottla-journal.0000000000000001.2x4096";

/// Returns a directory after a power loss, with five batches of which three are only in an old
/// journal of two files, and those batches.
fn crashed(format: Format) -> (MemFiles, Vec<Bytes>) {
    let mut rig = TestLog::new(LogConfig::default());
    (0..5).for_each(|_| drop(rig.append("old", 1)));
    rig.flush();
    let contents = rig.contents();
    let files = keeping_batches(&rig, 2);
    files.lose(&root().join(ottla_format::LEVEL_FILE));
    files.lose(&paths_with(&files, "journal-control")[0]);

    let batches = contents[2..].concat();
    let mut entry = Vec::new();
    entry.put_u64(9);
    if format == JOURNAL_BLOCK_V2 {
        entry.put_i64(0);
    }
    entry.put_u64(contents[..2].concat().len() as u64);
    entry.put_uint(batches.len() as u64, 4);
    entry.put_slice(&batches);
    let mut body = Vec::new();
    body.put_u64(1);
    body.put_uint(entry.len() as u64, 4);
    body.put_slice(&entry);
    let mut block = format.seal(&body);
    block.resize(4096, 0);
    let marker = "orders-0/00000000000000000000.journal.0000000000000001.9";
    let mut old = vec![
        ("ottla-journal.0000000000000001.0", vec![0; 4096]),
        ("ottla-journal.0000000000000001.1", block),
        (marker, Vec::new()),
    ];
    if format == JOURNAL_BLOCK_V2 {
        old.push((SIZE_FILE, Vec::new()));
    }
    for (name, bytes) in old {
        write(&files, name, bytes);
    }
    (files, contents)
}

fn write(files: &MemFiles, name: &str, bytes: Vec<u8>) {
    let path = root().join(name);
    files.open(&path, Access::Create).unwrap();
    files.corrupt(&path, |file| *file = bytes);
    files.sync_dir(path.parent().unwrap()).unwrap();
}

/// Migrates the directory, and opens its log after a power loss.
fn migrated(files: &MemFiles) -> TestLog {
    let dir = open_dir(files, "/data");
    LogDir::migrate(&[&dir]).unwrap();
    dir.finish_migration().unwrap();
    let files = files.after_power_loss(0);
    assert_eq!(paths_with(&files, "journal."), [] as [PathBuf; 0]);
    TestLog::open(files, LogConfig::default())
}

#[test]
fn an_old_journal_is_replayed_and_removed() {
    for format in FORMATS {
        let (files, contents) = crashed(format);
        let rig = migrated(&files);
        assert!(!rig.recovery.damaged_below_durable, "{format:?}");
        assert_eq!(rig.contents(), contents);
    }
}

#[test]
fn a_directory_opens_whole_although_its_old_broker_has_recorded_the_new_level() {
    for has_journal in [true, false] {
        let (files, contents) = crashed(JOURNAL_BLOCK_V2);
        let level = ottla_format::level_file(ottla_types::Levels::STABLE.max);
        write(&files, ottla_format::LEVEL_FILE, level);
        if !has_journal {
            write(
                &files,
                "orders-0/00000000000000000000.log",
                contents.concat(),
            );
            write(
                &files,
                "recovery-point-offset-checkpoint",
                b"0\n0\n".to_vec(),
            );
            for path in paths_with(&files, "journal.") {
                files.lose(&path);
            }
        }
        LogDir::migrate(&[&open_dir(&files, "/data")]).unwrap();
        let rig = TestLog::open(files.after_kill(), LogConfig::default());
        assert!(!rig.recovery.damaged_below_durable, "{has_journal}");
        assert_eq!(rig.contents(), contents);
    }
}

#[test]
fn a_log_is_damaged_if_a_file_of_its_old_journal_is_missing() {
    let first = "ottla-journal.0000000000000001.0";
    for (format, lost) in [
        (JOURNAL_BLOCK, first),
        (JOURNAL_BLOCK_V2, first),
        (JOURNAL_BLOCK_V2, SIZE_FILE),
    ] {
        let (files, contents) = crashed(format);
        files.lose(&root().join(lost));
        let rig = migrated(&files);
        assert!(rig.recovery.damaged_below_durable, "{format:?} {lost}");
        assert_eq!(rig.contents(), contents);
    }
    for format in FORMATS {
        let (files, _) = crashed(format);
        for path in paths_with(&files, "ottla-journal.") {
            files.lose(&path);
        }
        assert!(migrated(&files).recovery.damaged_below_durable);
    }
}

#[test]
fn a_migration_survives_a_power_loss_at_any_step() {
    for format in FORMATS {
        let (original, contents) = crashed(format);
        for calls in 0.. {
            let files = original.after_kill();
            let dir = open_dir(&files, "/data");
            files.set_faults(Faults {
                calls_left: Some(calls),
                ..Faults::default()
            });
            let has_finished =
                LogDir::migrate(&[&dir]).is_ok() && !dir.failed() && dir.finish_migration().is_ok();
            for seed in 0..8 {
                let rig = migrated(&files.after_power_loss(seed));
                assert!(!rig.recovery.damaged_below_durable, "{calls} calls, {seed}");
                assert_eq!(rig.contents(), contents, "{calls} calls, seed {seed}");
            }
            if has_finished {
                break;
            }
        }
    }
}

#[test]
fn an_old_journal_is_replayed_into_a_log_that_was_moved_to_another_disk() {
    for format in FORMATS {
        let (files, contents) = crashed(format);
        let other = open_dir(&files, "/other");
        let moved = PathBuf::from("/other/orders-0");
        files.rename(&root().join("orders-0"), &moved).unwrap();
        LogDir::migrate(&[&open_dir(&files, "/data"), &other]).unwrap();
        let opened = other.open_log(TOPIC, id(), LogConfig::default(), NOW);
        let (log, recovery) = opened.unwrap();
        assert_eq!(read_all(&log).unwrap(), contents);
        assert!(!recovery.damaged_below_durable);
    }
}

#[test]
fn an_old_journal_is_replayed_into_a_log_that_was_set_aside() {
    for format in FORMATS {
        let (files, contents) = crashed(format);
        let kept = root().join(crate::files::names::soft_deleted_dir(TOPIC, id()));
        files.rename(&root().join("orders-0"), &kept).unwrap();
        LogDir::migrate(&[&open_dir(&files, "/data")]).unwrap();
        let segment = files.content(&segment_path(&kept, 0, "log"));
        assert_eq!(segment.unwrap(), contents.concat());
    }
}

#[test]
fn high_watermarks_are_unknown_after_a_crash_of_an_old_release() {
    let (files, _) = crashed(JOURNAL_BLOCK_V2);
    let rig = migrated(&files);
    assert_eq!(rig.dir.saved_high_watermark(id()), None);
    assert!(rig.kill().dir.saved_high_watermark(id()).is_some());
}
