//! A shard's input queue.
//!
//! # Invariants
//! * Queued produce batches are limited in count and bytes. Excess batches are rejected
//!   immediately, and the shard learns of the rejection before it sees later batches (guarantee
//!   `idempotent-writes`).
//! * Replication, I/O completions and metadata bypass that limit, so two brokers cannot deadlock
//!   waiting for each other's acknowledgements.
//! * Only the latest acknowledgement of the newest subscription is kept per partition and follower,
//!   because an old and a new stream may briefly overlap.

mod group;
mod input;
mod router;
mod shed;

use std::{
    collections::BTreeSet,
    future::poll_fn,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    task::Poll,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use ottla_partition::{AckInput, BatchSequence, BatchTarget, ProduceError, ProduceInput};
use ottla_replication::IndexMap;
use ottla_types::{BrokerId, PartitionId};

pub(crate) use group::{Member, ShardGroup};
pub(crate) use input::*;
pub(crate) use router::{Router, group_of};

/// Maximum number of rejected batches reported to a shard in one round.
const REJECTED_MAX: usize = 16_384;
/// If the relay task has not woken the shard within this time, its network thread may be busy, so
/// the next message wakes the shard directly.
const RELAY_DELAY_MAX: Duration = Duration::from_millis(1);
/// Maximum number of acknowledgements that a network thread handles itself instead of waking the
/// shard. Its other connections wait meanwhile.
const RELAYED_ACKS_MAX: usize = 256;

/// The latest acknowledgement of each partition and follower.
pub(crate) type QueuedAcks = IndexMap<(PartitionId, BrokerId), AckInput>;

/// Whether a round that handled only acknowledgements has moved the shard's next timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextTimer {
    Unchanged,
    /// The timer is now earlier than the time until which the shard's thread sleeps, so it must be
    /// woken.
    Earlier,
}

/// All messages that a shard takes from its mailbox for one round.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) inputs: Vec<Input>,
    pub(crate) acks: QueuedAcks,
    pub(crate) produces: Vec<ProduceInput>,
    /// Idempotent batches rejected before they reached the shard. The shard records them before it
    /// handles `produces` (guarantee `idempotent-writes`).
    pub(crate) rejected: Vec<(BatchTarget, BatchSequence)>,
}

impl Batch {
    pub(crate) fn is_empty(&self) -> bool {
        self.inputs.is_empty() && self.acks.is_empty() && self.produces.is_empty()
    }

    fn has_appends(&self) -> bool {
        let is_frames = |input: &Input| matches!(input, Input::Frames(_));
        !self.produces.is_empty() || self.inputs.iter().any(is_frames)
    }
}

fn size_of_all(produces: &[ProduceInput]) -> usize {
    produces.iter().map(|produce| produce.batch.len()).sum()
}

#[derive(Default)]
struct State {
    batch: Batch,
    produce_bytes: usize,
    /// Whether a thread is running a round.
    is_turn_taken: bool,
    /// Whether the current round has batches to append, and has not passed them to the journal yet.
    is_appending: bool,
    /// Whether the shard's timers need a round, even without messages.
    is_timer_due: bool,
    /// Whether a thread has been woken for the queued messages.
    is_waking: bool,
    /// Whether [`Mailbox::relay_wakes`] is running.
    has_relay: bool,
    /// When the relay was first asked to wake a thread for the queued messages.
    relayed_at: Option<tokio::time::Instant>,
    closed: bool,
}

impl State {
    fn needs_round(&self) -> bool {
        !self.is_turn_taken && (self.is_timer_due || !self.batch.is_empty())
    }

    fn take(&mut self) -> Batch {
        self.is_appending = self.batch.has_appends();
        self.produce_bytes = 0;
        self.is_timer_due = false;
        self.is_waking = false;
        self.relayed_at = None;
        std::mem::take(&mut self.batch)
    }

    /// Takes the acknowledgements, if they are few and the shard has no other work.
    fn take_lone_acks(&mut self) -> Option<QueuedAcks> {
        let batch = &mut self.batch;
        let is_idle = !self.is_turn_taken && !self.is_waking && !self.is_timer_due;
        let are_alone = batch.inputs.is_empty() && batch.produces.is_empty();
        let are_few = (1..=RELAYED_ACKS_MAX).contains(&batch.acks.len());
        if !(is_idle && are_alone && are_few) {
            return None;
        }
        self.relayed_at = None;
        Some(std::mem::take(&mut batch.acks))
    }
}

