//! Tests of the recorded log start offset and of missing segments (guarantee
//! `corruption-detected`).

use std::path::PathBuf;

use bytes::Bytes;
use ottla_types::{BrokerEpoch, WallClockMs};

use super::support::*;
use crate::files::testing::{Faults, MemFiles};
use crate::{LogConfig, ReadError};

const CHECKPOINTS: [&str; 3] = [
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
    "replication-offset-checkpoint",
];

/// The disk of a stopped broker, whose log has at least four segments.
struct Stopped {
    files: MemFiles,
    dir: PathBuf,
    bases: Vec<i64>,
    batches: Vec<Bytes>,
}

impl Stopped {
    fn new(is_clean: bool) -> Stopped {
        let mut rig = TestLog::new(config());
        let batches = fill(&mut rig, 40);
        rig.flush();
        rig.checkpoint();
        let dir = rig.partition_dir();
        let bases = rig.log.reader().segment_bases();
        assert!(bases.len() >= 4);
        if is_clean {
            rig.log.close().unwrap();
            rig.dir.mark_clean_shutdown(BrokerEpoch::new(5)).unwrap();
        }
        Stopped {
            files: rig.files.after_kill(),
            dir,
            bases,
            batches,
        }
    }

    fn segment(&self, at: usize) -> PathBuf {
        segment_path(&self.dir, self.bases[at], "log")
    }

    fn lose_checkpoints(&self) {
        for name in CHECKPOINTS {
            self.files.lose(&root().join(name));
        }
    }

    fn open(&self) -> TestLog {
        TestLog::open(self.files.clone(), config())
    }
}

fn read(rig: &TestLog, from: i64) -> Result<i64, ReadError> {
    let end = rig.log.log_end_offset();
    let read = rig.log.reader().read(offset(from), end, 1, true);
    read.map(|(_, next)| next.get())
}

/// Checks that exactly the offsets `from..to` are reported as missing, and that re-replicating the
/// log restores them.
fn assert_missing(stopped: &Stopped, from: i64, to: i64) {
    // The loss is found again at every start.
    let mut rig = stopped.open().restart().kill();
    assert_eq!(rig.log.log_start_offset(), offset(0));
    assert_eq!(rig.log.log_end_offset(), offset(80));
    assert_eq!(rig.log.damage().unwrap().offset, offset(from));
    for at in (0..80).step_by(2) {
        match read(&rig, at) {
            Ok(next) => assert!(next == at + 2 && !(from..to).contains(&at), "{at}"),
            Err(ReadError::Corrupt { .. }) => assert!((from..to).contains(&at), "{at}"),
            Err(error) => panic!("{error}"),
        }
    }
    rig.log.quarantine_damage().unwrap();
    assert_eq!(rig.log.log_end_offset(), offset(from));
    let rest = &stopped.batches[usize::try_from(from / 2).unwrap()..];
    rig.log.append_as_follower(rest, NOW).unwrap();
    rig.log.forget_damage(true).unwrap();
    let rig = rig.restart();
    assert!(rig.log.damage().is_none() && !rig.recovery.damaged_below_durable);
    assert_eq!(rig.contents(), stopped.batches);
}

#[test]
fn a_removed_or_emptied_segment_is_damage_and_the_rest_stays_readable() {
    for (is_clean, at) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
        let stopped = Stopped::new(is_clean);
        stopped.files.lose(&stopped.segment(at));
        assert_missing(&stopped, stopped.bases[at], stopped.bases[at + 1]);
        let stopped = Stopped::new(is_clean);
        stopped.files.corrupt(&stopped.segment(at), Vec::clear);
        assert_missing(&stopped, stopped.bases[at], stopped.bases[at + 1]);
    }
}

#[test]
fn a_segment_truncated_at_a_batch_boundary_is_reported_as_damage() {
    let stopped = Stopped::new(true);
    let truncate = |bytes: &mut Vec<u8>| bytes.truncate(stopped.batches[0].len());
    stopped.files.corrupt(&stopped.segment(0), truncate);
    assert_missing(&stopped, 2, stopped.bases[1]);
}

