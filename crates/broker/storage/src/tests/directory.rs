//! Tests for log directory identity, shutdown markers, checkpoints and partition deletion.

use std::sync::Arc;

use ottla_types::{BrokerEpoch, BrokerId, PartitionId, PartitionIndex, TopicId};
use uuid::Uuid;

use super::support::{NOW, TOPIC, TestLog, config, fill, id, offset, read_all, root, segment_path};
use crate::Disposal::Delete;
use crate::files::testing::{Faults, MemFiles};
use crate::files::{Access, Files};
use crate::{LogConfig, LogDir, LogDirError, LogError, OpenedDir, PartitionOffsets};

fn open(files: &MemFiles) -> Result<(LogDir, OpenedDir), LogDirError> {
    LogDir::open(&root(), BrokerId(1), Arc::new(files.clone()))
}

#[test]
fn a_directory_belongs_to_one_process_node_and_cluster() {
    let files = MemFiles::new();
    let (dir, opened) = open(&files).unwrap();
    assert!(opened.new_directory && !opened.clean_shutdown && !opened.boot_id_changed);
    assert!(matches!(open(&files), Err(LogDirError::Locked { .. })));
    assert_eq!(opened.formation_id, None);
    let formation = Uuid::from_u128(4);
    dir.set_cluster("c1", formation).unwrap();
    dir.set_cluster("c1", formation).unwrap();
    assert!(matches!(
        dir.set_cluster("c2", formation),
        Err(LogDirError::ClusterId { .. })
    ));
    assert!(matches!(
        dir.set_cluster("c1", Uuid::from_u128(5)),
        Err(LogDirError::Formation)
    ));
    drop(dir);
    let wrong = LogDir::open(&root(), BrokerId(2), Arc::new(files.clone()));
    assert!(matches!(
        wrong,
        Err(LogDirError::NodeId {
            expected: 2,
            found: 1
        })
    ));
    let (_dir, again) = open(&files).unwrap();
    assert!(!again.new_directory);
    assert_eq!(again.cluster_id.as_deref(), Some("c1"));
    assert_eq!(again.formation_id, Some(formation));
    assert_eq!(again.directory_id, opened.directory_id);
}

#[test]
fn a_damaged_meta_file_stops_the_start() {
    let files = MemFiles::new();
    drop(open(&files).unwrap());
    files.corrupt(&root().join("meta.properties"), |bytes| {
        *bytes = b"version=2\n".to_vec()
    });
    assert!(matches!(open(&files), Err(LogDirError::Meta { .. })));
}

#[test]
fn clean_shutdown_marker_is_removed_before_any_write() {
    for seed in 0..20 {
        let files = MemFiles::new();
        let (dir, _) = open(&files).unwrap();
        dir.mark_clean_shutdown(BrokerEpoch::new(42)).unwrap();
        drop(dir);
        let (_dir, opened) = open(&files).unwrap();
        assert!(opened.clean_shutdown);
        assert_eq!(opened.previous_broker_epoch, BrokerEpoch::new(42));
        let (_, opened) = open(&files.after_power_loss(seed)).unwrap();
        assert!(!opened.clean_shutdown, "seed {seed}");
        assert!(opened.boot_id_changed);
    }
}

#[test]
fn unclosed_log_prevents_the_clean_shutdown_marker() {
    let rejected = |dir: &LogDir| {
        let marked = dir.mark_clean_shutdown(BrokerEpoch::new(1));
        matches!(marked, Err(LogDirError::NotClosed { partition, .. }) if partition == id().partition)
    };
    // A log that is still open, or was dropped without closing, prevents a clean shutdown.
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    assert!(rejected(&rig.dir));
    drop(rig.log);
    assert!(rejected(&rig.dir));
    // A log that was never opened after a crash prevents a clean shutdown.
    let files = rig.files.after_kill();
    let (dir, _) = open(&files).unwrap();
    assert!(rejected(&dir));
    // A log that failed to open prevents a clean shutdown.
    let segment = root().join("orders-0").join("00000000000000000000.log");
    let bytes = files.content(&segment).unwrap();
    files.lose(&segment);
    files.create_dir(&segment).unwrap();
    assert!(dir.open_log(TOPIC, id(), config(), NOW).is_err());
    assert!(rejected(&dir));
    // A log that was recovered and closed allows a clean shutdown.
    files.remove_dir_all(&segment).unwrap();
    let file = files.open(&segment, Access::Create).unwrap();
    crate::files::write_bytes_at(&*file, &bytes, 0).unwrap();
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(log.log_end_offset(), offset(1));
    log.close().unwrap();
    dir.mark_clean_shutdown(BrokerEpoch::new(1)).unwrap();
    drop(dir);
    // A log that was clean at startup and never opened allows a clean shutdown.
    let (dir, opened) = open(&files).unwrap();
    assert!(opened.clean_shutdown);
    dir.mark_clean_shutdown(BrokerEpoch::new(1)).unwrap();
    // A deleted log does not prevent a clean shutdown.
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert!(rejected(&dir));
    dir.delete_log(log).unwrap();
    dir.mark_clean_shutdown(BrokerEpoch::new(1)).unwrap();
}

