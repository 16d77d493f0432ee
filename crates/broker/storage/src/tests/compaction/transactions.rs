//! The last stable offset, the transaction index, and compaction of transactional logs.

use std::collections::BTreeSet;

use ottla_records::{batches, end_transaction, end_transaction_marker};
use ottla_types::{MonotonicMs, ProducerEpoch, ProducerId};

use super::*;
use crate::files::testing::{FailedReads, Faults};
use crate::tests::support::{batch, offset, segment_path};

impl TestLog {
    pub(super) fn put_in_transaction(&mut self, producer: i64, records: &str) {
        let last = self
            .log
            .producer(producer)
            .and_then(|known| known.last_sequence);
        let builder = BatchBuilder::new(NOW.0).producer(
            ProducerId(producer),
            ProducerEpoch::ZERO,
            last.map_or(0, |last| last + 1),
        );
        self.put_with(builder.transactional(), records);
    }

    pub(super) fn end_transaction(&mut self, producer: i64, commit: bool) {
        let marker =
            end_transaction_marker(NOW.0, ProducerId(producer), ProducerEpoch::ZERO, commit, 1);
        let latest = self.log.latest_epoch().unwrap_or(epoch(0));
        self.log.append_as_leader(marker, latest, NOW).unwrap();
    }

    /// Returns the record offsets that Kafka's Java consumer would deliver from `from..stable`.
    pub(super) fn read_committed(&self, from: i64, stable: i64) -> Vec<i64> {
        let reader = self.log.reader();
        let mut position = offset(from);
        let mut seen = Vec::new();
        loop {
            let (bytes, next) = reader.read(position, offset(stable), 500, true).unwrap();
            if bytes.is_empty() {
                return seen;
            }
            let mut listed = reader
                .aborted_transactions(reader.aborted_version(), position..next)
                .unwrap();
            let mut aborted = BTreeSet::new();
            for (header, batch) in batches(&bytes).map(Result::unwrap) {
                let begun =
                    listed.extract_if(.., |entry| entry.first_offset <= header.last_offset());
                aborted.extend(begun.map(|entry| entry.producer_id.get()));
                if header.attributes.is_control() {
                    if !end_transaction(batch)
                        .unwrap()
                        .expect("a whole marker")
                        .commit
                    {
                        aborted.remove(&header.producer_id);
                    }
                } else if !(header.attributes.is_transactional()
                    && aborted.contains(&header.producer_id))
                {
                    let records = decode_records(batch, 1 << 20).unwrap();
                    seen.extend(
                        records
                            .iter()
                            .map(|record| record.offset)
                            .filter(|at| *at >= from),
                    );
                }
            }
            position = next;
        }
    }
}

/// Returns a log with a committed transaction at offsets 0 and 1 and an aborted one at 2 and 3.
fn committed_then_aborted() -> TestLog {
    let mut rig = compacted(EAGER);
    for (records, commit) in [("k=1", true), ("k=2", false)] {
        rig.put_in_transaction(7, records);
        rig.end_transaction(7, commit);
    }
    rig
}

#[test]
fn a_transaction_with_an_unreplicated_marker_stays_unstable_across_a_restart() {
    let mut rig = committed_then_aborted().restart();
    let stable = [1, 2, 3, 4].map(|at| rig.log.advance_last_stable_offset(offset(at)).get());
    assert_eq!(stable, [0, 2, 2, 4]);
}

#[test]
fn the_transaction_index_has_kafkas_format_and_is_rebuilt_only_if_lost() {
    let rig = committed_then_aborted().restart();
    let path = segment_path(&rig.partition_dir(), 0, "txnindex");
    let expected = [
        &[0, 0],
        [7i64, 2, 3, 4].map(i64::to_be_bytes).as_flattened(),
    ]
    .concat();
    assert_eq!(rig.files.content(&path).unwrap(), expected);
    assert!(!rig.log.needs_flush());
    rig.files.lose(&path);
    let mut rig = rig.kill();
    assert_eq!(rig.read_committed(0, 4), [0]);
    rig.flush();
    assert_eq!(rig.files.content(&path).unwrap(), expected);
    rig.log.truncate_to(offset(3)).unwrap();
    rig.flush();
    assert_eq!(rig.files.content(&path), None);
}

#[test]
fn a_transaction_marker_with_a_flipped_commit_bit_is_reported_as_damage() {
    let rig = committed_then_aborted().restart();
    let dir = rig.partition_dir();
    rig.files.lose(&segment_path(&dir, 0, "txnindex"));
    rig.files.corrupt(&segment_path(&dir, 0, "log"), |bytes| {
        *bytes.iter_mut().nth_back(8).unwrap() ^= 1
    });
    let rig = rig.restart();
    assert!(rig.recovery.damaged_below_durable);
    assert_eq!(rig.log.first_open_transaction(), Some(offset(2)));
}

#[test]
fn an_aborted_transaction_is_removed_in_three_passes() {
    let mut rig = committed_then_aborted();
    let reader = rig.log.reader();
    let version = reader.aborted_version();
    let listed = |version| reader.aborted_transactions(version, offset(0)..offset(4));
    let markers = |rig: &TestLog| -> Vec<_> {
        let markers = rig
            .headers()
            .into_iter()
            .filter(|header| header.attributes.is_control());
        markers
            .map(|header| (header.base_offset, header.attributes.0))
            .collect()
    };
    rig.clean(10).unwrap();
    assert!(!rig.records().contains(&"2:k=2".to_owned()));
    assert_eq!(listed(version).unwrap().len(), 1);

    rig.put("other=1");
    rig.clean(20).unwrap();
    assert!(listed(version).is_err(), "an older read must be retried");
    assert_eq!(listed(reader.aborted_version()).unwrap(), []);

    rig.clean(20 + RETENTION_MS).unwrap();
    assert_eq!(
        markers(&rig),
        [(1, 0x30), (3, 0x70)],
        "the last marker stays"
    );
    assert_eq!(rig.clean(30 + RETENTION_MS), None);

    rig.end_transaction(7, true);
    rig.clean(40 + RETENTION_MS).unwrap();
    assert_eq!(markers(&rig), [(1, 0x30), (5, 0x30)]);
    assert_eq!(rig.log.cleaner_marks().purged, offset(4));
    assert_eq!(rig.read_committed(0, 6), [0, 4]);
}

