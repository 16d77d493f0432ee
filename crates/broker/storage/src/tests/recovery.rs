//! Tests for log recovery after clean shutdowns, crashes and power loss.

use std::sync::Arc;

use ottla_records::BatchHeader;
use ottla_types::{BrokerId, PartitionId, TopicId};
use uuid::Uuid;

use super::support::{
    NOW, TOPIC, TestLog, batch, config, epoch, fill, id, idempotent, offset, root, segment_path,
};
use crate::{LogConfig, LogDir, PartitionOffsets, SequenceVerdict};

#[test]
fn clean_shutdown_needs_no_scan() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 40);
    let epochs = rig.log.epochs().clone();
    let rig = rig.restart();
    assert_eq!(rig.recovery.scanned_bytes, 0);
    assert_eq!(rig.recovery.indexes_rebuilt, 0);
    assert!(!rig.recovery.damaged_below_durable && !rig.recovery.checkpoint_ahead);
    assert_eq!(rig.recovery.high_watermark, offset(80));
    assert_eq!(rig.contents(), all);
    assert_eq!(rig.log.epochs(), &epochs);
    assert_eq!(rig.log.flushed_offset(), offset(80));
}

#[test]
fn clean_shutdown_marker_applies_to_one_restart_only() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 10);
    let rig = rig.restart().kill();
    assert!(rig.recovery.scanned_bytes > 0 || rig.log.log_end_offset() == offset(20));
    let files = rig.files.paths(&super::support::root());
    assert!(
        !files
            .iter()
            .any(|path| path.ends_with(crate::files::meta::CLEAN_SHUTDOWN))
    );
}

#[test]
fn a_kill_loses_nothing_that_was_written() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 40);
    let mut rig = rig.kill();
    assert_eq!(rig.contents(), all);
    assert_eq!(rig.recovery.truncated_bytes, 0);
    // All recovered records are durable.
    assert_eq!(rig.log.flushed_offset(), offset(80));
    let appended = rig.append("more", 1).bytes;
    let rig = rig.kill();
    assert_eq!(rig.contents().last(), Some(&appended));
}

#[test]
fn torn_tail_is_truncated_to_the_last_complete_batch() {
    for removed_bytes in 1..120 {
        let mut rig = TestLog::new(LogConfig {
            segment_bytes: 100_000,
            ..config()
        });
        let all = fill(&mut rig, 10);
        let path = segment_path(&rig.partition_dir(), 0, "log");
        rig.files
            .corrupt(&path, |bytes| bytes.truncate(bytes.len() - removed_bytes));
        let rig = rig.kill();
        let found = rig.contents();
        let lost = all.iter().rev().scan(0, |sum, batch| {
            let before = *sum;
            *sum += batch.len();
            Some(before)
        });
        let lost = lost.take_while(|before| *before < removed_bytes).count();
        assert_eq!(found, all[..10 - lost], "removed {removed_bytes}");
        assert!(!rig.recovery.damaged_below_durable);
    }
}

#[test]
fn segments_after_a_torn_batch_are_removed() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 50);
    let segments = rig.log.segment_count();
    let path = segment_path(&rig.partition_dir(), 0, "log");
    // Nothing was flushed, so the first segment may be torn anywhere.
    rig.files
        .corrupt(&path, |bytes| bytes[all[0].len() * 2 + 90] ^= 1);
    let mut rig = rig.kill();
    let found = rig.contents();
    assert!(found.len() < 4 && segments > 3);
    assert_eq!(found, all[..found.len()]);
    assert!(rig.recovery.truncated_bytes > 3000);
    assert_eq!(rig.log.segment_count(), 1);
    rig.append("on", 1);
    assert_eq!(rig.restart().contents().len(), found.len() + 1);
}

#[test]
fn the_recovery_scan_begins_at_the_recovery_point() {
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 1 << 20,
        ..config()
    });
    fill(&mut rig, 2000);
    rig.flush();
    rig.log.write_producer_snapshot();
    rig.flush();
    rig.checkpoint();
    let tail = fill_more(&mut rig, 10);
    // The index file lags by up to 64 entries, so the scan starts slightly before the recovery
    // point.
    let rig = rig.kill();
    let limit = tail + 200 + 64 * 300;
    assert!(
        rig.recovery.scanned_bytes < limit as u64,
        "{}",
        rig.recovery.scanned_bytes
    );
    assert!(rig.recovery.scanned_bytes >= tail as u64);
}

