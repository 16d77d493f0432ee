//! The follower's send queue on a replica stream: subscriptions, acknowledgements and credit.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ottla_replication::IndexMap;
use ottla_rpc::{
    block::Progress,
    replication::{FollowerMessage, Hello, Subscribe},
};
use ottla_types::PartitionId;

/// On the live stream, less flow-control credit than this is sent with the next acknowledgement
/// instead of in its own message.
const CREDIT_FLUSH_BYTES: u64 = 1 << 20;

/// The contents of the follower's next message to the leader.
#[derive(Default)]
pub(crate) struct Outbound {
    pub(crate) hello: Option<Hello>,
    pub(crate) subscribes: Vec<Subscribe>,
    pub(crate) acks: IndexMap<PartitionId, Progress>,
    pub(crate) closed: bool,
}

/// A follower's queue of messages to its leader on one replica stream.
pub(crate) struct SendQueue {
    /// Whether this is the live stream, which also carries acknowledgements.
    is_live: bool,
    /// The bytes of flow-control credit to return with the next message.
    credit: AtomicU64,
    outbound: Mutex<Outbound>,
    notify: Notify,
}

impl SendQueue {
    pub(crate) fn new(kind: u32) -> SendQueue {
        SendQueue {
            is_live: kind == super::LIVE_STREAM,
            credit: AtomicU64::new(0),
            outbound: Mutex::default(),
            notify: Notify::new(),
        }
    }

    pub(crate) fn with(&self, change: impl FnOnce(&mut Outbound)) {
        change(&mut self.outbound.lock());
        self.notify.notify_one();
    }

    pub(crate) fn return_credit(&self, bytes: u64) {
        let credit = self.credit.fetch_add(bytes, Ordering::SeqCst) + bytes;
        let may_wait = self.is_live && credit < CREDIT_FLUSH_BYTES;
        if !may_wait {
            self.notify.notify_one();
        }
    }

    /// Sends any flow-control credit that is still waiting for an acknowledgement to carry it.
    pub(crate) fn flush_credit(&self) {
        if self.credit.load(Ordering::SeqCst) > 0 {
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
        let credit_bytes = self.credit.swap(0, Ordering::SeqCst);
        let idle = outbound.hello.is_none()
            && outbound.subscribes.is_empty()
            && outbound.acks.is_empty()
            && credit_bytes == 0;
        let acks = std::mem::take(&mut outbound.acks).into_values();
        (!idle).then(|| FollowerMessage {
            hello: outbound.hello.take(),
            subscribe: std::mem::take(&mut outbound.subscribes),
            credit_bytes,
            ..FollowerMessage::with_progress(acks)
        })
    }
}

/// Returns a frame's flow-control credit to the leader when dropped.
#[derive(Default)]
pub(crate) struct CreditGuard {
    bytes: u64,
    /// `None` if there is no credit to return.
    out: Option<Arc<SendQueue>>,
}

impl CreditGuard {
    pub(crate) fn new(bytes: usize, out: &Arc<SendQueue>) -> CreditGuard {
        CreditGuard {
            bytes: bytes as u64,
            out: (bytes > 0).then(|| Arc::clone(out)),
        }
    }

    /// Returns the frame's credit to the leader now, instead of when the guard is dropped.
    pub(crate) fn release(&mut self) {
        if let Some(out) = self.out.take() {
            out.return_credit(self.bytes);
        }
    }
}

impl Drop for CreditGuard {
    fn drop(&mut self) {
        self.release();
    }
}
