//! Bounds the producer state of all local partitions together.
//!
//! Batches name no tenant, so the unit of fairness is the partition. Above the limit, those with the
//! most producers forget their least recently active ones, and the others lose nothing.

use std::sync::atomic::Ordering;

use ottla_budget::Usage;
use ottla_storage::PRODUCER_BYTES;

use crate::{BrokerHandle, view::PartitionRegistry};

impl PartitionRegistry {
    /// Returns the number of producers of each local partition, as of about a second ago.
    pub(crate) fn producer_counts(&self) -> Vec<usize> {
        let all = self.all();
        let counts = all.values().map(|handle| &handle.producer_count);
        counts.map(|count| count.load(Ordering::Relaxed)).collect()
    }
}

impl BrokerHandle {
    /// Returns the memory of producer state. Its refusals are the producers that were evicted.
    #[must_use]
    pub fn producer_usage(&self) -> Usage {
        let counts = self.shared.registry.producer_counts();
        Usage {
            resource: "producer_bytes",
            capacity: self.shared.config.producer_bytes_max,
            used: counts.iter().sum::<usize>() * PRODUCER_BYTES,
            largest: counts.iter().max().map_or(0, |max| max * PRODUCER_BYTES),
            refusals: self.shared.metrics.evicted_producers.get(),
        }
    }
}

/// Returns the most producers that a partition may keep, or `None` if all fit in `bytes_max`.
pub(crate) fn producers_max(mut counts: Vec<usize>, bytes_max: usize) -> Option<usize> {
    let mut free = bytes_max / PRODUCER_BYTES;
    if counts.iter().sum::<usize>() <= free {
        return None;
    }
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
    fn x20_only_the_partitions_with_the_most_producers_lose_any() {
        let max = |counts: &[usize]| producers_max(counts.to_vec(), 1_000 * PRODUCER_BYTES);
        assert_eq!(max(&[]), None);
        assert_eq!(max(&[900, 100]), None);
        assert_eq!(max(&[5_000, 100, 0, 700]), Some(450));
    }
}
