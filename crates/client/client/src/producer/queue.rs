//! The state machine for one partition's produce batches. It does no I/O, and callers pass in the
//! time.
//!
//! # Invariants
//! * A batch keeps its producer epoch and sequence across retries. It is renumbered, in a later
//!   epoch, only after the broker has confirmed that the batch is not in the log (KIP-360).
//! * After a failure, nothing is sent until all in-flight batches complete. Failed batches are then
//!   resent in their original order, before any new batches.
//! * Only the five batches starting at the oldest incomplete batch may be sent. Brokers remember
//!   five batches per producer, so a retry of the oldest batch is always deduplicated.
//! * At most one batch is in flight until the first acknowledgement in a producer epoch. A broker
//!   accepts any sequence from an unknown producer, so it could append the second batch without
//!   the first.
//! * Merging batches never makes a record fail: outside a transaction, which any refusal ends, a
//!   merged batch that a broker refuses is resent in its parts.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use ottla_types::Backoff;
use ottla_wire::ErrorCode;

use super::batch::{Batch, Identity, Order};
use super::limit::BatchLimit;
use super::record::DeliveryError;

/// The producer settings that a partition queue uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueRules {
    pub(super) idempotent: bool,
    pub(super) in_flight_max: usize,
    pub(super) linger: Duration,
    pub(super) limit: BatchLimit,
    pub(super) delivery_timeout: Duration,
    pub(super) retry_backoff: Duration,
    pub(super) retry_backoff_max: Duration,
}

/// The outcome of one attempt to produce a batch.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// The batch was appended to the log.
    Written {
        base_offset: Option<i64>,
        log_append_time: Option<i64>,
    },
    /// The broker rejected the batch because of a sequence gap.
    OutOfOrder { code: ErrorCode },
    /// The broker rejected the batch as too large.
    TooLarge { code: ErrorCode },
    /// Retry the batch after a backoff, or immediately if the response named a new leader.
    Retry {
        reason: String,
        may_have_happened: bool,
        immediately: bool,
    },
    /// The batch failed permanently.
    Failed(DeliveryError),
}

/// A sent batch's entry in the deduplication window.
struct WindowEntry {
    order: Order,
    is_settled: bool,
}

pub(super) struct Queue {
    rules: QueueRules,
    /// Batches that have never been sent. The last one may still accept records.
    waiting: VecDeque<Batch>,
    limit: BatchLimit,
    /// Failed batches waiting to be resent, in their original order.
    retry: VecDeque<Batch>,
    /// The send order and the id of each in-flight batch.
    in_flight: Vec<(Order, u64)>,
    /// The deduplication window: all sent batches, starting at the oldest incomplete batch.
    window: VecDeque<WindowEntry>,
    /// Whether a batch has failed, so that nothing is sent until all in-flight batches complete.
    is_draining: bool,
    /// Whether the producer epoch must be bumped before the next send, because of a sequence gap.
    must_bump: bool,
    /// Whether a batch that was too large has left a gap, which the batches in flight will meet.
    has_gap: bool,
    identity: Option<Identity>,
    next_sequence: i32,
    has_acked_batch: bool,
    next_order: u64,
    backoff: Backoff,
    not_before: Option<Instant>,
    /// Time when the last record was queued.
    used_at: Option<Instant>,
    /// A delivery timeout after the last acknowledgement. No queued batch expires earlier.
    deadline_min: Option<Instant>,
}

impl Queue {
    pub(super) fn new(rules: QueueRules) -> Queue {
        Queue {
            waiting: VecDeque::new(),
            limit: rules.limit,
            retry: VecDeque::new(),
            in_flight: Vec::new(),
            window: VecDeque::new(),
            is_draining: false,
            must_bump: false,
            has_gap: false,
            identity: None,
            next_sequence: 0,
            has_acked_batch: false,
            next_order: 0,
            backoff: Backoff::new(rules.retry_backoff, rules.retry_backoff_max),
            not_before: None,
            used_at: None,
            deadline_min: None,
            rules,
        }
    }

    /// Returns the newest unsent batch if it has space for `bytes` more.
    pub(super) fn open_batch(&mut self, bytes: usize) -> Option<&mut Batch> {
        let limit = self.limit.min();
        let last = self.waiting.back_mut()?;
        (last.size_bytes() + bytes <= limit).then_some(last)
    }

    pub(super) fn push(&mut self, batch: Batch) {
        self.waiting.push_back(batch);
    }

    /// Returns the size of the newest unsent batch, which the next one is likely to reach.
    pub(super) fn expected_bytes(&self) -> usize {
        let last = self.waiting.back().map_or(0, Batch::size_bytes);
        last.min(self.limit.min())
    }

