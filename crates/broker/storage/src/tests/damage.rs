//! Tests that corruption is detected and distinguished from the loss of an unsynced tail.

use super::support::{NOW, TestLog, config, fill, offset, segment_path};
use crate::files::testing::{FailedReads, Faults};
use crate::{LogConfig, PartitionOffsets, ReadError};

#[test]
fn corruption_of_durable_data_is_reported_and_quarantined() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let bad = segment_path(&rig.partition_dir(), 0, "log");
    // With fsync before acknowledgement, data below the high watermark is durable even above the
    // recovery point.
    let mut checkpointed = rig.checkpoint_entry(offset(100));
    checkpointed.recovery_point = offset(0);
    rig.dir.write_checkpoints(&[checkpointed]).unwrap();
    let size = rig.files.content(&bad).unwrap().len();
    rig.files
        .corrupt(&bad, |bytes| bytes[all[0].len() + 80] ^= 1);
    let rig = rig.kill();
    assert!(rig.recovery.damaged_below_durable);
    assert_eq!(rig.contents(), all[..1], "never served");
    let quarantined: Vec<_> = rig.files.paths(&rig.partition_dir());
    let quarantined: Vec<_> = quarantined
        .iter()
        .filter(|p| p.to_string_lossy().ends_with(".damaged"))
        .collect();
    assert!(quarantined.len() > 3, "{quarantined:?}");
    let kept = rig.files.content(quarantined[0]).unwrap();
    assert_eq!(kept.len(), size - all[0].len());
    // The damage must still be reported after a crash before the controller is notified.
    let mut rig = rig.kill();
    assert!(rig.recovery.damaged_below_durable);
    rig.log.forget_damage(true).unwrap();
    rig.checkpoint();
    let rig = rig.kill();
    assert!(!rig.recovery.damaged_below_durable);
}

#[test]
fn corruption_found_during_replay_is_truncated_and_reported() {
    for clean in [true, false] {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 50);
        rig.flush();
        rig.checkpoint();
        let dir = rig.partition_dir();
        let (files, settings) = if clean {
            let config = rig.log.config().clone();
            (rig.restart().files, config)
        } else {
            let config = rig.log.config().clone();
            (rig.files.after_kill(), config)
        };
        // Corrupt a batch header far below the recovery point, and delete the snapshots to force a
        // full replay.
        let bad = segment_path(&dir, 0, "log");
        files.corrupt(&bad, |bytes| bytes[all[0].len() + 16] ^= 0xff);
        for path in files.paths(&dir) {
            let name = path.to_string_lossy().into_owned();
            if name.ends_with("snapshot") || name.ends_with("producers") {
                files.lose(&path);
            }
        }
        let mut rig = TestLog::open(files, settings);
        assert!(rig.recovery.damaged_below_durable, "clean {clean}");
        assert_eq!(rig.contents(), all[..1], "clean {clean}");
        // The truncated log accepts batches from the leader again.
        rig.log.append_as_follower(&all[1..2], NOW).unwrap();
        assert_eq!(rig.contents(), all[..2]);
    }
}

#[test]
fn log_ending_below_the_high_watermark_is_damaged() {
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 100_000,
        ..config()
    });
    let all = fill(&mut rig, 10);
    rig.flush();
    rig.checkpoint();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    rig.files
        .corrupt(&path, |bytes| bytes.truncate(bytes.len() - all[9].len()));
    let rig = rig.kill();
    assert!(rig.recovery.damaged_below_durable && rig.recovery.checkpoint_ahead);
    assert_eq!(
        rig.recovery.high_watermark,
        offset(18),
        "crash-recovery: clamped"
    );
}

#[test]
fn losing_unsynced_records_is_not_damage_for_a_topic_without_fsync() {
    for seed in 0..50 {
        let page = LogConfig {
            flush_messages: u64::MAX,
            ..config()
        };
        let mut rig = TestLog::new(page);
        let all = fill(&mut rig, 40);
        // The high watermark was checkpointed without a flush.
        rig.dir
            .write_checkpoints(&[rig.checkpoint_entry(offset(80))])
            .unwrap();
        let rig = rig.power_loss(seed);
        let found = rig.contents();
        assert_eq!(found, all[..found.len()], "seed {seed}");
        assert!(!rig.recovery.damaged_below_durable, "seed {seed}");
        assert_eq!(
            rig.recovery.checkpoint_ahead,
            found.len() < 40,
            "crash-recovery, seed {seed}"
        );
    }
}

/// Simulates a power loss and reopens the log with the default flush mode, as a broker does before
/// it has topic configurations.
fn power_loss_before_metadata(rig: TestLog, seed: u64) -> TestLog {
    TestLog::open(rig.files.after_power_loss(seed), config())
}