#[test]
fn a_segment_truncated_inside_a_batch_is_reported_as_damage_before_it_is_read() {
    let stopped = Stopped::new(true);
    let truncate = |bytes: &mut Vec<u8>| bytes.truncate(stopped.batches[0].len() + 30);
    stopped.files.corrupt(&stopped.segment(0), truncate);
    assert_eq!(stopped.open().log.damage().unwrap().offset, offset(2));
}

#[test]
fn the_start_file_and_the_checkpoint_each_prove_a_missing_first_segment() {
    let stopped = Stopped::new(true);
    stopped.files.lose(&stopped.segment(0));
    stopped.lose_checkpoints();
    assert_missing(&stopped, 0, stopped.bases[1]);
    let stopped = Stopped::new(true);
    stopped.files.lose(&stopped.segment(0));
    stopped.files.lose(&stopped.dir.join("log-start-0"));
    assert_missing(&stopped, 0, stopped.bases[1]);
    let stopped = Stopped::new(true);
    stopped.files.lose(&stopped.segment(0));
    stopped.files.lose(&stopped.dir.join("log-start-0"));
    stopped.lose_checkpoints();
    assert_missing(&stopped, 0, stopped.bases[1]);
}

#[test]
fn missing_last_segments_are_damage_until_the_controller_knows() {
    for (is_clean, has_checkpoints) in [(true, true), (true, false), (false, true), (false, false)]
    {
        for is_all in [false, true] {
            let stopped = Stopped::new(is_clean);
            let count = stopped.bases.len();
            for at in if is_all { 0 } else { count - 1 }..count {
                stopped.files.lose(&stopped.segment(at));
            }
            if !has_checkpoints {
                stopped.lose_checkpoints();
            }
            let rig = stopped.open();
            assert!(rig.recovery.damaged_below_durable);
            assert_eq!(rig.log.log_start_offset(), offset(0));
            assert!(rig.restart().recovery.damaged_below_durable);
        }
    }
}

#[test]
fn a_wrong_checkpoint_file_deletes_no_records() {
    for wrong in [30, 1_000] {
        let stopped = Stopped::new(true);
        let text = format!("0\n1\n{TOPIC} 0 {wrong}\n").into_bytes();
        let path = root().join(CHECKPOINTS[1]);
        stopped.files.corrupt(&path, |bytes| *bytes = text);
        assert_eq!(stopped.open().contents(), stopped.batches);
    }
}

#[test]
fn damage_ends_when_the_log_start_passes_the_last_gap() {
    let stopped = Stopped::new(true);
    stopped.files.lose(&stopped.segment(0));
    stopped.files.lose(&stopped.segment(2));
    let mut rig = stopped.open();
    let bases = &stopped.bases;
    for (start, damage) in [(2, Some(2)), (bases[1], Some(bases[2])), (bases[3], None)] {
        rig.log.set_log_start_offset(offset(start)).unwrap();
        assert_eq!(rig.log.damage().map(|found| found.offset.get()), damage);
    }
}

#[test]
fn retention_of_the_segment_before_a_gap_does_not_skip_the_gap() {
    let stopped = Stopped::new(true);
    stopped.files.lose(&stopped.segment(1));
    let mut rig = stopped.open();
    let later = WallClockMs(NOW.0 + 1_000_000);
    rig.log.set_config(LogConfig {
        retention_ms: Some(1),
        ..config()
    });
    let high_watermark = offset(stopped.bases[2]);
    rig.log.apply_retention(later, high_watermark).unwrap();
    assert_eq!(rig.log.log_start_offset(), offset(stopped.bases[1]));
}

