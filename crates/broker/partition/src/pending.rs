//! A partition's pending produce requests, from their arrival until their response.

use std::collections::VecDeque;

use bytes::BytesMut;

use ottla_ledger::Tenant;
use ottla_mutants::{Mutant, active};
use ottla_records::BatchHeader;
use ottla_replication::Replica;
use ottla_storage::Appended;
use ottla_types::{MonotonicMs, Offset};

use crate::{
    api::{Acks, ProduceError, Produced},
    completion::{Resend, Ticket},
    context::Context,
    env::{Charge, Env},
    input::ProduceInput,
    log::LocalLog,
    undecided::{UndecidedBatches, WaitingProduce},
};

/// The produced batches that the partition has not responded to yet.
#[derive(Default)]
pub(crate) struct PendingProduces {
    /// Batches to append, in arrival order.
    queued: Vec<ProduceInput>,
    queued_bytes: usize,
    held: Option<Box<HeldBatches>>,
    /// Appended batches that are acknowledged as soon as the new partition view is published.
    ready: Vec<(Ticket, Produced)>,
    /// Appended acks=all batches that wait for the high watermark, in offset order.
    waiting: VecDeque<WaitingProduce>,
    undecided: UndecidedBatches,
}

/// The batches that stay queued beyond the current shard round to wait for a flush. They can
/// outlive their requests, so their memory is charged to the topic's owner.
struct HeldBatches {
    /// The number of held batches, which are at the front of the queue.
    count: usize,
    charge: Box<dyn Charge>,
}

/// Batches that have left the queue, in their order.
pub(crate) struct TakenBatches {
    pub(crate) batches: Vec<ProduceInput>,
    /// How many of them, from the first on, may be appended. The others must be refused.
    pub(crate) accepted: usize,
}

impl PendingProduces {
    pub(crate) fn queue(&mut self, input: ProduceInput) {
        self.queued_bytes += input.batch.len();
        self.queued.push(input);
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    fn take_queued(&mut self) -> Vec<ProduceInput> {
        self.queued_bytes = 0;
        self.held = None;
        std::mem::take(&mut self.queued)
    }

    /// Takes all queued batches, to append them.
    pub(crate) fn take_all(&mut self) -> TakenBatches {
        let batches = self.take_queued();
        TakenBatches {
            accepted: batches.len(),
            batches,
        }
    }

    /// Takes the queued batches that start within the first `bytes`, and leaves the rest queued. If the
    /// rest would exceed the memory share of `owner`, all of it is refused: batches whose requests have
    /// timed out must not get past the flush window, and a part of them could not be refused in order.
    pub(crate) fn take_first(
        &mut self,
        bytes: usize,
        env: &dyn Env,
        owner: &Tenant,
    ) -> TakenBatches {
        if self.queued_bytes <= bytes {
            return self.take_all();
        }
        let mut count = 0;
        let mut taken_bytes = 0;
        while taken_bytes < bytes {
            taken_bytes += self.queued[count].batch.len();
            count += 1;
        }
        self.queued_bytes -= taken_bytes;
        let held = self.held.get_or_insert_with(|| {
            let charge = env.charge_held_batches(owner);
            Box::new(HeldBatches { count: 0, charge })
        });
        held.charge.resize(self.queued_bytes);
        if !held.charge.is_within_share() {
            let batches = self.take_queued();
            return TakenBatches {
                batches,
                accepted: count,
            };
        }
        // Copy each held batch. It is a slice of its whole request's buffer, and would otherwise
        // keep more memory alive than the charge accounts for.
        for newly_held in &mut self.queued[held.count.max(count)..] {
            newly_held.batch = BytesMut::from(&newly_held.batch[..]);
        }
        held.count = self.queued.len() - count;
        let batches = Vec::from_iter(self.queued.drain(..count));
        TakenBatches {
            batches,
            accepted: count,
        }
    }

    /// Returns whether no batch waits for a flush or for replication.
    pub(crate) fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.waiting.is_empty() && self.undecided.is_empty()
    }

    /// Keeps the requests of one log write pending until their batches may be acknowledged.
    ///
    /// # Panics
    /// If a new batch is below the high watermark, where it would be acknowledged without replication.
    pub(crate) fn on_appended(
        &mut self,
        cx: Context<'_>,
        tickets: Vec<(Ticket, BatchHeader)>,
        appended: &[Appended],
    ) {
        let log_start_offset = cx.first_offset();
        let leader_epoch = cx.leader_epoch();
        let high_watermark = cx.replica.high_watermark();
        for ((ticket, _), appended) in tickets.into_iter().zip(appended) {
            assert!(
                appended.last_offset >= high_watermark,
                "{}: a new batch ends at {}, below the high watermark {high_watermark}",
                cx.log.id(),
                appended.last_offset
            );
            let produced = Produced {
                acks: ticket.acks,
                base_offset: appended.base_offset,
                leader_epoch,
                log_append_time: appended.log_append_time,
                log_start_offset,
            };
            self.hold(cx.replica, ticket, produced, appended.last_offset.next());
        }
    }

