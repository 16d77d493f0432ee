//! The leader's state for one follower subscription.
//!
//! A *live* session gets each append from memory on the live lane. A lagging session reads chunks
//! from disk and sends them on the catch-up lane, so that bulk data never delays other partitions'
//! live traffic. Its last chunk, and the appends made during that read, go to the live lane, and
//! the session becomes live.
//!
//! # Invariant
//! The two lanes are not ordered relative to each other. A session therefore sends no records on
//! the live lane while it has unacknowledged records on the catch-up lane.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;

use ottla_types::{BrokerEpoch, MonotonicMs, Offset, PartitionId};

use crate::{env::Env, lane::Lane, throttle::Grant};

/// Size of one disk read for a follower that is catching up.
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// Maximum bytes of new appends buffered for a follower while its catch-up read is in flight.
const PENDING_BYTES_MAX: usize = 4 << 20;

pub(super) enum State {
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

pub(super) struct Session {
    pub(super) incarnation: BrokerEpoch,
    pub(super) subscription: u64,
    /// The live replica stream on which the subscription arrived.
    pub(super) lane: Arc<Lane>,
    pub(super) state: State,
    pub(super) next: Offset,
    /// The end offset and size of each frame that the follower has not acknowledged.
    outstanding: VecDeque<(Offset, usize)>,
    pub(super) outstanding_bytes: usize,
    /// End offset of the unacknowledged records on the catch-up stream, if there are any.
    pub(super) catch_up_end: Option<Offset>,
    /// When the follower subscribed, or last acknowledged new records.
    pub(super) progressed_at: MonotonicMs,
    /// The replication throttle's decision about the latest catch-up read.
    pub(super) grant: Grant,
    /// The first offset that the follower serves to consumers, if it does.
    pub(super) serves_from: Option<Offset>,
}

impl Session {
    pub(super) fn new(
        incarnation: BrokerEpoch,
        subscription: u64,
        lane: Arc<Lane>,
        next: Offset,
        now: MonotonicMs,
    ) -> Session {
        Session {
            incarnation,
            subscription,
            lane,
            state: State::Waiting,
            next,
            outstanding: VecDeque::new(),
            outstanding_bytes: 0,
            catch_up_end: None,
            progressed_at: now,
            grant: Grant::Unlimited,
            serves_from: None,
        }
    }

    pub(super) fn sent(&mut self, next: Offset, bytes: usize) {
        self.next = next;
        self.outstanding.push_back((next, bytes));
        self.outstanding_bytes += bytes;
    }

    /// Releases the sent frames that the follower's acknowledged log end offset covers.
    pub(super) fn acknowledged(&mut self, log_end: Offset, now: MonotonicMs) {
        while self
            .outstanding
            .front()
            .is_some_and(|(end, _)| *end <= log_end)
        {
            if let Some((_, bytes)) = self.outstanding.pop_front() {
                self.outstanding_bytes -= bytes;
                self.progressed_at = now;
            }
        }
        if self.catch_up_end.is_some_and(|end| end <= log_end) {
            self.catch_up_end = None;
        }
    }

    /// Buffers appended batches, to be sent when the catch-up read in flight completes.
    pub(super) fn buffer(&mut self, batches: &[Bytes]) {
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

    /// Returns whether this partition's unacknowledged bytes exceed its quarter of the stream's
    /// flow-control window.
    pub(super) fn is_over_share(&self) -> bool {
        self.outstanding_bytes > self.lane.window_bytes() / 4
    }

    /// Charges a completed catch-up read to the throttle that granted it.
    pub(super) fn settle_throttle(&self, env: &Env, id: PartitionId, bytes: usize) {
        if let Grant::Reserved(reserved) = self.grant {
            let (replica, now) = ((id, self.lane.follower), env.clock.now());
            env.peers.throttle.settle(replica, now, reserved, bytes);
            env.metrics.throttled_replication_bytes.add_len(bytes);
        }
    }
}
