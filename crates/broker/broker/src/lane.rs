//! Send queues and credit-based flow control for replica streams. A lane is one stream: each
//! follower has a live lane and a catch-up lane to each of its leaders.

mod follower;

use std::{
    collections::{BTreeMap, VecDeque},
    pin::{Pin, pin},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, Sleep},
};

use ottla_rpc::{
    convert,
    replication::{Frame, FrameError, LeaderMessage},
};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

pub(crate) use follower::{CreditGuard, Outbound, SendQueue};

/// The lane on which a broker pings another. It carries no partition.
pub(crate) const PING_LANE: u32 = 2;
/// Maximum bytes of records and producer state in one message, unless a single frame is larger.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Minimum delay after a message before sending one that only updates high watermarks and log start
/// offsets.
const MARKS_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of queued frames before the stream is closed. A well-behaved follower has
/// at most one unread subscription response per partition.
const CONTROL_FRAMES_MAX: usize = 1 << 20;

#[derive(Default)]
struct LaneState {
    frames: VecDeque<(Frame, usize)>,
    /// The latest unsent high watermark and log start offset of each partition.
    marks: BTreeMap<PartitionId, Frame>,
    /// Bytes of records and producer state for which the follower has not returned credit.
    used: usize,
    /// Partitions that are blocked until flow-control credit returns.
    waiting: Vec<PartitionId>,
    /// When the sender will next look for `marks` by itself. If unset, they must wake it.
    marks_due: Option<Instant>,
    closed: bool,
}

/// The leader's send queue for one replica stream to one follower.
pub(crate) struct Lane {
    pub(crate) number: u64,
    pub(crate) follower: BrokerId,
    pub(crate) incarnation: BrokerEpoch,
    window: usize,
    state: Mutex<LaneState>,
    notify: Notify,
}

impl Lane {
    pub(crate) fn new(
        number: u64,
        follower: BrokerId,
        incarnation: BrokerEpoch,
        window: usize,
    ) -> Lane {
        Lane {
            number,
            follower,
            incarnation,
            window,
            state: Mutex::new(LaneState::default()),
            notify: Notify::new(),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Returns this stream's id, which is unique within the broker.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn window_bytes(&self) -> usize {
        self.window
    }

    /// Queues a frame with records. Returns false if the stream is closed or out of credit. A
    /// blocked partition is notified when credit returns.
    pub(crate) fn push_data(&self, frame: Frame, bytes: usize, id: PartitionId) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        if state.used > 0 && state.used.saturating_add(bytes) > self.window {
            if !state.waiting.contains(&id) {
                state.waiting.push(id);
            }
            return false;
        }
        state.used += bytes;
        // The data frame carries newer offsets than the queued offset-only frame.
        state.marks.remove(&id);
        state.frames.push_back((frame, bytes));
        drop(state);
        self.notify.notify_one();
        true
    }

    /// Returns whether any flow-control credit is left.
    pub(crate) fn has_credit(&self) -> bool {
        self.state.lock().used < self.window
    }