#[test]
fn startup_replays_only_batches_after_the_snapshot() {
    let snapshots_of = |rig: &TestLog| {
        let paths = rig.files.paths(&rig.partition_dir());
        let ends_with = |suffix: &str| {
            let named = |path: &&std::path::PathBuf| path.to_string_lossy().ends_with(suffix);
            paths.iter().filter(named).count()
        };
        // A power loss can undo the removal of either file alone.
        ends_with(".snapshot").max(ends_with(".producers"))
    };
    let mut rig = TestLog::new(LogConfig {
        segment_bytes: 1 << 20,
        producer_snapshot_bytes: 5_000,
        ..config()
    });
    let mut last = 0;
    for round in 0..6 {
        for n in 0..100i32 {
            let sequence = round * 200 + n * 2;
            let batch = idempotent(3, 1, sequence, 2);
            last = batch.len() as u64;
            rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
            rig.flush();
            // Superseded snapshots are deleted.
            assert!(snapshots_of(&rig) <= 3);
        }
        assert!(rig.log.size_bytes() > 5_000 && rig.log.segment_count() == 1);
        let producers = rig.log.producers();
        rig = if round % 2 == 0 {
            rig.kill()
        } else {
            rig.power_loss(u64::from(round.unsigned_abs()))
        };
        assert_eq!(rig.log.producers(), producers, "idempotent-writes");
        if round % 2 == 0 {
            let replayed = rig.recovery.replayed_bytes;
            assert!(replayed < 5_000 + last, "{replayed}");
        }
    }
    let rig = rig.restart();
    assert_eq!(
        rig.recovery.replayed_bytes, 0,
        "a clean shutdown writes a snapshot"
    );
}

fn fill_more(rig: &mut TestLog, count: i32) -> usize {
    (0..count)
        .map(|n| {
            let batch = batch(&format!("more {n}"), 2);
            rig.log
                .append_as_leader(batch, epoch(300), NOW)
                .unwrap()
                .bytes
                .len()
        })
        .sum()
}

#[test]
fn missing_or_corrupt_derived_files_are_rebuilt() {
    for kind in [
        "index",
        "timeindex",
        "snapshot",
        "producers",
        "leader-epoch-checkpoint",
    ] {
        for scramble in [false, true] {
            let mut rig = TestLog::new(config());
            fill(&mut rig, 30);
            for n in 0..7 {
                let batch = idempotent(3, 1, n * 2, 2);
                rig.log.append_as_leader(batch, epoch(9), NOW).unwrap();
            }
            rig.flush();
            rig.checkpoint();
            let all = rig.contents();
            let epochs = rig.log.epochs().clone();
            let producers = rig.log.producers();
            let dir = rig.partition_dir();
            for clean in [false, true] {
                for path in rig.files.paths(&dir) {
                    if !path.to_string_lossy().ends_with(kind) {
                        continue;
                    }
                    if scramble {
                        rig.files.corrupt(&path, |bytes| {
                            bytes.iter_mut().for_each(|byte| *byte ^= 0x55);
                        });
                    } else {
                        rig.files.lose(&path);
                    }
                }
                let context = format!("{kind}, scrambled {scramble}, clean {clean}");
                rig = if clean { rig.restart() } else { rig.kill() };
                assert_eq!(rig.contents(), all, "{context}");
                assert_eq!(rig.log.epochs(), &epochs, "{context}");
                assert_eq!(rig.log.producers(), producers, "{context}");
                for n in 2..7i32 {
                    let header = BatchHeader::parse(&idempotent(3, 1, n * 2, 2)).unwrap();
                    let verdict = rig.log.check_sequence(&header);
                    let found = matches!(verdict, SequenceVerdict::Duplicate { .. });
                    assert!(found, "{context}: {verdict:?}");
                }
            }
        }
    }
}

