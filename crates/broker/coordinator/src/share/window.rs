//! The run-length encoded delivery state of all offsets from a share partition's start offset on.
//!
//! # Invariants
//! * A *run* is a range of offsets with the same state. The first run is never `Finished`, so it
//!   begins at the start offset.
//! * The last run is undelivered and has no end.
//! * Adjacent runs have different states.

use std::{collections::BTreeMap, ops::Range};

use bytes::{Buf, Bytes};

use ottla_types::{MonotonicMs, Offset};

use super::api::{DeadLetterCause, SessionId};
use crate::codec::{Reader, put_uvarint};

/// The end offset of the last run of delivery states, which is open-ended.
pub(super) const UNBOUNDED: Offset = Offset::saturating(i64::MAX);

/// The state of one offset. Each `u8` is its number of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    Available(u8),
    /// Locked by a session until the given time.
    Acquired(u8, SessionId, MonotonicMs),
    /// Waiting to be copied to the dead-letter topic.
    Archiving(u8, DeadLetterCause),
    /// Acknowledged or archived.
    Finished,
}

/// Maps the first offset of each run to the run's state.
#[derive(Debug)]
pub(super) struct Window(BTreeMap<Offset, RecordState>);

impl Window {
    pub(super) fn start(&self) -> Offset {
        self.0.keys().next().copied().unwrap_or(UNBOUNDED)
    }

    /// Returns the first offset from which no record was ever delivered.
    pub(super) fn end(&self) -> Offset {
        self.0.keys().next_back().copied().unwrap_or(UNBOUNDED)
    }

    /// Returns the runs that overlap `offsets`, clipped to them.
    pub(super) fn runs(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, RecordState)> {
        let first = self.0.range(..=offsets.start).next_back();
        let runs = self
            .0
            .range(first.map_or(offsets.start, |(start, _)| *start)..);
        let ends = runs.clone().skip(1).map(|(end, _)| *end).chain([UNBOUNDED]);
        runs.zip(ends)
            .map(move |((start, state), end)| {
                (offsets.start.max(*start)..offsets.end.min(end), *state)
            })
            .take_while(|(run, _)| !run.is_empty())
    }

    /// Returns the runs of delivery states below [`Window::end`].
    pub(super) fn in_flight(&self) -> impl Iterator<Item = (Range<Offset>, RecordState)> {
        self.runs(self.start()..self.end())
    }

    /// Sets the state of a non-empty range that begins at or after the start offset.
    pub(super) fn set(&mut self, offsets: Range<Offset>, state: RecordState) {
        let before = self.0.range(..offsets.start).next_back();
        let before = before.map_or(RecordState::Finished, |(_, state)| *state);
        let after = self.0.range(..=offsets.end).next_back();
        let after = after.map_or(RecordState::Finished, |(_, state)| *state);
        while let Some((&start, _)) = self.0.range(offsets.start..=offsets.end).next() {
            self.0.remove(&start);
        }
        if state != before {
            self.0.insert(offsets.start, state);
        }
        if state != after {
            self.0.insert(offsets.end, after);
        }
    }

    /// Encodes each run as a varint length, a state byte and a delivery count. Locks are not
    /// stored: an acquired record has the state from before its acquisition.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (offsets, state) in self.in_flight() {
            let state = match state {
                RecordState::Available(count) => [0, count],
                RecordState::Acquired(count, ..) => [0, count - 1],
                RecordState::Finished => [1, 0],
                RecordState::Archiving(count, DeadLetterCause::Rejected) => [2, count],
                RecordState::Archiving(count, DeadLetterCause::DeliveryLimit) => [3, count],
            };
            let mut left = offsets.end.since(offsets.start);
            while left > 0 {
                let length = u32::try_from(left).unwrap_or(u32::MAX);
                put_uvarint(&mut out, length);
                out.extend(state);
                left -= i64::from(length);
            }
        }
        out.into()
    }

    /// Decodes the runs that follow `start`. Offsets whose state cannot be decoded are available,
    /// so they are delivered again and not lost.
    pub(super) fn decode(mut start: Offset, runs: &[u8]) -> Window {
        let mut window = Window(BTreeMap::from([(start, RecordState::Available(0))]));
        let mut reader = Reader::new(runs, false);
        while let (Ok(length @ 1..), Ok(state)) = (reader.varint(), reader.buf.try_get_i16()) {
            let state = match state.to_be_bytes() {
                [1, _] => RecordState::Finished,
                [2, count] => RecordState::Archiving(count, DeadLetterCause::Rejected),
                [3, count] => RecordState::Archiving(count, DeadLetterCause::DeliveryLimit),
                [_, count] => RecordState::Available(count),
            };
            let end = start.plus(length.into());
            window.set(start..end, state);
            start = end;
        }
        window
    }
}
