//! Tests of logs that are created without segments, and opened with their first record.

use std::sync::Arc;

use ottla_types::{BrokerId, PartitionId, PartitionIndex, WallClockMs};

use super::support::{TOPIC, TestLog, config, epoch, id, offset, root};
use crate::files::testing::{Faults, MemFiles};
use crate::{Files, LogDir, OsFiles, files::names};

fn open_dir(files: &MemFiles) -> LogDir {
    LogDir::open(&root(), BrokerId(1), Arc::new(files.clone()))
        .unwrap()
        .0
}

fn many() -> Vec<(&'static str, PartitionId)> {
    let log = |index| {
        (
            TOPIC,
            PartitionId {
                partition: PartitionIndex(index),
                ..id()
            },
        )
    };
    (0..128).map(log).collect()
}

#[test]
fn an_unwritten_log_survives_a_power_loss_and_allows_a_clean_shutdown() {
    let files = MemFiles::new();
    let dir = open_dir(&files);
    assert!(dir.create_log(TOPIC, id()).unwrap());
    for seed in 0..8 {
        let dir = open_dir(&files.after_power_loss(seed));
        assert_eq!(dir.list_partitions().unwrap(), [(TOPIC.to_owned(), id())]);
        assert!(dir.is_unwritten(TOPIC, id().partition));
        dir.mark_clean_shutdown(None).unwrap();
    }
}

#[test]
fn a_log_stays_unwritten_when_it_is_reassigned_away_and_back() {
    let dir = open_dir(&MemFiles::new());
    dir.create_log(TOPIC, id()).unwrap();
    dir.record_readded(TOPIC, id().partition, epoch(3)).unwrap();
    assert!(dir.is_unwritten(TOPIC, id().partition));
    dir.mark_clean_shutdown(None).unwrap();
}

#[test]
fn the_first_flush_makes_the_files_of_an_unwritten_log_durable() {
    for seed in 0..16 {
        let files = MemFiles::new();
        open_dir(&files).create_log(TOPIC, id()).unwrap();
        let mut rig = TestLog::open(
            files,
            crate::LogConfig {
                flush_messages: 10,
                ..config()
            },
        );
        let batch = rig.append("first", 1).bytes;
        rig.flush();
        assert_eq!(rig.power_loss(seed).contents(), [batch]);
    }
}

#[test]
fn a_log_that_lost_its_files_is_not_unwritten() {
    for is_checkpointed in [false, true] {
        let mut rig = TestLog::new(config());
        rig.append("lost", 1);
        rig.flush();
        if is_checkpointed {
            rig.checkpoint();
        }
        for path in rig.files.paths(&rig.partition_dir()) {
            let is_segment = path.extension().is_some_and(|extension| extension == "log");
            if is_segment || (is_checkpointed && !path.ends_with(names::PARTITION_METADATA)) {
                rig.files.lose(&path);
            }
        }
        let dir = open_dir(&rig.files.after_kill());
        assert!(!dir.is_unwritten(TOPIC, id().partition));
        assert!(!dir.create_log(TOPIC, id()).unwrap());
        assert!(rig.kill().recovery.damaged_below_durable);
    }
}

#[test]
fn a_log_that_had_records_never_counts_as_never_written() {
    for is_checkpointed in [false, true] {
        let mut rig = TestLog::new(config());
        rig.append("value", 1);
        rig.flush();
        if is_checkpointed {
            rig.checkpoint();
        }
        crate::Files::remove_dir_all(&rig.files, &rig.partition_dir()).unwrap();
        // The first restart may crash before it has reported the missing log to the controller.
        let files = rig.files.after_kill();
        open_dir(&files).write_checkpoints(&[]).unwrap();
        let dir = open_dir(&files.after_kill());
        assert_ne!(dir.judge_missing_log(id()), crate::MissingLog::NeverWritten);
        assert_eq!(
            dir.judge_missing_log(many()[1].1),
            crate::MissingLog::NeverWritten
        );
    }
}

#[test]
fn logs_created_together_share_one_sync_and_leave_existing_ones_alone() {
    let mut rig = TestLog::new(config());
    let batch = rig.append("kept", 1).bytes;
    rig.flush();
    let files = rig.files.after_kill();
    let dir = open_dir(&files);
    let syncs = files.syncs();
    let created = dir.create_logs_together(&many());
    assert_eq!((created.len(), files.syncs() - syncs), (127, 1));
    let rig = TestLog::open(files.after_power_loss(0), config());
    rig.dir.list_partitions().unwrap();
    assert_eq!(rig.contents(), [batch]);
    assert!(
        created
            .iter()
            .all(|id| rig.dir.is_unwritten(TOPIC, id.partition))
    );
}

