//! Tests with a full disk, I/O errors and short writes.

use bytes::Bytes;

use super::support::{
    NOW, TOPIC, TestLog, batch, config, epoch, fill, id, idempotent, offset, segment_path,
};
use crate::files::testing::{FailedReads, Faults};
use crate::{AppendError, LogConfig, LogError};

#[test]
fn append_on_a_full_disk_is_atomic_and_retriable() {
    for space in 0..600 {
        let mut rig = TestLog::new(config());
        let mut all: Vec<Bytes> = (0..5)
            .map(|n| rig.append(&format!("{n}"), 2).bytes)
            .collect();
        rig.files.set_faults(Faults {
            space_left: Some(space),
            ..Faults::default()
        });
        let batches: Vec<_> = (0..30).map(|n| batch(&format!("big {n}"), 3)).collect();
        let error = rig
            .log
            .append_many_as_leader(batches, epoch(1), NOW)
            .unwrap_err();
        assert!(
            matches!(error, AppendError::NoSpace),
            "space {space}: {error:?}"
        );
        assert!(!rig.dir.failed());
        assert_eq!(rig.contents(), all, "space {space}");
        assert_eq!(rig.log.log_end_offset(), offset(10));
        assert_eq!(rig.log.producer_count(), 0);
        // With space available again, the same append succeeds and is stored exactly once.
        rig.files.set_faults(Faults::default());
        let batches: Vec<_> = (0..30).map(|n| batch(&format!("big {n}"), 3)).collect();
        let appended = rig
            .log
            .append_many_as_leader(batches, epoch(1), NOW)
            .unwrap();
        all.extend(appended.into_iter().map(|a| a.bytes));
        assert_eq!(rig.contents(), all);
        rig.flush();
        let rig = rig.power_loss(space);
        assert_eq!(rig.contents(), all, "space {space}");
    }
}

#[test]
fn a_full_disk_that_cannot_remove_discarded_bytes_takes_the_directory_offline() {
    let removals: [fn(&mut TestLog) -> bool; 2] = [
        |rig| rig.log.truncate_to(offset(2)).is_ok(),
        |rig| {
            rig.log
                .append_as_leader(batch("c", 2), epoch(0), NOW)
                .is_ok()
        },
    ];
    for remove in removals {
        let mut rig = TestLog::new(config());
        let all = ["a", "b"].map(|text| rig.append(text, 2).bytes);
        let full = |space| Faults {
            space_left: Some(space),
            fail_truncations: true,
            ..Faults::default()
        };
        rig.files.set_faults(full(0));
        assert!(
            !removals[1](&mut rig) && !rig.dir.failed(),
            "nothing to remove"
        );
        rig.files.set_faults(full(30));
        assert!(!remove(&mut rig));
        assert!(rig.dir.failed());
        rig.files.set_faults(Faults::default());
        assert_eq!(rig.kill().contents(), all);
    }
}

#[test]
fn running_out_of_file_descriptors_is_retriable() {
    let mut rig = TestLog::new(config());
    let mut all: Vec<Bytes> = (0..5)
        .map(|n| rig.append(&format!("{n}"), 2).bytes)
        .collect();
    let faults = Faults {
        fail_opens: true,
        ..Faults::default()
    };
    rig.files.set_faults(faults.clone());
    let batches = || (0..30).map(|n| idempotent(7, 0, n * 3, 3)).collect();
    // This append needs a new segment, which cannot be opened.
    let error = rig
        .log
        .append_many_as_leader(batches(), epoch(1), NOW)
        .unwrap_err();
    assert!(matches!(error, AppendError::TooManyFiles), "{error:?}");
    assert_eq!(rig.contents(), all);
    // The producer state must be rolled back, or a retry would be acknowledged as a duplicate
    // (guarantee `idempotent-writes`).
    assert_eq!(rig.log.producer_count(), 0);
    rig.files.set_faults(Faults::default());
    let appended = rig
        .log
        .append_many_as_leader(batches(), epoch(1), NOW)
        .unwrap();
    all.extend(appended.into_iter().map(|a| a.bytes));
    // A flush that cannot open the directory or an index fails without advancing the flushed
    // offset.
    rig.files.set_faults(faults);
    let done = rig.log.begin_flush().unwrap().run();
    let error = rig.log.on_flushed(done).unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert_eq!(rig.log.flushed_offset(), offset(0));
    assert!(!rig.dir.failed());
    rig.files.set_faults(Faults::default());
    rig.flush();
    assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
    assert_eq!(rig.power_loss(7).contents(), all);
}

