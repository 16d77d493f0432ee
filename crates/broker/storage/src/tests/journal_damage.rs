//! What recovery makes of a journal that is damaged, outdated or apart from its logs (guarantees
//! `crash-recovery`, `corruption-detected`, `no-unrequested-deletion`).

use std::path::PathBuf;
use std::sync::Arc;

use ottla_types::{BrokerId, MonotonicMs, PartitionId, PartitionIndex, StrayKind};

use super::journal::{append_flushed, journaled, paths_with};
use super::support::{
    JOURNAL, NOW, TOPIC, TestLog, batch, epoch, id, offset, read_all, segment_path,
};
use crate::files::testing::{Faults, FileDamage, JournalBlock, MemFiles, journal_blocks};
use crate::{Access, Files as _, Log, LogConfig, LogDir};

/// Returns the journal's blocks with their files, oldest first.
fn blocks(files: &MemFiles) -> Vec<(PathBuf, JournalBlock)> {
    let mut all = Vec::new();
    for path in paths_with(files, ".wal") {
        let blocks = journal_blocks(files, &path).into_iter();
        all.extend(blocks.map(|block| (path.clone(), block)));
    }
    all.sort_by_key(|(_, block)| block.number);
    all
}

fn flip_block(files: &MemFiles, index: usize) {
    let (path, block) = &blocks(files)[index];
    let at = block.bytes.end - 1;
    files.damage(path, FileDamage::Flip { at, mask: 1 });
}

/// Returns the disk after a power loss that has kept only the first `count` batches of the segment.
pub(super) fn keeping_batches(rig: &TestLog, count: usize) -> MemFiles {
    let files = rig.files.after_power_loss(0);
    let kept = rig.contents()[..count].concat();
    let segment = segment_path(&rig.partition_dir(), 0, "log");
    files.corrupt(&segment, |bytes| *bytes = kept);
    files
}

pub(super) fn open_dir(files: &MemFiles, path: &str) -> LogDir {
    let opened = LogDir::open(path.as_ref(), BrokerId(1), Arc::new(files.clone()));
    let (mut dir, _) = opened.unwrap();
    dir.enable_journal(JOURNAL);
    dir
}

fn other_id() -> PartitionId {
    let partition = PartitionIndex(1);
    PartitionId { partition, ..id() }
}

/// Opens a second log in the directory, with one synced batch.
fn other_log(dir: &LogDir) -> Log {
    let opened = dir.open_log(TOPIC, other_id(), LogConfig::default(), NOW);
    let (mut log, _) = opened.unwrap();
    log.append_as_leader(batch("other", 1), epoch(0), NOW)
        .unwrap();
    let done = log.begin_flush().unwrap().run();
    log.on_flushed(done).unwrap();
    log
}

fn is_other_damaged(dir: &LogDir) -> bool {
    let opened = dir.open_log(TOPIC, other_id(), LogConfig::default(), NOW);
    opened.unwrap().1.damaged_below_durable
}

#[test]
fn a_damaged_block_marks_only_the_log_that_lacks_its_records_and_keeps_the_later_ones() {
    let rig = journaled(LogConfig::default());
    let _other = other_log(&rig.dir);
    let files = keeping_batches(&rig, 2);
    flip_block(&files, 0);
    let recovered = TestLog::open(files, LogConfig::default());
    assert_eq!(recovered.contents(), rig.contents()[..2]);
    assert!(recovered.recovery.damaged_below_durable);
    assert!(!is_other_damaged(&recovered.dir));
    let quarantined = paths_with(&recovered.files, ".damaged").into_iter();
    let mut quarantined = quarantined.filter_map(|path| recovered.files.content(&path));
    assert!(quarantined.any(|bytes| bytes == rig.contents()[3..].concat()));
    recovered.maintain_journal(0);
    assert!(recovered.power_loss(0).recovery.damaged_below_durable);
}

