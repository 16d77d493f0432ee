//! Tests that a log without evidence of deletion is kept as a stray and can be imported (guarantee
//! `no-unrequested-deletion`).

use std::sync::Arc;

use bytes::Bytes;
use ottla_types::{BrokerId, PartitionId, StrayKind, TopicId};
use uuid::Uuid;

use super::support::{
    NOW, TOPIC, TestLog, config, epoch, fill, id, idempotent, offset, read_all, root, segment_path,
};
use crate::files::testing::{Faults, MemFiles};
use crate::{Disposal, FinalState, LogDir, LogTail, SequenceVerdict, SetAsideId, Stray};

fn open(files: &MemFiles) -> LogDir {
    LogDir::open(&root(), BrokerId(1), Arc::new(files.clone()))
        .unwrap()
        .0
}

fn new_id() -> PartitionId {
    PartitionId {
        topic_id: TopicId::new(Uuid::from_u128(99)).unwrap(),
        ..id()
    }
}

/// Creates a stray partition with offsets 4 to 60 in leader epochs up to 3.
fn with_stray() -> (MemFiles, LogDir, Stray, Vec<Bytes>) {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 30);
    rig.log.set_log_start_offset(offset(4)).unwrap();
    rig.flush();
    let batches = rig.contents();
    rig.dir.release_log(rig.log);
    assert!(rig.dir.dispose(TOPIC, id(), Disposal::KeepAsStray).unwrap());
    let stray = rig.dir.list_strays().unwrap().remove(0);
    (rig.files, rig.dir, stray, batches)
}

fn purge(dir: &LogDir, stray: Uuid) {
    dir.delete_set_aside(&[SetAsideId::Stray(stray)]).unwrap();
    dir.purge_deleted().unwrap();
}

#[test]
fn a_stray_stays_until_it_is_purged() {
    let (files, dir, stray, _) = with_stray();
    let found = (
        stray.log_start_offset,
        stray.log_end_offset,
        stray.last_epoch,
    );
    assert_eq!(found, (offset(4), offset(60), epoch(3)));
    purge(&dir, Uuid::nil());
    assert_eq!(dir.recount_strays().unwrap(), 1);
    purge(&dir, stray.id);
    assert_eq!(dir.stray_count(), 0);
    assert!(
        !files
            .paths(&root())
            .iter()
            .any(|path| path.to_string_lossy().contains(TOPIC))
    );
}

#[test]
fn a_stray_import_survives_a_power_loss_at_every_step() {
    for calls in 0.. {
        let (files, dir, stray, batches) = with_stray();
        files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let finished = dir.import_stray(stray.id, TOPIC, new_id()).is_ok();
        for seed in 0..5 {
            let dir = open(&files.after_power_loss(seed));
            dir.import_stray(stray.id, TOPIC, new_id()).unwrap();
            let (log, _) = dir.open_log(TOPIC, new_id(), config(), NOW).unwrap();
            assert_eq!(
                read_all(&log).unwrap(),
                batches,
                "{calls} calls, seed {seed}"
            );
        }
        if finished {
            break;
        }
    }
}

#[test]
fn an_import_does_not_replace_another_topics_log() {
    let (files, dir, stray, _) = with_stray();
    dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    for dir in [dir, open(&files.after_kill())] {
        assert!(dir.import_stray(stray.id, TOPIC, new_id()).is_err());
        assert_eq!(dir.list_strays().unwrap()[0], stray);
    }
}

#[test]
fn a_removal_does_not_apply_to_a_log_that_was_assigned_after_it() {
    let rig = TestLog::new(config());
    let partition = id().partition;
    let after = |rig: &TestLog, n| rig.dir.disposal_after(TOPIC, partition, epoch(n)).unwrap();
    assert_eq!(after(&rig, 3), Disposal::Delete);
    rig.dir.record_readded(TOPIC, partition, epoch(3)).unwrap();
    let rig = rig.power_loss(1);
    assert_eq!(after(&rig, 2), Disposal::KeepAsStray);
    assert_eq!(after(&rig, 3), Disposal::KeepAsStray);
    assert_eq!(after(&rig, 4), Disposal::Delete);
}

