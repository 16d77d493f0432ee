//! The state machine of one share partition: acquisition locks, acknowledgements, delivery counts.

use std::ops::Range;

use ottla_types::{MonotonicMs, Offset};

use super::{
    api::{
        AckBatch, AckType, AcquireLimit, Acquired, DeadLetterCause, DeadLetters, LogBatch,
        SessionId, ShareError, ShareRules,
    },
    state::ShareState,
    window::{RecordState, UNBOUNDED, Window},
};

/// How many offsets beyond `share.partition.max.record.locks` may be acquired, so that an
/// acquisition ends at a batch boundary. It bounds the size of a snapshot, however many records a
/// batch has.
const OVERSHOOT_MAX: i64 = 10_000;

pub(super) const NOT_ACQUIRED: ShareError =
    ShareError::InvalidRecordState("the record is not acquired by this member");

/// The delivery state of one group on one partition, as its leader holds it.
#[derive(Debug)]
pub struct SharePartition {
    window: Window,
    /// The state as it was loaded, except that its version is kept current.
    state: ShareState,
    /// The group's configs. A change applies to later acquisitions and acknowledgements.
    pub(super) rules: ShareRules,
}

impl SharePartition {
    pub(super) fn load(state: ShareState, rules: ShareRules) -> SharePartition {
        let window = Window::decode(state.start_offset, &state.runs);
        SharePartition {
            window,
            state,
            rules,
        }
    }

    pub(super) fn snapshot(&self) -> ShareState {
        ShareState {
            start_offset: self.window.start(),
            runs: self.window.encode(),
            ..self.state
        }
    }

    pub(super) fn version(&self) -> i64 {
        self.state.version
    }

    /// Returns the offsets to read for a fetch of `records` records, if any are available in `log`,
    /// the readable range. Records below that range are archived first.
    pub fn plan_read(&mut self, log: Range<Offset>, mut records: i64) -> Option<Range<Offset>> {
        self.archive_available(Offset::ZERO..log.start);
        let mut read: Option<Range<Offset>> = None;
        for (run, count) in self.available(log.start..log.end.min(self.window_end())) {
            if let Some(end) = self.portion_end(run.start, count, 1) {
                return read.or(Some(
                    run.start..end.min(run.end).min(run.start.plus(records)),
                ));
            }
            let end = run.end.min(run.start.plus(records));
            read.get_or_insert(run.clone()).end = end;
            records -= end.since(run.start);
            if records == 0 {
                break;
            }
        }
        read
    }

    /// Locks available records of `batches`, the consecutive batches that a read at `from`
    /// returned. Offsets between the batches and in undeliverable batches are archived.
    pub fn acquire(
        &mut self,
        now: MonotonicMs,
        session: SessionId,
        mut from: Offset,
        batches: &[LogBatch],
        mut limit: AcquireLimit,
    ) -> Vec<Acquired> {
        let until = now.plus_ms(self.rules.lock_duration_ms);
        let mut acquired: Vec<Acquired> = Vec::new();
        let mut portion_end = None;
        for LogBatch {
            offsets,
            is_deliverable,
        } in batches
        {
            let first = from.max(if *is_deliverable {
                offsets.start
            } else {
                offsets.end
            });
            self.archive_available(from..first);
            from = offsets.end;
            if limit.records <= 0 || first >= self.window_end() {
                break;
            }
            let overshoot = if limit.is_exact { 0 } else { OVERSHOOT_MAX };
            let end = self
                .window
                .start()
                .plus(self.rules.record_locks_max + overshoot);
            let end = end.max(self.window.end()).min(offsets.end);
            for (mut run, count) in self.available(first..end).collect::<Vec<_>>() {
                // Records that have failed repeatedly are delivered in a smaller portion (see
                // `portion_end`), and without other records.
                let batch_records = offsets.end.since(offsets.start);
                match (
                    portion_end,
                    self.portion_end(run.start, count, batch_records),
                ) {
                    (None, Some(_)) if !acquired.is_empty() => return acquired,
                    (None, end) => portion_end = end,
                    (Some(_), _) => {}
                }
                let exact = limit.is_exact.then(|| run.start.plus(limit.records));
                run.end = portion_end
                    .into_iter()
                    .chain(exact)
                    .fold(run.end, Offset::min);
                if run.is_empty() {
                    return acquired;
                }
                let delivery_count = count.saturating_add(1);
                self.window.set(
                    run.clone(),
                    RecordState::Acquired(delivery_count, session, until),
                );
                limit.records -= run.end.since(run.start);
                match acquired.last_mut() {
                    Some(last)
                        if (last.offsets.end, last.delivery_count)
                            == (run.start, delivery_count)
                            && run.start.since(last.offsets.start) < limit.range_records =>
                    {
                        last.offsets.end = run.end;
                    }
                    _ => acquired.push(Acquired {
                        offsets: run,
                        delivery_count,
                    }),
                }
            }
        }
        acquired
    }

    /// Reverts an acquisition whose records were not sent, so that it does not count as a delivery.
    /// If its locks have expired meanwhile, a later acquisition by the same session keeps its own.
    pub fn cancel(&mut self, session: SessionId, acquired: &[Acquired]) {
        for range in acquired {
            self.update(range.offsets.clone(), |state| match state {
                RecordState::Acquired(count, owner, _)
                    if owner == session && count == range.delivery_count =>
                {
                    Some(RecordState::Available(count - 1))
                }
                _ => None,
            });
        }
    }