#[test]
fn a_damaged_block_is_harmless_if_the_segment_has_its_records() {
    let rig = journaled(LogConfig::default());
    rig.checkpoint();
    let contents = rig.contents();
    flip_block(&rig.files, 1);
    let rig = rig.kill();
    assert!(!rig.recovery.damaged_below_durable);
    rig.maintain_journal(0);
    for seed in 0..12 {
        let after = TestLog::open(rig.files.after_power_loss(seed), LogConfig::default());
        assert_eq!(after.contents(), contents);
    }
}

#[test]
fn two_damaged_blocks_in_a_row_mark_every_log() {
    let rig = journaled(LogConfig::default());
    let _other = other_log(&rig.dir);
    let files = keeping_batches(&rig, 2);
    (0..2).for_each(|index| flip_block(&files, index));
    let dir = open_dir(&files, "/data");
    // The doubt outlasts the journal, also for a log that is not open.
    dir.finish_journal_replay().unwrap();
    assert!(is_other_damaged(&open_dir(
        &files.after_power_loss(0),
        "/data"
    )));
}

#[test]
fn a_damaged_last_block_counts_as_torn_unless_the_saved_high_watermark_covers_it() {
    for is_saved in [false, true] {
        let rig = journaled(LogConfig::default());
        if is_saved {
            let checkpointed = vec![rig.checkpoint_entry(offset(5))];
            rig.dir.save_high_watermarks(checkpointed).unwrap();
        }
        let files = keeping_batches(&rig, 2);
        flip_block(&files, 2);
        let recovered = TestLog::open(files, LogConfig::default());
        assert_eq!(recovered.log.log_end_offset(), offset(4));
        assert_eq!(recovered.recovery.damaged_below_durable, is_saved);
    }
}

#[test]
fn a_block_that_a_later_one_has_overtaken_is_torn_and_not_damaged() {
    let mut rig = journaled(LogConfig::default());
    let mut writes = [(); 3].map(|()| {
        rig.append("overlaps", 1);
        rig.begin_journal_sync()
    });
    for write in &mut writes[1..] {
        rig.complete(write.take().unwrap()).unwrap();
    }
    let recovered = TestLog::open(keeping_batches(&rig, 2), LogConfig::default());
    assert_eq!(recovered.log.log_end_offset(), offset(5));
    assert!(!recovered.recovery.damaged_below_durable);
    assert!(paths_with(&recovered.files, ".damaged").is_empty());
}

#[test]
fn a_saved_high_watermark_from_before_a_truncation_proves_nothing() {
    for has_checkpoint in [false, true] {
        let mut rig = journaled(LogConfig::default());
        for _ in 0..2 {
            let checkpointed = vec![rig.checkpoint_entry(offset(5))];
            rig.dir.save_high_watermarks(checkpointed).unwrap();
        }
        let outdated = vec![rig.checkpoint_entry(offset(5))];
        rig.log.truncate_to(offset(3)).unwrap();
        if has_checkpoint {
            rig.checkpoint();
        }
        append_flushed(&mut rig, "not committed", 1);
        rig.dir.save_high_watermarks(outdated).unwrap();
        assert_eq!(rig.log.has_recovery_floor(), !has_checkpoint);
        let recovery = rig.power_loss(0).recovery;
        assert!(!recovery.damaged_below_durable);
        assert!(recovery.high_watermark <= offset(3));
    }
}

fn lose_control_file(files: &MemFiles) {
    files.lose(&paths_with(files, "ottla-journal-control")[0]);
}

#[test]
fn an_intact_journal_is_complete_without_its_control_file() {
    let mut rig = journaled(LogConfig::default());
    // Enough blocks to reuse each file several times.
    for seed in 0..40 {
        append_flushed(&mut rig, "later", 1);
        let files = rig.files.after_power_loss(seed);
        lose_control_file(&files);
        let recovered = TestLog::open(files, LogConfig::default());
        assert_eq!(recovered.contents(), rig.contents(), "{seed}");
        assert!(!recovered.recovery.damaged_below_durable, "{seed}");
    }
}