#[test]
fn recovery_without_a_recovery_point_keeps_the_truncated_data() {
    let mut rig = TestLog::new(config());
    let written: usize = fill(&mut rig, 30).iter().map(Bytes::len).sum();
    rig.flush();
    let first = segment_path(&rig.partition_dir(), 0, "log");
    rig.files.corrupt(&first, |bytes| bytes[70] ^= 1);
    let rig = rig.kill().kill();
    let paths = rig.files.paths(&root());
    let quarantined = paths
        .iter()
        .filter(|path| path.extension().is_some_and(|end| end == "cut"));
    let kept: usize = quarantined
        .map(|path| rig.files.content(path).unwrap().len())
        .sum();
    assert_eq!(kept, written);
}

#[test]
fn a_transient_read_error_does_not_make_a_partition_a_stray() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    let files = rig.files.after_kill();
    let dir = open(&files);
    files.set_faults(Faults {
        fail_opens: true,
        ..Faults::default()
    });
    assert!(dir.mark_as_stray(TOPIC, id()).unwrap_err().is_transient());
    files.set_faults(Faults::default());
    let (log, _) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(log.log_end_offset(), offset(1));
}

#[test]
fn imported_batches_neither_duplicate_nor_fence_a_new_producer() {
    let mut log = TestLog::new(config()).log;
    let append = |log: &mut crate::Log, (id, producer_epoch, sequence), leader_epoch| {
        let batch = idempotent(id, producer_epoch, sequence, 1);
        let verdict = log.check_sequence(&ottla_records::BatchHeader::parse(&batch).unwrap());
        if verdict == SequenceVerdict::New {
            log.append_as_leader(batch, epoch(leader_epoch), NOW)
                .unwrap();
        }
        verdict == SequenceVerdict::New
    };
    for imported in [(0, 0, 0), (0, 0, 1), (1, 9, 0)] {
        assert!(append(&mut log, imported, 3));
    }
    log.set_imported_epoch(Some(epoch(3)));
    assert!(log.producer(1).is_none() && !log.knows_producer(1));
    for new in [(0, 0, 0), (0, 0, 1), (1, 0, 0)] {
        assert!(append(&mut log, new, 4), "{new:?}");
        assert!(!append(&mut log, new, 4), "a retry of {new:?}");
    }
}

#[test]
fn an_imported_log_does_not_accept_the_retry_of_a_deleted_batch_as_new() {
    let mut log = TestLog::new(config()).log;
    log.set_imported_epoch(Some(epoch(3)));
    for (producer, leader_epoch) in [(0, 3), (1, 4), (2, 4)] {
        log.append_as_leader(idempotent(producer, 0, 0, 1), epoch(leader_epoch), NOW)
            .unwrap();
    }
    log.set_log_start_offset(offset(2)).unwrap();
    let verdict = |sequence| {
        log.check_sequence(
            &ottla_records::BatchHeader::parse(&idempotent(1, 0, sequence, 1)).unwrap(),
        )
    };
    assert_eq!(verdict(0), SequenceVerdict::Forgotten);
    assert_eq!(verdict(1), SequenceVerdict::New);
}

/// Creates the soft-deleted log of a deleted topic, with offsets 4 to 60 and high watermark 50.
fn with_soft_deleted() -> (MemFiles, LogDir, Vec<Bytes>) {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 30);
    rig.log.set_log_start_offset(offset(4)).unwrap();
    rig.flush();
    let batches = rig.contents();
    rig.dir.release_log(rig.log);
    let state = FinalState {
        high_watermark: offset(50),
        keep_ms_max: u64::MAX,
    };
    assert!(
        rig.dir
            .dispose(TOPIC, id(), Disposal::SoftDelete(Some(state)))
            .unwrap()
    );
    (rig.files, rig.dir, batches)
}

#[test]
fn a_soft_deleted_log_returns_with_its_offsets_after_a_restart() {
    let (files, dir, batches) = with_soft_deleted();
    drop(dir);
    let dir = open(&files);
    dir.load_soft_deleted().unwrap();
    assert_eq!(
        (
            dir.list_partitions().unwrap().len(),
            dir.purge_deleted().unwrap()
        ),
        (0, 0)
    );
    assert!(dir.is_soft_deleted_intact(id()));
    dir.restore_soft_deleted(TOPIC, id(), epoch(5)).unwrap();
    let (log, recovery) = dir.open_log(TOPIC, id(), config(), NOW).unwrap();
    assert_eq!(
        (log.log_start_offset(), recovery.high_watermark),
        (offset(4), offset(50))
    );
    assert_eq!(read_all(&log).unwrap(), batches);
    let after = |n| dir.disposal_after(TOPIC, id().partition, epoch(n)).unwrap();
    assert_eq!([5, 6].map(after), [Disposal::KeepAsStray, Disposal::Delete]);
    assert!(dir.was_undeleted(TOPIC, id().partition));
}