#[test]
fn a_transactional_tombstone_erases_its_key_without_further_writes() {
    let mut rig = committed_then_aborted();
    rig.put_in_transaction(7, "k");
    rig.end_transaction(7, true);
    rig.clean(10).unwrap();
    assert_eq!(rig.read_committed(0, 6), [4]);
    rig.clean(10 + RETENTION_MS).unwrap();
    assert!(!rig.records().iter().any(|record| record.contains('k')));
}

#[test]
fn a_producer_with_an_open_transaction_is_never_removed() {
    let mut rig = TestLog::new(LogConfig {
        producer_ids_max: 10,
        ..config()
    });
    rig.put_in_transaction(0, "a=1 b=1");
    (1..30).for_each(|producer| rig.end_transaction(producer, true));
    rig.log.set_log_start_offset(offset(20)).unwrap();
    for now in [0, 1 << 40] {
        rig.log
            .expire_producers(MonotonicMs(now), Default::default());
    }
    let mut rig = rig.restart();
    assert_eq!(rig.log.producer_count(), 1);
    assert_eq!(rig.log.advance_last_stable_offset(offset(31)), offset(20));
}

/// Replaces key `k` and compacts until all earlier markers of producer 7 have expired.
fn purge_markers(rig: &mut TestLog) {
    for pass in 1..=3 {
        rig.put("k=3");
        rig.end_transaction(7, false);
        rig.clean(pass * 2 * RETENTION_MS).unwrap();
    }
}

#[test]
fn a_follower_that_missed_a_removed_marker_must_rereplicate() {
    let mut leader = committed_then_aborted();
    let batches = leader.contents();
    purge_markers(&mut leader);
    // The follower stopped before the commit or the abort marker, and may have deleted its records.
    for (copied, start) in [(1, 0), (3, 0), (3, 3)] {
        let mut follower = compacted(EAGER);
        follower
            .log
            .append_as_follower(&batches[..copied], NOW)
            .unwrap();
        follower.log.set_log_start_offset(offset(start)).unwrap();
        assert!(
            !follower
                .log
                .continue_from(leader.log.cleaner_marks())
                .unwrap()
        );
    }
}

#[test]
fn recovery_does_not_reopen_a_transaction_whose_marker_was_removed() {
    // The transaction is open either in an old snapshot, or in a batch below the log start offset.
    for has_snapshot in [true, false] {
        let mut rig = compacted(EAGER);
        let dir = rig.partition_dir();
        rig.put_in_transaction(7, "k=1");
        // Two large batches keep the first segment from being merged.
        for key in ["a", "b"] {
            rig.put(&format!("{key}={}", "x".repeat(700)));
        }
        rig.end_transaction(7, true);
        rig.log.set_log_start_offset(offset(1)).unwrap();
        for pass in 1..=3 {
            rig.log
                .expire_producers(MonotonicMs(1 << (30 + pass)), Default::default());
            rig.put("k=2");
            rig.clean(pass * 2 * RETENTION_MS).unwrap();
        }
        assert_eq!(rig.log.cleaner_marks().purged, offset(4));
        rig.checkpoint();
        let kept = has_snapshot.then(|| segment_path(&dir, 2, "producers"));
        for path in rig.files.paths(&dir) {
            if path.extension().is_some_and(|ending| ending == "producers")
                && Some(&path) != kept.as_ref()
            {
                rig.files.lose(&path);
            }
        }
        assert_eq!(rig.kill().log.first_open_transaction(), None);
    }
}

#[test]
fn a_failed_producer_replay_blocks_the_log_until_a_retry_succeeds() {
    const EMFILE: i32 = 24;
    for (base_offset, suffix) in [(2, "producers"), (0, "log")] {
        let mut rig = compacted(EAGER);
        rig.put("a=1");
        rig.put_in_transaction(7, "b=1");
        rig = rig.restart();
        (0..50).for_each(|_| rig.put("a=2"));
        let marker = rig.log.log_end_offset();
        rig.end_transaction(7, true);
        let dir = rig.partition_dir();
        if suffix == "log" {
            rig.files.lose(&segment_path(&dir, 2, "producers"));
        }
        let path = segment_path(&dir, base_offset, suffix);
        rig.files.set_faults(Faults {
            fail_reads: Some(FailedReads {
                path,
                errno: EMFILE,
            }),
            ..Faults::default()
        });
        assert!(rig.log.truncate_to(marker).unwrap_err().is_transient());
        assert_eq!(rig.log.log_end_offset(), marker);
        assert_eq!(rig.log.advance_last_stable_offset(marker), offset(0));
        assert!(
            rig.log
                .append_as_leader(batch("c", 1), epoch(9), NOW)
                .is_err()
        );
        // The incomplete state must not be persisted either.
        rig.log.write_producer_snapshot();
        rig.files.set_faults(Faults::default());
        rig.flush();
        rig.log
            .append_as_leader(batch("c", 1), epoch(9), NOW)
            .unwrap();
        assert_eq!(rig.log.advance_last_stable_offset(marker), offset(1));
        assert_eq!(rig.kill().log.first_open_transaction(), Some(offset(1)));
    }
}
