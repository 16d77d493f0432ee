//! Maps each partition to the mailbox of the shard that owns it.

use std::sync::Arc;

use ottla_types::PartitionId;

use super::{Input, Mailbox};

pub(crate) struct Router {
    mailboxes: Vec<Arc<Mailbox>>,
}

impl Router {
    pub(crate) fn new(mailboxes: Vec<Arc<Mailbox>>) -> Router {
        Router { mailboxes }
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