    /// Keeps the request of a batch that ends at `end_offset` pending until it may be acknowledged.
    pub(crate) fn hold(
        &mut self,
        replica: &Replica,
        ticket: Ticket,
        produced: Produced,
        end_offset: Offset,
    ) {
        match ticket.acks {
            Acks::None | Acks::Leader => self.ready.push((ticket, produced)),
            Acks::All if active(Mutant::AckBeforeReplication) => {
                self.ready.push((ticket, produced));
            }
            Acks::All if end_offset <= replica.high_watermark() => {
                self.ready.push((ticket, produced));
            }
            Acks::All => {
                let waiting = WaitingProduce {
                    end_offset,
                    produced,
                    ticket,
                };
                // Keep the queue sorted: a duplicate batch waits for its original offset, which may
                // be lower than others.
                let at = self
                    .waiting
                    .partition_point(|other| other.end_offset <= end_offset);
                self.waiting.insert(at, waiting);
            }
        }
    }

    /// Records that a leadership begins.
    ///
    /// # Panics
    /// If a batch of an earlier leadership still waits. Its offsets may hold other records by now, and
    /// the new high watermark would acknowledge it.
    pub(crate) fn on_became_leader(&self) {
        let waiting = self.waiting.front().map(|batch| batch.produced);
        assert!(
            waiting.is_none() || active(Mutant::EpochNotChecked),
            "a batch waits across leaderships: {waiting:?}"
        );
    }

    /// Acknowledges every batch that the high watermark has passed (guarantee
    /// `acked-means-replicated`).
    pub(crate) fn complete_committed(&mut self, replica: &Replica) {
        if !self.ready.is_empty() {
            self.complete_ready();
        }
        let Some(leader) = replica.leader() else {
            return;
        };
        let is_committed = |batch: &WaitingProduce| batch.end_offset <= replica.high_watermark();
        while self.waiting.front().is_some_and(is_committed)
            && let Some(waiting) = self.waiting.pop_front()
        {
            let result = if leader.has_min_isr() {
                Ok(waiting.produced)
            } else {
                Err(ProduceError::NotEnoughReplicasAfterAppend)
            };
            waiting.ticket.complete(result);
        }
    }

    fn complete_ready(&mut self) {
        for (ticket, produced) in self.ready.drain(..) {
            ticket.complete(Ok(produced));
        }
    }

    /// Drops the waiting batches whose request has timed out or was cancelled.
    pub(crate) fn drop_abandoned(&mut self) {
        self.waiting
            .retain(|waiting| !waiting.ticket.completion.is_abandoned());
    }

    /// Acknowledges the batches that need no further replication and fails all others with `error`.
    pub(crate) fn abort(&mut self, error: &ProduceError) {
        self.complete_ready();
        self.undecided.abort(error);
        for queued in self.take_queued() {
            queued.ticket.complete(Err(error.clone()));
        }
        self.fail_waiting(error);
    }

    /// Fails the acks=all batches that wait for replication, except those that a producer without
    /// idempotence would duplicate by retrying: their outcome is awaited as a follower. Batches
    /// that are not appended yet stay queued, so that their rejection is recorded later (guarantee
    /// `idempotent-writes`).
    pub(crate) fn on_leadership_ended(&mut self, now: MonotonicMs, is_demoted: bool) {
        for batch in std::mem::take(&mut self.waiting) {
            match batch.ticket.resend {
                Resend::Duplicates => self.undecided.push(batch, now, is_demoted),
                Resend::Harmless => self.waiting.push_back(batch),
            }
        }
        self.complete_ready();
        self.fail_waiting(&ProduceError::OutcomeUnknown);
    }

    fn fail_waiting(&mut self, error: &ProduceError) {
        for waiting in self.waiting.drain(..) {
            waiting.ticket.complete(Err(error.clone()));
        }
    }

    /// Responds to the batches that were pending when this replica lost its leadership, if their
    /// outcome is now known.
    pub(crate) fn decide_undecided(&mut self, now: MonotonicMs, log: &LocalLog, replica: &Replica) {
        if !self.undecided.is_empty() {
            let epoch_at = |offset| log.epoch_of_record(offset);
            self.undecided
                .decide(now, replica.high_watermark(), epoch_at);
        }
    }
}
