//! The rounds of a saturated volume, which sync large backlogs in their segments (guarantee `crash-recovery`).

use super::journal::{assert_durable, journaled};
use super::support::{JOURNAL, TestLog, config};
use crate::LogConfig;
use crate::files::testing::Faults;

fn append_large(rig: &mut TestLog) {
    rig.append(&"x".repeat(JOURNAL.in_place_bytes_min), 1);
}

#[test]
fn a_large_backlog_is_written_once_and_a_small_one_is_journaled() {
    let mut rig = journaled(LogConfig::default());
    for _ in 0..3 {
        let before = rig.dir.journal_stats();
        append_large(&mut rig);
        rig.sync_round().unwrap();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        assert_durable(&rig);
        let between = rig.dir.journal_stats();
        assert_eq!(between.written_bytes, before.written_bytes);
        assert!(between.in_place_bytes > before.in_place_bytes);

        rig.append("small", 1);
        rig.sync_round().unwrap();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        assert_durable(&rig);
        let after = rig.dir.journal_stats();
        assert_eq!(after.writes, between.writes + 1);
        assert_eq!(after.in_place_bytes, between.in_place_bytes);
    }
}

#[test]
fn a_round_across_a_roll_survives_a_power_loss() {
    let mut rig = journaled(config());
    while rig.log.segment_count() < 3 {
        append_large(&mut rig);
        rig.sync_round().unwrap();
        assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
        assert_durable(&rig);
    }
}

#[test]
fn a_failed_sync_in_place_acknowledges_nothing() {
    let mut rig = journaled(LogConfig::default());
    let flushed = rig.log.flushed_offset();
    append_large(&mut rig);
    rig.files.set_faults(Faults {
        fail_syncs: true,
        ..Faults::default()
    });
    let _ = rig.sync_round();
    assert_eq!(rig.log.flushed_offset(), flushed);
    assert!(rig.dir.failed());
}
