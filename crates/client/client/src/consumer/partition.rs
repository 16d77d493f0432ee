//! The consumer's state for one partition: position, buffered records and pending requests.

use std::collections::VecDeque;

use tokio::time::Instant;

use ottla_types::BrokerId;
use ottla_wire::ErrorCode;

use super::{decode::Decoded, record::ConsumerRecord};
use crate::offsets::{IsolationLevel, OffsetSpec};

/// The next offset to read, with the leader epochs needed to validate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    /// Leader epoch of the preceding record, used to detect log truncation (KIP-320).
    pub(super) offset_epoch: Option<i32>,
    /// The leader epoch in which the position was last validated.
    pub(super) validated_in: Option<i32>,
}

impl Position {
    pub(super) const fn at(offset: i64, offset_epoch: Option<i32>) -> Position {
        Position {
            offset,
            offset_epoch,
            validated_in: None,
        }
    }
}

/// The progress of resolving a partition's fetch position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The committed offset must be fetched from the coordinator.
    NeedsCommitted,
    /// The offset must be looked up with ListOffsets.
    NeedsOffset(OffsetSpec),
    /// The partition can be fetched from this position.
    Ready(Position),
}

/// Issues a unique number for each assignment or seek of a partition, so that responses to earlier
/// requests can be discarded.
#[derive(Debug, Default)]
pub(super) struct Generations(u64);

impl Generations {
    pub(super) fn next(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[derive(Debug)]
pub(super) struct PartitionState {
    /// The position of the next fetch, or the lookup needed to find it.
    pub(super) phase: Phase,
    /// The position of the next record to return to the application.
    consumed: Option<Position>,
    pub(super) is_paused: bool,
    /// Whether the partition will be revoked at the next poll.
    pub(super) is_revoking: bool,
    /// Changes with every seek and assignment. Responses for an older value are discarded.
    pub(super) generation: u64,
    /// Whether a fetch or lookup is in flight. Also set to block a partition until the next seek.
    pub(super) has_request_in_flight: bool,
    /// The earliest time for the partition's next request.
    pub(super) not_before: Option<Instant>,
    pub(super) high_watermark: Option<i64>,
    pub(super) last_stable_offset: Option<i64>,
    pub(super) log_start_offset: Option<i64>,
    /// The retriable error of the last fetch, if it had one.
    pub(super) fetch_error: Option<ErrorCode>,
    /// The preferred read replica and its expiry time (KIP-392).
    pub(super) preferred: Option<(BrokerId, Instant)>,
    buffered: VecDeque<ConsumerRecord>,
    /// The position after the last buffered batch.
    buffered_until: Option<Position>,
}

impl PartitionState {
    pub(super) fn new(phase: Phase, generation: u64) -> PartitionState {
        let consumed = match phase {
            Phase::Ready(position) => Some(position),
            Phase::NeedsCommitted | Phase::NeedsOffset(_) => None,
        };
        PartitionState {
            phase,
            consumed,
            is_paused: false,
            is_revoking: false,
            generation,
            has_request_in_flight: false,
            not_before: None,
            high_watermark: None,
            last_stable_offset: None,
            log_start_offset: None,
            fetch_error: None,
            preferred: None,
            buffered: VecDeque::new(),
            buffered_until: None,
        }
    }

    /// Resets the position, discarding buffered records and in-flight responses.
    pub(super) fn restart(&mut self, phase: Phase, generation: u64) {
        let fresh = PartitionState::new(phase, generation);
        *self = PartitionState {
            is_paused: self.is_paused,
            is_revoking: self.is_revoking,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset,
            log_start_offset: self.log_start_offset,
            ..fresh
        };
    }

    /// Returns the position of the next record to deliver, which is the offset to commit.
    pub(super) fn position(&self) -> Option<Position> {
        self.consumed
    }

    /// Sets the position after an offset lookup.
    pub(super) fn begin_at(&mut self, position: Position) {
        self.phase = Phase::Ready(position);
        self.consumed = Some(position);
    }

    /// Returns the fetch position if the partition can be fetched now. At most one response is
    /// buffered.
    pub(super) fn fetches_from(&self, now: Instant) -> Option<Position> {
        let Phase::Ready(position) = self.phase else {
            return None;
        };
        let is_held = self.is_paused || self.is_revoking || self.is_waiting(now);
        (!is_held && self.buffered.is_empty()).then_some(position)
    }

    /// Returns whether the partition waits for a response, or for the time of a retry.
    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.has_request_in_flight || self.not_before.is_some_and(|not_before| now < not_before)
    }

    /// Buffers fetched records. They came from the leader in `leader_epoch`, so the new position
    /// needs no validation in that epoch.
    pub(super) fn buffer(&mut self, decoded: Decoded, leader_epoch: Option<i32>) {
        let (Some((next, epoch)), Phase::Ready(from)) = (decoded.next, self.phase) else {
            return;
        };
        let until = Position {
            offset: next,
            offset_epoch: (epoch >= 0).then_some(epoch),
            validated_in: leader_epoch.or(from.validated_in),
        };
        self.phase = Phase::Ready(until);
        self.buffered_until = Some(until);
        // A partition is fetched only when nothing is buffered.
        self.buffered = decoded.records.into();
        if self.buffered.is_empty() {
            // Advance past batches without visible records, such as markers and aborted
            // transactions.
            self.consumed = Some(until);
        }
    }

    /// Moves up to `max` buffered records to `records` and advances the position.
    pub(super) fn take(&mut self, max: usize, records: &mut Vec<ConsumerRecord>) {
        if self.is_paused || self.is_revoking {
            return;
        }
        let count = max.min(self.buffered.len());
        for record in self.buffered.drain(..count) {
            self.consumed = Some(Position {
                offset: record.offset + 1,
                offset_epoch: record.leader_epoch,
                validated_in: self.consumed.and_then(|position| position.validated_in),
            });
            records.push(record);
        }
        if count > 0
            && self.buffered.is_empty()
            && let Some(until) = self.buffered_until
        {
            self.consumed = Some(until);
        }
    }

    /// Returns whether the partition has buffered records that a poll can return.
    pub(super) fn is_draining(&self) -> bool {
        self.has_buffered() && !self.is_paused && !self.is_revoking
    }

    /// Returns whether the broker is known to have records beyond the fetch position.
    pub(super) fn has_more(&self, isolation: IsolationLevel) -> bool {
        let end = match isolation {
            IsolationLevel::ReadUncommitted => self.high_watermark,
            IsolationLevel::ReadCommitted => self.last_stable_offset,
        };
        let Phase::Ready(position) = self.phase else {
            return false;
        };
        end.is_some_and(|end| position.offset < end)
    }

    /// Returns whether any records are buffered, even if the partition is paused.
    pub(super) fn has_buffered(&self) -> bool {
        !self.buffered.is_empty()
    }
}
