//! The partitions of a fetch session (KIP-227) that a fetch skips, because nothing in them has changed
//! since the consumer reached their end.
//!
//! A fetch then costs only what has changed. Comparing a version number for each partition would
//! still be linear in the session's size. Clients without sessions gain nothing.
//!
//! # Invariants
//! * A partition becomes quiet only after a read for which its waiter was already registered. So each
//!   later change of its view is recorded, also between two fetches.
//! * What a view does not show, such as an ACL, is in the metadata. Any change of the metadata ends
//!   the use of the whole set, and so does the passing of [`LIFETIME_MS`].

use std::{collections::HashMap, sync::Arc};

use ottla_metadata::Image;
use ottla_mutants::{Mutant, active};
use ottla_types::{MonotonicMs, PartitionId};

use crate::{
    api::{FetchPartition, FetchRequest, FetchResult, FetchSource, Reader},
    handle::BrokerHandle,
    published::view::Waiter,
};

/// The time after which a session reads all its partitions again. That renews what a fetch does besides
/// reading, such as looking for a nearer replica.
const LIFETIME_MS: u64 = 1_000;

/// The partitions that [`BrokerHandle::fetch_in_session`] reads only once they change. Without this
/// value, a session must fetch all its partitions.
#[derive(Debug)]
pub struct QuietPartitions {
    pub(super) waiter: Arc<Waiter>,
    /// What the consumer last asked of each partition.
    partitions: HashMap<PartitionId, FetchPartition, foldhash::quality::RandomState>,
    /// The index of the image with which the partitions were looked up and authorized.
    metadata_index: u64,
    expires: MonotonicMs,
}

impl QuietPartitions {
    /// Returns an empty set, for a fetch whose partitions are looked up in `image`.
    pub fn new(broker: &BrokerHandle, image: &Image) -> QuietPartitions {
        QuietPartitions {
            waiter: Arc::default(),
            partitions: HashMap::default(),
            metadata_index: image.index,
            expires: broker.shared.clock.now().plus_ms(LIFETIME_MS),
        }
    }

    /// Returns whether the next fetch, whose metadata is `image`, may still skip these partitions. With
    /// stale metadata it may not, because the broker may have to send the consumer away.
    pub fn is_current(&self, broker: &BrokerHandle, image: &Image) -> bool {
        self.metadata_index == image.index
            && broker.shared.clock.now() < self.expires
            && broker.staleness().is_none()
    }

    pub fn contains(&self, id: PartitionId) -> bool {
        self.partitions.contains_key(&id)
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Stops watching a partition that has left the session, or that the consumer names again.
    pub fn remove(&mut self, id: PartitionId) {
        self.partitions.remove(&id);
    }

    /// Removes and returns the partitions that have changed.
    pub(super) fn take_changed(&mut self) -> impl Iterator<Item = FetchPartition> {
        let changed = self.waiter.take_changed().into_iter();
        let changed = changed.filter(|_| !active(Mutant::ChangedPartitionSkipped));
        changed.filter_map(|id| self.partitions.remove(&id))
    }

    /// Adds the partitions of `request` in which the consumer has nothing left to read.
    pub(super) fn add_idle(&mut self, request: &FetchRequest, results: &[FetchResult]) {
        // An append above the high watermark wakes no fetch.
        if matches!(request.reader, Reader::Debug) {
            return;
        }
        for (partition, FetchResult { result, .. }) in request.partitions.iter().zip(results) {
            let is_idle = result.as_ref().is_ok_and(|fetched| {
                fetched.records.is_empty()
                    && partition.offset >= fetched.high_watermark
                    && fetched.diverging.is_none()
                    && !matches!(fetched.source, FetchSource::Redirect(_))
            });
            if is_idle {
                self.partitions.insert(partition.id, partition.clone());
            }
        }
    }
}