    /// Returns the lowest id of an incomplete batch.
    pub(super) fn first_id(&self) -> Option<u64> {
        let queued = self.retry.iter().chain(self.waiting.front());
        let in_flight = self.in_flight.iter().map(|(_, id)| *id);
        queued.map(|batch| batch.id).chain(in_flight).min()
    }

    /// Sends small batches again, after a broker has throttled the producer.
    pub(super) fn shrink(&mut self) {
        self.limit.reset();
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.retry.is_empty() && self.in_flight.is_empty()
    }

    /// Records that the partition was produced to at `now`.
    pub(super) fn touch(&mut self, now: Instant) {
        self.used_at = Some(now);
    }

    /// Returns whether the queue has incomplete batches or received a record within `idle_max`.
    pub(super) fn is_in_use(&self, now: Instant, idle_max: Duration) -> bool {
        let is_fresh = |at: Instant| now.duration_since(at) < idle_max;
        !self.is_idle() || self.used_at.is_some_and(is_fresh)
    }

    /// Returns whether a batch can be sent now. `flushing` skips the linger.
    pub(super) fn is_ready(&self, now: Instant, flushing: bool) -> bool {
        if self.not_before.is_some_and(|not_before| now < not_before) || !self.may_send_another() {
            return false;
        }
        if let Some(first) = self.retry.front() {
            let before = self
                .window
                .iter()
                .position(|slot| Some(slot.order) == first.order);
            return before.is_none_or(|before| before < self.rules.in_flight_max);
        }
        if self.window.len() >= self.rules.in_flight_max {
            return false;
        }
        let first = self.waiting.front();
        first.is_some_and(|first| {
            flushing || now >= first.created + self.rules.linger || self.is_full()
        })
    }

    /// Returns whether the waiting records fill a batch. While the broker has work, that is a
    /// merged one.
    fn is_full(&self) -> bool {
        let mut missing = if self.in_flight.is_empty() {
            self.limit.min()
        } else {
            self.limit.bytes()
        };
        self.waiting.iter().any(|batch| {
            missing = missing.saturating_sub(batch.size_bytes());
            missing == 0
        })
    }

    fn deadline(&self, batch: &Batch) -> Instant {
        self.deadline_min
            .map_or(batch.deadline, |min| min.max(batch.deadline))
    }

    fn may_send_another(&self) -> bool {
        if self.is_draining && !self.in_flight.is_empty() {
            return false;
        }
        let limit = if self.rules.idempotent && !self.has_acked_batch {
            1
        } else {
            self.rules.in_flight_max
        };
        self.in_flight.len() < limit
    }