    /// Applies all of the ascending, disjoint `acks`, or none. As in Kafka, offsets below the start
    /// offset are ignored.
    pub(super) fn acknowledge(
        &mut self,
        now: MonotonicMs,
        session: SessionId,
        acks: &[AckBatch],
    ) -> Result<(), ShareError> {
        let rules = self.rules;
        for (offsets, ack) in acks {
            if *ack == AckType::Renew && !rules.renew_enabled {
                return Err(ShareError::InvalidRecordState(
                    "the group does not allow lock renewal",
                ));
            }
            if offsets.end > self.window.end() && self.window.start() < self.window.end() {
                return Err(ShareError::InvalidRequest(
                    "the offset is beyond all acquired records",
                ));
            }
            let is_held = |(_, state)| match state {
                RecordState::Acquired(_, owner, _) => owner == session,
                _ => false,
            };
            if !self.window.runs(offsets.clone()).all(is_held) {
                return Err(NOT_ACQUIRED);
            }
        }
        for (offsets, ack) in acks {
            self.update(offsets.clone(), |state| {
                let RecordState::Acquired(count, ..) = state else {
                    return None;
                };
                Some(match ack {
                    AckType::Gap | AckType::Accept => RecordState::Finished,
                    AckType::Release => released(&rules, count),
                    AckType::Reject => failed(&rules, count, DeadLetterCause::Rejected),
                    AckType::Renew => {
                        RecordState::Acquired(count, session, now.plus_ms(rules.lock_duration_ms))
                    }
                })
            });
        }
        Ok(())
    }

    /// Releases each record lock for which `has_ended(owner, expiry time)` returns true.
    pub(super) fn release(&mut self, has_ended: impl Fn(SessionId, MonotonicMs) -> bool) {
        let rules = self.rules;
        self.update(Offset::ZERO..UNBOUNDED, |state| match state {
            RecordState::Acquired(count, owner, until) if has_ended(owner, until) => {
                Some(released(&rules, count))
            }
            _ => None,
        });
    }

    /// Returns the records that wait to be copied to the dead-letter topic, in offset order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetters> {
        self.window
            .in_flight()
            .filter_map(|(offsets, state)| match state {
                RecordState::Archiving(delivery_count, cause) => Some(DeadLetters {
                    offsets,
                    delivery_count,
                    cause,
                }),
                _ => None,
            })
    }

    /// Archives dead letters whose copies are committed or that have left the log.
    pub fn archive_dead_letters(&mut self, offsets: Range<Offset>) {
        self.update(offsets, |state| {
            matches!(state, RecordState::Archiving(..)).then_some(RecordState::Finished)
        });
    }

    pub fn locked(&self) -> i64 {
        self.window
            .in_flight()
            .filter(|(_, state)| matches!(state, RecordState::Acquired(..)))
            .map(|(offsets, _)| offsets.end.since(offsets.start))
            .sum()
    }

    /// Returns the end of the in-flight window: an acquisition cannot begin at or after this
    /// offset.
    fn window_end(&self) -> Offset {
        self.window
            .start()
            .plus(self.rules.record_locks_max)
            .max(self.window.end())
    }

    fn available(&self, offsets: Range<Offset>) -> impl Iterator<Item = (Range<Offset>, u8)> {
        self.window
            .runs(offsets)
            .filter_map(|(run, state)| match state {
                RecordState::Available(count) => Some((run, count)),
                _ => None,
            })
    }

    /// Returns the end of the portion in which to redeliver the records from `start`, which have
    /// failed `count` times, or `None` for no limit. This keeps one bad record from exhausting the
    /// attempts of its neighbors. As in Kafka, the portion is halved in each attempt after half of
    /// the delivery limit, and the last attempt has a single record.
    ///
    /// Kafka halves the size of the records' first delivery, which was at least their batch of
    /// `batch_records` records.
    fn portion_end(&self, start: Offset, count: u8, batch_records: i64) -> Option<Offset> {
        let limit = self.rules.delivery_limit;
        let halvings = count.checked_sub(limit.div_ceil(2).max(2))? + 1;
        let (run, _) = self.available(start..self.window.end()).next()?;
        let half = (run.end.since(start) / 2).max(batch_records >> halvings.min(63));
        let is_last = count.saturating_add(1) >= limit;
        Some(
            run.end
                .min(start.plus(if is_last { 1 } else { half.max(1) })),
        )
    }

    fn archive_available(&mut self, offsets: Range<Offset>) {
        self.update(offsets, |state| {
            matches!(state, RecordState::Available(_)).then_some(RecordState::Finished)
        });
    }

    /// Changes the state of records, and bumps the version so that the change is stored.
    fn update(
        &mut self,
        offsets: Range<Offset>,
        change: impl Fn(RecordState) -> Option<RecordState>,
    ) {
        let runs = self.window.runs(offsets);
        let changed: Vec<_> = runs
            .filter_map(|(run, state)| Some((run, change(state)?)))
            .collect();
        self.state.version += i64::from(!changed.is_empty());
        for (run, state) in changed {
            self.window.set(run, state);
        }
    }
}

fn released(rules: &ShareRules, count: u8) -> RecordState {
    if count < rules.delivery_limit {
        RecordState::Available(count)
    } else {
        failed(rules, count, DeadLetterCause::DeliveryLimit)
    }
}

fn failed(rules: &ShareRules, count: u8, cause: DeadLetterCause) -> RecordState {
    if rules.has_dead_letter_topic {
        RecordState::Archiving(count, cause)
    } else {
        RecordState::Finished
    }
}