#[test]
fn without_the_control_file_no_damage_to_a_journal_file_loses_a_committed_record_in_silence() {
    let rig = journaled(LogConfig::default());
    let checkpointed = vec![rig.checkpoint_entry(offset(5))];
    rig.dir.save_high_watermarks(checkpointed).unwrap();
    for path in paths_with(&rig.files, ".wal") {
        for damage in [40, 4096 + 40]
            .into_iter()
            .flat_map(|at| FileDamage::all_at(at, 1))
        {
            let files = keeping_batches(&rig, 2);
            lose_control_file(&files);
            files.damage(&path, damage);
            let recovered = TestLog::open(files, LogConfig::default());
            assert!(
                recovered.recovery.damaged_below_durable || recovered.contents() == rig.contents(),
                "{path:?}, {damage:?}"
            );
        }
    }
}

#[test]
fn without_the_control_file_a_freed_entry_does_not_replace_a_later_one_in_silence() {
    let mut rig = TestLog::new(LogConfig::default());
    append_flushed(&mut rig, "old", 8);
    let mut other = other_log(&rig.dir);
    // Begin a file that stays in use, and free the earlier ones without erasing them.
    other
        .append_as_leader(batch("later", 1), epoch(0), NOW)
        .unwrap();
    let requests = vec![((), other.begin_journal_sync().unwrap())];
    let write = rig.dir.begin_journal_write(requests, MonotonicMs(200));
    drop(rig.dir.sync_journal(write));
    rig.maintain_journal(JOURNAL.retention_ms / 4);
    rig.log.truncate_to(offset(5)).unwrap();
    // The first of these syncs its segment.
    for _ in 0..2 {
        rig.append("new", 1);
        rig.flush();
    }
    let files = keeping_batches(&rig, 6);
    lose_control_file(&files);
    let recovered = TestLog::open(files, LogConfig::default());
    assert!(recovered.recovery.damaged_below_durable || recovered.contents() == rig.contents());
}

#[test]
fn a_damaged_invalidation_still_counts() {
    let mut rig = journaled(LogConfig::default());
    rig.log.truncate_to(offset(3)).unwrap();
    let contents = rig.contents();
    let mut other = other_log(&rig.dir);
    other
        .append_as_leader(batch("later", 1), epoch(0), NOW)
        .unwrap();
    let requests = vec![((), other.begin_journal_sync().unwrap())];
    let write = rig.dir.begin_journal_write(requests, MonotonicMs(0));
    drop(rig.dir.sync_journal(write));
    flip_block(&rig.files, 3);
    let rig = rig.power_loss(0);
    assert_eq!(rig.contents(), contents);
    assert!(!rig.recovery.damaged_below_durable);
}

#[test]
fn a_truncation_invalidates_entries_although_the_journal_is_full() {
    let mut rig = journaled(LogConfig::default());
    while rig.dir.journal_stats().overflows == 0 {
        rig.append("without maintenance", 1);
        rig.flush();
    }
    rig.log.truncate_to(offset(3)).unwrap();
    let contents = rig.contents();
    assert_eq!(rig.power_loss(0).contents(), contents);
}

#[test]
fn an_entry_that_still_waits_for_the_writer_does_not_outlive_a_truncation() {
    let mut rig = journaled(LogConfig::default());
    rig.append("waits", 1);
    let requests = vec![((), rig.log.begin_journal_sync().unwrap())];
    rig.log.truncate_to(offset(5)).unwrap();
    let write = rig.dir.begin_journal_write(requests, MonotonicMs(0));
    rig.complete(write).unwrap();
    assert_eq!(rig.power_loss(0).log.log_end_offset(), offset(5));
}

