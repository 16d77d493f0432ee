//! The leader's state for one follower subscription.
//!
//! A *live* session gets each append from memory on the live stream. A lagging session reads chunks
//! from disk and sends them on the catch-up stream, so that bulk data never delays other
//! partitions' live traffic. Its last chunk, and the appends made during that read, go to the live
//! stream, and the session becomes live.
//!
//! # Invariant
//! The two streams are not ordered relative to each other. A session therefore sends no records on
//! the live stream while it has unacknowledged records on the catch-up stream.

use std::{collections::VecDeque, io, ops::Range, sync::Arc};

use bytes::Bytes;

use ottla_storage::ReadError;
use ottla_types::{
    BrokerEpoch, BrokerId, ConfirmationRound, MonotonicMs, Offset, StreamNumber, SubscriptionId,
};

use crate::{
    context::Context,
    env::Env,
    input::{AckInput, ChunkRead, SubscribeInput},
    stream::{Compacted, Control, Envelope, Grant, Stream},
    window::Window,
};

/// Size of one disk read for a follower that is catching up.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum bytes of new appends buffered for a follower while its catch-up read is in flight.
const PENDING_BYTES_MAX: usize = 4 << 20;

/// The leader's state that a follower session needs to build frames.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) cx: Context<'a>,
    /// The latest leadership confirmation round.
    pub(crate) round: ConfirmationRound,
}

impl Source<'_> {
    /// Returns the leader's current offsets, for a frame of this subscription.
    pub(crate) fn envelope(self, subscription: SubscriptionId) -> Envelope {
        let cx = self.cx;
        Envelope {
            id: cx.log.id(),
            leader_epoch: cx.leader_epoch(),
            subscription,
            high_watermark: cx.replica.high_watermark(),
            log_start_offset: cx.replica.offsets().log_start_offset,
            confirm: self.round,
        }
    }
}

enum State {
    /// The follower is caught up, and each append is sent to it immediately.
    Live,
    /// A catch-up read is in flight. `pending` buffers the batches appended since it started.
    Reading {
        /// The log end offset when the read started.
        until: Offset,
        pending: Vec<Bytes>,
        pending_bytes: usize,
        /// Whether the buffered appends exceeded their limit and were dropped, so that another read
        /// is needed.
        overflow: bool,
    },
    /// The session waits for the follower to acknowledge all records sent on the catch-up stream.
    Draining,
    /// The session waits for flow-control credit, an acknowledgement or the replication throttle.
    Waiting,
}

struct SentFrame {
    end_offset: Offset,
    bytes: usize,
    at: MonotonicMs,
}

/// One follower's subscription, with the position up to which the leader has sent it records.
pub(crate) struct Session {
    follower: BrokerId,
    incarnation: BrokerEpoch,
    subscription: SubscriptionId,
    /// The live replica stream on which the subscription arrived.
    stream: Arc<dyn Stream>,
    state: State,
    next: Offset,
    /// The frames that the follower has not acknowledged.
    outstanding: VecDeque<SentFrame>,
    outstanding_bytes: usize,
    window: Window,
    /// End offset of the unacknowledged records on the catch-up stream, if there are any.
    catch_up_end: Option<Offset>,
    /// When the follower subscribed, or last acknowledged new records.
    progressed_at: MonotonicMs,
    /// The replication throttle's decision about the latest catch-up read.
    grant: Grant,
    /// The first offset that the follower serves to consumers, if it does.
    serves_from: Option<Offset>,
}

impl Session {
    pub(crate) fn new(env: &dyn Env, input: &SubscribeInput, now: MonotonicMs) -> Session {
        Session {
            follower: input.report.broker_id,
            incarnation: input.report.incarnation,
            subscription: input.subscription,
            stream: Arc::clone(&input.stream),
            state: State::Waiting,
            next: input.report.log_end_offset,
            outstanding: VecDeque::new(),
            outstanding_bytes: 0,
            window: Window::new(env.config().flush_window_bytes_min)
                .up_to(input.stream.window_bytes() / 4),
            catch_up_end: None,
            progressed_at: now,
            grant: Grant::Unlimited,
            serves_from: None,
        }
    }

    pub(crate) fn subscription(&self) -> SubscriptionId {
        self.subscription
    }

    pub(crate) fn stream_number(&self) -> StreamNumber {
        self.stream.number()
    }

    pub(crate) fn send_control(&self, source: Source<'_>, control: Control) {
        self.stream
            .send_control(source.envelope(self.subscription), control);
    }

    /// Returns whether `input` is this session's subscription or an earlier one.
    pub(crate) fn supersedes(&self, input: &SubscribeInput) -> bool {
        (self.incarnation, self.subscription) >= (input.report.incarnation, input.subscription)
    }

    /// Returns the first offset that the follower serves to consumers, if it does.
    pub(crate) fn serves_from(&self) -> Option<Offset> {
        self.serves_from
    }

