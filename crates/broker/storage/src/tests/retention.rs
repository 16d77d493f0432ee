//! Tests for retention and the log start offset.

use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use bytes::Bytes;
use ottla_types::{BrokerId, WallClockMs};

use super::damage::{flip, scrub};
use super::support::{
    NOW, TOPIC, TestLog, batch_at, config, epoch, fill, id, idempotent, offset, segment_path,
};
use crate::files::testing::Faults;
use crate::{LogConfig, LogDir, OsFiles};

/// Returns a log of `count` batches with timestamps one second apart.
fn timed(config: LogConfig, count: i64) -> (TestLog, Vec<Bytes>) {
    let mut rig = TestLog::new(config);
    let all = (0..count)
        .map(|n| {
            let batch = batch_at(NOW.0 + n * 1000, &format!("batch {n}"), 1);
            rig.log
                .append_as_leader(batch, epoch(0), NOW)
                .unwrap()
                .bytes
        })
        .collect();
    (rig, all)
}

#[test]
fn segments_older_than_retention_ms_are_deleted() {
    let (mut rig, all) = timed(
        LogConfig {
            retention_ms: Some(20_000),
            ..config()
        },
        60,
    );
    let now = WallClockMs(NOW.0 + 60_000);
    let end = rig.log.log_end_offset();
    let deleted = rig.expire(now, end);
    let start = rig.log.log_start_offset().get();
    // Only whole segments are deleted, and only if their newest record is older than 20 s.
    assert!((30..=39).contains(&start), "{start}");
    assert_eq!(deleted.first().map(|d| d.base_offset), Some(offset(0)));
    assert_eq!(deleted.last().map(|d| d.end_offset), Some(offset(start)));
    assert_eq!(rig.contents(), all[usize::try_from(start).unwrap()..]);
    assert_eq!(
        rig.log.epochs().first().unwrap().start_offset,
        offset(start)
    );
    // Deleted segments stay on disk as `.deleted` files until they are removed.
    let waiting = |rig: &TestLog| {
        let paths = rig.files.paths(&rig.partition_dir());
        paths
            .iter()
            .filter(|p| p.to_string_lossy().ends_with(".deleted"))
            .count()
    };
    assert!(waiting(&rig) >= deleted.len());
    for segment in deleted {
        segment.remove().unwrap();
    }
    assert_eq!(waiting(&rig), 0);
}

#[test]
fn a_log_is_past_size_retention_only_after_enough_growth() {
    let limited = LogConfig {
        retention_bytes: Some(100_000),
        ..config()
    };
    let (rig, _) = timed(limited, 10);
    assert!(!rig.log.is_past_retention(NOW, offset(100)));
    assert!(rig.log.is_past_retention(NOW, offset(10_000)));
}

#[test]
fn retention_stops_at_the_high_watermark() {
    let everything = LogConfig {
        retention_ms: Some(0),
        ..config()
    };
    let (mut rig, _) = timed(everything, 60);
    let now = WallClockMs(NOW.0 + 1_000_000);
    rig.log.apply_retention(now, offset(25)).unwrap();
    let start = rig.log.log_start_offset();
    assert!(start > offset(10) && start <= offset(25), "{start}");
    let end = rig.log.log_end_offset();
    // The active segment is deleted too once it is entirely below the high watermark.
    rig.expire(now, end);
    assert_eq!(rig.log.log_start_offset(), end);
    assert_eq!(rig.log.size_bytes(), 0);
    let rig = rig.restart();
    assert_eq!(
        (rig.log.log_start_offset(), rig.log.log_end_offset()),
        (end, end)
    );
}

#[test]
fn oldest_segments_beyond_retention_bytes_are_deleted() {
    let limit = LogConfig {
        retention_ms: None,
        retention_bytes: Some(2500),
        ..config()
    };
    let (mut rig, all) = timed(limit, 60);
    let before = rig.log.size_bytes();
    let end = rig.log.log_end_offset();
    rig.expire(NOW, end);
    let after = rig.log.size_bytes();
    assert!(
        before > 4000 && (2500..3600).contains(&after),
        "{before} {after}"
    );
    let start = usize::try_from(rig.log.log_start_offset().get()).unwrap();
    assert_eq!(rig.contents(), all[start..]);
}

