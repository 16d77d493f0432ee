//! Compares the log with a simple list of batches under random operations and crashes (guarantee
//! `crash-recovery`).

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_types::Offset;
use proptest::prelude::*;

use super::support::{NOW, TestLog, batch, config, epoch, idempotent, offset};
use crate::LogConfig;
use crate::files::testing::Faults;

#[derive(Clone, Debug)]
enum Step {
    Append {
        batches: usize,
        records: usize,
        producer: bool,
    },
    /// Small appends that are flushed one by one, so that they use the journal.
    Journal {
        batches: usize,
        age_ms: u64,
    },
    /// Small appends, each with a journal sync that stays in flight.
    BeginJournalSyncs {
        batches: usize,
    },
    /// Completes some of the journal syncs in flight, starting at any of them.
    FinishJournalSyncs {
        from: usize,
        count: usize,
    },
    /// An append that a round syncs in place if it is large, and journals otherwise.
    Round {
        records: usize,
    },
    Flush,
    BeginFlush,
    FinishFlush,
    Checkpoint,
    Snapshot,
    Truncate {
        back: i64,
    },
    LogStart {
        forward: i64,
    },
    /// Simulates DeleteRecords racing with a checkpoint of older offsets.
    Delete {
        forward: i64,
    },
    Retention,
    StartAt {
        forward: i64,
    },
    Full {
        space: u64,
    },
    Restart,
    Kill,
    PowerLoss {
        seed: u64,
        calls: Option<u64>,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1usize..6, 1usize..5, any::<bool>())
            .prop_map(|(batches, records, producer)| Step::Append { batches, records, producer }),
        5 => (0usize..6, 0u64..600).prop_map(|(batches, age_ms)| Step::Journal { batches, age_ms }),
        8 => (1usize..8).prop_map(|batches| Step::BeginJournalSyncs { batches }),
        8 => (0usize..2, 1usize..12).prop_map(|(from, count)| Step::FinishJournalSyncs { from, count }),
        8 => (1usize..10).prop_map(|records| Step::Round { records }),
        4 => Just(Step::Flush),
        2 => Just(Step::BeginFlush),
        2 => Just(Step::FinishFlush),
        2 => Just(Step::Checkpoint),
        1 => Just(Step::Snapshot),
        2 => (0i64..60).prop_map(|back| Step::Truncate { back }),
        1 => (0i64..30).prop_map(|forward| Step::LogStart { forward }),
        1 => (0i64..30).prop_map(|forward| Step::Delete { forward }),
        1 => Just(Step::Retention),
        1 => (0i64..50).prop_map(|forward| Step::StartAt { forward }),
        1 => (0u64..400).prop_map(|space| Step::Full { space }),
        1 => Just(Step::Restart),
        2 => Just(Step::Kill),
        3 => (any::<u64>(), proptest::option::of(0u64..12))
            .prop_map(|(seed, calls)| Step::PowerLoss { seed, calls }),
    ]
}

/// The expected contents of the log.
struct Model {
    batches: Vec<Bytes>,
    /// The offset that the log reported as flushed.
    durable: Offset,
    log_start: Offset,
    /// The log start offset that was persisted and must survive a crash.
    kept_start: Offset,
    epoch: i32,
    sequence: i32,
    tag: u32,
}

fn header(bytes: &[u8]) -> BatchHeader {
    BatchHeader::parse(bytes).unwrap()
}

impl Model {
    fn end(&self) -> Offset {
        self.batches.last().map_or(self.log_start, |b| {
            header(b).next_offset().max(self.log_start)
        })
    }

    fn visible(&self) -> Vec<Bytes> {
        let start = self.log_start;
        self.batches
            .iter()
            .filter(|b| header(b).next_offset() > start)
            .cloned()
            .collect()
    }

    fn new_batch(&mut self, records: usize, producer: bool) -> bytes::BytesMut {
        self.tag += 1;
        if producer {
            let count = i32::try_from(records).unwrap();
            self.sequence += count;
            idempotent(77, 0, self.sequence - count, records)
        } else {
            batch(&format!("batch number {}", self.tag), records)
        }
    }

    fn check(&self, rig: &mut TestLog) {
        assert_eq!(rig.log.log_end_offset(), self.end());
        assert_eq!(rig.log.log_start_offset(), self.log_start);
        assert!(rig.log.flushed_offset() <= rig.log.log_end_offset());
        assert_eq!(rig.contents(), self.visible());
        // The in-memory leader epochs and producer state must match a full scan (guarantees
        // `log-matching`, `idempotent-writes`).
        let (epochs, producers) = rig.log.rebuild_derived_state();
        let mut kept = rig.log.epochs().clone();
        // The latest leader epoch may have no batches.
        kept.truncate_from_end(rig.log.log_end_offset());
        assert_eq!(epochs, kept, "log-matching");
        if self.log_start == Offset::ZERO {
            assert_eq!(producers, rig.log.producers(), "idempotent-writes");
        }
    }