    /// Queues a frame without records immediately. Its producer state uses up credit, so check
    /// [`Lane::has_credit`] before adding any.
    pub(crate) fn push_control(&self, frame: Frame) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if state.frames.len() >= CONTROL_FRAMES_MAX {
            drop(state);
            self.close(); // The follower keeps subscribing without reading the responses.
            return;
        }
        let bytes = frame.producers.len();
        state.used += bytes;
        state.frames.push_back((frame, bytes));
        drop(state);
        self.notify.notify_one();
    }

    /// Queues a high watermark and log start offset update, replacing the partition's unsent one.
    pub(crate) fn push_marks(&self, id: PartitionId, frame: Frame) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let is_first = state.marks.is_empty() && state.marks_due.is_none();
        state.marks.insert(id, frame);
        drop(state);
        if is_first {
            self.notify.notify_one();
        }
    }

    /// Rejects a subscription to a partition that this broker does not host.
    pub(crate) fn push_unknown(
        &self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        subscription: u64,
    ) {
        self.push_control(Frame {
            topic_id: convert::uuid_bytes(id.topic_id.uuid()),
            partition: id.partition.get(),
            leader_epoch: leader_epoch.get(),
            subscription,
            error: FrameError::UnknownPartition.into(),
            ..Frame::default()
        });
    }

    /// Credits `bytes` back to the lane and returns the blocked partitions that may send again.
    pub(crate) fn return_credit(&self, bytes: u64) -> Vec<PartitionId> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let mut state = self.state.lock();
        state.used = state.used.saturating_sub(bytes);
        // Wait until half the window is free, so that blocked sessions resume with large frames.
        if state.used > self.window / 2 {
            return Vec::new();
        }
        std::mem::take(&mut state.waiting)
    }

    /// Closes the stream. Returns false if it was already closed.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.state.lock();
        let was_closed = std::mem::replace(&mut state.closed, true);
        state.frames.clear();
        state.marks.clear();
        drop(state);
        self.notify.notify_one();
        !was_closed
    }

    /// Takes the next message, or returns `Ok(None)` if the stream is closed. `Err` means that
    /// nothing is ready, and carries the time at which the caller must try again unprompted.
    pub(crate) fn take(&self, now: Instant) -> Result<Option<LeaderMessage>, Option<Instant>> {
        let mut state = self.state.lock();
        if state.closed {
            return Ok(None);
        }
        if state.frames.is_empty() {
            // An idle stream sends offset updates immediately. A busy one batches them for
            // `MARKS_INTERVAL`.
            state.marks_due.take_if(|due| *due <= now);
            if state.marks.is_empty() || state.marks_due.is_some() {
                return Err(state.marks_due);
            }
        }
        let mut frames = Vec::new();
        let mut bytes = 0;
        while let Some((_, size)) = state.frames.front() {
            if bytes > 0 && bytes + size > MESSAGE_BYTES_MAX {
                break;
            }
            if let Some((frame, size)) = state.frames.pop_front() {
                bytes += size;
                frames.push(frame);
            }
        }
        frames.extend(std::mem::take(&mut state.marks).into_values());
        state.marks_due = Some(now + MARKS_INTERVAL);
        Ok(Some(LeaderMessage { frames }))
    }

    /// Waits for the next message. `timer` is reused, because postponing it costs next to nothing.
    pub(crate) async fn next(&self, mut timer: Pin<&mut Sleep>) -> Option<LeaderMessage> {
        loop {
            match self.take(Instant::now()) {
                Ok(message) => return message,
                Err(None) => self.notify.notified().await,
                Err(Some(due)) => {
                    timer.as_mut().reset(due);
                    futures::future::select(pin!(self.notify.notified()), timer.as_mut()).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use ottla_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn offset_updates_wake_only_a_sender_without_a_timer() {
        let lane = Lane::new(1, BrokerId(2), BrokerEpoch::saturating(1), 100);
        let id = PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(0),
        };
        let wakes = || {
            lane.push_marks(id, Frame::default());
            lane.notify.notified().now_or_never().is_some()
        };
        let (now, is_sent) = (Instant::now(), |at| lane.take(at).is_ok());
        let due = now + MARKS_INTERVAL;
        assert!(wakes() && is_sent(now));
        assert_eq!(lane.take(now), Err(Some(due)));
        assert!(!wakes() && !is_sent(now) && is_sent(due));
        assert_eq!(lane.take(due + MARKS_INTERVAL), Err(None));
        assert!(wakes());
    }

    #[test]
    fn producer_state_counts_towards_the_size_of_a_message_and_the_window() {
        let lane = Lane::new(1, BrokerId(2), BrokerEpoch::saturating(1), 100);
        let frame = Frame {
            producers: vec![0; MESSAGE_BYTES_MAX].into(),
            ..Frame::default()
        };
        lane.push_control(frame.clone());
        lane.push_control(frame);
        assert_eq!(lane.take(Instant::now()).unwrap().unwrap().frames.len(), 1);
        assert!(!lane.has_credit());
        lane.return_credit(2 * MESSAGE_BYTES_MAX as u64);
        assert!(lane.has_credit());
    }
}
