//! Tests that the intact batches of a quarantined segment can be imported (guarantee
//! `crash-recovery`).

use bytes::Bytes;
use ottla_records::{BatchBuilder, stamp};
use ottla_types::{PartitionId, StrayKind, TopicId};
use uuid::Uuid;

use super::damage::scrub;
use super::support::{
    NOW, TestLog, batch, config, epoch, fill, id, offset, read_all, segment_path,
};
use crate::files::testing::Faults;
use crate::files::write_bytes_at;
use crate::{Access, CompactionConfig, Files, LogConfig, LogTail, SetAsideError};

/// Positions in a batch: its base offset, length, magic byte and first record.
const FIELDS: [usize; 4] = [0, 11, 16, 65];

/// Returns a log whose segments are all `.lost`, and its batches. Batch 2 is corrupt at `position`.
fn with_lost_files(position: usize) -> (TestLog, Vec<Bytes>) {
    let mut rig = TestLog::new(config());
    let batches = fill(&mut rig, 15);
    rig.flush();
    let start = batches[0].len() + batches[1].len();
    let first = segment_path(&rig.partition_dir(), 0, "log");
    rig.files
        .corrupt(&first, |bytes| bytes[start + position] ^= 0x10);
    scrub(&rig);
    rig.log.quarantine_damage().unwrap();
    rig.log.forget_damage(false).unwrap();
    (rig.kill(), batches)
}

fn set_aside(rig: &TestLog, free_bytes_min: u64) -> Result<(), SetAsideError> {
    set_aside_as(rig, StrayKind::PossibleLoss, free_bytes_min)
}

fn set_aside_as(rig: &TestLog, kind: StrayKind, free_bytes_min: u64) -> Result<(), SetAsideError> {
    let log = LogTail::of(&rig.log, offset(0));
    rig.recovery
        .lost_files
        .iter()
        .try_for_each(|file| rig.dir.set_aside_lost(&log, file, kind, free_bytes_min))
}

/// Imports each stray that lists records, checks that it serves them, and returns all their
/// batches.
fn import_all(rig: &TestLog) -> Vec<Bytes> {
    let mut strays = rig.dir.list_strays().unwrap();
    strays.retain(|stray| stray.log_start_offset < stray.log_end_offset);
    strays.sort_by_key(|stray| stray.log_start_offset);
    let mut batches = Vec::new();
    for (number, stray) in (100..).zip(strays) {
        let topic = format!("recovered-{number}");
        let topic_id = TopicId::new(Uuid::from_u128(number)).unwrap();
        let id = PartitionId { topic_id, ..id() };
        rig.dir.import_stray(stray.id, &topic, id).unwrap();
        let (log, _) = rig.dir.open_log(&topic, id, config(), NOW).unwrap();
        assert_eq!(log.log_end_offset(), stray.log_end_offset);
        batches.extend(read_all(&log).unwrap());
    }
    batches
}

#[test]
fn all_batches_but_the_corrupt_one_can_be_imported() {
    for position in FIELDS {
        let (rig, mut batches) = with_lost_files(position);
        set_aside(&rig, 0).unwrap();
        batches.remove(2);
        assert_eq!(import_all(&rig), batches, "position {position}");
        let [corrupt] = &rig.dir.list_strays().unwrap()[..] else {
            panic!("the corrupt segment is not kept in one stray");
        };
        assert!(corrupt.size_bytes > 0);
    }
}

#[test]
fn the_next_start_finishes_a_salvage_that_a_power_loss_interrupted() {
    for calls in 0.. {
        let (rig, mut batches) = with_lost_files(65);
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        // Use a different stray kind, because a restarted broker no longer knows the kind that it
        // had chosen.
        let is_finished = set_aside_as(&rig, StrayKind::Truncated, 0).is_ok();
        let rig = rig.power_loss(calls);
        set_aside(&rig, 0).unwrap();
        batches.remove(2);
        assert_eq!(import_all(&rig), batches, "after {calls} calls");
        if is_finished {
            break;
        }
    }
}

