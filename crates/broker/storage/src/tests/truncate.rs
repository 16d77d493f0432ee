//! Tests for log truncation and the state that it invalidates.

use bytes::Bytes;
use ottla_records::{BatchHeader, end_transaction_marker};
use ottla_types::{Offset, ProducerEpoch, ProducerId, WallClockMs};

use super::support::{NOW, TestLog, batch, config, epoch, fill, idempotent, offset, segment_path};
use crate::files::testing::Faults;
use crate::{LogConfig, LogError, PartitionOffsets, ReadError, SequenceVerdict};

fn next_offset(bytes: &[u8]) -> i64 {
    BatchHeader::parse(bytes).unwrap().next_offset().get()
}

#[test]
fn truncation_removes_the_containing_batch_and_all_later_ones() {
    for to in 0..100 {
        let mut rig = TestLog::new(config());
        let all: Vec<Bytes> = (0..50)
            .map(|n| rig.append(&format!("{n}"), 2).bytes)
            .collect();
        rig.flush();
        let before = rig.log.generation();
        rig.log.truncate_to(offset(to)).unwrap();
        let kept: Vec<Bytes> = all
            .iter()
            .filter(|batch| next_offset(batch) <= to)
            .cloned()
            .collect();
        assert_eq!(rig.contents(), kept);
        assert_eq!(rig.log.log_end_offset().get(), to / 2 * 2);
        assert_ne!(rig.log.generation(), before);
        // Appends after the truncation survive both clean and unclean restarts.
        let mut expected = kept;
        for n in 0..30 {
            let batch = batch(&format!("new {n}"), 3);
            expected.push(
                rig.log
                    .append_as_leader(batch, epoch(1), NOW)
                    .unwrap()
                    .bytes,
            );
        }
        assert_eq!(rig.contents(), expected);
        rig = if to % 2 == 0 {
            rig.restart()
        } else {
            rig.kill()
        };
        assert_eq!(rig.contents(), expected, "to {to}");
        assert!(!rig.recovery.damaged_below_durable);
        let rebuilt = rig.log.rebuild_derived_state().0;
        assert_eq!(&rebuilt, rig.log.epochs(), "log-matching, to {to}");
    }
}

#[test]
fn truncating_beyond_the_end_changes_nothing() {
    let mut rig = TestLog::new(config());
    rig.append("a", 2);
    let before = rig.log.generation();
    rig.log.truncate_to(offset(2)).unwrap();
    assert_eq!(
        (rig.log.generation(), rig.log.log_end_offset()),
        (before, offset(2))
    );
}

#[test]
fn data_appended_after_a_truncation_is_not_assumed_durable() {
    let mut partial_losses = 0;
    for seed in 0..300 {
        let mut rig = TestLog::new(LogConfig {
            segment_bytes: 100_000,
            ..config()
        });
        for n in 0..30 {
            rig.append(&format!("old {n}"), 2);
        }
        rig.flush();
        // The checkpointed recovery point is 60 and the high watermark is 20.
        rig.dir
            .write_checkpoints(&[rig.checkpoint_entry(offset(20))])
            .unwrap();
        rig.log.truncate_to(offset(20)).unwrap();
        let mut all = rig.contents();
        for n in 0..40 {
            let batch = batch(&format!("new and longer {n}"), 2);
            all.push(
                rig.log
                    .append_as_leader(batch, epoch(1), NOW)
                    .unwrap()
                    .bytes,
            );
        }
        // The new batches are unflushed, so a power loss must leave a valid prefix of them.
        let rig = rig.power_loss(seed);
        let found = rig.contents();
        assert!(found.len() >= 10, "seed {seed}");
        assert_eq!(found, all[..found.len()], "seed {seed}");
        assert!(!rig.recovery.damaged_below_durable, "seed {seed}");
        partial_losses += u32::from(found.len() > 10 && found.len() < all.len());
    }
    assert!(
        partial_losses > 10,
        "too few partial losses: {partial_losses}"
    );
}

#[test]
fn recovery_floor_is_removed_after_the_next_checkpoint() {
    let mut rig = TestLog::new(config());
    for n in 0..10 {
        rig.append(&format!("{n}"), 2);
    }
    rig.flush();
    rig.checkpoint();
    rig.log.truncate_to(offset(10)).unwrap();
    let floor = rig
        .partition_dir()
        .join(crate::files::names::RECOVERY_FLOOR);
    rig.append("x", 1);
    rig.flush();
    assert!(
        rig.files.content(&floor).is_some(),
        "no checkpoint was written since"
    );
    rig.checkpoint();
    rig.append("y", 1);
    rig.flush();
    assert!(rig.files.content(&floor).is_none());
}