#[test]
fn appends_that_wait_for_the_writer_count_towards_the_size_that_bypasses_the_journal() {
    let mut rig = journaled(LogConfig::default());
    let mut waiting = Vec::new();
    while waiting.len() < 20 && {
        rig.append("waits", 5);
        rig.log.can_journal()
    } {
        waiting.push(((), rig.log.begin_journal_sync().unwrap()));
    }
    rig.flush();
    assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
    let write = rig.dir.begin_journal_write(waiting, MonotonicMs(0));
    rig.complete(write).unwrap();
    assert_eq!(rig.dir.journal_stats().writes, 3);
}

#[test]
fn a_journal_from_before_a_clean_shutdown_is_ignored_and_removed() {
    let mut rig = journaled(LogConfig::default());
    let paths = paths_with(&rig.files, "ottla-journal").into_iter();
    let backup = Vec::from_iter(paths.map(|path| (rig.files.content(&path).unwrap(), path)));
    rig.log.truncate_to(offset(3)).unwrap();
    let contents = rig.contents();
    let files = rig.stop();
    for (bytes, path) in backup {
        files.open(&path, Access::Create).unwrap();
        files.corrupt(&path, |file| *file = bytes);
    }
    let rig = TestLog::open(files, LogConfig::default());
    assert_eq!(rig.contents(), contents);
    rig.maintain_journal(0);
    assert_eq!(paths_with(&rig.files, "ottla-journal").len(), 1);
    assert_eq!(rig.dir.stray_count(), 0);
}

#[test]
fn a_running_log_directory_replaces_a_journal_that_has_gone() {
    let shorten = FileDamage::Shorten { at: 0 };
    for (part, damage) in [
        (".wal", FileDamage::Remove),
        (".wal", shorten),
        ("ottla-journal", FileDamage::Remove),
        ("control", FileDamage::Remove),
    ] {
        let mut rig = journaled(LogConfig {
            retention_ms: None,
            ..LogConfig::default()
        });
        // Keep the first file from being freed because of its age.
        rig.maintain_journal(1_000);
        rig.append("only in the journal", 1);
        let requests = vec![((), rig.log.begin_journal_sync().unwrap())];
        let write = rig.dir.begin_journal_write(requests, MonotonicMs(2_000));
        rig.complete(write).unwrap();
        for path in paths_with(&rig.files, part) {
            rig.files.damage(&path, damage);
        }
        rig.maintain_journal(2_000);
        let writes = rig.dir.journal_stats().writes;
        append_flushed(&mut rig, "later", 2);
        assert!(rig.dir.journal_stats().writes > writes);
        super::journal::assert_durable(&rig);
    }
}

#[test]
fn the_journal_is_replaced_after_a_write_that_a_full_disk_has_refused() {
    let mut rig = journaled(LogConfig::default());
    rig.append("refused", 1);
    rig.files.set_faults(Faults {
        space_left: Some(0),
        copy_on_write: true,
        ..Faults::default()
    });
    rig.sync_journal().unwrap();
    assert_eq!(rig.log.flushed_offset(), offset(5));
    rig.files.set_faults(Faults::default());
    append_flushed(&mut rig, "later", 4);
    // Without maintenance, which could sync the segment.
    for _ in 0..2 {
        rig.append("last", 1);
        rig.flush();
    }
    let files = keeping_batches(&rig, rig.contents().len() - 2);
    flip_block(&files, blocks(&files).len() - 2);
    assert!(
        TestLog::open(files, LogConfig::default())
            .recovery
            .damaged_below_durable
    );
}

