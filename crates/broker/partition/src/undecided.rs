//! Batches that were waiting for replication when this replica's leadership ended.
//!
//! The new leader often has these batches. If they failed, a producer without idempotence would
//! retry and store them twice. So this replica learns their outcome as a follower, and responds
//! then (docs/internals/replication.md#no-worse-than-kafka).
//!
//! # Invariants
//! * A batch succeeds only if the high watermark passes it before any truncation has reached it
//!   (guarantee `acked-means-replicated`).

use ottla_mutants::{Mutant, active};
use ottla_types::{LeaderEpoch, MonotonicMs, Offset};

use crate::{
    api::{ProduceError, Produced},
    completion::Ticket,
};

/// How long a former leader waits to learn whether a pending batch was committed. The wait is
/// limited because the responses to the producer's later requests queue behind it.
const WAIT_MS: u64 = 5_000;
/// A shorter [`WAIT_MS`] for a demoted replica, which may be unable to reach the new leader
/// (guarantee `majority-stays-writable`).
const DEMOTED_WAIT_MS: u64 = 800;

/// An appended acks=all batch that waits for the high watermark.
pub(crate) struct WaitingProduce {
    /// The high watermark at which the batch is committed.
    pub(crate) end_offset: Offset,
    pub(crate) produced: Produced,
    pub(crate) ticket: Ticket,
}

#[derive(Default)]
pub(crate) struct UndecidedBatches(Vec<Undecided>);

struct Undecided {
    batch: WaitingProduce,
    until: MonotonicMs,
}

impl UndecidedBatches {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn push(&mut self, batch: WaitingProduce, now: MonotonicMs, is_demoted: bool) {
        let until = now.plus_ms(if is_demoted { DEMOTED_WAIT_MS } else { WAIT_MS });
        self.0.push(Undecided { batch, until });
    }

    /// Responds to the batches that are committed, were truncated, or have waited too long.
    /// `epoch_at` returns the leader epoch of the log's record at an offset, if there is one. Call
    /// this after every truncation too.
    pub(crate) fn decide(
        &mut self,
        now: MonotonicMs,
        high_watermark: Offset,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
    ) {
        for undecided in std::mem::take(&mut self.0) {
            let produced = undecided.batch.produced;
            let is_in_log = epoch_at(produced.base_offset) == Some(produced.leader_epoch)
                || active(Mutant::ReplacedBatchAcknowledged);
            if is_in_log && undecided.batch.end_offset <= high_watermark {
                undecided.batch.ticket.complete(Ok(produced));
            } else if is_in_log && now < undecided.until {
                self.0.push(undecided);
            } else {
                undecided
                    .batch
                    .ticket
                    .complete(Err(ProduceError::OutcomeUnknown));
            }
        }
    }

    pub(crate) fn abort(&mut self, error: &ProduceError) {
        for undecided in self.0.drain(..) {
            undecided.batch.ticket.complete(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Acks, Completion, PendingBatch, Resend};

    #[test]
    fn only_a_demoted_former_leader_fails_its_pending_batches_within_a_second() {
        let result_after_a_second = |is_demoted| {
            let completion = Completion::new([PendingBatch::any()].into_iter());
            let batch = WaitingProduce {
                end_offset: Offset::saturating(1),
                produced: Produced {
                    acks: Acks::All,
                    base_offset: Offset::ZERO,
                    leader_epoch: LeaderEpoch::ZERO,
                    log_append_time: None,
                    log_start_offset: Offset::ZERO,
                },
                ticket: Ticket {
                    acks: Acks::All,
                    resend: Resend::Duplicates,
                    completion: completion.clone(),
                    slot: 0,
                },
            };
            let mut all = UndecidedBatches::default();
            all.push(batch, MonotonicMs(0), is_demoted);
            all.decide(MonotonicMs(1_000), Offset::ZERO, |_| {
                Some(LeaderEpoch::ZERO)
            });
            completion.take_if_done()
        };
        let unknown = vec![Err(ProduceError::OutcomeUnknown)];
        assert_eq!(
            [false, true].map(result_after_a_second),
            [None, Some(unknown)]
        );
    }
}