#[test]
fn recovery_floor_does_not_hide_damage_in_an_idle_log() {
    for is_flushed in [true, false] {
        let mut rig = TestLog::new(LogConfig {
            segment_bytes: 100_000,
            ..config()
        });
        fill(&mut rig, 30);
        rig.flush();
        rig.checkpoint();
        rig.log.truncate_to(offset(20)).unwrap();
        let all: Vec<Bytes> = (0..20)
            .map(|n| rig.append(&format!("new {n}"), 2).bytes)
            .collect();
        rig.flush();
        rig.checkpoint();
        // The log is now idle. Cover both a further flush and only the periodic roll check.
        if is_flushed {
            rig.flush();
        } else {
            rig.log.maybe_roll(NOW).unwrap();
        }
        let end = rig.log.log_end_offset();
        let log = segment_path(&rig.partition_dir(), 0, "log");
        let late = all[10..].concat().len();
        rig.files.corrupt(&log, |bytes| {
            let at = bytes.len() - late + 80;
            bytes[at] ^= 1;
        });
        let rig = rig.kill();
        let reported = rig.recovery.damaged_below_durable;
        assert!(reported || rig.log.log_end_offset() == end);
    }
}

#[test]
fn truncation_rebuilds_producer_state() {
    let mut rig = TestLog::new(config());
    for n in 0..20 {
        rig.log
            .append_as_leader(idempotent(5, 0, n * 2, 2), epoch(0), NOW)
            .unwrap();
    }
    rig.flush();
    rig.log.truncate_to(offset(20)).unwrap();
    let header = |sequence| BatchHeader::parse(&idempotent(5, 0, sequence, 2)).unwrap();
    assert_eq!(rig.log.check_sequence(&header(20)), SequenceVerdict::New);
    assert!(matches!(
        rig.log.check_sequence(&header(10)),
        SequenceVerdict::Duplicate { base_offset, .. } if base_offset == offset(10)
    ));
    // Recovery must not load a producer snapshot from before the truncation.
    for n in 0..20 {
        rig.log
            .append_as_leader(idempotent(6, 0, n * 2, 2), epoch(0), NOW)
            .unwrap();
    }
    rig.flush();
    let before = rig.log.producers();
    let rig = rig.kill();
    assert_eq!(rig.log.producers(), before);
    assert_eq!(rig.log.check_sequence(&header(20)), SequenceVerdict::New);
}

#[test]
fn corruption_found_during_truncation_is_recorded() {
    for segment in [0, 1] {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 50);
        rig.flush();
        let dir = rig.partition_dir();
        for path in rig.files.paths(&dir) {
            if path.to_string_lossy().ends_with("producers") {
                rig.files.lose(&path);
            }
        }
        let base = rig.log.reader().segment_bases()[segment];
        let valid = usize::try_from(base / 2).unwrap();
        let second = all[valid].len();
        rig.files
            .corrupt(&segment_path(&dir, base, "log"), |bytes| {
                bytes[second + 16] ^= 0xff
            });
        // The corruption is found during the producer replay in one case, and while locating the
        // truncation point in the other.
        let (to, end) = [(60, 60), (base + 4, 100)][segment];
        let result = rig.log.truncate_to(offset(to));
        assert!(
            matches!(result, Err(LogError::Corrupt { .. })),
            "{result:?}"
        );
        assert_eq!(rig.log.log_end_offset(), offset(end));
        assert_eq!(rig.log.damage().unwrap().segment, offset(base));
        // After the quarantine, the remaining log is valid.
        rig.log.quarantine_damage().unwrap();
        assert_eq!(rig.log.log_end_offset(), offset(base));
        assert_eq!(rig.log.damage(), None);
        assert_eq!(rig.contents(), all[..valid]);
    }
}

#[test]
fn full_truncation_restarts_the_log_at_any_offset() {
    for to in [0, 7, 20, 5000] {
        let mut rig = TestLog::new(config());
        for n in 0..20 {
            rig.append(&format!("{n}"), 2);
        }
        rig.flush();
        rig.checkpoint();
        let reader = rig.log.reader();
        rig.log.truncate_fully_and_start_at(offset(to)).unwrap();
        assert_eq!(rig.log.log_start_offset(), offset(to));
        assert_eq!(rig.log.log_end_offset(), offset(to));
        assert_eq!(rig.log.latest_epoch(), None);
        assert!(matches!(
            reader.read(offset(to + 1), offset(99), 1, true),
            Err(ReadError::OutOfRange { .. })
        ));
        let batch = rig
            .log
            .append_as_leader(batch("n", 2), epoch(9), NOW)
            .unwrap()
            .bytes;
        rig.flush();
        let rig = rig.kill();
        assert_eq!(rig.contents(), [batch], "to {to}");
        assert_eq!(rig.log.log_start_offset(), offset(to));
    }
}