    /// Returns whether the next catch-up read waits for the replication throttle.
    pub(crate) fn is_throttled(&self) -> bool {
        self.grant == Grant::Wait
    }

    /// Returns the next offset to send, unless the follower has been stuck for over `lag_ms_max`.
    pub(crate) fn copies_from(&self, now: MonotonicMs, lag_ms_max: u64) -> Option<Offset> {
        (now.ms_since(self.progressed_at) <= lag_ms_max).then_some(self.next)
    }

    /// Removes the frames that `ack` covers from the send window. Returns false and ignores `ack`
    /// if it belongs to another subscription, because the follower may have truncated its log since
    /// (guarantee `epoch-fencing`).
    pub(crate) fn on_ack(&mut self, now: MonotonicMs, ack: &AckInput) -> bool {
        if self.subscription != ack.subscription || self.incarnation != ack.report.incarnation {
            return false;
        }
        self.serves_from = ack.serves_from;
        let log_end = ack.report.log_end_offset;
        let is_acknowledged = |frame: &&SentFrame| frame.end_offset <= log_end;
        if let Some(oldest) = self.outstanding.front().filter(is_acknowledged) {
            self.window
                .on_durable(self.outstanding_bytes, now.ms_since(oldest.at));
            self.progressed_at = now;
        }
        while let Some(frame) = self.outstanding.front().filter(is_acknowledged) {
            self.outstanding_bytes -= frame.bytes;
            self.outstanding.pop_front();
        }
        if self.catch_up_end.is_some_and(|end| end <= log_end) {
            self.catch_up_end = None;
        }
        true
    }

    /// Sends or buffers batches that were just appended at `offsets`.
    pub(crate) fn push(&mut self, source: Source<'_>, batches: &[Bytes], offsets: &Range<Offset>) {
        match self.state {
            State::Live if self.next == offsets.start && !self.is_over_share() => {
                self.send_live(source, batches, offsets.end);
            }
            // The follower has fallen behind. Its next acknowledgement resumes the session.
            State::Live => self.state = State::Waiting,
            State::Reading { .. } => self.buffer(batches),
            State::Draining | State::Waiting => {}
        }
    }

    /// Sends the latest append to the follower by reading the log, instead of from memory.
    pub(crate) fn send_from_disk(&mut self, cx: Context<'_>) {
        match &mut self.state {
            State::Live => self.state = State::Waiting,
            State::Reading { overflow, .. } => *overflow = true,
            State::Draining | State::Waiting => {}
        }
        self.advance(cx);
    }

    /// Sends the current high watermark and log start offset.
    pub(crate) fn send_offsets(&self, source: Source<'_>) {
        if self
            .stream
            .queue_offsets(source.envelope(self.subscription))
        {
            source.cx.env.wake_later(&self.stream);
        }
    }

    fn send_live(&mut self, source: Source<'_>, batches: &[Bytes], next: Offset) {
        let bytes: usize = batches.iter().map(Bytes::len).sum();
        let envelope = source.envelope(self.subscription);
        if self.stream.queue_batches(envelope, batches, bytes) {
            source.cx.env.wake_later(&self.stream);
            self.sent(source.cx.env, next, bytes);
            source.cx.env.metrics().replication_bytes_out.add_len(bytes);
        } else {
            self.state = State::Waiting;
        }
    }

    /// Advances a lagging follower: reads its next chunk from disk, or switches to live pushes once
    /// it has caught up.
    pub(crate) fn advance(&mut self, cx: Context<'_>) {
        let log_end = cx.replica.offsets().log_end_offset;
        match self.state {
            State::Live | State::Reading { .. } => return,
            State::Draining if self.catch_up_end.is_some() => return,
            State::Draining | State::Waiting => {}
        }
        if self.next >= log_end && self.catch_up_end.is_none() {
            self.state = State::Live;
            return;
        }
        if self.next >= log_end {
            self.state = State::Draining;
            return;
        }
        if self.is_over_share() {
            self.state = State::Waiting;
            return;
        }
        let Some(bytes) = self.catch_up_bytes(cx) else {
            return;
        };
        let Some(log) = cx.log.get() else { return };
        let reader = log.reader();
        let generation = log.generation();
        let cleaner_marks = log.cleaner_marks();
        self.state = State::Reading {
            until: log_end,
            pending: Vec::new(),
            pending_bytes: 0,
            overflow: false,
        };
        let id = cx.log.id();
        let subscription = self.subscription;
        let from = self.next;
        let follower = self.follower;
        let read = move || reader.read(from, log_end, bytes, true);
        let finish = move |result| ChunkRead {
            id,
            follower,
            subscription,
            generation,
            cleaner_marks,
            from,
            result,
        };
        let disk = cx.log.disk().number();
        cx.env
            .read_chunk(disk, follower, Box::new(read), Box::new(finish));
    }

