//! Send queues and credit-based flow control for replica streams. Each follower has a live stream
//! and a catch-up stream to each of its leaders.

mod follower;
mod stream;

use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, Sleep},
};

use ottla_replication::{IndexMap, KEPT_CAPACITY};
use ottla_rpc::{
    block::Entry,
    replication::{Frame, LeaderMessage},
};
use ottla_types::{BrokerEpoch, BrokerId, PartitionId, StreamNumber};

pub(crate) use follower::{CreditGuard, Outbound, SendQueue};

/// The kind of stream on which a broker pings another. It carries no partition data.
pub(crate) const PING_STREAM: u32 = 2;

/// The kind of stream that carries new appends, subscriptions and acknowledgements.
pub(crate) const LIVE_STREAM: u32 = 0;

/// The kind of stream that carries older records for followers that lag.
pub(crate) const CATCH_UP_STREAM: u32 = 1;
/// Maximum bytes of records and producer state in one message, unless a single frame is larger.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// A message of this size is sent before the end of its shard round, so that the followers write
/// while the leader does.
const EARLY_SEND_BYTES: usize = 256 << 10;
/// Maximum number of queued frames before the stream is closed (guarantee `access-control`). A
/// well-behaved follower has at most one unread subscription response per partition.
const CONTROL_FRAMES_MAX: usize = 1 << 20;

/// A message to a follower that is still being filled. The follower applies its `frames` first,
/// then its `entries`.
#[derive(Default)]
struct PendingMessage {
    frames: Vec<Frame>,
    entries: Vec<Entry>,
    /// The record batches that `entries` describe, in the same order.
    records: Vec<Bytes>,
    /// The bytes of records and producer state in this message.
    bytes: usize,
}

#[derive(Default)]
struct StreamState {
    messages: VecDeque<PendingMessage>,
    /// The number of frames in `messages`.
    frame_count: usize,
    /// The latest unsent high watermark and log start offset of each partition.
    offsets: IndexMap<PartitionId, Entry>,
    /// Bytes of records and producer state for which the follower has not returned credit.
    used: usize,
    /// Partitions that are blocked until flow-control credit returns.
    waiting: Vec<PartitionId>,
    /// When the sending task will next wake up by its timer to send `offsets`. If this is `None`,
    /// whoever adds to `offsets` must wake the task.
    offsets_due: Option<Instant>,
    closed: bool,
}

impl StreamState {
    /// Returns whether a partition may send `bytes` of records. If not, it waits for credit.
    fn admit(&mut self, id: PartitionId, bytes: usize, window: usize) -> bool {
        if self.closed {
            return false;
        }
        if self.used > 0 && self.used.saturating_add(bytes) > window {
            if !self.waiting.contains(&id) {
                self.waiting.push(id);
            }
            return false;
        }
        // The records carry a newer high watermark and log start offset, so drop the queued update.
        self.offsets.swap_remove(&id);
        true
    }

    /// Uses `bytes` of flow-control credit, and returns the last queued message, or a new one if
    /// those bytes do not fit into it.
    fn reserve(&mut self, bytes: usize) -> &mut PendingMessage {
        let is_full = |pending: &PendingMessage| {
            pending.bytes > 0 && pending.bytes + bytes > MESSAGE_BYTES_MAX
        };
        if self.messages.back().is_none_or(is_full) {
            self.messages.push_back(PendingMessage::default());
        }
        self.used += bytes;
        let pending = self.messages.back_mut().expect("the queue is not empty");
        pending.bytes += bytes;
        pending
    }

    fn push_frame(&mut self, frame: Frame, bytes: usize) {
        // Start a new message if the last one has entries. The follower applies a message's frames
        // first, so this frame would overtake them.
        if self
            .messages
            .back()
            .is_some_and(|pending| !pending.entries.is_empty())
        {
            self.messages.push_back(PendingMessage::default());
        }
        self.reserve(bytes).frames.push(frame);
        self.frame_count += 1;
    }
}