#[test]
fn without_space_for_copies_the_corrupt_segment_still_becomes_a_stray() {
    let (rig, _) = with_lost_files(65);
    assert!(set_aside(&rig, u64::MAX).is_err());
    assert_eq!(rig.dir.stray_count_of(StrayKind::PossibleLoss), 1);
}

/// Returns a batch of two records at this offset.
fn stored(base_offset: i64) -> Vec<u8> {
    let mut batch = batch("a", 2);
    stamp(&mut batch, offset(base_offset), epoch(0));
    batch.to_vec()
}

/// Salvages a segment with base offset 100, and returns the offset ranges of its strays.
fn salvaged(config: LogConfig, batches: &[Vec<u8>]) -> Vec<(i64, i64)> {
    let rig = TestLog::new(config);
    let path = segment_path(&rig.partition_dir(), 100, "log.lost");
    let file = rig.files.open(&path, Access::Create).unwrap();
    write_bytes_at(&*file, &batches.concat(), 0).unwrap();
    let rig = rig.kill();
    set_aside(&rig, 0).unwrap();
    let strays = rig.dir.list_strays().unwrap().into_iter();
    let mut ranges: Vec<_> = strays
        .map(|stray| (stray.log_start_offset.get(), stray.log_end_offset.get()))
        .filter(|(start, end)| start < end)
        .collect();
    ranges.sort_unstable();
    ranges
}

#[test]
fn batches_in_the_value_of_a_corrupt_record_are_ignored() {
    let embedded: Vec<u8> = (0..200)
        .flat_map(|n| stored(1000 - n / 2 * 4 + n % 2 * 2))
        .collect();
    let mut builder = BatchBuilder::new(NOW.0);
    builder.push(NOW.0, None, Some(&embedded), &[]);
    let mut outer = builder.build();
    stamp(&mut outer, offset(102), epoch(0));
    // Corrupt the base offset, the magic byte and the CRC in turn.
    for position in [0, 16, 17] {
        let mut corrupt = outer.to_vec();
        corrupt[position] ^= 0x80;
        let batches = [stored(100), corrupt, stored(103)];
        assert_eq!(salvaged(config(), &batches), [(100, 102), (103, 105)]);
        assert_eq!(salvaged(config(), &batches[..2]), [(100, 102)]);
    }
}

#[test]
fn a_corrupt_length_that_points_at_a_later_batch_hides_no_intact_batch() {
    let mut batches = [100, 102, 104, 106].map(stored);
    let length = u32::try_from(2 * batches[1].len() - 12).unwrap();
    batches[1][8..12].copy_from_slice(&length.to_be_bytes());
    assert_eq!(salvaged(config(), &batches), [(100, 102), (104, 108)]);
    assert_eq!(salvaged(config(), &batches[..3]), [(100, 102), (104, 106)]);
}

#[test]
fn a_batch_with_a_corrupt_base_offset_is_left_out() {
    let ranges = |offsets: [i64; 3]| salvaged(config(), &offsets.map(stored));
    for wrong in [99, 100, 101, 103, 104, 500] {
        assert_eq!(
            ranges([100, wrong, 104]),
            [(100, 102), (104, 106)],
            "{wrong}"
        );
    }
    for wrong in [99, 101, 103, 500] {
        assert_eq!(ranges([wrong, 102, 104]), [(102, 106)], "{wrong}");
        assert_eq!(ranges([100, 102, wrong]), [(100, 104)], "{wrong}");
    }
}

#[test]
fn the_gaps_that_compaction_has_left_are_not_corruption() {
    assert_eq!(
        salvaged(config(), &[105, 110, 500].map(stored)),
        [(105, 502)]
    );
    assert_eq!(
        salvaged(config(), &[105, 107, 500].map(stored)),
        [(105, 502)]
    );
    let compacted = LogConfig {
        compaction: Some(CompactionConfig {
            min_dirty_ratio: 0.5,
            delete_retention_ms: 0,
            min_lag_ms: 0,
            max_lag_ms: None,
        }),
        ..config()
    };
    assert_eq!(
        salvaged(compacted, &[100, 102, 500].map(stored)),
        [(100, 502)]
    );
}
