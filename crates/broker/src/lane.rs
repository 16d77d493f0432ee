//! One stream to a follower: what waits to be sent on it, and what the follower has not given back.

mod follower;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use ottla_rpc::{
    convert,
    replication::{Frame, FrameError, LeaderMessage},
};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionId};

pub(crate) use follower::{CreditGuard, Out, Outbound};

/// Records in one message at most, unless a single frame is larger.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Marks of a busy stream are sent this often.
const MARKS_INTERVAL: Duration = Duration::from_millis(5);
/// Answers to subscriptions that a follower has not read; each partition has one at most.
const CONTROL_FRAMES_MAX: usize = 1 << 20;

#[derive(Default)]
struct LaneState {
    frames: VecDeque<(Frame, usize)>,
    /// Marks without data, the newest of each partition.
    marks: BTreeMap<PartitionId, Frame>,
    /// Bytes pushed and not given back.
    used: usize,
    /// Partitions that were refused for lack of credit.
    waiting: Vec<PartitionId>,
    last_sent: Option<Instant>,
    closed: bool,
}

/// One stream to one follower.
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

    #[cfg(test)]
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Distinguishes it from every other lane of this process.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn window_bytes(&self) -> usize {
        self.window
    }

    /// Sends records if there is credit; if not, the partition is told when there is.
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
        // The data carries newer marks.
        state.marks.remove(&id);
        state.frames.push_back((frame, bytes));
        drop(state);
        self.notify.notify_one();
        true
    }

    /// Sends an answer to a subscription; always goes.
    pub(crate) fn push_control(&self, frame: Frame) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if state.frames.len() >= CONTROL_FRAMES_MAX {
            drop(state);
            self.close(); // It asks without end and reads nothing.
            return;
        }
        state.frames.push_back((frame, 0));
        drop(state);
        self.notify.notify_one();
    }

    /// Sends the marks of a partition, soon.
    pub(crate) fn push_marks(&self, id: PartitionId, frame: Frame) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        // If others wait, the stream knows when they are due.
        let is_first = state.marks.is_empty();
        state.marks.insert(id, frame);
        drop(state);
        if is_first {
            self.notify.notify_one();
        }
    }

    /// Answers a subscription to a partition that is not here.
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

    /// False if it was closed before.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.state.lock();
        let was_closed = std::mem::replace(&mut state.closed, true);
        state.frames.clear();
        state.marks.clear();
        drop(state);
        self.notify.notify_one();
        !was_closed
    }

    /// What is ready to go, or how long to wait for more before looking again.
    pub(crate) fn take(&self, now: Instant) -> Result<Option<LeaderMessage>, Option<Instant>> {
        let mut state = self.state.lock();
        if state.closed {
            return Ok(None);
        }
        if state.frames.is_empty() {
            if state.marks.is_empty() {
                return Err(None);
            }
            // An idle stream sends marks at once, a busy one within the interval.
            let due = state.last_sent.map(|sent| sent + MARKS_INTERVAL);
            if let Some(due) = due.filter(|due| *due > now) {
                return Err(Some(due));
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
        state.last_sent = Some(now);
        Ok(Some(LeaderMessage { frames }))
    }

    pub(crate) async fn next(&self) -> Option<LeaderMessage> {
        loop {
            match self.take(Instant::now()) {
                Ok(message) => return message,
                Err(None) => self.notify.notified().await,
                Err(Some(due)) => {
                    tokio::select! {
                        () = self.notify.notified() => {}
                        () = tokio::time::sleep_until(due) => {}
                    }
                }
            }
        }
    }
}