    /// Returns the next time after `now` at which a linger, backoff or delivery timeout expires.
    /// Earlier times are skipped, because those batches are waiting for a response.
    pub(super) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        let batches = self.retry.iter().chain(self.waiting.front());
        let deadlines = batches.map(|batch| self.deadline(batch));
        let linger = self
            .waiting
            .front()
            .map(|first| first.created + self.rules.linger);
        let times = deadlines.chain(linger).chain(self.not_before);
        times.filter(|at| *at > now).min()
    }

    /// Takes the next batch to send, after [`Queue::is_ready`] returned `true`. `fresh` is the
    /// producer id and epoch to use if the partition has none yet.
    pub(super) fn take(&mut self, fresh: Option<Identity>, now: Instant) -> Option<Batch> {
        if self.in_flight.is_empty() {
            self.is_draining = false;
            if std::mem::take(&mut self.must_bump) {
                self.bump_epoch();
            }
        }
        if self.rules.idempotent && self.identity.is_none() {
            self.identity = Some(fresh?);
        }
        let mut batch = self.retry.pop_front().or_else(|| self.merge_waiting())?;
        batch.sent_at = now;
        batch.deadline = self.deadline(&batch);
        if batch.stamp.is_none()
            && let Some(identity) = self.identity
        {
            batch.restamp(Some((identity, self.next_sequence)));
            self.next_sequence = batch.sequence_after(self.next_sequence);
        }
        let order = match batch.order {
            Some(order) => order,
            None => {
                let order = Order(self.next_order, 0);
                self.next_order += 1;
                self.window.push_back(WindowEntry {
                    order,
                    is_settled: false,
                });
                order
            }
        };
        batch.order = Some(order);
        self.in_flight.push((order, batch.id));
        Some(batch)
    }

    /// Takes the oldest unsent batch, with as many of the next ones as the limit allows.
    fn merge_waiting(&mut self) -> Option<Batch> {
        let mut batch = self.waiting.pop_front()?;
        let mut room = self.limit.bytes().saturating_sub(batch.size_bytes());
        while let Some(next) = self.waiting.pop_front_if(|next| next.size_bytes() <= room) {
            room -= next.size_bytes();
            batch.merge(next);
        }
        Some(batch)
    }

    /// Applies the outcome of a batch's produce attempt.
    pub(super) fn complete(&mut self, mut batch: Batch, outcome: Outcome, now: Instant) {
        let order = batch.order.unwrap_or(Order(0, 0));
        self.in_flight.retain(|(in_flight, _)| *in_flight != order);
        match outcome {
            Outcome::Written {
                base_offset,
                log_append_time,
            } => {
                // Only an acknowledgement in the current producer epoch proves that the broker
                // knows this epoch, which allows more than one batch in flight.
                let is_current = batch
                    .stamp
                    .is_none_or(|(identity, _)| Some(identity) == self.identity);
                self.has_acked_batch |= is_current;
                self.backoff.reset();
                self.deadline_min = Some(now + self.rules.delivery_timeout);
                self.limit
                    .on_acknowledged(batch.size_bytes(), now.duration_since(batch.sent_at));
                self.settle(order);
                batch.succeed(base_offset, log_append_time, now);
            }
            // The broker has forgotten this producer, so it cannot deduplicate a resend. An earlier
            // attempt may be in the log, so fail the batch instead of risking a duplicate.
            Outcome::OutOfOrder {
                code: code @ ErrorCode::UnknownProducerId,
            } if batch.may_have_happened => {
                self.is_draining = true;
                self.settle(order);
                batch.fail(&DeliveryError::Rejected {
                    code,
                    message: None,
                    may_have_happened: true,
                });
            }
            Outcome::OutOfOrder { code } => {
                if self.is_gap_permanent(&batch) {
                    tracing::debug!(partition = %batch.partition, %code, "sequence has a gap, epoch is bumped");
                    self.must_bump = true;
                }
                batch.last_error = Some(code.to_string());
                self.schedule_retry(batch, now, false);
            }
            Outcome::TooLarge { .. } if batch.record_count() > 1 => self.retry_in_parts(batch),
            Outcome::TooLarge { code } => {
                self.is_draining = true;
                self.has_gap |= batch.transaction.is_none();
                self.settle(order);
                batch.fail(&rejected(code, batch.may_have_happened));
            }
            Outcome::Failed(DeliveryError::Rejected {
                may_have_happened: false,
                ..
            }) if batch.is_merged() && !batch.may_have_happened && batch.transaction.is_none() => {
                self.retry_in_parts(batch);
            }
            Outcome::Retry {
                reason,
                may_have_happened,
                immediately,
            } => {
                batch.may_have_happened |= may_have_happened;
                batch.last_error = Some(reason);
                self.limit.reset();
                self.schedule_retry(batch, now, immediately);
            }
            Outcome::Failed(error) => {
                // Later batches will fail with OUT_OF_ORDER_SEQUENCE_NUMBER, so wait for them.
                self.is_draining = true;
                self.settle(order);
                batch.fail(&with_history(error, batch.may_have_happened));
            }
        }
        // A broker that has refused a batch for its size expects the parts, and reports the gap only
        // after seconds.
        if self.in_flight.is_empty() && std::mem::take(&mut self.has_gap) {
            self.must_bump |= !self.retry.iter().any(|batch| batch.may_have_happened);
        }
    }

    /// Switches to a transaction's producer id and epoch. Sequences restart at 0 if either changed.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        if self.identity.replace(identity) != Some(identity) {
            self.next_sequence = 0;
            self.has_acked_batch = false;
        }
    }

    /// Turns a retry of a transactional batch into a failure if its transaction cannot commit, or
    /// if the retry needs an epoch bump, which only the coordinator may grant.
    pub(super) fn restrict_retries(&self, batch: &Batch, outcome: Outcome) -> Outcome {
        let Some(transaction) = &batch.transaction else {
            return outcome;
        };
        match outcome {
            Outcome::Written { .. } | Outcome::Failed(_) => outcome,
            _ if transaction.failure.get().is_some() => {
                Outcome::Failed(DeliveryError::TransactionAborted)
            }
            Outcome::OutOfOrder { code } if self.is_gap_permanent(batch) => {
                Outcome::Failed(rejected(code, false))
            }
            _ => outcome,
        }
    }

    /// Returns whether no pending batch can fill the sequence gap before `batch`.
    fn is_gap_permanent(&self, batch: &Batch) -> bool {
        let earlier_is_open = self
            .in_flight
            .iter()
            .map(|(order, _)| *order)
            .chain(self.retry.iter().filter_map(|earlier| earlier.order))
            .any(|earlier| Some(earlier) < batch.order);
        let is_current = batch
            .stamp
            .is_none_or(|(identity, _)| Some(identity) == self.identity);
        !earlier_is_open && is_current
    }

    fn schedule_retry(&mut self, batch: Batch, now: Instant, immediately: bool) {
        self.is_draining = true;
        if batch.is_expired {
            // The batch has already failed with a delivery timeout, so do not retry it.
            if let Some(order) = batch.order {
                self.settle(order);
            }
            return;
        }
        self.not_before = if immediately {
            None
        } else {
            Some(now + self.backoff.next_jittered(rand::random()))
        };
        self.insert_retry(batch);
    }

    /// Marks a batch as complete, and advances the send window past completed batches.
    fn settle(&mut self, order: Order) {
        if let Some(slot) = self.window.iter_mut().find(|slot| slot.order == order) {
            slot.is_settled = true;
        }
        while self.window.front().is_some_and(|first| first.is_settled) {
            self.window.pop_front();
        }
    }

    /// Splits a batch that the broker has refused, and resends the parts in its place.
    fn retry_in_parts(&mut self, batch: Batch) {
        self.is_draining = true;
        self.limit.on_refused(batch.size_bytes());
        let whole = batch.order.unwrap_or(Order(0, 0));
        if batch.is_expired {
            return self.settle(whole);
        }
        for part in batch.split() {
            // The first part inherits the entry in the send window.
            if let Some(order) = part.order.filter(|order| *order != whole) {
                let at = self.window.partition_point(|slot| slot.order < order);
                let is_settled = false;
                self.window.insert(at, WindowEntry { order, is_settled });
            }
            self.insert_retry(part);
        }
    }

    fn insert_retry(&mut self, batch: Batch) {
        let slot = self
            .retry
            .partition_point(|earlier| earlier.order < batch.order);
        self.retry.insert(slot, batch);
    }

    /// Backs off before the next send, for example while the partition has no leader.
    pub(super) fn pause(&mut self, now: Instant) {
        self.not_before = Some(now + self.backoff.next_jittered(rand::random()));
    }

    /// Bumps the producer epoch. Unwritten batches are renumbered from sequence 0.
    fn bump_epoch(&mut self) {
        self.identity = self.identity.and_then(|old| {
            // When the epochs are exhausted, the sender requests a new producer id.
            (old.epoch.get() < i16::MAX - 1).then(|| Identity {
                id: old.id,
                epoch: old.epoch.next(),
            })
        });
        self.next_sequence = 0;
        self.has_acked_batch = false;
        for batch in &mut self.retry {
            batch.restamp(None);
        }
        // Completed batches of the old producer epoch no longer count against the send window.
        self.window.retain(|slot| !slot.is_settled);
    }

    /// Returns whether this producer id has run out of epochs, so that a new id is needed.
    pub(super) fn has_exhausted(&self, identity: Identity) -> bool {
        self.must_bump
            && self
                .identity
                .is_some_and(|own| own.id == identity.id && own.epoch.get() >= i16::MAX - 1)
    }

    /// Fails the queued batches whose delivery timeout has expired.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.deadline_min.is_some_and(|min| now < min) {
            return;
        }
        while let Some(mut batch) = self.waiting.pop_front_if(|batch| now >= batch.deadline) {
            batch.expire(false);
        }
        let mut settled = Vec::new();
        self.retry.retain_mut(|batch| {
            if now >= batch.deadline {
                batch.expire(false);
                settled.extend(batch.order);
            }
            !batch.is_expired
        });
        for order in settled {
            self.settle(order);
        }
    }

    /// Fails all batches that are not in flight.
    pub(super) fn fail_all(&mut self, error: impl Fn(&Batch) -> DeliveryError) {
        self.window.clear();
        for mut batch in self.retry.drain(..).chain(self.waiting.drain(..)) {
            let error = error(&batch);
            batch.fail(&error);
        }
    }
}

fn rejected(code: ErrorCode, may_have_happened: bool) -> DeliveryError {
    DeliveryError::Rejected {
        code,
        message: None,
        may_have_happened,
    }
}

/// Marks the last attempt's error as possibly written if an `earlier` attempt may have succeeded.
fn with_history(error: DeliveryError, earlier: bool) -> DeliveryError {
    match error {
        DeliveryError::Rejected {
            code,
            message,
            may_have_happened,
        } => DeliveryError::Rejected {
            code,
            message,
            may_have_happened: may_have_happened || earlier,
        },
        DeliveryError::Unsupported(reason) if earlier => DeliveryError::TimedOut {
            last_error: Some(reason),
            may_have_happened: true,
        },
        other @ (DeliveryError::TimedOut { .. }
        | DeliveryError::Closed { .. }
        | DeliveryError::TransactionAborted
        | DeliveryError::Unsupported(_)) => other,
    }
}

#[cfg(test)]
mod tests;