#[test]
fn without_the_delete_policy_only_the_log_start_offset_deletes_segments() {
    let kept = LogConfig {
        retention_ms: Some(0),
        cleanup_delete: false,
        ..config()
    };
    let (mut rig, all) = timed(kept, 60);
    let now = WallClockMs(NOW.0 + 1_000_000);
    let end = rig.log.log_end_offset();
    assert!(rig.log.apply_retention(now, end).unwrap().is_empty());
    assert_eq!(rig.contents(), all);
    let deleted = rig.delete_below(offset(33));
    assert!(deleted.len() > 1 && deleted.iter().all(|d| d.end_offset <= offset(33)));
    assert_eq!(rig.log.log_start_offset(), offset(33));
    // The log start offset never decreases and never exceeds the log end offset.
    assert!(rig.log.set_log_start_offset(offset(12)).unwrap().is_empty());
    assert_eq!(rig.log.log_start_offset(), offset(33));
    assert!(rig.log.set_log_start_offset(offset(61)).is_err());
    rig.checkpoint();
    let mut rig = rig.restart();
    assert_eq!(rig.log.log_start_offset(), offset(33));
    assert_eq!(rig.contents()[0], {
        let at = all
            .iter()
            .position(|b| Some(b) == rig.contents().first())
            .unwrap();
        assert_eq!(at, 33);
        all[at].clone()
    });
    rig.append("on", 1);
}

#[test]
fn readers_of_a_deleted_segment_finish() {
    let (mut rig, all) = timed(
        LogConfig {
            retention_ms: Some(0),
            ..config()
        },
        30,
    );
    let reader = rig.log.reader();
    let end = reader.log_end_offset();
    let slice = reader.locate(offset(0), end, 100_000, true).unwrap();
    for segment in rig
        .log
        .apply_retention(WallClockMs(NOW.0 + 1_000_000), end)
        .unwrap()
    {
        segment.remove().unwrap();
    }
    let bytes = slice.read().unwrap();
    assert!(bytes.starts_with(&all[0]));
}

#[test]
fn interrupted_deletion_leaves_no_gap() {
    for calls in 0..40 {
        for seed in 0..4 {
            let (mut rig, all) = timed(
                LogConfig {
                    retention_ms: Some(20_000),
                    ..config()
                },
                60,
            );
            rig.flush();
            rig.checkpoint();
            let faults = crate::files::testing::Faults {
                calls_left: Some(calls),
                ..Default::default()
            };
            rig.files.set_faults(faults);
            let end = rig.log.log_end_offset();
            let _ = rig.log.apply_retention(WallClockMs(NOW.0 + 60_000), end);
            let rig = rig.power_loss(seed);
            let found = rig.contents();
            assert!(!found.is_empty());
            assert_eq!(
                found,
                all[all.len() - found.len()..],
                "calls {calls}, seed {seed}"
            );
        }
    }
}

#[test]
fn persisted_log_start_survives_a_crash_and_stale_checkpoints() {
    for power_loss in [false, true] {
        let (mut rig, all) = timed(config(), 60);
        rig.flush();
        let late = rig.checkpoint_entry(offset(60));
        rig.log.set_log_start_offset(offset(33)).unwrap();
        rig.dir.write_log_starts().unwrap();
        // Write a stale checkpoint, collected before the log start offset advanced.
        rig.dir.write_checkpoints(&[late]).unwrap();
        let rig = if power_loss {
            rig.power_loss(7)
        } else {
            rig.kill()
        };
        assert_eq!(rig.log.log_start_offset(), offset(33));
        assert_eq!(rig.contents().last(), all.last());
        assert_eq!(rig.log.epochs().first().unwrap().start_offset, offset(33));
    }
}

#[test]
fn recreated_partition_does_not_inherit_the_log_start() {
    let (mut rig, _) = timed(config(), 60);
    rig.log.set_log_start_offset(offset(33)).unwrap();
    rig.dir.write_log_starts().unwrap();
    let config = rig.log.config().clone();
    rig.dir.delete_log(rig.log).unwrap();
    let opened = rig.dir.open_log(TOPIC, id(), config.clone(), NOW).unwrap();
    rig.dir.write_log_starts().unwrap();
    drop(opened);
    let rig = TestLog::open(rig.files.after_kill(), config);
    assert_eq!(rig.log.log_start_offset(), offset(0));
}

#[test]
fn corrupt_time_index_does_not_expire_records() {
    let hour = LogConfig {
        retention_ms: Some(3_600_000),
        ..config()
    };
    let (rig, all) = timed(hour, 60);
    let mut rig = rig.restart();
    let index = segment_path(&rig.partition_dir(), 0, "timeindex");
    rig.files.corrupt(&index, |bytes| bytes.fill(0));
    let end = rig.log.log_end_offset();
    let deleted = rig.log.apply_retention(WallClockMs(NOW.0 + 60_000), end);
    assert!(deleted.unwrap().is_empty());
    assert_eq!(rig.contents(), all);
}