#[test]
fn recovery_knows_the_flush_mode_before_topic_configs_are_loaded() {
    let page = LogConfig {
        flush_messages: u64::MAX,
        ..config()
    };
    for seed in 0..50 {
        // Cover both a log that was created without fsync, and a log whose fsync was turned off
        // later.
        for begin in [page.clone(), config()] {
            let mut rig = TestLog::new(begin);
            rig.checkpoint();
            rig.log.set_config(page.clone());
            fill(&mut rig, 40);
            rig.dir
                .write_checkpoints(&[rig.checkpoint_entry(offset(80))])
                .unwrap();
            let rig = power_loss_before_metadata(rig, seed);
            assert!(!rig.recovery.damaged_below_durable, "seed {seed}");
            // A second restart without topic configurations must not report damage either.
            let rig = power_loss_before_metadata(rig, seed);
            assert!(!rig.recovery.damaged_below_durable, "seed {seed}");
        }
    }
}

#[test]
fn high_watermark_is_durable_after_fsync_is_turned_on_again() {
    let page = LogConfig {
        flush_messages: u64::MAX,
        segment_bytes: 100_000,
        ..config()
    };
    let mut rig = TestLog::new(page);
    let all = fill(&mut rig, 40);
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(80))])
        .unwrap();
    rig.log.set_config(config());
    rig.flush();
    let mut checkpointed = rig.checkpoint_entry(offset(80));
    checkpointed.recovery_point = offset(0);
    rig.dir.write_checkpoints(&[checkpointed]).unwrap();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    rig.files
        .corrupt(&path, |bytes| bytes.truncate(bytes.len() - all[39].len()));
    let rig = power_loss_before_metadata(rig, 1);
    assert!(rig.recovery.damaged_below_durable);
}

#[test]
fn losing_flushed_records_is_damage_even_for_a_topic_without_fsync() {
    let mut rig = TestLog::new(LogConfig {
        flush_messages: u64::MAX,
        segment_bytes: 100_000,
        ..config()
    });
    let all = fill(&mut rig, 10);
    rig.flush();
    rig.checkpoint();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    rig.files
        .corrupt(&path, |bytes| bytes.truncate(bytes.len() - all[9].len()));
    assert!(rig.kill().recovery.damaged_below_durable);
}

/// Overwrites the last offset delta of the batch at `position` and recomputes its CRC.
fn set_last_offset_delta(bytes: &mut [u8], position: usize, size: usize, delta: i32) {
    let batch = &mut bytes[position..position + size];
    batch[23..27].copy_from_slice(&delta.to_be_bytes());
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

#[test]
fn batch_extending_past_its_segment_is_corrupt() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    rig.files.corrupt(&path, |bytes| {
        set_last_offset_delta(bytes, all[0].len(), all[1].len(), 65_536);
    });
    let end = rig.log.log_end_offset();
    let reader = rig.log.reader();
    for at_least_one in [false, true] {
        let read = reader.read(offset(2), end, 1 << 20, at_least_one);
        assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
        let located = reader.locate(offset(2), end, 1 << 20, at_least_one);
        assert!(
            matches!(located, Err(ReadError::Corrupt { .. })),
            "{located:?}"
        );
    }
}

#[test]
fn decreasing_offsets_in_a_segment_are_corrupt() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    let third = all[0].len() + all[1].len();
    // The CRC does not cover the base offset.
    rig.files
        .corrupt(&path, |bytes| bytes[third..third + 8].fill(0));
    let reader = rig.log.reader();
    let end = rig.log.log_end_offset();
    let size = all[1].len() + all[2].len();
    let read = reader.read(offset(2), end, size, true);
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
    let located = reader.locate(offset(2), end, size, true);
    assert!(
        matches!(located, Err(ReadError::Corrupt { .. })),
        "{located:?}"
    );
}

/// Flips a bit in the records of the batch at `position` of a segment.
pub(super) fn flip(rig: &TestLog, base: i64, position: usize) {
    let path = segment_path(&rig.partition_dir(), base, "log");
    rig.files
        .corrupt(&path, |bytes| bytes[position + 80] ^= 0x10);
}

/// Scrubs the whole log in small chunks and returns the number of bytes read.
pub(super) fn scrub(rig: &TestLog) -> usize {
    let mut scrub = rig.log.reader().scrub(rig.log.flushed_offset());
    let mut buffer = vec![0; 333];
    let mut read = 0;
    while let Some(count) = scrub.step(&mut buffer).unwrap() {
        read += count;
    }
    read
}