#[test]
fn a_shortened_time_index_expires_nothing_early() {
    let mut rig = TestLog::new(LogConfig {
        retention_ms: Some(1_000),
        ..config()
    });
    for n in 0..20 {
        let batch = batch_at(NOW.0 + n * 100, "value", 2);
        rig.log.append_as_leader(batch, epoch(0), NOW).unwrap();
    }
    let index = segment_path(&rig.partition_dir(), 0, "timeindex");
    let second = rig.log.reader().segment_bases()[1];
    let rig = rig.restart();
    rig.files.corrupt(&index, |bytes| bytes.truncate(12));
    let mut rig = rig.restart();
    // The last batch of the first segment is 900 ms old.
    let now = WallClockMs(NOW.0 + (second / 2 - 1) * 100 + 900);
    rig.log.apply_retention(now, offset(40)).unwrap();
    assert_eq!(rig.log.log_start_offset(), offset(0));
}

#[test]
fn the_scrub_finds_a_segment_that_was_removed_from_an_open_log() {
    let stopped = Stopped::new(true);
    let rig = stopped.open();
    stopped.files.lose(&stopped.segment(1));
    let mut scrub = rig.log.reader().scrub(offset(80));
    while scrub.step(&mut [0; 512]).unwrap().is_some() {}
    assert_eq!(scrub.damage().unwrap().offset, offset(stopped.bases[1]));
}

#[test]
fn a_crash_while_the_log_start_offset_advances_is_not_reported_as_damage() {
    let changes: [fn(&mut TestLog) -> bool; 3] = [
        |rig| rig.log.set_log_start_offset(offset(61)).is_ok(),
        |rig| rig.log.truncate_fully_and_start_at(offset(200)).is_ok(),
        |rig| rig.log.truncate_fully_and_start_at(offset(4)).is_ok(),
    ];
    for change in changes {
        for calls in 0.. {
            let mut rig = Stopped::new(true).open();
            rig.log.set_log_start_offset(offset(30)).unwrap();
            rig.files.set_faults(Faults {
                calls_left: Some(calls),
                ..Faults::default()
            });
            let is_done = change(&mut rig);
            for seed in 0..6 {
                let after = TestLog::open(rig.files.after_power_loss(seed), config());
                assert_eq!(after.log.damage(), None, "{calls} {seed}");
                assert!(!after.recovery.damaged_below_durable, "{calls} {seed}");
            }
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_persisted_log_start_survives_a_power_loss_even_if_renames_fail() {
    for (fail_renames, seed) in (0..8).map(|seed| (seed % 2 == 0, seed)) {
        let mut rig = Stopped::new(true).open();
        rig.files.set_faults(Faults {
            fail_renames,
            ..Faults::default()
        });
        rig.log.set_log_start_offset(offset(31)).unwrap();
        rig.files.set_faults(Faults::default());
        rig.dir.write_log_starts().unwrap();
        let rig = rig.power_loss(seed);
        assert_eq!(rig.log.log_start_offset(), offset(31));
        assert_eq!(rig.log.damage(), None);
    }
}

#[test]
fn damaged_checkpoints_lose_no_records() {
    for name in CHECKPOINTS {
        let stopped = Stopped::new(false);
        let path = root().join(name);
        assert!(stopped.files.content(&path).is_some(), "{name}");
        stopped.files.corrupt(&path, |bytes| bytes.fill(b'x'));
        let rig = stopped.open();
        assert!(!rig.recovery.damaged_below_durable, "{name}");
        assert_eq!(rig.contents(), stopped.batches, "{name}");
    }
}

#[test]
fn a_corrupt_list_of_logs_without_fsync_does_not_turn_lost_unsynced_records_into_damage() {
    let mut rig = TestLog::new(LogConfig {
        flush_messages: u64::MAX,
        ..config()
    });
    fill(&mut rig, 40);
    rig.dir
        .write_checkpoints(&[rig.checkpoint_entry(offset(80))])
        .unwrap();
    let path = root().join("ottla-page-logs");
    assert!(rig.files.content(&path).is_some());
    rig.files
        .corrupt(&path, |bytes| *bytes.last_mut().unwrap() ^= 1);
    let reopen = |seed| TestLog::open(rig.files.after_power_loss(seed), config()).recovery;
    let found = Vec::from_iter((0..20).map(reopen));
    assert!(found.iter().any(|recovery| recovery.checkpoint_ahead));
    assert!(found.iter().all(|recovery| !recovery.damaged_below_durable));
}
