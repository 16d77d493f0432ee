//! Passes partitions between the shards of a group, so that each replica runs on the shard of its
//! disk (guarantee `disk-failure-isolation`). A broker with a single disk does none of this.
//!
//! A new partition goes from the home shard to a disk's, a moved one to its new disk's, and one whose
//! directory is gone returns home.
//!
//! # Invariant
//! Partitions leave only at the end of a round, so that no message of theirs is left behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU64},
};

use parking_lot::Mutex;

use ottla_types::PartitionId;

use super::{Shard, opening::Opening};
use crate::{
    mailbox::{Input, Member, ShardGroup},
    partition::{Activity, Now, Partition},
};

/// What the shards of one group share.
pub(crate) struct Siblings {
    /// The group's position among all groups, and their number.
    pub(super) number: usize,
    pub(super) count: usize,
    pub(super) group: Arc<ShardGroup>,
    /// First subscription id for a new replica. It exceeds every id used by an earlier process or by
    /// a deleted replica, so that their late frames are ignored.
    pub(super) first_subscription: AtomicU64,
    in_transit: Mutex<BTreeMap<PartitionId, Arrival>>,
}

impl Siblings {
    pub(crate) fn new(
        number: usize,
        count: usize,
        group: Arc<ShardGroup>,
        first_subscription: u64,
    ) -> Siblings {
        Siblings {
            number,
            count,
            group,
            first_subscription: AtomicU64::new(first_subscription),
            in_transit: Mutex::default(),
        }
    }
}

/// What a disk's shard takes over.
enum Arrival {
    New(Opening),
    Moved(Box<Partition>),
}

/// Why a partition leaves its shard.
pub(super) enum Departure {
    /// Its log is to be opened on this disk.
    New(usize, Opening),
    /// It is hosted on another disk than the shard's.
    Moved,
    /// It has no directory any more.
    Gone,
}

impl Shard {
    /// Returns whether this is the home shard of a broker with several disks.
    pub(super) fn is_diskless(&self) -> bool {
        self.member == Member::Home && !self.siblings.group.is_one_shard()
    }

    /// Has the partition leave if it is on another shard's disk, or on none.
    pub(super) fn check_owner(&mut self, id: PartitionId) {
        let Member::Disk(own) = self.member else {
            return;
        };
        if self.slots.get(id).is_none() && !self.directories.has(id) {
            self.leaving.insert(id, Departure::Gone);
        } else if self
            .slots
            .hosted(id)
            .is_some_and(|hosted| hosted.disk().number != own)
        {
            self.leaving.insert(id, Departure::Moved);
        }
    }

    pub(super) fn hand_over(&mut self) {
        let mut by_target = BTreeMap::<Member, BTreeSet<PartitionId>>::new();
        for (id, departure) in std::mem::take(&mut self.leaving) {
            let target = match departure {
                Departure::New(disk, opening) => {
                    self.siblings
                        .in_transit
                        .lock()
                        .insert(id, Arrival::New(opening));
                    Member::Disk(disk)
                }
                Departure::Gone => Member::Home,
                Departure::Moved => {
                    self.hand_over_moved(id);
                    continue;
                }
            };
            by_target.entry(target).or_default().insert(id);
        }
        for (target, ids) in by_target {
            self.requeue_waiting(&ids);
            self.siblings
                .group
                .hand_over((self.member, target), &ids, &mut |_| true);
        }
    }

    /// A hosted partition must miss no message that goes to all shards, so it waits for a round
    /// after which none is queued.
    fn hand_over_moved(&mut self, id: PartitionId) {
        let target = self
            .slots
            .hosted(id)
            .map(|hosted| Member::Disk(hosted.disk().number));
        let Some(target) = target.filter(|target| *target != self.member) else {
            return;
        };
        let ids = BTreeSet::from([id]);
        self.requeue_waiting(&ids);
        let Siblings {
            group, in_transit, ..
        } = &*self.siblings;
        group.hand_over((self.member, target), &ids, &mut |is_current| {
            if !is_current {
                self.leaving.insert(id, Departure::Moved);
            } else if let Some(partition) = self.slots.on_unassigned(id) {
                in_transit.lock().insert(id, Arrival::Moved(partition));
            }
            is_current
        });
    }

    /// Returns the subscriptions and batches that wait for these partitions to the mailbox.
    fn requeue_waiting(&mut self, ids: &BTreeSet<PartitionId>) {
        let parked = self
            .parked
            .extract_if(.., |(input, _)| ids.contains(&input.id));
        let parked = Vec::from_iter(parked.map(|(input, _)| Input::Subscribe(input)));
        let held = self.directories.take_held_of(ids);
        self.env.mailbox.put_back(parked, held);
    }

    pub(super) fn on_arrived(&mut self, now: Now, mut ids: Vec<PartitionId>) {
        let Member::Disk(disk) = self.member else {
            ids.retain(|id| self.owns(*id));
            return self.assign(now, &Arc::clone(&self.image), &ids, true);
        };
        let mut moved = Vec::new();
        for id in ids {
            let arrival = self.siblings.in_transit.lock().remove(&id);
            match arrival.expect("a partition is packed before it is announced") {
                Arrival::New(opening) => self.enqueue_directory(disk, id, Some(opening)),
                Arrival::Moved(mut partition) => {
                    partition.activity = Activity::Asleep;
                    self.touched.add(id, &mut partition);
                    self.slots.on_opened(id, partition);
                    moved.push(id);
                }
            }
        }
        // While this shard was blocked, a later image may have overtaken the arrival.
        self.assign(now, &Arc::clone(&self.image), &moved, true);
        self.publish_registry();
        self.start_jobs(now);
    }

    /// Passes on the result of a job that began before its partition moved to another shard.
    /// Returns any other input.
    #[inline]
    pub(super) fn forward(&self, input: Input) -> Option<Input> {
        let group = &self.siblings.group;
        let (
            Member::Disk(_),
            Input::Flushed { .. }
            | Input::Committed { .. }
            | Input::ChunkRead(_)
            | Input::CleanStep(..),
        ) = (self.member, &input)
        else {
            return Some(input);
        };
        if input
            .partition()
            .is_none_or(|id| group.owner(id) == self.member)
        {
            return Some(input);
        }
        group.post(input);
        None
    }
}