#[test]
fn deleting_a_half_created_log_spares_a_new_log_of_the_same_name() {
    let other = |n| PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(n)).unwrap(),
        ..id()
    };
    let files = MemFiles::new();
    let (dir, _) = open(&files).unwrap();
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    let segment = segment_path(log.path(), 0, "log");
    drop((log, dir));
    // Simulate a partition creation that failed after writing the topic id.
    files.lose(&segment);
    files.create_dir(&segment).unwrap();
    let (dir, _) = open(&files).unwrap();
    assert!(dir.open_log(TOPIC, id(), config(), NOW).is_err());
    let rejected = dir.open_log(TOPIC, other(8), config(), NOW);
    assert!(matches!(rejected, Err(LogError::TopicIdMismatch { .. })));
    assert!(dir.dispose(TOPIC, other(8), Delete).unwrap());
    let owner = segment.with_file_name(crate::files::names::PARTITION_METADATA);
    assert!(
        files.content(&owner).is_some(),
        "another topic id must not delete it"
    );
    assert!(dir.dispose(TOPIC, id(), Delete).unwrap());
    let (log, _) = dir.open_log(TOPIC, other(8), config(), NOW).unwrap();
    assert!(dir.dispose(TOPIC, id(), Delete).unwrap(), "nothing is left");
    assert!(
        files.content(&segment).is_some(),
        "the new log must survive"
    );
    dir.delete_log(log).unwrap();
}

#[test]
fn reboot_is_reported_until_confirmed() {
    let files = MemFiles::new();
    drop(open(&files).unwrap());
    let (_, opened) = open(&files.after_kill()).unwrap();
    assert!(!opened.boot_id_changed, "a kill is not a reboot");
    let files = files.after_power_loss(1);
    let (dir, opened) = open(&files).unwrap();
    assert!(opened.boot_id_changed);
    drop(dir);
    let (dir, opened) = open(&files).unwrap();
    assert!(
        opened.boot_id_changed,
        "the first start may have crashed before registering"
    );
    dir.confirm_boot().unwrap();
    drop(dir);
    assert!(!open(&files).unwrap().1.boot_id_changed);
}

#[test]
fn a_directory_of_another_topic_id_is_not_opened() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    let other = PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(8)).unwrap(),
        ..id()
    };
    let files = rig.files.after_kill();
    let (dir, _) = open(&files).unwrap();
    let error = dir.open_log(TOPIC, other, config(), NOW).unwrap_err();
    assert!(
        matches!(error, LogError::TopicIdMismatch { found: Some(found), .. }
        if found == id().topic_id)
    );
    files.lose(&root().join("orders-0").join("partition.metadata"));
    let error = dir.open_log(TOPIC, id(), config(), NOW).unwrap_err();
    assert!(matches!(
        error,
        LogError::TopicIdMismatch { found: None, .. }
    ));

    // Records without a topic id are kept as a stray, which frees the name for a new log.
    dir.mark_as_stray(TOPIC, id()).unwrap();
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(log.log_end_offset(), offset(0));
    let kept = files.paths(&root());
    assert!(
        kept.iter()
            .any(|path| path.to_string_lossy().contains("-stray/"))
    );
}

#[test]
fn topic_names_are_checked_before_a_path_is_built() {
    let (dir, _) = open(&MemFiles::new()).unwrap();
    for name in ["", ".", "..", "../x", "a/b", "a b", "a\n", &"x".repeat(250)] {
        let error = dir.open_log(name, id(), config(), NOW).unwrap_err();
        assert!(matches!(error, LogError::TopicName(_)), "{name:?}");
        let error = dir.delete_partition(name, PartitionIndex(0)).unwrap_err();
        assert!(matches!(error, LogDirError::TopicName(_)), "{name:?}");
    }
}

#[test]
fn listing_partitions_ignores_other_directories() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    for name in [
        "no-partition-x",
        "x-0.0123-delete",
        "y-1-stray",
        "z-7",
        "plain",
    ] {
        rig.files.create_dir(&root().join(name)).unwrap();
    }
    let listed = rig.dir.list_partitions().unwrap();
    assert_eq!(listed, [(TOPIC.to_owned(), id())]);
    assert_eq!(rig.dir.purge_deleted().unwrap(), 1);
    assert!(rig.files.list(&root().join("z-7")).is_ok());
}

