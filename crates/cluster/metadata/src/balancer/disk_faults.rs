//! Tracks the replicas that are out of sync because their disk is full, demoted or offline, while
//! their broker runs. They are rebuilt elsewhere after the repair delay.

use std::{collections::BTreeMap, time::Duration};

use ottla_types::{Backoff, BrokerId, PartitionId};

use crate::{BrokerFlag, BrokerRecord, DiskFault, Image, PartitionRecord};

/// How long the balancer waits before it copies a partition again to a broker whose disk was full
/// or failed during the last attempt. The wait doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_hours(24);

type Replica = (PartitionId, BrokerId);

#[derive(Debug, Default)]
pub(super) struct DiskFaults {
    /// The time of each replica's first disk fault since it left the ISR. A disk that accepts a few
    /// writes between faults therefore does not restart the repair delay.
    since: BTreeMap<Replica, Duration>,
    /// For each replica whose copy failed: when the next attempt may start, and the backoff after
    /// that.
    backoffs: BTreeMap<Replica, (Duration, Backoff)>,
}

impl DiskFaults {
    pub(super) fn observe(&mut self, image: &Image, now: Duration) {
        let earlier = std::mem::take(&mut self.since);
        self.backoffs.retain(|_, (end, _)| now < *end + BACKOFF_MAX);
        for (id, record) in image.partitions() {
            let lagging = record
                .replicas()
                .iter()
                .filter(|replica| !record.isr().contains(replica));
            for broker in lagging.filter_map(|replica| running(image, *replica)) {
                let replica = (id, broker.broker_id);
                if let Some(since) = earlier.get(&replica) {
                    self.since.insert(replica, *since);
                } else if has_fault(record, broker) {
                    self.since.insert(replica, now);
                    if record.adding_replicas().contains(&broker.broker_id) {
                        let first = (now, Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
                        let (end, backoff) = self.backoffs.entry(replica).or_insert(first);
                        *end = now + backoff.next_delay();
                    }
                }
            }
        }
    }

    pub(super) fn end_backoffs(&mut self) {
        self.backoffs.clear();
    }

    /// Returns whether a replica has a disk fault now, and has been out of sync since a fault at or
    /// before `cutoff`.
    pub(super) fn is_overdue(&self, image: &Image, replica: Replica, cutoff: Duration) -> bool {
        let state = || image.partition(replica.0).zip(running(image, replica.1));
        self.since
            .get(&replica)
            .is_some_and(|since| *since <= cutoff)
            && state().is_some_and(|(record, broker)| has_fault(record, broker))
    }

    /// Returns the brokers to which a partition may not be copied again yet.
    pub(super) fn backed_off(
        &self,
        id: PartitionId,
        now: Duration,
    ) -> impl Iterator<Item = BrokerId> {
        let all = self
            .backoffs
            .range((id, BrokerId(0))..=(id, BrokerId(i32::MAX)));
        all.filter_map(move |((_, broker), (end, _))| (now < *end).then_some(*broker))
    }

    pub(super) fn deadlines(&self, repair_delay: Duration) -> impl Iterator<Item = Duration> {
        let repairs = self
            .since
            .values()
            .map(move |since| since.saturating_add(repair_delay));
        repairs.chain(self.backoffs.values().map(|(end, _)| *end))
    }
}

/// Returns the broker, or `None` if it is down or in maintenance. Disk faults are not tracked then,
/// because a broker that is down has a repair delay of its own.
fn running(image: &Image, id: BrokerId) -> Option<&BrokerRecord> {
    let broker = image.broker(id);
    broker.filter(|broker| broker.in_service() && !broker.has(BrokerFlag::Maintenance))
}

/// Returns whether the replica's disk is offline, full or demoted. A broker whose disks are all
/// demoted counts as a demoted broker instead, which keeps its replicas.
fn has_fault(record: &PartitionRecord, broker: &BrokerRecord) -> bool {
    match record.disk_fault(broker.broker_id) {
        Some(DiskFault::Offline { .. }) => true,
        Some(DiskFault::Full) if !broker.no_space => true,
        Some(DiskFault::Full) | None => broker.is_full(),
    }
}
