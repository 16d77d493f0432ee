//! The follower's send queue on a replica stream: subscriptions, acknowledgements and credit.

use std::{collections::BTreeMap, sync::Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ottla_rpc::replication::{Ack, FollowerMessage, Hello, Subscribe};
use ottla_types::PartitionId;

/// On the live stream, less flow-control credit than this is sent with the next acknowledgement
/// instead of in its own message.
const CREDIT_FLUSH_BYTES: u64 = 1 << 20;

/// The contents of the follower's next message to the leader.
#[derive(Default)]
pub(crate) struct Outbound {
    pub(crate) hello: Option<Hello>,
    pub(crate) subscribes: Vec<Subscribe>,
    pub(crate) acks: BTreeMap<PartitionId, Ack>,
    credit: u64,
    pub(crate) closed: bool,
}

#[derive(Default)]
pub(crate) struct SendQueue {
    /// Whether this is the live stream, which also carries acknowledgements.
    is_live: bool,
    outbound: Mutex<Outbound>,
    notify: Notify,
}

impl SendQueue {
    pub(crate) fn new(lane: u32) -> SendQueue {
        SendQueue {
            is_live: lane == 0,
            ..SendQueue::default()
        }
    }

    pub(crate) fn with(&self, change: impl FnOnce(&mut Outbound)) {
        change(&mut self.outbound.lock());
        self.notify.notify_one();
    }

    pub(crate) fn return_credit(&self, bytes: u64) {
        let mut outbound = self.outbound.lock();
        outbound.credit += bytes;
        let may_wait = self.is_live && outbound.credit < CREDIT_FLUSH_BYTES;
        drop(outbound);
        if !may_wait {
            self.notify.notify_one();
        }
    }

    /// Sends any flow-control credit that is still waiting for an acknowledgement to carry it.
    pub(crate) fn flush_credit(&self) {
        if self.outbound.lock().credit > 0 {
            self.notify.notify_one();
        }
    }

    /// Waits for the next message to send. Returns `None` once the stream is closed.
    pub(crate) async fn next(&self) -> Option<FollowerMessage> {
        while !self.outbound.lock().closed {
            if let Some(message) = self.take() {
                return Some(message);
            }
            self.notify.notified().await;
        }
        None
    }

    /// Takes all queued items as one message, or returns `None` if the queue is empty.
    pub(crate) fn take(&self) -> Option<FollowerMessage> {
        let mut outbound = self.outbound.lock();
        let idle = outbound.hello.is_none()
            && outbound.subscribes.is_empty()
            && outbound.acks.is_empty()
            && outbound.credit == 0;
        (!idle).then(|| FollowerMessage {
            padding: bytes::Bytes::new(),
            hello: outbound.hello.take(),
            subscribe: std::mem::take(&mut outbound.subscribes),
            acks: std::mem::take(&mut outbound.acks).into_values().collect(),
            credit_bytes: std::mem::take(&mut outbound.credit),
        })
    }
}

/// Returns a frame's flow-control credit to the leader when dropped.
pub(crate) struct CreditGuard {
    pub(crate) bytes: u64,
    pub(crate) out: Weak<SendQueue>,
}

impl CreditGuard {
    /// Returns the credit now instead.
    pub(crate) fn release(&mut self) {
        if self.bytes > 0
            && let Some(out) = self.out.upgrade()
        {
            out.return_credit(std::mem::take(&mut self.bytes));
        }
    }
}

impl Drop for CreditGuard {
    fn drop(&mut self) {
        self.release();
    }
}
