//! Answers requests from the metadata alone while their shard is blocked (guarantee
//! `majority-stays-writable`).
//!
//! A blocked shard applies no metadata, so its views and its pending requests still assume the old
//! leaders. Their clients would wait for their timeouts, and hold up their connections meanwhile.
//!
//! # Invariants
//! * While no shard is blocked, a check costs one load.
//! * Nothing here makes a request succeed.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use ottla_controller_client::MetadataCache;
use ottla_types::{BrokerId, PartitionId};

use crate::{
    api::NotServed,
    clock::Clock,
    disk::Disks,
    mailbox::{Member, Router},
    view::View,
};

/// How often a waiting request checks whether it waits in vain.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What a request needs to find out that it should not wait for its shard.
pub(crate) struct Bypass {
    pub(crate) broker_id: BrokerId,
    pub(crate) clock: Clock,
    pub(crate) image: MetadataCache,
    pub(crate) disks: Weak<Disks>,
    pub(crate) router: Arc<Router>,
}

impl Bypass {
    /// Returns the error for a partition that this broker does not lead according to the metadata.
    pub(crate) fn moved(&self, id: PartitionId) -> Option<NotServed> {
        let image = self.image.load();
        let leader = image.partition(id).and_then(|record| record.leader());
        (leader != Some(self.broker_id)).then(|| NotServed::not_hosted(&image, id))
    }

    /// Like [`Bypass::moved`], but only if the partition's shard is blocked and so cannot say it.
    #[inline]
    pub(crate) fn check(&self, id: PartitionId) -> Result<(), NotServed> {
        if self.router.is_blocked(id) {
            return self.moved(id).map_or(Ok(()), Err);
        }
        Ok(())
    }

    /// Like [`Bypass::check`], but a follower keeps its consumers while it is in the ISR. Until then the
    /// leader may redirect them straight back, and librdkafka 2.16 can get stuck at the follower.
    #[inline]
    pub(crate) fn check_consumer(&self, id: PartitionId, view: &View) -> Result<(), NotServed> {
        self.check(id).or_else(|error| {
            let image = self.image.load();
            let still_follows = image.partition(id).is_some_and(|record| {
                record.leader_epoch() == view.leader_epoch && record.isr().contains(&self.broker_id)
            });
            still_follows.then_some(()).ok_or(error)
        })
    }

    /// Returns whether the partition waits for one of several disks that has stalled. Its requests
    /// would then hold up those for the other disks on the same connection (guarantee
    /// `disk-failure-isolation`).
    pub(crate) fn holds_up_other_disks(&self, id: PartitionId) -> bool {
        let Member::Disk(disk) = self.router.of(id).owner(id) else {
            return false;
        };
        self.router.is_blocked(id)
            && self
                .disks
                .upgrade()
                .is_some_and(|disks| disks[disk].space.stalled())
    }

    /// Waits for `future`, unless `give_up` returns an error first.
    pub(crate) async fn wait<T, E>(
        &self,
        future: impl Future<Output = T>,
        give_up: impl Fn() -> Result<(), E>,
    ) -> Result<T, E> {
        let mut future = std::pin::pin!(future);
        loop {
            let recheck = self.clock.instant() + RECHECK_INTERVAL;
            match self.clock.timeout_at(recheck, &mut future).await {
                Ok(output) => return Ok(output),
                Err(_) => give_up()?,
            }
        }
    }
}