    /// Checks that the recovered log is a prefix of the model and includes all durable records.
    fn crashed(&mut self, rig: &mut TestLog, may_lose_unflushed: bool) {
        let end = rig.log.log_end_offset();
        assert!(
            end >= self.durable.max(self.kept_start),
            "crash-recovery: durable records were lost: the log ends at {end}"
        );
        if !may_lose_unflushed {
            assert_eq!(
                end,
                self.end(),
                "acked-records-survive: a kill loses nothing"
            );
        }
        self.batches.retain(|b| header(b).next_offset() <= end);
        assert!(!rig.recovery.damaged_below_durable, "crash-recovery");
        // The recovered log start offset comes from the checkpoint or the first segment.
        let start = rig.log.log_start_offset();
        assert!(start <= self.log_start, "monotonic-offsets");
        assert!(
            start >= self.kept_start,
            "monotonic-offsets: the persisted log start offset decreased"
        );
        let first = self
            .batches
            .iter()
            .find(|b| header(b).next_offset() > start);
        if let Some(first) = first {
            assert!(header(first).first_offset() <= start, "a hole at the start");
        }
        self.log_start = self.log_start.min(end);
        rig.log.set_log_start_offset(self.log_start).unwrap();
        self.durable = rig.log.flushed_offset();
        self.check(rig);
    }
}