pub(crate) struct Mailbox {
    state: Mutex<State>,
    wake: Condvar,
    /// Asks the relay task, [`Mailbox::relay_wakes`], to wake the shard's thread.
    relay: Notify,
    produce_bytes_max: usize,
    produce_entries_max: usize,
    /// See [`Router::mark_blocked`].
    is_blocked: AtomicBool,
    /// Counts how often the shard has handled a partition. The shard's probe uses it to see
    /// progress within a long round.
    visits: AtomicU64,
}

impl Mailbox {
    pub(crate) fn new(produce_bytes_max: usize, produce_entries_max: usize) -> Mailbox {
        Mailbox {
            state: Mutex::new(State::default()),
            wake: Condvar::new(),
            relay: Notify::new(),
            produce_bytes_max,
            produce_entries_max,
            visits: AtomicU64::new(0),
            is_blocked: AtomicBool::new(false),
        }
    }

    /// Enqueues all of a request's batches for this shard, or returns them if the mailbox is full
    /// or closed.
    pub(crate) fn admit(&self, produces: Vec<ProduceInput>) -> Result<(), Vec<ProduceInput>> {
        let bytes = size_of_all(&produces);
        let mut state = self.state.lock();
        let queued = state.batch.produces.len();
        // One request always fits an empty queue, whatever its size.
        let full = queued > 0
            && (state.produce_bytes.saturating_add(bytes) > self.produce_bytes_max
                || queued.saturating_add(produces.len()) > self.produce_entries_max);
        if full || state.closed {
            let capacity = REJECTED_MAX.saturating_sub(state.batch.rejected.len());
            let idempotent = produces.iter().filter_map(ProduceInput::rejection);
            state.batch.rejected.extend(idempotent.take(capacity));
            return Err(produces);
        }
        state.produce_bytes += bytes;
        if queued == 0 {
            state.batch.produces = produces;
        } else {
            state.batch.produces.extend(produces);
        }
        self.notify_through_relay(state);
        Ok(())
    }

    /// Puts work that the current round has postponed back at the front of the queue. It wakes no
    /// thread, so only the thread that is running the round may call it.
    pub(crate) fn put_back(&self, inputs: Vec<Input>, produces: Vec<ProduceInput>) {
        let mut state = self.state.lock();
        state.batch.inputs.splice(..0, inputs);
        state.produce_bytes += size_of_all(&produces);
        state.batch.produces.splice(..0, produces);
    }

    /// Reports a batch that was rejected before it reached the mailbox (guarantee
    /// `idempotent-writes`). Unknown partitions may fill only half of the queue, so that they
    /// cannot crowd out the rejections of known ones.
    pub(crate) fn post_rejected(&self, target: BatchTarget, batch: BatchSequence, is_known: bool) {
        let limit = REJECTED_MAX / if is_known { 1 } else { 2 };
        let rejected = &mut self.state.lock().batch.rejected;
        if rejected.len() < limit {
            rejected.push((target, batch));
        }
    }