#[test]
fn rollback_without_descriptors_does_not_replay_the_log() {
    let mut rig = TestLog::new(config());
    for n in 0..50 {
        let batch = idempotent(3, 0, n * 2, 2);
        rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    rig.flush();
    let all = rig.contents();
    let producers = rig.log.producers();
    assert!(rig.log.segment_count() > 3);
    // Make the oldest segment unreadable, so that a full replay would show up as damage.
    let oldest = FailedReads {
        path: segment_path(&rig.partition_dir(), 0, "log"),
        errno: 5,
    };
    rig.files.set_faults(Faults {
        fail_opens: true,
        fail_reads: Some(oldest),
        ..Faults::default()
    });
    let batches = (0..30).map(|n| idempotent(7, 0, n * 3, 3)).collect();
    let error = rig
        .log
        .append_many_as_leader(batches, epoch(1), NOW)
        .unwrap_err();
    assert!(matches!(error, AppendError::TooManyFiles), "{error:?}");
    assert_eq!(rig.log.damage(), None);
    assert_eq!(rig.log.producers(), producers);
    rig.files.set_faults(Faults::default());
    assert_eq!(rig.contents(), all);
    rig.flush();
    assert_eq!(rig.kill().log.producers(), producers, "idempotent-writes");
}

#[test]
fn reads_continue_while_the_disk_is_full() {
    let mut rig = TestLog::new(config());
    let all: Vec<Bytes> = (0..20)
        .map(|n| rig.append(&format!("{n}"), 2).bytes)
        .collect();
    rig.files.set_faults(Faults {
        space_left: Some(0),
        ..Faults::default()
    });
    assert_eq!(rig.contents(), all);
    // A flush needs no space.
    rig.flush();
    assert_eq!(rig.log.flushed_offset(), offset(40));
    assert_eq!(rig.dir.space().unwrap().usable_bytes, 0);
}

#[test]
fn short_writes_are_finished() {
    let mut rig = TestLog::new(config());
    rig.files.set_faults(Faults {
        short_writes: true,
        ..Faults::default()
    });
    let batches: Vec<_> = (0..30).map(|n| batch(&format!("{n}"), 3)).collect();
    let appended = rig
        .log
        .append_many_as_leader(batches, epoch(1), NOW)
        .unwrap();
    let all: Vec<Bytes> = appended.into_iter().map(|a| a.bytes).collect();
    assert_eq!(rig.contents(), all);
}

#[test]
fn failed_sync_permanently_fails_the_directory() {
    let mut rig = TestLog::new(config()).delete();
    rig.append("a", 2);
    let job = rig.log.begin_flush().unwrap();
    rig.files.set_faults(Faults {
        fail_syncs: true,
        ..Faults::default()
    });
    let done = job.run();
    assert!(!done.is_ok());
    assert!(rig.log.on_flushed(done).is_err());
    assert_eq!(rig.log.flushed_offset(), offset(0));
    // A retried fsync would succeed without writing the lost pages.
    rig.files.set_faults(Faults::default());
    assert!(rig.dir.failed());
    assert!(rig.log.begin_flush().is_none());
    let error = rig
        .log
        .append_as_leader(batch("b", 1), epoch(0), NOW)
        .unwrap_err();
    assert!(matches!(error, AppendError::Io(_)));
    assert!(rig.log.truncate_to(offset(0)).is_err());
    assert!(
        rig.dir
            .write_checkpoints(&[rig.checkpoint_entry(offset(0))])
            .is_err()
    );
    let paths = rig.files.paths(rig.dir.path());
    assert!(rig.dir.purge_deleted().is_err());
    assert_eq!(rig.files.paths(rig.dir.path()), paths);
    assert!(rig.dir.mark_clean_shutdown(None).is_err());
    assert!(matches!(
        rig.dir.open_log("other", id(), LogConfig::default(), NOW),
        Err(LogError::Disk(_))
    ));
    assert!(rig.log.close().is_err());
}

#[test]
fn in_flight_flush_fails_after_another_flush_failed() {
    let mut rig = TestLog::new(config());
    rig.append("a", 2);
    let first = rig.log.begin_flush().unwrap();
    let second = rig.log.begin_flush().unwrap();
    rig.files.set_faults(Faults {
        fail_syncs: true,
        ..Faults::default()
    });
    let first = first.run();
    rig.files.set_faults(Faults::default());
    let second = second.run();
    assert!(rig.log.on_flushed(first).is_err());
    assert!(rig.log.on_flushed(second).is_err());
    assert_eq!(rig.log.flushed_offset(), offset(0));
}

#[test]
fn restart_persists_the_data_of_a_failed_sync() {
    for seed in 0..20 {
        let mut rig = TestLog::new(config());
        let all = fill(&mut rig, 30);
        let job = rig.log.begin_flush().unwrap();
        rig.files.set_faults(Faults {
            fail_syncs: true,
            ..Faults::default()
        });
        assert!(!job.run().is_ok());
        // The restarted process finds all records in the page cache.
        let rig = rig.kill();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        assert_eq!(rig.power_loss(seed).contents(), all, "seed {seed}");
    }
}

#[test]
fn a_write_error_fails_the_directory() {
    let mut rig = TestLog::new(config());
    rig.append("a", 2);
    rig.files.set_faults(Faults {
        fail_writes: true,
        ..Faults::default()
    });
    let error = rig
        .log
        .append_as_leader(batch("b", 1), epoch(0), NOW)
        .unwrap_err();
    assert!(matches!(error, AppendError::Io(_)));
    assert!(rig.dir.failed());
    // Existing records stay readable.
    assert_eq!(rig.contents().len(), 1);
}

#[test]
fn truncation_on_a_full_disk_is_atomic() {
    for space in 0..300 {
        let mut rig = TestLog::new(config());
        let all: Vec<Bytes> = (0..30)
            .map(|n| rig.append(&format!("{n}"), 2).bytes)
            .collect();
        rig.flush();
        rig.files.set_faults(Faults {
            space_left: Some(space),
            ..Faults::default()
        });
        match rig.log.truncate_to(offset(20)) {
            Ok(()) => assert_eq!(rig.contents(), all[..10]),
            Err(error) => {
                assert!(space < 100, "{error}");
                assert_eq!(rig.contents(), all);
            }
        }
        rig.files.set_faults(Faults::default());
        rig.log.truncate_to(offset(20)).unwrap();
        assert_eq!(rig.contents(), all[..10]);
        assert!(!rig.dir.failed());
    }
}

#[test]
fn a_truncation_that_fails_half_way_lowers_the_flushed_offset() {
    for calls in 0.. {
        let mut rig = TestLog::new(config());
        fill(&mut rig, 60);
        rig.flush();
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let truncated = rig.log.truncate_to(offset(20));
        let flushed = rig.log.flushed_offset();
        let end = rig.log.log_end_offset();
        assert!(flushed <= end, "after {calls} calls: {flushed} > {end}");
        if truncated.is_ok() {
            break;
        }
    }
}

#[test]
fn failed_full_truncation_rejects_appends_until_retried() {
    let mut rig = TestLog::new(config());
    rig.append("a", 2);
    rig.flush();
    let floor = ottla_format::HEADER_BYTES as u64 + 8;
    rig.files.set_faults(Faults {
        space_left: Some(floor),
        ..Faults::default()
    });
    assert!(rig.log.truncate_fully_and_start_at(offset(100)).is_err());
    rig.files.set_faults(Faults::default());
    let rejected = rig.log.append_as_leader(batch("b", 1), epoch(0), NOW);
    // The error must not be `NoSpace`, which would pause all logs in the directory.
    assert!(matches!(rejected, Err(AppendError::Busy)));
    assert!(rig.log.begin_flush().is_none());
    assert_eq!(rig.log.unfinished_restart(), Some(offset(100)));
    rig.log.truncate_fully_and_start_at(offset(100)).unwrap();
    assert_eq!(rig.log.unfinished_restart(), None);
    let appended = rig
        .log
        .append_as_leader(batch("b", 1), epoch(0), NOW)
        .unwrap();
    assert_eq!(appended.base_offset, offset(100));
    assert_eq!(rig.kill().contents(), [appended.bytes]);
}

#[test]
fn a_checkpoint_that_hangs_does_not_block_the_removal_of_a_log() {
    let mut rig = TestLog::new(config());
    rig.append("a", 1);
    rig.flush();
    let checkpointed = [rig.checkpoint_entry(rig.log.flushed_offset())];
    let files = rig.files;
    let dir = rig.dir;
    let log = rig.log;
    files.set_faults(Faults {
        hold_syncs: true,
        ..Faults::default()
    });
    let (removed, done) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| dir.write_checkpoints(&checkpointed).unwrap());
        let is_temporary = |path: &std::path::PathBuf| path.extension() == Some("tmp".as_ref());
        while !files.paths(dir.path()).iter().any(is_temporary) {
            std::thread::yield_now();
        }
        scope.spawn(|| removed.send(dir.delete_log(log)));
        let outcome = done.recv_timeout(std::time::Duration::from_secs(30));
        files.set_faults(Faults::default());
        outcome.unwrap().unwrap();
    });
    // The files still list the deleted log, so a new one of its name must rewrite them (guarantee
    // `epoch-fencing`).
    let path = dir.path().join("replication-offset-checkpoint");
    let listed = files.content(&path);
    drop(dir.open_log(TOPIC, id(), config(), NOW).unwrap());
    assert_ne!(files.content(&path), listed);
}