    /// Returns the size of the next catch-up read, or `None` if the follower must wait.
    fn catch_up_bytes(&mut self, cx: Context<'_>) -> Option<usize> {
        let follower = self.follower;
        // A proposed ISR member already holds back the high watermark, so it is exempt too.
        let leader = cx.replica.leader();
        self.grant = if leader.is_some_and(|leader| leader.maximal_isr().contains(&follower)) {
            Grant::Unlimited
        } else {
            let log_bytes = usize::try_from(cx.log.get()?.size_bytes()).unwrap_or(usize::MAX);
            cx.env
                .reserve_throttle(cx.log.id(), follower, log_bytes, CHUNK_BYTES)
        };
        match self.grant {
            Grant::Unlimited => Some(CHUNK_BYTES),
            Grant::Reserved(bytes) => Some(bytes),
            Grant::Wait => {
                self.state = State::Waiting;
                // A throttled follower is not stuck, so compaction must keep its tombstones.
                self.progressed_at = cx.env.now();
                None
            }
        }
    }

    /// Sends the chunk that a catch-up read has returned, and starts the next read.
    ///
    /// # Errors
    /// Returns the error of a read that is still current. The session must then end.
    pub(crate) fn on_chunk_read(
        &mut self,
        source: Source<'_>,
        read: ChunkRead,
    ) -> Result<(), ReadError> {
        let cx = source.cx;
        let same_log = cx.log.get().filter(|log| {
            (log.generation(), log.cleaner_marks()) == (read.generation, read.cleaner_marks)
        });
        if self.subscription != read.subscription || self.next != read.from {
            return Ok(());
        }
        let state = std::mem::replace(&mut self.state, State::Waiting);
        let State::Reading {
            until,
            pending,
            overflow,
            ..
        } = state
        else {
            self.state = state;
            return Ok(());
        };
        let Some(log) = same_log else {
            // The log was truncated or compacted during the read, so read the chunk again.
            self.advance(cx);
            return Ok(());
        };
        let (chunk, next) = read.result?;
        let marks = log
            .cleaner_marks_to_send(&chunk, cx.replica.high_watermark())
            .map_err(|error| ReadError::Io(io::Error::other(error)))?;
        self.settle_throttle(cx, chunk.len());
        let compacted = (read.from < marks.touched).then_some(Compacted {
            from: read.from,
            marks,
        });
        let at_tail =
            compacted.is_none() && next >= until && !overflow && self.catch_up_end.is_none();
        if at_tail {
            let log_end = cx.replica.offsets().log_end_offset;
            let mut batches = vec![chunk];
            batches.extend(pending);
            self.state = State::Live;
            self.send_live(source, &batches, log_end);
        } else {
            self.send_catch_up(source, chunk, next, compacted);
        }
        Ok(())
    }

    fn send_catch_up(
        &mut self,
        source: Source<'_>,
        chunk: Bytes,
        next: Offset,
        compacted: Option<Compacted>,
    ) {
        let cx = source.cx;
        let stream = cx.env.catch_up_stream(self.follower, self.incarnation);
        let stream = stream.as_ref().unwrap_or(&self.stream);
        let bytes = chunk.len();
        let separate = stream.number() != self.stream.number();
        if !stream.send_chunk(source.envelope(self.subscription), chunk, compacted) {
            // The stream is out of flow-control credit. The chunk is read again when credit
            // returns.
            return;
        }
        cx.env.metrics().replication_bytes_out.add_len(bytes);
        self.sent(cx.env, next, bytes);
        if separate {
            self.catch_up_end = Some(next);
        }
        self.advance(cx);
    }

    fn sent(&mut self, env: &dyn Env, next: Offset, bytes: usize) {
        self.next = next;
        self.outstanding.push_back(SentFrame {
            end_offset: next,
            bytes,
            at: env.now(),
        });
        self.outstanding_bytes += bytes;
    }

    /// Buffers appended batches, to be sent when the catch-up read in flight completes.
    fn buffer(&mut self, batches: &[Bytes]) {
        let State::Reading {
            pending,
            pending_bytes,
            overflow,
            ..
        } = &mut self.state
        else {
            return;
        };
        if *overflow {
            return;
        }
        *pending_bytes += batches.iter().map(Bytes::len).sum::<usize>();
        if *pending_bytes > PENDING_BYTES_MAX {
            *overflow = true;
            pending.clear();
            return;
        }
        pending.extend_from_slice(batches);
    }

    /// Returns whether this partition's unacknowledged bytes exceed its send window, which is at
    /// most a quarter of the whole stream's window.
    fn is_over_share(&self) -> bool {
        self.outstanding_bytes > self.window.bytes()
    }

    /// Charges a completed catch-up read to the throttle that granted it.
    fn settle_throttle(&self, cx: Context<'_>, bytes: usize) {
        if let Grant::Reserved(reserved) = self.grant {
            cx.env
                .settle_throttle(cx.log.id(), self.follower, reserved, bytes);
            cx.env.metrics().throttled_replication_bytes.add_len(bytes);
        }
    }
}