#[test]
fn after_a_crash_a_removed_log_counts_as_vanished_but_a_recreated_topic_does_not() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 3);
    rig.flush();
    rig.checkpoint();
    crate::Files::remove_dir_all(&rig.files, &rig.partition_dir()).unwrap();
    let dir = open(&rig.files.after_kill());
    assert_eq!(dir.judge_missing_log(id()), crate::MissingLog::Vanished);
    assert_ne!(dir.judge_missing_log(new_id()), crate::MissingLog::Vanished);
}

#[test]
fn a_soft_deleted_log_is_deleted_only_under_its_own_id() {
    let (_files, dir, _) = with_soft_deleted();
    let others = [
        SetAsideId::Stray(id().topic_id.uuid()),
        SetAsideId::SoftDeleted(new_id()),
    ];
    dir.delete_set_aside(&others).unwrap();
    assert!(dir.is_soft_deleted_intact(id()));
    dir.delete_set_aside(&[SetAsideId::SoftDeleted(id())])
        .unwrap();
    assert!(dir.with_soft_deleted(|logs| logs.is_empty()));
    assert_eq!(dir.purge_deleted().unwrap(), 1);
}

#[test]
fn a_soft_deleted_log_that_lost_a_segment_is_not_restored() {
    let (files, dir, _) = with_soft_deleted();
    let is_segment = |path: &std::path::PathBuf| path.extension().is_some_and(|end| end == "log");
    let segment = files.paths(&root()).into_iter().rfind(is_segment).unwrap();
    crate::Files::remove_file(&files, &segment).unwrap();
    assert!(!dir.is_soft_deleted_intact(id()));
    dir.restore_soft_deleted(TOPIC, id(), epoch(5)).unwrap();
    assert!(!dir.has_partition(TOPIC, id()).unwrap());
    assert_eq!(dir.stray_count(), 1);
}

#[test]
fn the_copy_of_a_stopped_move_can_be_imported_or_purged() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 30);
    let target = open(&MemFiles::with_seed(2));
    for id in [id(), new_id()] {
        let mut copy = target.begin_copy(TOPIC, id);
        copy.step(&rig.log.reader(), u64::MAX).unwrap();
    }
    let strays = target.list_strays().unwrap();
    assert_eq!(strays[0].log_end_offset, offset(60));
    purge(&target, strays[0].id);
    target.import_stray(strays[1].id, TOPIC, new_id()).unwrap();
    let (log, _) = target.open_log(TOPIC, new_id(), config(), NOW).unwrap();
    assert_eq!(read_all(&log).unwrap(), rig.contents());
    assert_eq!(log.epochs().entries(), rig.log.epochs().entries());
    assert_eq!(target.recount_strays().unwrap(), 0);
}

#[test]
fn truncated_records_become_exactly_one_complete_stray_after_a_power_loss_at_any_step() {
    let set_aside = |rig: &TestLog| {
        rig.dir.set_aside(
            &LogTail::of(&rig.log, offset(10)),
            StrayKind::PossibleLoss,
            0,
        )
    };
    for calls in 0.. {
        let mut rig = TestLog::new(config());
        let batches = fill(&mut rig, 30);
        rig.flush();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let is_finished = set_aside(&rig).is_ok();
        let rig = rig.power_loss(calls);
        assert!(!is_finished || rig.dir.recount_strays().unwrap() == 1);
        set_aside(&rig).unwrap();
        assert_eq!(rig.dir.stray_count_of(StrayKind::PossibleLoss), 1);
        let stray = rig.dir.list_strays().unwrap().remove(0);
        rig.dir
            .import_stray(stray.id, "recovered", new_id())
            .unwrap();
        let (log, _) = rig
            .dir
            .open_log("recovered", new_id(), config(), NOW)
            .unwrap();
        assert_eq!(read_all(&log).unwrap(), batches[5..]);
        if is_finished {
            break;
        }
    }
}

#[test]
fn truncated_records_are_not_copied_to_a_stray_below_the_free_space_minimum() {
    let mut rig = TestLog::new(config());
    fill(&mut rig, 30);
    rig.files.set_faults(Faults {
        space_left: Some(100_000),
        ..Faults::default()
    });
    let tail = LogTail::of(&rig.log, offset(10));
    assert!(
        rig.dir
            .set_aside(&tail, StrayKind::Truncated, 99_000)
            .is_err()
    );
    assert_eq!(rig.dir.recount_strays().unwrap(), 0);
}