#[test]
fn well_formed_but_wrong_epoch_checkpoint_is_rebuilt() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 40);
    rig.flush();
    rig.checkpoint();
    let expected = rig.log.epochs().clone();
    assert_eq!(expected.entries().len(), 5);
    for wrong in [
        "0\n0\n",
        "0\n1\n0 0\n",
        "0\n2\n0 0\n4 64\n",
        "0\n4\n1 16\n2 32\n3 48\n4 64\n",
        "0\n5\n0 0\n1 18\n2 32\n3 48\n4 64\n",
        "0\n5\n0 0\n1 16\n2 32\n3 48\n5 64\n",
        "0\n4\n0 0\n1 16\n3 48\n4 64\n",
    ] {
        let path = rig.partition_dir().join(crate::files::names::EPOCHS);
        if rig.files.content(&path).is_none() {
            rig = rig.restart();
        }
        rig.files
            .corrupt(&path, |bytes| *bytes = wrong.as_bytes().to_vec());
        rig = rig.kill();
        assert_eq!(rig.log.epochs(), &expected, "{wrong:?}");
    }
}

#[test]
fn the_last_five_batches_of_a_producer_survive_clean_and_unclean_restarts() {
    for clean in [true, false] {
        let mut rig = TestLog::new(config());
        for n in 0..9 {
            rig.log
                .append_as_leader(idempotent(3, 1, n * 2, 2), epoch(9), NOW)
                .unwrap();
        }
        let rig = if clean { rig.restart() } else { rig.kill() };
        for n in 0..9i32 {
            let header = BatchHeader::parse(&idempotent(3, 1, n * 2, 2)).unwrap();
            let verdict = rig.log.check_sequence(&header);
            let known = matches!(verdict, SequenceVerdict::Duplicate { .. });
            assert_eq!(known, n >= 4, "batch {n}, clean {clean}: {verdict:?}");
        }
    }
}

#[test]
fn recovery_evicts_the_same_producers() {
    for together in [1, 7] {
        let mut rig = TestLog::new(LogConfig {
            segment_bytes: 1 << 20,
            producer_ids_max: 100,
            ..config()
        });
        let ids: Vec<i64> = (0..1000).collect();
        for ids in ids.chunks(together) {
            let batches = ids.iter().map(|id| idempotent(*id, 0, 0, 1)).collect();
            rig.log
                .append_many_as_leader(batches, epoch(0), NOW)
                .unwrap();
        }
        let producers = rig.log.producers();
        assert!(producers.len() <= 100);
        assert_eq!(rig.kill().log.producers(), producers, "idempotent-writes");
    }
}

#[test]
fn leftover_files_are_removed_at_startup() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 10);
    rig.flush();
    let dir = rig.partition_dir();
    let put = |name: &str| {
        use crate::files::{Access, Files, write_bytes_at};
        let file = rig.files.open(&dir.join(name), Access::Create).unwrap();
        write_bytes_at(&*file, b"junk", 0).unwrap();
    };
    let leftover = [
        "00000000000000000000.log.deleted",
        "00000000000000000777.log.cleaned",
        "00000000000000000777.log.swap",
        "leader-epoch-checkpoint.3.tmp",
        "00000000000000000777.index",
    ];
    leftover.iter().for_each(|name| put(name));
    let rig = rig.kill();
    assert_eq!(rig.contents(), all);
    for name in leftover {
        assert!(rig.files.content(&dir.join(name)).is_none(), "{name}");
    }
}

#[test]
fn recovery_completes_an_interrupted_compaction_swap() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 30);
    rig.flush();
    let dir = rig.partition_dir();
    // Use a copy of the first segment as the compacted `.swap` file.
    let first = rig.files.content(&segment_path(&dir, 0, "log")).unwrap();
    let next = BatchHeader::parse(&all[0]).unwrap();
    assert_eq!(next.base_offset, 0);
    use crate::files::{Access, Files, write_bytes_at};
    let swap = dir.join("00000000000000000000.log.swap");
    let file = rig.files.open(&swap, Access::Create).unwrap();
    write_bytes_at(&*file, &first, 0).unwrap();
    let rig = rig.kill();
    assert_eq!(rig.contents(), all);
    assert!(rig.files.content(&swap).is_none());
}