#[test]
fn interrupted_truncation_leaves_a_prefix() {
    // Simulate a power loss after each mutating file system call in turn.
    for calls in 0..60 {
        for seed in 0..6 {
            let mut rig = TestLog::new(config());
            let all: Vec<Bytes> = (0..50)
                .map(|n| rig.append(&format!("{n}"), 2).bytes)
                .collect();
            rig.flush();
            rig.checkpoint();
            let faults = crate::files::testing::Faults {
                calls_left: Some(calls),
                ..Default::default()
            };
            rig.files.set_faults(faults);
            let done = rig.log.truncate_to(offset(31)).is_ok();
            let rig = rig.power_loss(seed);
            let found = rig.contents();
            assert!(
                found.len() >= 15,
                "calls {calls}, seed {seed}: {}",
                found.len()
            );
            assert_eq!(found, all[..found.len()], "calls {calls}, seed {seed}");
            assert!(
                !done || found.len() == 15,
                "a completed truncation is durable"
            );
        }
    }
}

#[test]
fn a_high_watermark_from_before_a_truncation_does_not_cover_new_records() {
    let mut rig = TestLog::new(config());
    rig.append("kept", 2);
    rig.append("given up", 3);
    rig.flush();
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(5))])
        .unwrap();
    rig.log.truncate_to(offset(2)).unwrap();
    rig.append("uncommitted", 3);
    rig.flush();
    assert_eq!(rig.kill().recovery.high_watermark, offset(2));
}

#[test]
fn producer_state_that_is_incomplete_because_of_corruption_is_not_used() {
    let mut rig = TestLog::new(LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    });
    for sequence in 0..200 {
        rig.log
            .append_as_leader(idempotent(7, 0, sequence, 1), epoch(0), NOW)
            .unwrap();
    }
    let magic_of_second = rig.contents()[0].len() + 16;
    rig.files
        .corrupt(&segment_path(rig.log.path(), 0, "log"), |bytes| {
            bytes[magic_of_second] = 9
        });
    assert!(matches!(
        rig.log.truncate_to(offset(199)),
        Err(LogError::Corrupt { .. })
    ));
    assert_eq!(rig.log.log_end_offset(), offset(199));
    assert!(rig.log.ensure_producer_state().is_err());
    assert_eq!(rig.log.advance_last_stable_offset(offset(199)), offset(0));
    rig.log.quarantine_damage().unwrap();
    rig.log.ensure_producer_state().unwrap();
}

#[test]
fn truncation_below_the_only_snapshot_keeps_the_producers_of_deleted_segments() {
    for calls in (0..40).map(Some).chain([None]) {
        let mut rig = TestLog::new(LogConfig {
            segment_ms: 1,
            ..config()
        });
        let append = |rig: &mut TestLog, batch| {
            rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
        };
        append(&mut rig, idempotent(7, 0, 0, 2));
        rig.flush();
        assert!(rig.log.maybe_roll(WallClockMs(i64::MAX / 2)).unwrap());
        // The snapshot of the roll is lost, so the deletion takes one at the log end offset.
        let mut rig = rig.kill();
        append(&mut rig, idempotent(8, 0, 0, 1));
        append(&mut rig, idempotent(7, 0, 2, 1));
        rig.log.set_log_start_offset(offset(2)).unwrap();
        rig.flush();
        assert_eq!(rig.log.set_log_start_offset(offset(2)).unwrap().len(), 1);
        rig.checkpoint();

        rig.files.set_faults(Faults {
            calls_left: calls,
            ..Faults::default()
        });
        let _ = rig.log.truncate_to(offset(3));
        if let Some(seed) = calls {
            rig = rig.power_loss(seed);
            rig.log.truncate_to(offset(3)).unwrap();
        }
        let verdict = |sequence, count| {
            let batch = idempotent(7, 0, sequence, count);
            rig.log.check_sequence(&BatchHeader::parse(&batch).unwrap())
        };
        let is_duplicate = matches!(verdict(0, 2), SequenceVerdict::Duplicate { .. });
        assert!(is_duplicate, "power lost after {calls:?} calls");
        assert_eq!(verdict(2, 1), SequenceVerdict::New);
    }
}

