//! The write-ahead journal: replay, invalidation, reuse and erasure (guarantee `crash-recovery`).

use std::path::PathBuf;
use std::sync::Arc;

use ottla_types::{BrokerId, MonotonicMs, PartitionId, PartitionIndex};

use super::support::{JOURNAL, NOW, TOPIC, TestLog, batch, config, epoch, id, offset, root};
use crate::files::testing::{Faults, MemFiles};
use crate::{CleanLimits, CleanStep, CompactionConfig, Disposal, Files as _, LogConfig, LogDir};

const SECRET: &str = "secret";

/// Returns a log of five batches, of which the last three are durable only in the journal.
pub(super) fn journaled(config: LogConfig) -> TestLog {
    let mut rig = TestLog::new(config);
    append_flushed(&mut rig, SECRET, 5);
    assert_eq!(rig.dir.journal_stats().writes, 3);
    rig
}

pub(super) fn append_flushed(rig: &mut TestLog, tag: &str, count: usize) {
    for _ in 0..count {
        rig.append(tag, 1);
        rig.flush();
        rig.maintain_journal(0);
    }
}

pub(super) fn paths_with(files: &MemFiles, part: &str) -> Vec<PathBuf> {
    let mut paths = files.paths(&root());
    paths.retain(|path| path.to_string_lossy().contains(part));
    paths
}

fn journal_has_secret(files: &MemFiles) -> bool {
    let has_secret = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(SECRET);
    let paths = paths_with(files, "ottla-journal");
    paths
        .iter()
        .filter_map(|path| files.content(path))
        .any(has_secret)
}

#[track_caller]
pub(super) fn assert_durable(rig: &TestLog) {
    for seed in 0..12 {
        let recovered = TestLog::open(rig.files.after_power_loss(seed), rig.log.config().clone());
        assert_eq!(recovered.contents(), rig.contents(), "seed {seed}");
        assert!(!recovered.recovery.damaged_below_durable);
    }
}

#[test]
fn only_the_first_small_append_asks_for_the_journal_files() {
    let mut rig = TestLog::new(LogConfig::default());
    assert!(!rig.dir.take_journal_request());
    for is_first in [true, false] {
        rig.append("small", 1);
        rig.flush();
        assert_eq!(rig.dir.take_journal_request(), is_first);
    }
}

#[test]
fn one_journal_sync_covers_many_logs() {
    let rig = journaled(LogConfig::default());
    let open = |dir: &LogDir, index| {
        let partition = PartitionIndex::new(index).unwrap();
        dir.open_log(
            "other",
            PartitionId { partition, ..id() },
            LogConfig::default(),
            NOW,
        )
        .unwrap()
        .0
    };
    let mut logs: Vec<_> = (1..=20).map(|n| open(&rig.dir, n)).collect();
    let mut jobs = Vec::new();
    for log in &mut logs {
        log.append_as_leader(batch("links", 1), epoch(0), NOW)
            .unwrap();
        let done = log.begin_flush().unwrap().run();
        log.on_flushed(done).unwrap();
        log.append_as_leader(batch("journals", 1), epoch(0), NOW)
            .unwrap();
        jobs.push(((), log.begin_journal_sync().unwrap()));
    }
    let syncs = rig.files.syncs();
    let write = rig.dir.begin_journal_write(jobs, MonotonicMs(0));
    assert_eq!(rig.dir.sync_journal(write).len(), 20);
    assert_eq!(rig.files.syncs(), syncs + 1);
    let rig = rig.power_loss(1);
    assert!((1..=20).all(|n| open(&rig.dir, n).log_end_offset() == offset(2)));
}

/// Returns a log of three segments whose two rolls have not been flushed.
fn rolled_twice() -> TestLog {
    let mut rig = journaled(config());
    while rig.log.segment_count() < 3 {
        let syncs = rig.files.syncs();
        rig.append("rolls", 8);
        rig.append("rolls", 8);
        rig.sync_journal().unwrap();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        assert_eq!(rig.files.syncs(), syncs + 1);
    }
    rig
}

