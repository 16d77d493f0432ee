//! Maps each partition to the group of shards that owns it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use smallvec::SmallVec;

use ottla_types::PartitionId;

use super::{Input, Mailbox, ShardGroup};

pub(crate) struct Router {
    groups: Vec<Arc<ShardGroup>>,
    /// The mailbox of every shard, by shard number. Shards are numbered group by group.
    mailboxes: Vec<Arc<Mailbox>>,
    /// The number of blocked shards.
    blocked: AtomicUsize,
}

/// A guard that marks a shard as blocked for as long as the guard exists.
pub(crate) struct Blocked<'a>(&'a Router, &'a Mailbox);

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.1.is_blocked.store(false, Ordering::SeqCst);
        self.0.blocked.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Router {
    /// Creates `groups` groups of shards for a broker with this many disks.
    pub(crate) fn new(groups: usize, disks: usize, mailbox: &dyn Fn() -> Mailbox) -> Router {
        let groups = Vec::from_iter((0..groups).map(|_| Arc::new(ShardGroup::new(disks, mailbox))));
        let mut mailboxes = Vec::new();
        for group in &groups {
            mailboxes.extend(group.members().map(|at| Arc::clone(group.mailbox(at))));
        }
        Router {
            groups,
            mailboxes,
            blocked: AtomicUsize::new(0),
        }
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> Router {
        Router::new(1, 1, &|| Mailbox::new(1 << 20, 100))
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
        self.has_blocked_shard() && {
            let group = self.of(id);
            group
                .mailbox(group.owner(id))
                .is_blocked
                .load(Ordering::SeqCst)
        }
    }

    /// Returns the position of the partition's group in [`Router::groups`].
    pub(crate) fn group_of(&self, id: PartitionId) -> usize {
        group_of(id, self.groups.len())
    }

    /// Returns an empty list for each shard group, with capacity for an even share of `items`.
    pub(crate) fn lists_by_group<T>(&self, items: usize) -> SmallVec<Vec<T>, 4> {
        let share = items.div_ceil(self.groups.len());
        self.groups
            .iter()
            .map(|_| Vec::with_capacity(share))
            .collect()
    }

    pub(crate) fn groups(&self) -> &[Arc<ShardGroup>] {
        &self.groups
    }

    pub(crate) fn of(&self, id: PartitionId) -> &ShardGroup {
        &self.groups[self.group_of(id)]
    }

    pub(crate) fn mailbox(&self, shard: usize) -> &Arc<Mailbox> {
        &self.mailboxes[shard]
    }

    pub(crate) fn all(&self) -> &[Arc<Mailbox>] {
        &self.mailboxes
    }

    pub(crate) fn post_all(&self, mut make: impl FnMut() -> Input) {
        for group in &self.groups {
            group.post_all(&mut make);
        }
    }
}

/// Returns the group that owns a partition. Partitions are assigned round-robin, starting at a hash
/// of the topic id.
pub(crate) fn group_of(id: PartitionId, groups: usize) -> usize {
    let (high, low) = id.topic_id.uuid().as_u64_pair();
    let start = (high ^ low).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    let number = u64::from(id.partition.get().unsigned_abs());
    let groups = u64::try_from(groups.max(1)).unwrap_or(1);
    usize::try_from((start + number) % groups).unwrap_or(0)
}