#[test]
fn log_ending_below_its_start_offset_is_reset() {
    for seed in 0..20 {
        let mut rig = TestLog::new(config());
        fill(&mut rig, 5);
        // Nothing is flushed, so a power loss can leave the log ending below its start offset.
        rig.log.set_log_start_offset(offset(9)).unwrap();
        rig.dir.write_log_starts().unwrap();
        let rig = rig.power_loss(seed);
        assert_eq!(rig.log.log_start_offset(), offset(9));
        let end = rig.log.log_end_offset();
        assert!(end >= offset(9) && rig.recovery.checkpoint_ahead == (end == offset(9)));
        assert!(end > offset(9) || rig.contents().is_empty());
    }
}

#[test]
fn recreated_partition_ignores_old_checkpoints_after_a_crash() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 5);
    rig.log.set_log_start_offset(offset(5)).unwrap();
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(10))])
        .unwrap();
    let config = rig.log.config().clone();
    rig.dir.delete_log(rig.log).unwrap();
    drop(rig.dir.open_log(TOPIC, id(), config.clone(), NOW).unwrap());
    let rig = TestLog::open(rig.files.after_kill(), config);
    assert_eq!(rig.log.log_start_offset(), offset(0));
    assert!(!rig.recovery.damaged_below_durable && !rig.recovery.checkpoint_ahead);
}

#[test]
fn offsets_collected_before_a_deletion_do_not_apply_to_the_new_topic() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 5);
    rig.flush();
    let mut late = rig.checkpoint_entry(offset(10));
    late.log_start_offset = offset(5);
    let config = rig.log.config().clone();
    rig.dir.delete_log(rig.log).unwrap();
    // This checkpoint removes the deleted partition's entries from disk.
    rig.dir.write_checkpoints(&[]).unwrap();
    let again = PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(8)).unwrap(),
        ..id()
    };
    rig.dir.write_checkpoints(&[late.clone()]).unwrap();
    let (log, _) = rig.dir.open_log(TOPIC, again, config.clone(), NOW).unwrap();
    rig.dir.write_checkpoints(&[late]).unwrap();
    drop((log, rig.dir));
    let (dir, _) = LogDir::open(&root(), BrokerId(1), Arc::new(rig.files.after_kill())).unwrap();
    let (log, recovery) = dir.open_log(TOPIC, again, config, NOW).unwrap();
    assert_eq!(log.log_start_offset(), offset(0));
    assert!(!recovery.damaged_below_durable && !recovery.checkpoint_ahead);
}

#[test]
fn truncating_at_the_log_end_removes_an_empty_epoch() {
    let mut rig = TestLog::new(config());
    rig.append("a", 3);
    let before = rig.log.latest_epoch();
    let end = rig.log.log_end_offset();
    rig.log.assign_epoch(epoch(7), end);
    rig.log.truncate_to(end).unwrap();
    assert_eq!(rig.log.latest_epoch(), before);
}

#[test]
fn corrupt_base_offset_is_detected() {
    // The CRC does not cover the base offset. Corrupt it in each batch in turn, in sealed and
    // active segments.
    for corrupted in 0..40 {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 40);
        rig.flush();
        // Mark everything as committed, with a recovery point of 0 to force a full scan.
        let checkpointed = PartitionOffsets {
            recovery_point: offset(0),
            ..rig.checkpoint_entry(rig.log.log_end_offset())
        };
        rig.dir.write_checkpoints(&[checkpointed]).unwrap();
        let first = offset(2 * corrupted);
        let is_target =
            |bytes: &[u8], at: usize| bytes[at..].starts_with(&first.get().to_be_bytes());
        let dir = rig.partition_dir();
        let segments = rig.files.paths(&dir).into_iter();
        for path in segments.filter(|path| path.extension().is_some_and(|kind| kind == "log")) {
            rig.files.corrupt(&path, |bytes| {
                let mut at = 0;
                while at < bytes.len() {
                    let size = u32::from_be_bytes(bytes[at + 8..at + 12].try_into().unwrap());
                    if is_target(bytes, at) {
                        bytes[at + 4] ^= 0x10;
                    }
                    at += 12 + usize::try_from(size).unwrap();
                }
            });
        }
        let rig = rig.kill();
        assert!(rig.recovery.damaged_below_durable, "batch {corrupted}");
        assert_eq!(rig.log.log_end_offset(), first, "batch {corrupted}");
        let kept = usize::try_from(corrupted).unwrap();
        assert_eq!(rig.contents(), all[..kept], "batch {corrupted}");
    }
}