fn run(steps: Vec<Step>, config: LogConfig) {
    let mut rig = TestLog::new(config);
    let mut model = Model {
        batches: Vec::new(),
        durable: Offset::ZERO,
        log_start: Offset::ZERO,
        kept_start: Offset::ZERO,
        epoch: 0,
        sequence: 0,
        tag: 0,
    };
    let mut flush = None;
    let mut syncs = Vec::new();
    for step in steps {
        if std::env::var_os("OTTLA_TEST_TRACE").is_some() {
            println!(
                "{:?} {}..{} flushed {} {step:?}",
                rig.log.epochs(),
                rig.log.log_start_offset(),
                rig.log.log_end_offset(),
                rig.log.flushed_offset()
            );
        }
        match step {
            Step::Append {
                batches,
                records,
                producer,
            } => {
                let new: Vec<_> = (0..batches)
                    .map(|_| model.new_batch(records, producer))
                    .collect();
                let appended = rig
                    .log
                    .append_many_as_leader(new, epoch(model.epoch), NOW)
                    .unwrap();
                model.batches.extend(appended.into_iter().map(|a| a.bytes));
            }
            Step::Journal { batches, age_ms } => {
                rig.maintain_journal(age_ms);
                for _ in 0..batches {
                    let new = model.new_batch(1, false);
                    let appended = rig.log.append_as_leader(new, epoch(model.epoch), NOW);
                    model.batches.push(appended.unwrap().bytes);
                    rig.flush();
                    rig.maintain_journal(0);
                }
            }
            Step::BeginJournalSyncs { batches } => {
                for _ in 0..batches {
                    let new = model.new_batch(4, true);
                    let appended = rig.log.append_as_leader(new, epoch(model.epoch), NOW);
                    model.batches.push(appended.unwrap().bytes);
                    syncs.extend(rig.begin_journal_sync());
                }
            }
            Step::FinishJournalSyncs { from, count } => {
                let all = syncs.len();
                for sync in syncs.drain(from.min(all)..count.min(all)) {
                    rig.complete(sync).unwrap();
                    rig.maintain_journal(0);
                }
            }
            Step::Round { records } => {
                syncs.drain(..).for_each(|sync| rig.complete(sync).unwrap());
                let new = model.new_batch(records, true);
                let appended = rig.log.append_as_leader(new, epoch(model.epoch), NOW);
                model.batches.push(appended.unwrap().bytes);
                rig.sync_round().unwrap();
            }
            Step::Flush => {
                syncs
                    .drain(..)
                    .rev()
                    .for_each(|sync| rig.complete(sync).unwrap());
                rig.flush();
                assert_eq!(rig.log.flushed_offset(), rig.log.log_end_offset());
            }
            Step::BeginFlush => flush = rig.log.begin_flush(),
            Step::FinishFlush => {
                if let Some(job) = flush.take() {
                    rig.log.on_flushed(job.run()).unwrap();
                }
            }
            Step::Checkpoint => rig.checkpoint(),
            Step::Snapshot => rig.log.write_producer_snapshot(),
            Step::Truncate { back } => {
                let to = offset(rig.log.log_end_offset().get() - back).max(model.log_start);
                rig.log.truncate_to(to).unwrap();
                model.batches.retain(|b| header(b).next_offset() <= to);
                model.durable = model.durable.min(rig.log.log_end_offset());
                model.epoch += 1;
            }
            Step::LogStart { forward } => {
                let to = model.log_start.plus(forward).min(rig.log.log_end_offset());
                for segment in rig.log.set_log_start_offset(to).unwrap() {
                    segment.remove().unwrap();
                }
                model.log_start = to;
                rig.flush();
                rig.checkpoint();
            }
            Step::Delete { forward } => {
                let to = model.log_start.plus(forward).min(rig.log.log_end_offset());
                let late = rig.checkpoint_entry(rig.log.flushed_offset());
                let _ = rig.log.set_log_start_offset(to).unwrap();
                rig.dir.write_log_starts().unwrap();
                rig.dir.write_checkpoints(&[late]).unwrap();
                model.log_start = to;
                model.kept_start = to;
            }
            Step::Retention => {
                let end = rig.log.flushed_offset();
                let late = ottla_types::WallClockMs(NOW.0 + 1_000_000_000);
                let _ = rig.log.apply_retention(late, end).unwrap();
                model.log_start = rig.log.log_start_offset();
                rig.flush();
                rig.checkpoint();
            }
            Step::StartAt { forward } => {
                let to = rig.log.log_end_offset().plus(forward);
                rig.log.truncate_fully_and_start_at(to).unwrap();
                model.batches.clear();
                model.log_start = to;
                model.durable = to;
                model.kept_start = to;
                model.epoch += 1;
                rig.checkpoint();
            }
            Step::Full { space } => {
                rig.files.set_faults(Faults {
                    space_left: Some(space),
                    ..Faults::default()
                });
                let tag = model.tag;
                let sequence = model.sequence;
                let new: Vec<_> = (0..4).map(|_| model.new_batch(3, true)).collect();
                match rig.log.append_many_as_leader(new, epoch(model.epoch), NOW) {
                    Ok(appended) => model.batches.extend(appended.into_iter().map(|a| a.bytes)),
                    Err(error) => {
                        assert!(
                            matches!(error, crate::AppendError::NoSpace),
                            "full-disk-tolerance: {error}"
                        );
                        model.tag = tag;
                        model.sequence = sequence;
                    }
                }
                rig.files.set_faults(Faults::default());
            }
            Step::Restart => {
                flush = None;
                syncs = Vec::new();
                rig = rig.restart();
                assert_eq!(rig.recovery.scanned_bytes, 0, "crash-recovery");
                model.crashed(&mut rig, false);
            }
            Step::Kill => {
                flush = None;
                syncs = Vec::new();
                rig = rig.kill();
                model.crashed(&mut rig, false);
            }
            Step::PowerLoss { seed, calls } => {
                flush = None;
                syncs = Vec::new();
                if let Some(calls) = calls {
                    // Lose power at an arbitrary point during an append and its flush.
                    let faults = Faults {
                        calls_left: Some(calls),
                        ..Faults::default()
                    };
                    rig.files.set_faults(faults);
                    let new: Vec<_> = (0..4).map(|_| model.new_batch(2, false)).collect();
                    let stamped = predict(&model, &new);
                    let _ = rig.log.append_many_as_leader(new, epoch(model.epoch), NOW);
                    model.batches.extend(stamped);
                    let _ = rig.sync_journal();
                    if let Some(job) = rig.log.begin_flush() {
                        let _ = rig.log.on_flushed(job.run());
                    }
                }
                model.durable = rig.log.flushed_offset();
                rig = rig.power_loss(seed);
                model.crashed(&mut rig, true);
                // The lost records were never acknowledged. Continue in a new leader epoch.
                model.epoch += 1;
            }
        }
        // Resynchronize the test producer's sequence number after a truncation or crash.
        if rig
            .log
            .check_sequence(&header(&idempotent(77, 0, model.sequence, 1)))
            != crate::SequenceVerdict::New
        {
            model.sequence = rig
                .log
                .producers()
                .first()
                .and_then(|p| p.last_sequence)
                .map_or(0, |last| last + 1);
        }
        model.check(&mut rig);
    }
}

/// Returns the batches as the log would store them, for an append that may be interrupted.
fn predict(model: &Model, new: &[bytes::BytesMut]) -> Vec<Bytes> {
    let mut next = model.end();
    new.iter()
        .map(|batch| {
            let mut batch = batch.clone();
            ottla_records::stamp(&mut batch, next, epoch(model.epoch));
            next = header(&batch).next_offset();
            batch.freeze()
        })
        .collect()
}

#[test]
fn a_power_loss_may_undo_a_log_start_offset_that_was_not_persisted_and_is_beyond_the_flushed_one() {
    for seed in 0..200 {
        let steps = vec![
            Step::Journal {
                batches: 2,
                age_ms: 0,
            },
            Step::BeginJournalSyncs { batches: 1 },
            Step::LogStart { forward: 3 },
            Step::Append {
                batches: 1,
                records: 1,
                producer: false,
            },
            Step::PowerLoss { seed, calls: None },
        ];
        run(steps, config());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases.max(1000), ..ProptestConfig::default() })]

    #[test]
    fn log_matches_the_model(steps in proptest::collection::vec(step(), 1..60)) {
        run(steps, LogConfig { retention_ms: Some(1000), ..config() });
    }

}