#[test]
fn a_partition_that_cannot_be_read_leaves_the_others_in_service() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    let unreadable = root().join("x-0").join("partition.metadata");
    rig.files.create_dir(&unreadable).unwrap();
    assert_eq!(rig.dir.delete_half_created(&[]).unwrap(), 0);
    let listed = rig.dir.list_partitions().unwrap();
    assert_eq!(listed, [(TOPIC.to_owned(), id())]);
    // An unreadable topic id is reported like a missing one, and the directory can become a stray
    // (guarantee `leader-completeness`).
    let opened = rig.dir.open_log("x", id(), config(), NOW);
    let mismatch = matches!(opened, Err(LogError::TopicIdMismatch { found: None, .. }));
    assert!(mismatch && !rig.dir.failed());
    rig.dir.mark_as_stray("x", id()).unwrap();
    rig.dir.open_log("x", id(), config(), NOW).unwrap();
    // Running out of file descriptors is reported as a transient error.
    rig.files.set_faults(Faults {
        fail_opens: true,
        ..Faults::default()
    });
    assert!(rig.dir.list_partitions().unwrap_err().is_transient());
}

#[test]
fn half_created_partitions_are_deleted_at_startup() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    let file = |path: &str| {
        rig.files.open(&root().join(path), Access::Replace).unwrap();
    };
    for name in ["z-7", "z-8", "backup-2024", "plain"] {
        rig.files.create_dir(&root().join(name)).unwrap();
    }
    file("z-8/partition.metadata.3.tmp");
    file("backup-2024/notes");
    assert_eq!(rig.dir.delete_half_created(&[]).unwrap(), 2);
    let exists = |name: &str| rig.files.list(&root().join(name)).is_ok();
    let kept = ["z-7", "z-8", "backup-2024", "plain", "orders-0"].map(exists);
    assert_eq!(kept, [false, false, true, true, true]);
    assert_eq!(rig.dir.purge_deleted().unwrap(), 2);
}

#[test]
fn a_deleted_partition_is_gone_and_its_name_is_free() {
    for seed in 0..10 {
        let mut rig = TestLog::new(config());
        for n in 0..20 {
            rig.append(&format!("{n}"), 1);
        }
        rig.flush();
        rig.checkpoint();
        rig.dir.delete_log(rig.log).unwrap();
        assert!(rig.dir.list_partitions().unwrap().is_empty());
        let is_durable = seed % 2 == 0;
        if is_durable {
            rig.files.sync_dir(&root()).unwrap(); // The first step of `purge_deleted`.
        }
        let files = rig.files.after_power_loss(seed);
        drop(rig.dir);
        let (dir, _) = open(&files).unwrap();
        if !dir.list_partitions().unwrap().is_empty() {
            assert!(!is_durable, "seed {seed}");
            // The rename was lost, so the broker deletes the unassigned partition again.
            assert!(dir.dispose(TOPIC, id(), Delete).unwrap());
        }
        assert_eq!(dir.purge_deleted().unwrap(), 1);
        // The new partition must not inherit the deleted partition's checkpoints.
        let new = PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(9)).unwrap(),
            ..id()
        };
        let (log, recovery) = dir.open_log(TOPIC, new, config(), NOW).unwrap();
        assert!(recovery.created && !recovery.checkpoint_ahead);
        assert_eq!(log.log_end_offset(), offset(0));
    }
}

#[test]
fn deleted_partitions_checkpoints_are_ignored_after_two_restarts() {
    let mut rig = TestLog::new(config());
    for n in 0..20 {
        rig.append(&format!("{n}"), 1);
    }
    rig.flush();
    rig.log.set_log_start_offset(offset(15)).unwrap();
    rig.checkpoint();
    rig.dir.delete_log(rig.log).unwrap();
    rig.files.sync_dir(&root()).unwrap();
    // The checkpoint files still list the deleted partition when its name is reused.
    let mut rig = TestLog::open(rig.files.after_power_loss(1), config());
    assert!(rig.recovery.created);
    rig.append("new", 1);
    rig.flush();
    let kept = rig.contents();
    let rig = rig.power_loss(2);
    assert!(!rig.recovery.damaged_below_durable && !rig.recovery.checkpoint_ahead);
    assert_eq!(rig.contents(), kept);
}

#[test]
fn unsynced_entries_follow_a_directory_rename() {
    let files = MemFiles::new();
    let old = root().join("t-0");
    let renamed = root().join("t-0.aside");
    files.create_dir(&old).unwrap();
    files.sync_dir(&root()).unwrap();
    files.open(&old.join("old"), Access::Replace).unwrap();
    files.rename(&old, &renamed).unwrap();
    files.sync_dir(&root()).unwrap();
    files.create_dir(&old).unwrap();
    files.open(&old.join("new"), Access::Replace).unwrap();
    files.sync_dir(&root()).unwrap();
    files.sync_dir(&old).unwrap();
    for seed in 0..10 {
        let found = files.after_power_loss(seed).paths(&old);
        assert_eq!(found, [old.join("new")], "seed {seed}");
    }
}