#[test]
fn scrub_reports_corruption_that_was_repaired_meanwhile() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 50);
    rig.flush();
    let bad = rig.log.reader().segment_bases()[1];
    flip(&rig, bad, 0);
    let mut scrub = rig.log.reader().scrub(rig.log.flushed_offset());
    let mut buffer = vec![0; 333];
    while rig.log.damage().is_none() {
        assert!(scrub.step(&mut buffer).unwrap().is_some());
    }
    rig.log.quarantine_damage().unwrap();
    assert_eq!(rig.log.damage(), None);
    assert_eq!(scrub.step(&mut buffer).unwrap(), None);
    assert_eq!(scrub.damage().unwrap().offset, offset(bad));
}

#[test]
fn scrub_reads_all_flushed_data_and_finds_corruption() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let flushed = usize::try_from(rig.log.size_bytes()).unwrap();
    rig.append("not flushed", 2);
    assert_eq!(scrub(&rig), flushed);
    assert_eq!(rig.log.damage(), None);
    let bases: Vec<i64> = rig.log.reader().segment_bases();
    let bad = bases[bases.len() / 2];
    flip(&rig, bad, 0);
    assert!(scrub(&rig) < flushed);
    let damage = rig.log.damage().unwrap();
    assert_eq!((damage.segment, damage.offset), (offset(bad), offset(bad)));
    // The batches before and after the corrupt batch are still served.
    let reader = rig.log.reader();
    let end = rig.log.log_end_offset();
    let before = usize::try_from(bad / 2).unwrap();
    let mut served = Vec::new();
    let mut at = offset(0);
    while let Ok((bytes, next)) = reader.read(at, end, 10_000, true) {
        served.extend_from_slice(&bytes);
        at = next;
    }
    assert_eq!((at, served), (offset(bad), all[..before].concat()));
    let after = reader.read(offset(bad + 2), end, 1, true).unwrap();
    assert_eq!(after.0, all[before + 1]);
}

#[test]
fn verified_slice_ends_before_a_corrupt_batch() {
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 100_000,
        ..config()
    });
    let all = fill(&mut rig, 10);
    let reader = rig.log.reader();
    let end = rig.log.log_end_offset();
    let whole = reader.locate(offset(0), end, 100_000, true).unwrap();
    assert_eq!(reader.checked(&whole).unwrap().len, whole.len);
    flip(&rig, 0, all[..4].concat().len());
    let valid = reader.checked(&whole).unwrap();
    assert_eq!(valid.read().unwrap(), all[..4].concat());
    assert_eq!(valid.next_offset, offset(8));
    assert_eq!(rig.log.damage().unwrap().offset, offset(8));
    let bad = reader.locate(offset(8), end, 100_000, true).unwrap();
    assert!(matches!(
        reader.checked(&bad),
        Err(ReadError::Corrupt { .. })
    ));
}

#[test]
fn damaged_log_is_quarantined_and_rereplicated() {
    for in_segment in [0, 2, 99] {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 50);
        rig.flush();
        rig.checkpoint();
        let bases = rig.log.reader().segment_bases();
        let bad = bases[in_segment.min(bases.len() - 1)];
        let before = usize::try_from(bad / 2).unwrap();
        flip(&rig, bad, 0);
        scrub(&rig);
        rig.log.quarantine_damage().unwrap();
        assert_eq!(rig.log.damage(), None, "the corrupt segment is gone");
        assert_eq!(rig.log.log_end_offset(), offset(bad));
        assert_eq!(rig.log.flushed_offset(), offset(bad));
        assert_eq!(rig.contents(), all[..before]);
        // After a crash, the log must still count as damaged rather than merely short.
        let mut rig = rig.kill();
        assert!(rig.recovery.damaged_below_durable);
        for batch in &all[before..] {
            rig.log
                .append_as_follower(std::slice::from_ref(batch), NOW)
                .unwrap();
        }
        rig.flush();
        assert_eq!(rig.contents(), all);
        let rebuilt = rig.log.rebuild_derived_state().0;
        assert_eq!(rig.log.epochs(), &rebuilt, "log-matching");
        rig.log.forget_damage(true).unwrap();
        rig.checkpoint();
        let rig = rig.kill();
        assert!(!rig.recovery.damaged_below_durable);
        assert_eq!(rig.contents(), all);
    }
}

#[test]
fn damage_is_reported_until_it_is_truncated() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 50);
    rig.flush();
    let bad = rig.log.reader().segment_bases()[1];
    flip(&rig, bad, 0);
    scrub(&rig);
    rig.log.truncate_to(offset(80)).unwrap();
    assert_eq!(rig.log.damage().unwrap().offset, offset(bad));
    rig.log.truncate_to(offset(bad)).unwrap();
    assert_eq!(rig.log.damage(), None);
}