/// The flow-control window and the message format of a replica stream.
#[derive(Clone, Copy)]
pub(crate) struct StreamSettings {
    /// The most bytes for which the follower has not returned credit.
    pub(crate) window_bytes: usize,
    /// Minimum delay after a message before sending one that only updates high watermarks and log
    /// start offsets.
    pub(crate) offsets_interval: Duration,
}

#[cfg(test)]
impl StreamSettings {
    pub(crate) fn for_tests(window_bytes: usize) -> StreamSettings {
        StreamSettings {
            window_bytes,
            offsets_interval: Duration::from_millis(5),
        }
    }
}

/// The leader's send queue for one replica stream to one follower.
pub(crate) struct FollowerStream {
    pub(crate) number: StreamNumber,
    pub(crate) follower: BrokerId,
    pub(crate) incarnation: BrokerEpoch,
    settings: StreamSettings,
    state: Mutex<StreamState>,
    notify: Notify,
}

impl FollowerStream {
    pub(crate) fn new(
        number: StreamNumber,
        follower: BrokerId,
        incarnation: BrokerEpoch,
        settings: StreamSettings,
    ) -> FollowerStream {
        FollowerStream {
            number,
            follower,
            incarnation,
            settings,
            state: Mutex::new(StreamState::default()),
            notify: Notify::new(),
        }
    }

    /// Queues a frame with records. Returns false if the stream is closed or out of credit. A
    /// blocked partition is notified when credit returns.
    fn push_data(&self, frame: Frame, bytes: usize, id: PartitionId) -> bool {
        let mut state = self.state.lock();
        if !state.admit(id, bytes, self.settings.window_bytes) {
            return false;
        }
        state.push_frame(frame, bytes);
        drop(state);
        self.notify.notify_one();
        true
    }

    /// Like [`FollowerStream::push_data`], for newly appended batches with a total size of `bytes`.
    /// They may be held back to share a message with other partitions, so the caller must call
    /// `wake`.
    fn push_batches(&self, entry: Entry, batches: &[Bytes], bytes: usize) -> bool {
        let mut state = self.state.lock();
        if !state.admit(entry.subscription.id, bytes, self.settings.window_bytes) {
            return false;
        }
        let pending = state.reserve(bytes);
        pending.records.extend_from_slice(batches);
        pending.entries.push(Entry {
            record_buffers: batches.len(),
            ..entry
        });
        if pending.bytes >= EARLY_SEND_BYTES {
            drop(state);
            self.notify.notify_one();
        }
        true
    }