#[test]
fn a_power_loss_while_logs_are_created_together_leaves_no_torn_topic_id() {
    for calls in (0..=520).step_by(40) {
        let files = MemFiles::new();
        let dir = open_dir(&files);
        files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let created = dir.create_logs_together(&many());
        let dir = open_dir(&files.after_power_loss(calls));
        dir.delete_half_created(&dir.list_partitions().unwrap())
            .unwrap();
        assert!(
            created
                .iter()
                .all(|id| dir.is_unwritten(TOPIC, id.partition))
        );
        assert!(
            many()
                .iter()
                .all(|(topic, id)| dir.create_log(topic, *id).unwrap())
        );
    }
}

#[test]
fn the_empty_reader_reads_like_an_empty_log() {
    let reader = open_dir(&MemFiles::new()).empty_reader();
    let zero = offset(0);
    assert!(reader.locate(zero, zero, 100, true).unwrap().is_empty());
    assert!(reader.read(offset(1), zero, 100, true).is_err());
    assert_eq!(reader.offset_for_timestamp(0, zero).unwrap(), None);
    assert_eq!(reader.damage(), None);
}

#[test]
fn an_unwritten_log_of_a_deleted_topic_is_intact() {
    let dir = open_dir(&MemFiles::new());
    dir.create_log(TOPIC, id()).unwrap();
    let state = crate::FinalState {
        high_watermark: offset(0),
        keep_ms_max: u64::MAX,
    };
    assert!(
        dir.dispose(TOPIC, id(), crate::Disposal::SoftDelete(Some(state)))
            .unwrap()
    );
    assert!(dir.is_soft_deleted_intact(id()));
}

#[test]
fn no_log_is_created_at_the_old_path_of_a_moved_directory() {
    for leaves_mount_point in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let (dir, _) = LogDir::open(&path, BrokerId(1), Arc::new(OsFiles)).unwrap();
        assert!(dir.create_log(TOPIC, id()).unwrap());
        std::fs::rename(&path, parent.path().join("moved")).unwrap();
        if leaves_mount_point {
            std::fs::create_dir(&path).unwrap();
        }
        assert!(dir.open_log(TOPIC, id(), config(), WallClockMs(0)).is_err());
        assert!(dir.failed() && dir.space().is_err());
        assert_eq!(std::fs::read_dir(&path).map_or(0, Iterator::count), 0);
    }
}

#[test]
fn a_log_swapped_with_an_unwritten_one_is_refused_until_it_is_back() {
    let mut rig = TestLog::new(config());
    let batch = rig.append("kept", 1).bytes;
    rig.flush();
    rig.checkpoint();
    let (_, other) = many()[1];
    rig.dir.create_log(TOPIC, other).unwrap();
    let swap = |files: &MemFiles| {
        for (from, to) in [("0", "x"), ("1", "0"), ("x", "1")] {
            let path = |index| root().join(format!("{TOPIC}-{index}"));
            files.rename(&path(from), &path(to)).unwrap();
        }
    };
    let files = rig.files.after_kill();
    swap(&files);
    let dir = open_dir(&files);
    for id in [id(), other] {
        let error = dir.open_log(TOPIC, id, config(), WallClockMs(0)).err();
        assert!(format!("{error:?}").contains("put that directory back"));
    }
    let files = files.after_kill();
    swap(&files);
    let rig = TestLog::open(files, config());
    assert_eq!(rig.contents(), [batch]);
    assert!(!rig.recovery.damaged_below_durable && rig.dir.is_unwritten(TOPIC, other.partition));
}

#[test]
fn a_log_that_became_a_stray_before_its_first_checkpoint_has_not_vanished() {
    let mut rig = TestLog::new(config());
    rig.append("some value", 1);
    rig.flush();
    let committed = vec![rig.checkpoint_entry(rig.log.log_end_offset())];
    rig.dir.save_high_watermarks(committed).unwrap();
    let files = Arc::new(rig.files.after_kill());
    let (dir, _) = LogDir::open(&root(), BrokerId(1), files).unwrap();
    dir.dispose(TOPIC, id(), crate::Disposal::KeepAsStray)
        .unwrap();
    assert_ne!(dir.judge_missing_log(id()), crate::MissingLog::Vanished);
}