#[test]
fn entries_without_a_log_become_a_stray_and_are_replayed_if_the_log_comes_back() {
    for comes_back in [false, true] {
        let rig = journaled(LogConfig::default());
        let files = keeping_batches(&rig, 2);
        let away = PathBuf::from("/away");
        files.rename(&rig.partition_dir(), &away).unwrap();
        let dir = open_dir(&files, "/data");
        dir.finish_journal_replay().unwrap();
        assert_eq!(paths_with(&files, ".wal"), [] as [PathBuf; 0]);
        let [stray] = &dir.list_strays().unwrap()[..] else {
            panic!("one stray")
        };
        assert_eq!(stray.topic_id, Some(id().topic_id));
        assert_eq!(
            stray.log_start_offset..stray.log_end_offset,
            offset(2)..offset(5)
        );
        assert_eq!(StrayKind::of(stray.id), StrayKind::Truncated);

        let files = files.after_power_loss(0);
        if comes_back {
            files.rename(&away, &rig.partition_dir()).unwrap();
        }
        let mut after = TestLog::open(files, LogConfig::default());
        if !comes_back {
            // The new log grows to where the entries would fit.
            after
                .log
                .append_as_follower(&rig.contents()[..2], NOW)
                .unwrap();
            after.flush();
            after = after.power_loss(0);
        }
        assert_eq!(
            after.contents(),
            rig.contents()[..if comes_back { 5 } else { 2 }]
        );
        assert!(!after.recovery.damaged_below_durable);
        assert_eq!(
            after.dir.recount_strays().unwrap(),
            usize::from(!comes_back)
        );
    }
}

#[test]
fn the_entries_of_a_deleted_log_leave_no_stray() {
    let rig = journaled(LogConfig::default());
    rig.dir.delete_log(rig.log).unwrap();
    rig.dir.purge_deleted().unwrap();
    let dir = open_dir(&rig.files.after_power_loss(0), "/data");
    dir.finish_journal_replay().unwrap();
    assert_eq!(dir.recount_strays().unwrap(), 0);
}

#[test]
fn a_log_that_was_moved_to_another_disk_gets_its_entries_or_the_doubt() {
    for has_lost_a_file in [false, true] {
        let rig = journaled(LogConfig::default());
        rig.checkpoint();
        let files = keeping_batches(&rig, if has_lost_a_file { 5 } else { 2 });
        if has_lost_a_file {
            paths_with(&files, ".wal")
                .iter()
                .for_each(|path| files.lose(path));
        }
        let other = open_dir(&files, "/other");
        files
            .rename(&rig.partition_dir(), "/other/orders-0".as_ref())
            .unwrap();
        let dir = open_dir(&files, "/data");
        dir.hand_over_journal(&[&other]).unwrap();
        dir.finish_journal_replay().unwrap();
        let (log, recovery) = other
            .open_log(TOPIC, id(), LogConfig::default(), NOW)
            .unwrap();
        assert_eq!(read_all(&log).unwrap(), rig.contents());
        assert_eq!(recovery.damaged_below_durable, has_lost_a_file);
        assert_eq!(
            dir.recount_strays().unwrap() + other.recount_strays().unwrap(),
            0
        );
    }
}

#[test]
fn a_copy_of_a_log_on_another_disk_gets_the_entries_too() {
    let rig = journaled(LogConfig::default());
    let files = keeping_batches(&rig, 2);
    let other = open_dir(&files, "/other");
    files.copy_dir(&rig.partition_dir(), &files, "/other/orders-0".as_ref());
    let dir = open_dir(&files, "/data");
    dir.hand_over_journal(&[&other]).unwrap();
    for dir in [dir, other] {
        let opened = dir.open_log(TOPIC, id(), LogConfig::default(), NOW);
        assert_eq!(read_all(&opened.unwrap().0).unwrap(), rig.contents());
    }
}

#[test]
fn an_interrupted_stray_of_entries_is_removed_when_their_log_is_opened() {
    for calls in 0..12 {
        let rig = journaled(LogConfig::default());
        let files = keeping_batches(&rig, 2);
        let dir = open_dir(&files, "/data");
        files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let _ = dir.finish_journal_replay();
        let after = TestLog::open(files.after_kill(), LogConfig::default());
        assert_eq!(after.contents(), rig.contents());
        assert_eq!(after.dir.recount_strays().unwrap(), 0, "{calls} calls");
    }
}
