//! Maps each partition to the mailbox of the shard that owns it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_types::PartitionId;

use super::{Input, Mailbox};

pub(crate) struct Router {
    mailboxes: Vec<Arc<Mailbox>>,
    /// The number of blocked shards.
    blocked: AtomicUsize,
}

/// Marks a shard as blocked until it is dropped.
pub(crate) struct Blocked<'a>(&'a Router, &'a Mailbox);

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.1.is_blocked.store(false, Ordering::SeqCst);
        self.0.blocked.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Router {
    pub(crate) fn new(mailboxes: Vec<Arc<Mailbox>>) -> Router {
        let blocked = AtomicUsize::new(0);
        Router { mailboxes, blocked }
    }

    /// Records that the shard of `mailbox` has stopped handling messages.
    pub(crate) fn mark_blocked<'a>(&'a self, mailbox: &'a Mailbox) -> Blocked<'a> {
        mailbox.is_blocked.store(true, Ordering::SeqCst);
        self.blocked.fetch_add(1, Ordering::SeqCst);
        Blocked(self, mailbox)
    }

    #[inline]
    pub(crate) fn has_blocked_shard(&self) -> bool {
        self.blocked.load(Ordering::SeqCst) > 0
    }

    /// Returns whether the shard that owns the partition is blocked.
    #[inline]
    pub(crate) fn is_blocked(&self, id: PartitionId) -> bool {
        self.has_blocked_shard() && self.of(id).is_blocked.load(Ordering::SeqCst)
    }

    pub(crate) fn shard_of(&self, id: PartitionId) -> usize {
        shard_of(id, self.mailboxes.len())
    }

    pub(crate) fn mailbox(&self, shard: usize) -> &Arc<Mailbox> {
        &self.mailboxes[shard]
    }

    pub(crate) fn of(&self, id: PartitionId) -> &Arc<Mailbox> {
        self.mailbox(self.shard_of(id))
    }

    pub(crate) fn all(&self) -> &[Arc<Mailbox>] {
        &self.mailboxes
    }

    pub(crate) fn post_all(&self, make: impl Fn() -> Input) {
        for mailbox in &self.mailboxes {
            mailbox.post(make());
        }
    }
}

/// Returns the shard that owns a partition. Partitions are assigned round-robin, starting at a hash
/// of the topic id.
pub(crate) fn shard_of(id: PartitionId, shards: usize) -> usize {
    let (high, low) = id.topic_id.uuid().as_u64_pair();
    let start = (high ^ low).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    let number = u64::from(id.partition.get().unsigned_abs());
    let shards_u64 = u64::try_from(shards.max(1)).unwrap_or(1);
    usize::try_from((start + number) % shards_u64).unwrap_or(0)
}