#[test]
fn journaled_rolls_survive_a_power_loss_at_each_step_of_their_flush() {
    for calls in 0..40 {
        let mut rig = rolled_twice();
        rig.checkpoint();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let job = rig.log.begin_flush().unwrap();
        let _ = rig.log.on_flushed(job.run());
        assert_durable(&rig);
    }
}

#[test]
fn the_journal_keeps_the_entries_of_a_segment_until_its_name_is_durable() {
    let rig = rolled_twice();
    rig.maintain_journal(JOURNAL.retention_ms);
    assert!(!journal_has_secret(&rig.files));
    assert_durable(&rig);
}

#[test]
fn the_indexes_of_an_unflushed_roll_are_not_trusted() {
    let rig = rolled_twice();
    rig.checkpoint();
    let last_entries = |files: &MemFiles| {
        Vec::from_iter(
            paths_with(files, "index")
                .iter()
                .take(4)
                .map(|path| files.content(path)?.last_chunk::<8>().copied()),
        )
    };
    for seed in 0..100 {
        let recovered = TestLog::open(rig.files.after_power_loss(seed), config());
        assert_eq!(
            last_entries(&recovered.files),
            last_entries(&rig.files),
            "seed {seed}"
        );
    }
}

#[test]
fn a_replay_restores_a_missing_segment_and_reports_it_if_it_was_durable() {
    for was_durable in [false, true] {
        let mut rig = rolled_twice();
        if was_durable {
            rig.flush();
        }
        let contents = rig.contents();
        rig.files
            .lose(paths_with(&rig.files, ".log").last().unwrap());
        let rig = rig.kill();
        assert_eq!(rig.contents(), contents);
        assert_eq!(rig.recovery.damaged_below_durable, was_durable);
    }
}

fn fail_an_append(rig: &mut TestLog) {
    rig.files.set_faults(Faults {
        space_left: Some(10),
        ..Faults::default()
    });
    assert!(
        rig.log
            .append_as_leader(batch("full", 1), epoch(0), NOW)
            .is_err()
    );
    rig.files.set_faults(Faults::default());
}

#[test]
fn after_a_partial_write_the_journal_is_not_used_until_the_segment_is_synced() {
    let mut rig = journaled(config());
    fail_an_append(&mut rig);
    rig.append("later", 1);
    assert!(!rig.log.can_journal());
}

#[test]
fn an_append_that_fails_during_the_flush_of_a_roll_loses_no_earlier_record() {
    let mut rig = rolled_twice();
    let job = rig.log.begin_flush().unwrap();
    fail_an_append(&mut rig);
    rig.log.on_flushed(job.run()).unwrap();
    assert_durable(&rig);
}

#[test]
fn a_journal_sync_advances_the_flushed_offset_only_after_all_earlier_syncs() {
    let mut rig = journaled(LogConfig::default());
    let [first, second] = [(); 2].map(|()| {
        rig.append("overlaps", 1);
        rig.begin_journal_sync().unwrap()
    });
    assert!(!rig.log.needs_flush());
    rig.complete(second).unwrap();
    assert_eq!(rig.log.flushed_offset(), offset(5));
    rig.complete(first).unwrap();
    assert_eq!(rig.log.flushed_offset(), offset(7));
    assert_durable(&rig);
}

#[test]
fn journal_files_are_reused_within_the_size_limit() {
    let mut rig = journaled(LogConfig::default());
    for _ in 0..10 {
        append_flushed(&mut rig, "more", 3);
        assert_durable(&rig);
    }
    assert_eq!(rig.dir.journal_stats().writes, 33);
    let paths = paths_with(&rig.files, "ottla-journal");
    let sizes = paths
        .iter()
        .map(|path| rig.files.content(path).unwrap().len());
    assert!(sizes.sum::<usize>() <= JOURNAL.files_max * JOURNAL.file_bytes);
}

