//! Tests that the intact batches of a quarantined segment can be imported (S-2).

use bytes::Bytes;
use ottla_types::{PartitionId, StrayKind, TopicId};
use uuid::Uuid;

use super::damage::scrub;
use super::support::{NOW, TestLog, config, fill, id, offset, read_all, segment_path};
use crate::testing::Faults;
use crate::{LogTail, SetAsideError};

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
    let log = LogTail::of(&rig.log, offset(0));
    rig.recovery.lost_files.iter().try_for_each(|file| {
        rig.dir
            .set_aside_lost(&log, file, StrayKind::PossibleLoss, free_bytes_min)
    })
}

/// Imports each stray that lists records, checks that it serves them, and returns all their batches.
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
fn s2_all_batches_but_the_corrupt_one_can_be_imported() {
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
fn s2_the_next_start_finishes_what_a_power_cut_has_interrupted() {
    for calls in 0.. {
        let (rig, mut batches) = with_lost_files(65);
        rig.files.set_faults(Faults {
            calls_left: Some(calls),
            ..Faults::default()
        });
        let is_finished = set_aside(&rig, 0).is_ok();
        let rig = rig.power_cut(calls);
        set_aside(&rig, 0).unwrap();
        batches.remove(2);
        assert_eq!(import_all(&rig), batches, "after {calls} calls");
        if is_finished {
            break;
        }
    }
}

#[test]
fn s2_without_room_for_copies_the_corrupt_segment_still_becomes_a_stray() {
    let (rig, _) = with_lost_files(65);
    assert!(set_aside(&rig, u64::MAX).is_err());
    assert_eq!(rig.dir.stray_count_of(StrayKind::PossibleLoss), 1);
}