#[test]
fn retention_frees_space_when_files_cannot_be_created() {
    let short = LogConfig {
        retention_ms: Some(20_000),
        ..config()
    };
    let disk_full = Faults {
        space_left: Some(0),
        ..Faults::default()
    };
    let no_descriptors = Faults {
        fail_opens: true,
        ..Faults::default()
    };
    for faults in [disk_full, no_descriptors] {
        let (mut rig, _) = timed(short.clone(), 60);
        let reader = rig.log.reader();
        let end = rig.log.log_end_offset();
        let bases = reader.segment_bases();
        // A timestamp lookup opens the time indexes before the fault is injected.
        reader.max_timestamp(end).unwrap();
        rig.files.set_faults(faults.clone());
        let now = WallClockMs(NOW.0 + 1_000_000);
        rig.log.apply_retention(now, end).unwrap();
        // The sync of the directory needs one descriptor, but no space.
        rig.files.set_faults(Faults {
            fail_opens: false,
            ..faults
        });
        let deleted = rig.delete_below(rig.log.log_start_offset());
        assert_eq!(deleted.len(), bases.len() - 1);
        assert_eq!(Some(&rig.log.log_start_offset().get()), bases.last());
        // The active segment is deleted as soon as a new one can be created.
        rig.files.set_faults(Faults::default());
        rig.expire(now, end);
        assert_eq!(rig.log.log_start_offset(), end);
    }
}

#[test]
fn retention_frees_space_when_renames_fail() {
    let short = LogConfig {
        retention_ms: Some(20_000),
        ..config()
    };
    let (mut rig, all) = timed(short, 60);
    let reader = rig.log.reader();
    let end = rig.log.log_end_offset();
    let slice = reader.locate(offset(0), end, 100_000, true).unwrap();
    rig.files.set_faults(Faults {
        fail_renames: true,
        ..Faults::default()
    });
    let now = WallClockMs(NOW.0 + 60_000);
    let deleted = rig.expire(now, end);
    assert!(!deleted.is_empty());
    for segment in deleted {
        let log = segment_path(&rig.partition_dir(), segment.base_offset.get(), "log");
        assert_eq!(rig.files.content(&log), None);
        segment.remove().unwrap();
    }
    // A read in progress still succeeds.
    assert!(slice.read().unwrap().starts_with(&all[0]));
}

#[test]
fn missing_time_index_does_not_expire_records() {
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 100_000,
        ..config()
    });
    let old = NOW.0 - 30 * 24 * 3_600_000;
    for n in 0..81 {
        let timestamp = if n == 0 { NOW.0 } else { old };
        let batch = batch_at(timestamp, &format!("batch {n}"), 1);
        rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    let rig = rig.restart();
    let times = segment_path(&rig.partition_dir(), 0, "timeindex");
    assert!(rig.files.content(&times).is_some());
    rig.files.lose(&times);
    let mut rig = rig.kill();
    let end = rig.log.log_end_offset();
    assert!(rig.log.apply_retention(NOW, end).unwrap().is_empty());
    assert_eq!(rig.log.log_start_offset(), offset(0));
}

#[test]
fn time_index_incomplete_after_a_full_disk_does_not_expire_records() {
    let old = NOW.0 - 30 * 24 * 3_600_000;
    for space in (4_500..7_000).step_by(12) {
        let mut rig = TestLog::new(LogConfig {
            segment_bytes: 100_000,
            index_interval_bytes: 0,
            ..config()
        });
        rig.files.set_faults(Faults {
            space_left: Some(space),
            ..Faults::default()
        });
        for n in 0..100 {
            let timestamp = if n == 0 { NOW.0 } else { old };
            let batch = batch_at(timestamp, "value", 1);
            if rig.log.append_as_leader(batch, epoch(0), NOW).is_err() {
                break;
            }
        }
        rig.log.truncate_to(offset(50)).unwrap();
        rig.files.set_faults(Faults::default());
        let deleted = rig.log.apply_retention(NOW, offset(50)).unwrap();
        assert!(deleted.is_empty(), "space {space}");
    }
}

#[test]
fn scrub_ignores_only_batches_entirely_below_the_log_start() {
    for (start, matters) in [(4, true), (5, true), (6, false)] {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 50);
        rig.flush();
        rig.log.set_log_start_offset(offset(start)).unwrap();
        // Corrupt the batch with offsets 4 and 5.
        flip(&rig, 0, all[0].len() + all[1].len());
        scrub(&rig);
        let found = rig.log.damage().map(|damage| damage.offset);
        assert_eq!(found, matters.then(|| offset(start)));
    }
}