    /// Enqueues a message that is exempt from the produce limits.
    pub(crate) fn post(&self, input: Input) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let is_from_network = matches!(input, Input::Frames(_));
        state.batch.inputs.push(input);
        if is_from_network {
            self.notify_through_relay(state);
        } else {
            self.notify(state);
        }
    }

    /// Enqueues follower acknowledgements. Each replaces the queued one for its partition and
    /// follower, unless it has an older broker epoch or subscription id.
    pub(crate) fn post_acks(&self, acks: impl ExactSizeIterator<Item = AckInput>) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        state.batch.acks.reserve(acks.len());
        for ack in acks {
            let version = |ack: &AckInput| (ack.report.incarnation, ack.subscription);
            let key = (ack.id, ack.report.broker_id);
            let known = state.batch.acks.entry(key).or_insert(ack);
            if version(known) <= version(&ack) {
                *known = ack;
            }
        }
        self.notify_through_relay(state);
    }

    fn notify(&self, mut state: MutexGuard<'_, State>) {
        let wake = state.needs_round() && !std::mem::replace(&mut state.is_waking, true);
        drop(state);
        if wake {
            self.wake.notify_one();
        }
    }

    /// Like `notify`, for network tasks: wakes the shard through the relay task, so that several
    /// requests share one wake-up.
    fn notify_through_relay(&self, mut state: MutexGuard<'_, State>) {
        let is_late = |at: tokio::time::Instant| at.elapsed() >= RELAY_DELAY_MAX;
        if !state.has_relay || state.relayed_at.is_some_and(is_late) {
            self.notify(state);
        } else if !state.is_turn_taken && !state.is_waking && state.relayed_at.is_none() {
            state.relayed_at = Some(tokio::time::Instant::now());
            drop(state);
            self.relay.notify_one();
        }
    }

    /// The relay task: wakes the shard on behalf of network tasks, but only after the other ready
    /// tasks have run. A shard thread that is woken immediately often preempts those tasks, and
    /// then runs a round for a single request.
    ///
    /// If only acknowledgements are queued, the relay runs the round itself by calling `count_acks`
    /// (docs/internals/replication.md#acknowledgements).
    pub(crate) async fn relay_wakes(&self, count_acks: impl Fn(QueuedAcks) -> NextTimer) {
        struct Stop<'a>(&'a Mailbox);
        impl Drop for Stop<'_> {
            fn drop(&mut self) {
                let mut state = self.0.state.lock();
                state.has_relay = false;
                self.0.notify(state);
            }
        }
        let _stop = Stop(self);
        self.state.lock().has_relay = true;
        loop {
            self.relay.notified().await;
            // A task that wakes itself goes to the back of the run queue. `yield_now` would also
            // poll the sockets, which costs a system call.
            poll_fn(|cx| Poll::Ready(cx.waker().clone())).await.wake();
            futures::pending!();
            let mut state = self.state.lock();
            if let Some(acks) = state.take_lone_acks() {
                state.is_turn_taken = true;
                let next_timer = MutexGuard::unlocked(&mut state, || count_acks(acks));
                state.is_timer_due |= next_timer == NextTimer::Earlier;
                state.is_turn_taken = false;
            }
            self.notify(state);
        }
    }

    /// Waits until there are messages or `timeout` has passed, and takes the *turn*: the exclusive
    /// right to run a round of the shard. Returns `None` once the mailbox is closed.
    #[allow(clippy::disallowed_methods, reason = "the simulator never waits")]
    pub(crate) fn begin_turn(&self, timeout: Duration) -> Option<Batch> {
        let mut state = self.state.lock();
        let deadline = Instant::now() + timeout;
        while !state.closed {
            if state.needs_round() {
                state.is_turn_taken = true;
                return Some(state.take());
            }
            if state.is_timer_due {
                // The relay is running a round, and wakes this thread afterwards.
                self.wake.wait(&mut state);
            } else if self.wake.wait_until(&mut state, deadline).timed_out() {
                state.is_timer_due = true;
            }
        }
        None
    }

    /// Ends the round of the shard's thread.
    pub(crate) fn end_turn(&self) {
        self.state.lock().is_turn_taken = false;
    }

    /// Returns whether the shard has batches to append, in its queue or in its current round.
    pub(crate) fn has_appends(&self) -> bool {
        let state = self.state.lock();
        state.is_appending || state.batch.has_appends()
    }

    /// Records that the current round has appended its batches. Returns whether it had any.
    pub(crate) fn end_appends(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_appending)
    }

    /// Counts one handled partition. Only the thread that is running the round calls this, so it
    /// needs no atomic increment.
    #[inline]
    pub(crate) fn count_visit(&self) {
        self.visits.store(self.visits() + 1, Ordering::Relaxed);
    }

    pub(crate) fn visits(&self) -> u64 {
        self.visits.load(Ordering::Relaxed)
    }

    fn has_input_for_all(&self) -> bool {
        self.state.lock().batch.inputs.iter().any(Input::is_for_all)
    }

    /// Takes the queued messages of these partitions.
    fn extract(&self, ids: &BTreeSet<PartitionId>) -> Batch {
        let mut state = self.state.lock();
        let queued = std::mem::take(&mut state.batch);
        let mut taken = Batch::default();
        let kept = &mut state.batch;
        for input in queued.inputs {
            let [theirs, others] = input.split(ids);
            taken.inputs.extend(theirs);
            kept.inputs.extend(others);
        }
        let (taken_acks, kept_acks) = queued
            .acks
            .into_iter()
            .partition(|(_, ack)| ids.contains(&ack.id));
        taken.acks = taken_acks;
        kept.acks = kept_acks;

        for produce in queued.produces {
            let batch = if ids.contains(&produce.id) {
                &mut taken
            } else {
                &mut *kept
            };
            batch.produces.push(produce);
        }
        for rejection in queued.rejected {
            let is_taken = matches!(&rejection.0, BatchTarget::Id(id) if ids.contains(id));
            let batch = if is_taken { &mut taken } else { &mut *kept };
            batch.rejected.push(rejection);
        }
        state.produce_bytes -= size_of_all(&taken.produces);
        taken
    }

    /// Enqueues messages that another mailbox has admitted.
    fn append(&self, mut batch: Batch) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            for produce in batch.produces {
                produce.ticket.complete(Err(ProduceError::ShuttingDown));
            }
            return;
        }
        state.produce_bytes += size_of_all(&batch.produces);
        state.batch.inputs.append(&mut batch.inputs);
        state.batch.acks.append(&mut batch.acks);
        state.batch.produces.append(&mut batch.produces);
        state.batch.rejected.append(&mut batch.rejected);
        self.notify(state);
    }

    /// Drops or merges the queued messages that a blocked shard does not need, to bound its
    /// mailbox.
    pub(crate) fn shed(&self) {
        let removed = shed::shed(&mut self.state.lock().batch);
        drop(removed);
    }

    /// Takes all queued messages without waiting.
    pub(crate) fn take(&self) -> Batch {
        self.state.lock().take()
    }

    /// Takes the acknowledgements that [`Mailbox::relay_wakes`] would handle itself. Only for a
    /// shard without threads and a relay.
    pub(crate) fn take_lone_acks(&self) -> Option<QueuedAcks> {
        let mut state = self.state.lock();
        // Without a relay, every posted message has set `is_waking`, although no thread exists.
        // Clear it, or no acknowledgements would be taken.
        state.is_waking = false;
        state.take_lone_acks()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().batch.is_empty()
    }

    /// Closes the mailbox and returns the messages that were still queued.
    pub(crate) fn close(&self) -> Batch {
        let mut state = self.state.lock();
        state.closed = true;
        self.wake.notify_all();
        state.take()
    }

    pub(crate) fn produce_bytes(&self) -> usize {
        self.state.lock().produce_bytes
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::SubscriptionId;
    use std::time::Duration;

    use bytes::BytesMut;

    use ottla_types::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId};

    use super::*;
    use ottla_partition::{Acks, Completion, Ticket};

    fn produce(bytes: usize) -> ProduceInput {
        let topic_id = TopicId::new(uuid::Uuid::from_u128(1)).unwrap();
        ProduceInput {
            id: PartitionId {
                topic_id,
                partition: PartitionIndex(0),
            },
            batch: BytesMut::zeroed(bytes),
            header: crate::testing::any_header(),
            condition: Default::default(),
            ticket: Ticket {
                resend: ottla_partition::Resend::Harmless,
                acks: Acks::All,
                completion: Completion::new([crate::testing::any_pending()].into_iter()),
                slot: 0,
            },
        }
    }

    fn ack(incarnation: i64, subscription: u64, log_end: i64) -> AckInput {
        AckInput {
            id: produce(0).id,
            subscription: SubscriptionId(subscription),
            report: ottla_replication::FollowerReport {
                broker_id: BrokerId(2),
                incarnation: BrokerEpoch::saturating(incarnation),
                leader_epoch: LeaderEpoch::ZERO,
                log_end_offset: Offset::saturating(log_end),
                flushed_offset: Offset::ZERO,
                log_start_offset: None,
                no_space: false,
                stalled: false,
            },
            confirm: Default::default(),
            serves_from: None,
        }
    }

    /// The effects of a relay task, recorded before the task is dropped, since dropping it wakes
    /// the shard.
    struct Relayed {
        has_counted: bool,
        has_woken: bool,
    }

    /// Runs a relay task on a mailbox with one acknowledgement and the messages that `post` adds.
    fn relay_ack(
        mailbox: &Mailbox,
        post: impl Fn(),
        count_acks: impl Fn() -> NextTimer,
    ) -> Relayed {
        let has_counted = std::cell::Cell::new(false);
        let mut relay = std::pin::pin!(mailbox.relay_wakes(|_| {
            has_counted.set(true);
            count_acks()
        }));
        let mut poll = || futures::FutureExt::now_or_never(&mut relay);
        poll();
        mailbox.post_acks([ack(1, 1, 1)].into_iter());
        post();
        poll();
        poll();
        Relayed {
            has_counted: has_counted.get(),
            has_woken: mailbox.state.lock().is_waking,
        }
    }

    #[test]
    fn the_relay_handles_acknowledgements_itself_only_while_the_shard_has_no_other_work() {
        let counts = |post: fn(&Mailbox)| {
            let mailbox = Mailbox::new(100, 10);
            relay_ack(&mailbox, || post(&mailbox), || NextTimer::Unchanged).has_counted
        };
        assert!(counts(|_| {}));
        assert!(!counts(|mailbox| drop(mailbox.admit(vec![produce(1)]))));
        assert!(!counts(|mailbox| mailbox.post(Input::SpaceChanged)));
        assert!(!counts(|mailbox| mailbox.state.lock().is_turn_taken = true));
    }

    #[test]
    fn the_relay_wakes_the_shard_for_work_that_arises_while_it_handles_acknowledgements() {
        let wakes = |round: fn(&Mailbox) -> NextTimer| {
            let mailbox = Mailbox::new(100, 10);
            let relayed = relay_ack(&mailbox, || {}, || round(&mailbox));
            assert!(relayed.has_counted);
            relayed.has_woken
        };
        assert!(!wakes(|_| NextTimer::Unchanged));
        assert!(wakes(|_| NextTimer::Earlier));
        assert!(wakes(|mailbox| {
            mailbox.post(Input::SpaceChanged);
            NextTimer::Unchanged
        }));
    }

    #[test]
    fn a_late_acknowledgement_from_an_old_stream_does_not_replace_a_newer_one() {
        let mailbox = Mailbox::new(100, 10);
        let taken = |acks: &[AckInput]| {
            mailbox.post_acks(acks.iter().copied());
            let batch = mailbox.take();
            let ack = batch.acks.values().next().copied().unwrap();
            (
                ack.report.incarnation.get(),
                ack.subscription.0,
                ack.report.log_end_offset.get(),
            )
        };
        assert_eq!(taken(&[ack(1, 7, 5), ack(1, 7, 6)]), (1, 7, 6));
        assert_eq!(taken(&[ack(1, 8, 5), ack(1, 7, 6)]), (1, 8, 5));
        assert_eq!(taken(&[ack(2, 1, 5), ack(1, 9, 6)]), (2, 1, 5));
    }

    #[test]
    fn rejections_reach_the_shard_with_the_next_round() {
        let mailbox = Mailbox::new(100, 10);
        let idempotent = || {
            let mut produce = produce(20);
            produce.header.producer_id = 7;
            produce.header.base_sequence = 0;
            produce
        };
        assert!(mailbox.admit(vec![produce(90)]).is_ok());
        assert!(mailbox.admit(vec![idempotent(), produce(20)]).is_err());
        let batch = mailbox.take();
        let producer_ids = batch.rejected.iter().map(|(_, header)| header.producer_id);
        assert_eq!(producer_ids.collect::<Vec<_>>(), [7]);
        assert!(mailbox.take().rejected.is_empty());
        // The number of rejections reported per round is bounded.
        assert!(mailbox.admit(vec![produce(90)]).is_ok());
        for _ in 0..REJECTED_MAX + 10 {
            assert!(mailbox.admit(vec![idempotent()]).is_err());
        }
        let batch = mailbox.take();
        assert_eq!(batch.rejected.len(), REJECTED_MAX);
    }

    #[tokio::test]
    async fn the_shard_is_woken_after_the_ready_tasks_or_when_the_relay_fails() {
        let mailbox = Mailbox::new(100, 10);
        let is_woken = || mailbox.state.lock().is_waking;
        let mut relay = Box::pin(mailbox.relay_wakes(|_| NextTimer::Unchanged));
        assert!(futures::poll!(&mut relay).is_pending());
        assert!(mailbox.admit(vec![produce(1)]).is_ok());
        for _ in 0..2 {
            assert!(!is_woken());
            assert!(futures::poll!(&mut relay).is_pending());
        }
        assert!(is_woken());
        mailbox.take();
        assert!(mailbox.admit(vec![produce(1)]).is_ok());
        mailbox.post(Input::SpaceChanged);
        assert!(is_woken(), "other inputs do not wait for the network");
        mailbox.take();
        mailbox.state.lock().relayed_at = Some(tokio::time::Instant::now() - RELAY_DELAY_MAX);
        assert!(mailbox.admit(vec![produce(1)]).is_ok());
        assert!(is_woken(), "the relay is late");
        mailbox.take();
        assert!(mailbox.admit(vec![produce(1)]).is_ok());
        drop(relay);
        assert!(is_woken());
    }

    #[test]
    fn a_full_mailbox_rejects_only_produce_batches() {
        let mailbox = Mailbox::new(100, 10);
        assert!(mailbox.admit(vec![produce(90)]).is_ok());
        assert!(mailbox.admit(vec![produce(20)]).is_err());
        mailbox.post(Input::SpaceChanged);
        let batch = mailbox.take();
        assert_eq!((batch.produces.len(), batch.inputs.len()), (1, 1));
        assert!(
            mailbox.admit(vec![produce(500)]).is_ok(),
            "an empty queue takes any size"
        );
        assert_eq!(mailbox.take().produces.len(), 1);
        assert!(
            mailbox
                .begin_turn(Duration::from_millis(1))
                .unwrap()
                .is_empty()
        );
    }
}