#[test]
fn a_segment_is_synced_directly_if_an_append_is_large_or_the_journal_is_full() {
    let mut rig = journaled(LogConfig::default());
    rig.append("large", 100);
    assert!(!rig.log.can_journal());
    while rig.dir.journal_stats().overflows == 0 {
        rig.append("without maintenance", 1);
        rig.flush();
    }
    assert_durable(&rig);
}

#[test]
fn replay_restores_neither_truncated_nor_deleted_batches() {
    let mut rig = journaled(LogConfig::default());
    rig.log.truncate_to(offset(3)).unwrap();
    assert_durable(&rig);
    append_flushed(&mut rig, "after the truncation", 3);
    assert_durable(&rig);
    let mut rig = rig.delete();
    append_flushed(&mut rig, "same topic id", 4);
    assert_durable(&rig);
}

#[test]
fn replay_does_not_restore_compacted_batches() {
    let compaction = Some(CompactionConfig {
        min_dirty_ratio: 0.0,
        min_lag_ms: 0,
        max_lag_ms: None,
        delete_retention_ms: 0,
    });
    let mut rig = journaled(LogConfig {
        compaction,
        segment_bytes: 600,
        ..LogConfig::default()
    });
    for _ in 0..4 {
        let mut keyed = ottla_records::BatchBuilder::new(NOW.0);
        keyed.push(NOW.0, Some(b"key"), Some(SECRET.as_bytes()), &[]);
        rig.log
            .append_as_leader(keyed.build(), epoch(0), NOW)
            .unwrap();
        rig.flush();
        rig.maintain_journal(0);
    }
    let plan = rig
        .log
        .plan_cleaning(NOW, offset(9), false)
        .unwrap()
        .unwrap();
    let limits = CleanLimits {
        key_map_bytes: 4096,
        io_buffer_bytes: 4096,
        free_bytes_min: 0,
    };
    let mut pass = rig.log.begin_cleaning(plan, limits);
    while !matches!(pass.step().unwrap(), CleanStep::Done) {
        rig.log.apply_cleaning(&mut pass).unwrap();
    }
    assert!(rig.contents().len() < 9);
    assert_durable(&rig);
}

#[test]
fn a_power_loss_during_replay_loses_nothing() {
    let rig = rolled_twice();
    for calls in 0..80 {
        let files = rig.files.after_power_loss(calls);
        files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        if let Ok((dir, _)) = LogDir::open(&root(), BrokerId(1), Arc::new(files.clone())) {
            // The journal must be kept for a log that has not been opened.
            let _ = dir.maintain_journal(MonotonicMs(0), 64);
            let _ = dir.open_log(TOPIC, id(), LogConfig::default(), NOW);
            let _ = dir.maintain_journal(MonotonicMs(0), 64);
        }
        let recovered = TestLog::open(files.after_power_loss(calls), LogConfig::default());
        assert_eq!(recovered.contents(), rig.contents());
        assert!(!recovered.recovery.damaged_below_durable);
    }
}

#[test]
fn a_missing_journal_is_reported_as_damage() {
    let count = paths_with(&journaled(LogConfig::default()).files, "ottla-journal").len();
    // The control file is the first.
    for lost in [0..2, 0..count, 1..count, count - 2..count] {
        // A missing journal is damage even after a mere process kill, because the partition
        // directory may have been moved here since a power loss.
        for crash in [TestLog::kill, |rig: TestLog| rig.power_loss(0)] {
            let rig = journaled(LogConfig::default());
            for path in &paths_with(&rig.files, "ottla-journal")[lost.clone()] {
                rig.files.lose(path);
            }
            let rig = crash(rig);
            assert!(rig.recovery.damaged_below_durable, "{lost:?}");
            assert!(rig.kill().recovery.damaged_below_durable);
        }
    }
}

