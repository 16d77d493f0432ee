//! Bounds the producers and the segments of all local logs together (guarantees
//! `bounded-resources`, `tenant-fairness`).
//!
//! Batches do not identify a tenant, so a log is charged to the creator of its topic. Above a
//! limit, the tenants that use the most are reduced to an equal share, beginning with their largest
//! logs.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use ottla_ledger::Usage;
use ottla_metadata::Image;
use ottla_partition::{LogLimit, PartitionHandle};
use ottla_storage::PRODUCER_BYTES;
use ottla_types::PartitionId;

use crate::{BrokerConfig, BrokerHandle, published::view::PartitionRegistry};

/// If all logs together have more segments than this, the largest logs roll on an append only for
/// `segment.bytes`, and not for `segment.ms` or a full index.
const SEGMENTS_MAX: usize = 100_000;

type Count = fn(&PartitionHandle) -> &AtomicUsize;
const PRODUCERS: Count = |handle| &handle.producer_count;
const SEGMENTS: Count = |handle| &handle.segment_count;

/// The limits per log of the tenants that are over their share, as of about a second ago.
pub(crate) struct LogLimits<'a> {
    image: &'a Image,
    producers: BTreeMap<&'a str, usize>,
    segments: BTreeMap<&'a str, usize>,
}

impl<'a> LogLimits<'a> {
    pub(crate) fn new(
        registry: &PartitionRegistry,
        image: &'a Image,
        config: &BrokerConfig,
    ) -> LogLimits<'a> {
        let totals = registry.log_totals.get();
        let limits = |count: Count, total, capacity| {
            if total <= capacity {
                BTreeMap::new()
            } else {
                limits_by_owner(counts_by_owner(registry, image, count), capacity)
            }
        };
        LogLimits {
            producers: limits(
                PRODUCERS,
                totals.producers,
                config.server.storage.state_bytes_max / PRODUCER_BYTES,
            ),
            segments: limits(SEGMENTS, totals.segments, SEGMENTS_MAX),
            image,
        }
    }

    /// Returns whether no log is limited.
    pub(crate) fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.segments.is_empty()
    }

    pub(crate) fn of(&self, id: PartitionId) -> LogLimit {
        let of = |limits: &BTreeMap<&str, usize>| {
            if limits.is_empty() {
                None
            } else {
                limits.get(owner(self.image, id)).copied()
            }
        };
        LogLimit {
            producers: of(&self.producers),
            segments: of(&self.segments),
        }
    }
}

impl BrokerHandle {
    /// Returns the usage of three broker-wide limits: the memory of producer state, the number of
    /// segments, and the bytes of batches that wait for a flush. For producer state, `refusals`
    /// counts evictions. For segments, it counts the checks that found a log over its limit.
    pub fn log_usage(&self) -> [Usage; 4] {
        let image = self.image();
        let shared = &self.shared;
        let usage = |resource, count, unit, capacity, refusals| {
            let owners = counts_by_owner(&shared.registry, &image, count);
            let held = || {
                owners
                    .values()
                    .map(|counts| unit * counts.iter().sum::<usize>())
            };
            Usage {
                resource,
                capacity,
                used: held().sum(),
                largest: held().max().unwrap_or(0),
                refusals,
            }
        };
        let bytes_max = shared.config.server.storage.state_bytes_max;
        let metrics = &shared.metrics;
        let evicted = metrics.evicted_producers.get();
        let held = metrics.held_rolls.get();
        [
            usage(
                "producer_bytes",
                PRODUCERS,
                PRODUCER_BYTES,
                bytes_max,
                evicted,
            ),
            usage("segments", SEGMENTS, 1, SEGMENTS_MAX, held),
            shared.held_batches.usage(),
            shared.lookups.usage(),
        ]
    }
}

fn owner(image: &Image, id: PartitionId) -> &str {
    image
        .topics
        .get(&id.topic_id)
        .map_or("", |topic| &topic.owner)
}

fn counts_by_owner<'a>(
    registry: &PartitionRegistry,
    image: &'a Image,
    count: Count,
) -> BTreeMap<&'a str, Vec<usize>> {
    let mut owners = BTreeMap::<_, Vec<_>>::new();
    for (id, handle) in registry.all().iter() {
        let counts = owners.entry(owner(image, *id)).or_default();
        counts.push(count(handle).load(Ordering::Relaxed));
    }
    owners
}

fn limits_by_owner(owners: BTreeMap<&str, Vec<usize>>, capacity: usize) -> BTreeMap<&str, usize> {
    let totals = owners.values().map(|counts| counts.iter().sum());
    let share = level(totals.collect(), capacity).unwrap_or(usize::MAX);
    let limit = |(owner, counts)| Some((owner, level(counts, share)?));
    owners.into_iter().filter_map(limit).collect()
}

/// Returns the highest cap on each of `counts` with which they fit in `free`; `None` if they fit as
/// they are. This is max-min fairness.
fn level(mut counts: Vec<usize>, mut free: usize) -> Option<usize> {
    counts.sort_unstable();
    for (at, count) in counts.iter().enumerate() {
        let share = free / (counts.len() - at);
        if *count > share {
            return Some(share);
        }
        free -= count;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_largest_logs_of_the_largest_tenants_are_limited() {
        assert_eq!(level(Vec::new(), 1_000), None);
        assert_eq!(level(vec![900, 100], 1_000), None);
        assert_eq!(level(vec![5_000, 100, 0, 700], 1_000), Some(450));
        let owners = [("many logs", vec![12; 300]), ("one log", vec![20])];
        let limits = limits_by_owner(owners.into(), 2_000);
        assert_eq!(limits, [("many logs", 6)].into());
    }
}