#[test]
fn a_refreshed_scrub_reads_every_byte_once() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    rig.flush();
    let mut scrub = rig.log.reader().scrub(rig.log.log_end_offset());
    let mut total = 0;
    while let Some(read) = scrub.step(&mut [0; 300]).unwrap() {
        total += read;
        let later = batch_at(NOW.0, &"x".repeat(300), 1);
        rig.log.append_as_leader(later, epoch(99), NOW).unwrap();
        scrub.refresh();
    }
    assert_eq!(total, all.iter().map(Bytes::len).sum::<usize>());
}

#[test]
fn a_log_that_holds_early_rolls_rolls_only_by_size() {
    for (is_held, rolls) in [(false, true), (true, false)] {
        let mut rig = TestLog::new(crate::LogConfig {
            segment_index_bytes: 4,
            index_interval_bytes: 0,
            ..config()
        });
        rig.log.hold_early_rolls(is_held);
        (0..3).for_each(|_| drop(rig.append("a", 1)));
        assert_eq!(rig.log.segment_count() > 1, rolls);
        assert_eq!(rig.restart().contents().len(), 3);
    }
}

#[test]
fn a_deleted_segment_is_freed_in_steps_unless_it_has_a_reader() {
    for has_reader in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let (dir, _) = LogDir::open(root.path(), BrokerId(1), Arc::new(OsFiles)).unwrap();
        let config = LogConfig {
            segment_bytes: 9 << 20,
            ..LogConfig::default()
        };
        let (mut log, _) = dir.open_log(TOPIC, id(), config, NOW).unwrap();
        for _ in 0..2 {
            let batch = batch_at(NOW.0, &"x".repeat(8 << 20), 1);
            log.append_as_leader(batch, epoch(0), NOW).unwrap();
        }
        let observer = std::fs::File::open(log.path().join(format!("{:020}.log", 0))).unwrap();
        let locate = || log.reader().locate(offset(0), offset(1), 1, true).unwrap();
        let _slice = has_reader.then(locate);
        log.set_log_start_offset(offset(1)).unwrap();
        let flushed = log.begin_flush().unwrap().run();
        log.on_flushed(flushed).unwrap();
        for segment in log.set_log_start_offset(offset(1)).unwrap() {
            assert!(
                segment
                    .unlink()
                    .unwrap()
                    .is_none_or(|mut file| file.shrink())
            );
        }
        let file = observer.metadata().unwrap();
        assert_eq!((file.nlink(), file.len() > 8 << 20), (0, has_reader));
    }
}

#[test]
fn a_retry_is_recognized_after_its_segment_is_deleted_and_the_power_fails() {
    for seed in 0..60 {
        let mut rig = TestLog::new(LogConfig {
            segment_ms: 1,
            ..config()
        });
        let batch = idempotent(7, 0, 0, 2);
        let header = ottla_records::BatchHeader::parse(&batch).unwrap();
        let appended = rig.log.append_as_leader(batch, epoch(0), WallClockMs(0));
        appended.unwrap();
        rig.flush();
        assert!(rig.log.maybe_roll(WallClockMs(i64::MAX / 2)).unwrap());
        // Cover three cases: the producer snapshot of the roll is written, lost with the process,
        // or still waiting to be written.
        match seed % 3 {
            0 => rig.flush(),
            1 => rig = rig.kill(),
            _ => {}
        }
        rig.log.set_log_start_offset(offset(2)).unwrap();
        if seed % 2 == 0 {
            rig.flush();
            rig.log.set_log_start_offset(offset(2)).unwrap();
            assert_eq!(rig.log.segment_count(), 1);
        }
        rig.checkpoint();

        let verdict = rig.power_loss(seed).log.check_sequence(&header);
        let is_duplicate = matches!(verdict, crate::SequenceVerdict::Duplicate { .. });
        assert!(is_duplicate, "seed {seed}: {verdict:?}");
    }
}

#[test]
fn a_failed_snapshot_write_unblocks_only_the_deletion_that_was_waiting_for_it() {
    let mut rig = TestLog::new(LogConfig {
        segment_ms: 1,
        ..config()
    });
    let batch = idempotent(7, 0, 0, 2);
    let appended = rig.log.append_as_leader(batch, epoch(0), WallClockMs(0));
    appended.unwrap();
    assert!(rig.log.maybe_roll(WallClockMs(i64::MAX / 2)).unwrap());
    rig.files.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    for deleted in [0, 1] {
        rig.flush();
        let segments = rig.log.set_log_start_offset(offset(2)).unwrap();
        assert_eq!(segments.len(), deleted);
    }
}
