//! Detects brokers whose incoming replica copies have stopped growing, whatever the cause.
//!
//! All copies to one broker count together, because they share a throttle and may take turns.

use std::{collections::BTreeMap, time::Duration};

use ottla_types::{BrokerId, PartitionId};

/// A broker's incoming replica copies count as stalled once none has changed its size for this
/// long.
const STALL_WAIT: Duration = Duration::from_secs(60);
/// The time added to [`STALL_WAIT`] for each partition in the cluster, because brokers report their
/// usage less often in a large cluster.
const STALL_WAIT_PER_PARTITION: Duration = Duration::from_millis(2);

/// The reported size of each replica that one broker has yet to bring into the ISR.
pub(super) type Copies = BTreeMap<PartitionId, u64>;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Each broker's copies, and the time at which they are stalled unless they change.
    brokers: BTreeMap<BrokerId, (Copies, Duration)>,
}

impl Progress {
    pub(super) fn observe(
        &mut self,
        copies: BTreeMap<BrokerId, Copies>,
        partitions: usize,
        now: Duration,
    ) {
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        let fresh = now + STALL_WAIT + STALL_WAIT_PER_PARTITION * partitions;
        let earlier = std::mem::take(&mut self.brokers);
        for (id, copies) in copies {
            let unchanged = earlier.get(&id).filter(|(before, _)| *before == copies);
            let deadline = unchanged.map_or(fresh, |(_, deadline)| *deadline);
            self.brokers.insert(id, (copies, deadline));
        }
    }

    pub(super) fn is_stalled(&self, id: BrokerId, now: Duration) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|(_, deadline)| now >= *deadline)
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Duration> {
        self.brokers.values().map(|(_, deadline)| *deadline)
    }
}