#[test]
fn only_an_empty_log_without_a_snapshot_needs_its_leaders_producers() {
    let mut leader = TestLog::new(config());
    for sequence in [0, 2] {
        let batch = idempotent(7 + i64::from(sequence), 0, sequence, 2);
        leader.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    leader.log.set_log_start_offset(offset(3)).unwrap();
    let below = leader
        .log
        .producers_below_start(leader.log.log_end_offset());
    let batches = leader.contents();

    let mut rig = TestLog::new(config());
    rig.log.truncate_fully_and_start_at(offset(3)).unwrap();
    let mut rig = rig.kill();
    assert!(rig.log.needs_producers());
    // A log whose full truncation failed must repeat it before it asks for the producer state.
    rig.files.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    assert!(rig.log.truncate_fully_and_start_at(offset(3)).is_err());
    assert!(!rig.log.needs_producers());
    rig.files.set_faults(Faults::default());
    rig.log.truncate_fully_and_start_at(offset(3)).unwrap();
    assert!(rig.log.needs_producers());
    rig.log.adopt_producers(&below).unwrap();
    assert!(!rig.log.needs_producers());
    // This batch begins below the log start offset.
    rig.log.append_as_follower(&batches, NOW).unwrap();
    rig.flush();
    assert_eq!(rig.kill().log.producers(), leader.log.producers());

    // A log that retention has emptied keeps its own state.
    for _ in 0..2 {
        let later = WallClockMs(i64::MAX / 2);
        leader.log.apply_retention(later, offset(4)).unwrap();
        leader.flush();
    }
    assert_eq!(leader.log.size_bytes(), 0);
    assert!(!leader.log.needs_producers());
}

#[test]
fn producer_state_from_the_leader_does_not_expect_a_continuing_producer_to_start_at_zero() {
    let mut leader = TestLog::new(config());
    let marker = end_transaction_marker(0, ProducerId(7), ProducerEpoch::ZERO, true, 0);
    for batch in [idempotent(7, 0, 0, 1), marker] {
        leader.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    leader.log.set_log_start_offset(offset(2)).unwrap();
    for sequence in 1..=5 {
        let batch = idempotent(7, 0, sequence, 1);
        leader.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    let mut rig = TestLog::new(config());
    rig.log.truncate_fully_and_start_at(offset(2)).unwrap();
    rig.log
        .adopt_producers(
            &leader
                .log
                .producers_below_start(leader.log.log_end_offset()),
        )
        .unwrap();
    let retry = BatchHeader::parse(&idempotent(7, 0, 1, 1)).unwrap();
    assert_eq!(rig.log.check_sequence(&retry), SequenceVerdict::New);
}

#[test]
fn no_checkpoint_brings_back_the_high_watermark_from_before_a_truncation() {
    let outdated_marks: fn(TestLog, PartitionOffsets) -> TestLog = |rig, checkpointed| {
        rig.dir.write_checkpoints(&[checkpointed]).unwrap();
        rig
    };
    let no_marks = |rig, _| rig;
    let crash = |rig: TestLog, _| TestLog::open(rig.files.after_kill(), config());
    for meanwhile in [outdated_marks, no_marks, crash] {
        let mut rig = TestLog::new(config());
        rig.append("kept", 4);
        fill(&mut rig, 10);
        rig.flush();
        rig.checkpoint();
        let checkpointed = rig.checkpoint_entry(rig.log.log_end_offset());
        rig.log.truncate_to(offset(4)).unwrap();
        fill(&mut rig, 10);
        rig.flush();

        let mut rig = meanwhile(rig, checkpointed);
        rig.dir.write_checkpoints(&[]).unwrap();
        rig.flush();
        assert!(!rig.log.has_recovery_floor());
        let rig = TestLog::open(rig.files.after_kill(), config());
        assert_eq!(rig.recovery.high_watermark, offset(4));
    }
}

#[test]
fn a_truncation_of_unflushed_records_caps_the_checkpointed_high_watermark() {
    let config = LogConfig {
        flush_messages: u64::MAX,
        ..LogConfig::default()
    };
    let mut rig = TestLog::new(config.clone());
    rig.append("kept", 2);
    rig.append("cut", 2);
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(4))])
        .unwrap();
    rig.log.truncate_to(offset(2)).unwrap();
    rig.append("uncommitted", 2);
    let rig = TestLog::open(rig.files.after_kill(), config);
    assert_eq!(rig.recovery.high_watermark, offset(2));
}

#[test]
fn a_pinned_read_of_truncated_records_reports_no_damage() {
    let mut rig = TestLog::new(LogConfig::default());
    fill(&mut rig, 10);
    let pinned = rig.log.reader().pin();
    rig.log.truncate_to(offset(2)).unwrap();
    assert!(pinned.read(offset(8), Offset::MAX, 1 << 20, true).is_err());
    assert!(pinned.damage().is_none());
}