#[test]
fn two_topics_create_and_delete_the_same_name_concurrently() {
    let files = MemFiles::new();
    let (dir, _) = open(&files).unwrap();
    std::thread::scope(|scope| {
        for number in 1..=2 {
            let own = PartitionId {
                topic_id: TopicId::new(Uuid::from_u128(number)).unwrap(),
                ..id()
            };
            let dir = &dir;
            scope.spawn(move || {
                let mut deleted = 0;
                while deleted < 300 {
                    match dir.open_log(TOPIC, own, config(), NOW) {
                        Ok((log, recovery)) => {
                            assert!(recovery.created, "the other topic's log was taken");
                            dir.delete_log(log).unwrap();
                            deleted += 1;
                        }
                        Err(LogError::TopicIdMismatch { .. }) => std::thread::yield_now(),
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
    });
    assert!(!dir.failed());
}

#[test]
fn checkpoints_are_clamped_to_what_is_flushed() {
    let mut rig = TestLog::new(config());
    for n in 0..10 {
        rig.append(&format!("{n}"), 1);
    }
    let mut checkpointed = rig.checkpoint_entry(offset(10));
    checkpointed.recovery_point = offset(10);
    rig.dir.write_checkpoints(&[checkpointed]).unwrap();
    let text = rig
        .files
        .content(&root().join("recovery-point-offset-checkpoint"))
        .unwrap();
    assert_eq!(text, b"0\n1\norders 0 0\n");
    let text = rig
        .files
        .content(&root().join("replication-offset-checkpoint"))
        .unwrap();
    assert_eq!(
        text, b"0\n1\norders 0 0\n",
        "mode ack: the high watermark is flushed too"
    );
    rig.log.set_config(LogConfig {
        flush_messages: 1000,
        ..config()
    });
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(10))])
        .unwrap();
    let text = rig
        .files
        .content(&root().join("replication-offset-checkpoint"))
        .unwrap();
    assert_eq!(text, b"0\n1\norders 0 10\n");
}

#[test]
fn interrupted_checkpoint_leaves_the_previous_file() {
    for calls in 0..20 {
        for seed in 0..5 {
            let mut rig = TestLog::new(config());
            rig.append("a", 1);
            rig.flush();
            rig.checkpoint();
            rig.append("b", 1);
            rig.flush();
            rig.files.set_faults(Faults {
                calls_left: Some(calls),
                ..Faults::default()
            });
            let checkpointed = rig.checkpoint_entry(offset(2));
            let done = rig.dir.write_checkpoints(&[checkpointed]).is_ok();
            let files = rig.files.after_power_loss(seed);
            let path = root().join("recovery-point-offset-checkpoint");
            let text = files.content(&path).unwrap();
            let old = b"0\n1\norders 0 1\n";
            let new = b"0\n1\norders 0 2\n";
            assert!(
                text == new || (!done && text == old),
                "calls {calls}, seed {seed}"
            );
        }
    }
}

#[test]
fn startup_succeeds_on_a_full_disk() {
    let mut rig = TestLog::new(config());
    let all = fill(&mut rig, 40);
    let end = rig.log.log_end_offset();
    let first = rig.partition_dir();
    rig.log.close().unwrap();
    let checkpointed = PartitionOffsets {
        topic: TOPIC.to_owned(),
        id: id(),
        recovery_point: end,
        log_start_offset: offset(0),
        high_watermark: end,
        truncations: 0,
    };
    rig.dir.write_checkpoints(&[checkpointed]).unwrap();
    rig.dir.mark_clean_shutdown(BrokerEpoch::new(5)).unwrap();
    // Simulate a reboot onto a full disk.
    let files = rig.files.after_power_loss(1);
    for suffix in ["index", "timeindex"] {
        files.remove_file(&segment_path(&first, 0, suffix)).unwrap();
    }
    files.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    let (dir, opened) = open(&files).unwrap();
    assert!(opened.clean_shutdown);
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(read_all(&log).unwrap(), all);
    // An unclean restart on the full disk also recovers all records.
    drop((log, dir));
    let (dir, opened) = open(&files).unwrap();
    assert!(!opened.clean_shutdown);
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(read_all(&log).unwrap(), all);
}

#[test]
fn directory_name_is_reusable_after_the_rename() {
    let rig = TestLog::new(config());
    rig.files.set_faults(Faults {
        fail_opens: true,
        ..Faults::default()
    });
    // Deleting succeeds even though the directory cannot be synced.
    rig.dir.delete_log(rig.log).unwrap();
    rig.files.set_faults(Faults::default());
    let successor = PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(99)).unwrap(),
        ..id()
    };
    rig.dir.open_log(TOPIC, successor, config(), NOW).unwrap();
}