#[test]
fn a_shortened_journal_file_is_reported_as_damage() {
    for (number, length) in [(0, 0), (0, 4096), (1, 0), (2, 4096)] {
        let rig = journaled(LogConfig::default());
        let path = &paths_with(&rig.files, ".wal")[number];
        rig.files.corrupt(path, |bytes| bytes.truncate(length));
        assert!(rig.power_loss(0).recovery.damaged_below_durable, "{path:?}");
    }
}

#[test]
fn a_clean_shutdown_keeps_the_journal_for_a_log_without_a_topic_id() {
    let rig = journaled(LogConfig::default());
    for files in (0..12).map(|seed| rig.files.after_power_loss(seed)) {
        let path = &paths_with(&files, "partition.metadata")[0];
        let aside = path.with_extension("aside");
        files.rename(path, &aside).unwrap();
        let (dir, _) = LogDir::open(&root(), BrokerId(1), Arc::new(files.clone())).unwrap();
        dir.mark_clean_shutdown(None).unwrap();
        files.rename(&aside, path).unwrap();
        let repaired = TestLog::open(files.after_kill(), LogConfig::default());
        assert_eq!(repaired.contents(), rig.contents());
        assert!(!repaired.recovery.damaged_below_durable);
    }
}

#[test]
fn a_failed_background_sync_is_repaired_by_replay() {
    let rig = journaled(LogConfig::default());
    let contents = rig.contents();
    rig.checkpoint();
    rig.files.set_faults(Faults {
        fail_syncs: true,
        ..Faults::default()
    });
    assert!(
        rig.dir
            .maintain_journal(MonotonicMs(JOURNAL.retention_ms), 64)
            .is_err()
    );
    assert!(rig.dir.failed());
    assert_eq!(rig.kill().power_loss(0).contents(), contents);
}

#[test]
fn journal_entries_are_erased_in_time_whether_or_not_their_file_is_reused() {
    for later_flushes in 0..5 {
        let mut rig = journaled(LogConfig::default());
        rig.maintain_journal(JOURNAL.retention_ms / 4);
        assert!(journal_has_secret(&rig.files));
        append_flushed(&mut rig, "later", later_flushes);
        rig.maintain_journal(JOURNAL.retention_ms / 2);
        assert!(!journal_has_secret(&rig.files.after_power_loss(0)));
        assert_durable(&rig);
    }
}

#[test]
fn deleted_logs_and_logs_with_short_erasure_deadlines_leave_no_records_in_the_journal() {
    let mut rig = journaled(LogConfig::default()).delete();
    rig.dir.purge_deleted().unwrap();
    rig.log.set_config(LogConfig {
        retention_ms: Some(10),
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    });
    append_flushed(&mut rig, SECRET, 5);
    assert!(!journal_has_secret(&rig.files));
}

#[test]
fn a_clean_shutdown_and_a_stray_need_no_journal() {
    let rig = journaled(LogConfig::default()).restart();
    assert_eq!(paths_with(&rig.files, ".wal"), [] as [PathBuf; 0]);
    assert_durable(&rig);

    let rig = journaled(LogConfig::default());
    let contents = rig.contents().concat();
    rig.dir.release_log(rig.log);
    rig.dir.dispose(TOPIC, id(), Disposal::KeepAsStray).unwrap();
    for files in (0..12).map(|seed| rig.files.after_power_loss(seed)) {
        assert_eq!(
            files.content(&paths_with(&files, ".log")[0]).unwrap(),
            contents
        );
    }
}

#[test]
fn the_rollback_of_an_append_does_not_declare_unsynced_segments_durable() {
    let mut rig = rolled_twice();
    let end = rig.log.log_end_offset();
    rig.append("is rolled back", 1);
    rig.log.truncate_to(end).unwrap();
    assert_durable(&rig);
}