    /// Queues a frame without records immediately. Its producer state uses up credit, so check
    /// `has_credit` before adding any.
    fn push_control(&self, frame: Frame) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if state.frame_count >= CONTROL_FRAMES_MAX {
            drop(state);
            self.close(); // The follower keeps subscribing without reading the responses.
            return;
        }
        let bytes = frame.producers.len();
        state.push_frame(frame, bytes);
        drop(state);
        self.notify.notify_one();
    }

    /// Queues a high watermark and log start offset update, replacing the partition's unsent one.
    /// Returns whether the caller must call `wake`, because the sender has no
    /// timer.
    #[must_use]
    fn push_offsets(&self, entry: Entry) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        state.offsets.insert(entry.subscription.id, entry);
        state.offsets_due.is_none()
    }

    /// Credits `bytes` back to the stream and returns the blocked partitions that may send again.
    pub(crate) fn return_credit(&self, bytes: u64) -> Vec<PartitionId> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let mut state = self.state.lock();
        state.used = state.used.saturating_sub(bytes);
        // Wait until half the window is free, so that blocked sessions resume with large frames.
        if state.used > self.settings.window_bytes / 2 {
            return Vec::new();
        }
        std::mem::take(&mut state.waiting)
    }

    /// Closes the stream. Returns false if it was already closed.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.state.lock();
        let was_closed = std::mem::replace(&mut state.closed, true);
        state.messages.clear();
        state.offsets.clear();
        drop(state);
        self.notify.notify_one();
        !was_closed
    }

    /// Takes the next message, or returns `Ok(None)` if the stream is closed. `Err` means that no
    /// message is ready. It carries the time at which the caller must try again even without a
    /// wake-up.
    pub(crate) fn take(&self, now: Instant) -> Result<Option<LeaderMessage>, Option<Instant>> {
        let mut state = self.state.lock();
        if state.closed {
            return Ok(None);
        }
        if state.messages.is_empty() {
            // An idle stream sends offset updates immediately. A busy one batches them for
            // `offsets_interval`.
            state.offsets_due.take_if(|due| *due <= now);
            if state.offsets.is_empty() || state.offsets_due.is_some() {
                return Err(state.offsets_due);
            }
        }
        let mut pending = state.messages.pop_front().unwrap_or_default();
        state.frame_count -= pending.frames.len();
        pending.entries.extend(state.offsets.values());
        state.offsets.clear();
        state.offsets.shrink_to(KEPT_CAPACITY);
        state.offsets_due = Some(now + self.settings.offsets_interval);
        drop(state);
        let message = LeaderMessage::new(pending.frames, &pending.entries, pending.records);
        Ok(Some(message))
    }

    /// Waits for the next message. The caller supplies `timer`, because resetting a timer is much
    /// cheaper than creating one.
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
    use ottla_rpc::block::Subscription;
    use ottla_types::SubscriptionId;
    use ottla_types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

    use super::*;
    use ottla_partition::Stream as _;

    fn stream() -> FollowerStream {
        FollowerStream::new(
            StreamNumber(1),
            BrokerId(2),
            BrokerEpoch::ZERO,
            StreamSettings::for_tests(100),
        )
    }

    fn entry() -> Entry {
        Entry {
            subscription: Subscription {
                id: PartitionId {
                    topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
                    partition: PartitionIndex(0),
                },
                leader_epoch: LeaderEpoch::ZERO,
                number: SubscriptionId(1),
            },
            high_watermark: Offset::ZERO,
            log_start_offset: Offset::ZERO,
            confirm: Default::default(),
            record_buffers: 0,
        }
    }

    #[test]
    fn a_frame_does_not_overtake_the_batches_before_it() {
        let stream = stream();
        for _ in 0..2 {
            stream.push_control(Frame::default());
            assert!(stream.push_batches(entry(), &["a".into()], 1));
        }
        for _ in 0..2 {
            let message = stream.take(Instant::now()).unwrap().unwrap();
            assert_eq!((message.frames.len(), message.block_records.len()), (1, 1));
        }
    }

    #[test]
    fn offset_updates_wake_only_a_sender_without_a_timer() {
        let stream = stream();
        let wakes = || stream.push_offsets(entry());
        let now = Instant::now();
        let is_sent = |at| stream.take(at).is_ok();
        let due = now + stream.settings.offsets_interval;
        assert!(wakes() && is_sent(now));
        assert_eq!(stream.take(now), Err(Some(due)));
        assert!(!wakes() && !is_sent(now) && is_sent(due));
        assert_eq!(
            stream.take(due + stream.settings.offsets_interval),
            Err(None)
        );
        assert!(wakes());
    }

    #[test]
    fn producer_state_counts_towards_the_size_of_a_message_and_the_window() {
        let stream = stream();
        let frame = Frame {
            producers: vec![0; MESSAGE_BYTES_MAX].into(),
            ..Frame::default()
        };
        stream.push_control(frame.clone());
        stream.push_control(frame);
        assert_eq!(
            stream.take(Instant::now()).unwrap().unwrap().frames.len(),
            1
        );
        assert!(!stream.has_credit());
        stream.return_credit(2 * MESSAGE_BYTES_MAX as u64);
        assert!(stream.has_credit());
    }
}