#[test]
fn unreplicated_quarantined_records_stay_on_disk() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 50);
    rig.flush();
    flip(&rig, 0, 0);
    scrub(&rig);
    rig.log.quarantine_damage().unwrap();
    let kept = rig.log.forget_damage(false).unwrap();
    assert!(kept.len() > 3 && kept.iter().all(|name| name.ends_with(".log.lost")));
    let rig = rig.kill();
    assert!(!rig.recovery.damaged_below_durable);
    let path = rig.partition_dir().join(&kept[0]);
    assert!(rig.files.content(&path).is_some());
}

/// Makes reads of the segment at offset `base` fail with `errno`.
fn lose_segment(rig: &TestLog, base: i64, errno: i32) {
    let path = segment_path(&rig.partition_dir(), base, "log");
    rig.files.set_faults(Faults {
        fail_reads: Some(FailedReads { path, errno }),
        ..Faults::default()
    });
}

#[test]
fn bad_sector_affects_one_replica_and_not_the_directory() {
    // A bad sector yields `EIO` for buffered reads and `ENODATA` for direct reads.
    for errno in [5, 61] {
        for scrubbed in [true, false] {
            let mut rig = TestLog::new(config());
            let all = fill(&mut rig, 50);
            rig.flush();
            let reader = rig.log.reader();
            let end = rig.log.log_end_offset();
            let bad = reader.segment_bases()[1];
            lose_segment(&rig, bad, errno);
            if scrubbed {
                scrub(&rig);
            } else {
                let read = reader.read(offset(bad), end, 10_000, true);
                assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
            }
            assert_eq!(rig.log.damage().unwrap().segment, offset(bad));
            // The segments before and after the unreadable one are still served.
            let valid = usize::try_from(bad / 2).unwrap();
            let before = reader.read(offset(bad - 2), end, 10_000, true).unwrap();
            assert_eq!(before, (all[valid - 1].clone(), offset(bad)));
            let after = reader.read(offset(98), end, 10_000, true).unwrap();
            assert_eq!(after.0, all[49]);
            rig.log.quarantine_damage().unwrap();
            assert!(!rig.dir.failed());
            assert_eq!(rig.contents(), all[..valid]);
        }
    }
}

#[test]
fn bad_sector_at_startup_leaves_the_directory_online() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let checkpointed = PartitionOffsets {
        recovery_point: offset(0),
        ..rig.checkpoint_entry(rig.log.log_end_offset())
    };
    rig.dir.write_checkpoints(&[checkpointed]).unwrap();
    let bad = rig.log.reader().segment_bases()[1];
    let path = segment_path(&rig.partition_dir(), bad, "log");
    let files = rig.files.after_kill();
    files.set_faults(Faults {
        fail_reads: Some(FailedReads { path, errno: 5 }),
        ..Faults::default()
    });
    let rig = TestLog::open(files, config());
    assert!(rig.recovery.damaged_below_durable && !rig.dir.failed());
    assert_eq!(rig.contents(), all[..usize::try_from(bad / 2).unwrap()]);
}

#[test]
fn crash_during_quarantine_loses_no_segment() {
    for calls in 0..40 {
        let mut rig = TestLog::new(config());
        fill(&mut rig, 50);
        rig.flush();
        rig.checkpoint();
        let dir = rig.partition_dir();
        let bases = rig.log.reader().segment_bases();
        flip(&rig, bases[2], 0);
        scrub(&rig);
        let segment = |base: &i64| rig.files.content(&segment_path(&dir, *base, "log"));
        let segments: Vec<Vec<u8>> = bases.iter().filter_map(segment).collect();
        assert_eq!(segments.len(), bases.len());
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let _ = rig.log.quarantine_damage();
        let rig = rig.kill();
        let left = rig.files.paths(&dir).into_iter();
        let left: Vec<_> = left.filter_map(|path| rig.files.content(&path)).collect();
        for (base, segment) in bases.iter().zip(&segments) {
            assert!(left.contains(segment), "calls {calls}, segment {base}");
        }
    }
}

#[test]
fn second_quarantine_keeps_the_files_of_the_first() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let segment = segment_path(&rig.partition_dir(), 0, "log");
    let mut kept = Vec::new();
    for _ in 0..2 {
        flip(&rig, 0, 0);
        scrub(&rig);
        kept.push(rig.files.content(&segment));
        rig.log.quarantine_damage().unwrap();
        // Partly re-replicate the log, so that the next round corrupts it again during the repair.
        rig.log.append_as_follower(&all[..1], NOW).unwrap();
        rig.flush();
    }
    let quarantined = ["00000000000000000000.log", "00000000000000000000.1.log"];
    let found = |end: &str| {
        let paths = quarantined.map(|name| segment.with_file_name(format!("{name}{end}")));
        paths.map(|path| rig.files.content(&path)).to_vec()
    };
    assert_eq!(found(".damaged"), kept);
    rig.log.forget_damage(false).unwrap();
    assert_eq!(found(".lost"), kept);
}
