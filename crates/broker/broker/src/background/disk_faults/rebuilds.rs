//! Decides which offline replicas are re-replicated to the broker's remaining disks, and to which
//! disk.
//!
//! # Invariant
//! A replica is re-replicated only if it fits beside all copies in progress, so that it cannot fill
//! the disk for the replicas that are already there (guarantee `disk-failure-isolation`). Replicas
//! that do not fit stay offline, for the balancer to repair.

use std::collections::BTreeMap;

use ottla_metadata::{Image, ReportedReplicas, balancer::Request};
use ottla_storage::DiskSpace;
use ottla_types::PartitionId;

use super::REQUEST_TIMEOUT;
use crate::{
    config::BrokerConfig,
    disk::{
        Disks,
        choice::{is_cordoned, pick_weighted},
    },
    handle::Shared,
};

/// A disk above `ottla.balancer.disk.percent.max` still takes a small replica, if this many times
/// the replica's size stays free.
const SMALL_FACTOR: u64 = 1_000;

/// The free space of a disk that accepts replicas, in bytes.
#[derive(Clone, Copy)]
struct FreeSpace {
    /// The bytes that will be free above the reserve once all copies in progress have ended.
    free: u64,
    /// The part of `free` that must stay unused to respect `ottla.balancer.disk.percent.max`.
    spare: u64,
}

impl FreeSpace {
    fn new(space: DiskSpace, reserve_bytes: u64, percent_max: u64) -> FreeSpace {
        let spare = space.total_bytes / 100 * 100_u64.saturating_sub(percent_max);
        FreeSpace {
            free: space.usable_bytes.saturating_sub(reserve_bytes),
            spare: spare.saturating_sub(reserve_bytes),
        }
    }

    fn fits(self, bytes: u64) -> bool {
        let needed = self.spare.min(bytes.saturating_mul(SMALL_FACTOR));
        self.free >= bytes.saturating_add(needed)
    }

    fn take(&mut self, bytes: u64) {
        self.free = self.free.saturating_sub(bytes);
    }
}

/// Returns the free space of each disk, or `None` for a disk that accepts no replicas.
fn free_spaces(config: &BrokerConfig, image: &Image, disks: &Disks) -> Vec<Option<FreeSpace>> {
    let percent_max = image.balancer_settings().disk_percent_max;
    Vec::from_iter(disks.iter().map(|disk| {
        let space = disk.space.measured.lock().unwrap_or(DiskSpace {
            usable_bytes: u64::MAX,
            total_bytes: 0,
        });
        let reserve_bytes = disk.reserves.produce_bytes.saturating_mul(2);
        let is_usable = disk.accepts_logs() && !is_cordoned(config, image, disk.log_dir.path());
        is_usable.then(|| FreeSpace::new(space, reserve_bytes, percent_max))
    }))
}

/// Chooses a disk for each of the `lost` replicas that needs one, and removes from `lost` the
/// replicas that fit nowhere. Returns their number, or `None` if the controller did not respond.
pub(super) async fn admit(
    shared: &Shared,
    disks: &Disks,
    image: &Image,
    lost: &mut ReportedReplicas,
) -> Option<usize> {
    let config = &shared.config;
    let request = Request::Sizes(config.broker_id);
    let deadline = shared.clock.instant() + REQUEST_TIMEOUT;
    let status = shared
        .controller_client
        .call_balancer(&request, deadline)
        .await
        .ok()?;
    let mut spaces = free_spaces(config, image, disks);
    let hosted = shared.registry.all();
    let mut requests = shared.disk_choice.requests.lock();
    let mut waiting = Vec::new();
    let mut chosen = BTreeMap::new();
    for (topic_id, partitions) in status.sizes {
        for (partition, bytes) in partitions {
            let id = PartitionId {
                topic_id,
                partition,
            };
            let record = image.partition(id);
            let offline = record.filter(|record| record.may_rebuild_on(config.broker_id));
            let (disk, copied_bytes) = match (hosted.get(&id), offline, requests.rebuilds.get(&id))
            {
                (Some(handle), ..) => (handle.disk(), handle.view.load().size_bytes()),
                (None, Some(record), _) => {
                    waiting.push((record.isr().len(), bytes, id));
                    continue;
                }
                (None, None, Some(disk)) => (*chosen.entry(id).or_insert(*disk), 0),
                (None, None, None) => continue,
            };
            if let Some(space) = &mut spaces[disk] {
                space.take(bytes.saturating_sub(copied_bytes));
            }
        }
    }
    // Sort by ISR size and then by bytes: the partitions at the highest risk go first, and among
    // those the smallest, so that as many as possible fit.
    waiting.sort_unstable();
    let mut credits = Vec::new();
    let mut left_out = 0;
    for (_, bytes, id) in waiting {
        let weight =
            |space: &Option<FreeSpace>| Some(space.filter(|space| space.fits(bytes))?.free.max(1));
        let weights = Vec::from_iter(spaces.iter().map(weight));
        let disk = pick_weighted(&mut credits, &weights);
        match spaces[disk].as_mut().filter(|_| weights[disk].is_some()) {
            Some(space) => {
                space.take(bytes);
                chosen.insert(id, disk);
            }
            None => left_out += 1,
        }
    }
    lost.retain(|&topic_id, partitions| {
        partitions.retain(|&(partition, _)| {
            let id = PartitionId {
                topic_id,
                partition,
            };
            hosted.contains_key(&id) || chosen.contains_key(&id)
        });
        !partitions.is_empty()
    });
    requests.rebuilds = chosen;
    Some(left_out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_above_its_limit_takes_only_small_replicas() {
        let space = |usable_bytes| {
            let space = DiskSpace {
                usable_bytes,
                total_bytes: 1_000_000,
            };
            FreeSpace::new(space, 2_000, 80)
        };
        assert!(space(450_000).fits(250_000) && !space(450_000).fits(250_001));
        assert!(space(102_100).fits(100) && !space(102_100).fits(101));
        assert!(space(2_000).fits(0) && !space(2_000).fits(1));
    }
}
