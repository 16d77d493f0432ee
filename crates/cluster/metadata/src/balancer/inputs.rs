//! The balancer's settings and the brokers' disk usage reports, and their conversion into the
//! planner's input.

use std::{collections::BTreeMap, time::Duration};

use ottla_placement::{Broker, BrokerState, Disk, Mobility, Partition, Site};
use ottla_types::{BrokerEpoch, BrokerId, PartitionId, PartitionIndex, TopicId};

use super::{Balancer, progress::Copies};
use crate::{BrokerFlag, BrokerRecord, Image, PartitionRecord};

/// Reported sizes are capped at this, so that no sum overflows.
const REPLICA_BYTES_MAX: u64 = 1 << 44;

/// A manually assigned partition below this size is ignored when brokers are compared. Otherwise a
/// tenant could create empty partitions on a broker to push other tenants' replicas and leaders off
/// it.
const BALLAST_BYTES: u64 = 1 << 20;

/// The `ottla.balancer.*` configs in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalancerSettings {
    pub is_enabled: bool,
    pub repair_delay: Duration,
    pub delay: Duration,
    /// The number of replicas that one broker copies at a time.
    pub moves_max: u64,
    pub bytes_per_second: u64,
    pub disk_percent_max: u64,
}

impl Image {
    pub fn balancer_settings(&self) -> BalancerSettings {
        let value = |key| self.cluster_wide(key).map(str::trim);
        let number = |key, default| {
            value(key)
                .and_then(|text| text.parse().ok())
                .unwrap_or(default)
        };
        let enable = value("ottla.balancer.enable");
        BalancerSettings {
            is_enabled: !enable.is_some_and(|text| text.eq_ignore_ascii_case("false")),
            repair_delay: Duration::from_millis(number("ottla.balancer.repair.delay.ms", 900_000)),
            delay: Duration::from_millis(number("ottla.balancer.delay.ms", 300_000)),
            moves_max: number("ottla.balancer.moves.max", 20),
            bytes_per_second: number("ottla.balancer.bytes.per.second", 32 << 20),
            disk_percent_max: number("ottla.balancer.disk.percent.max", 80),
        }
    }
}

/// One broker's disk space and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    pub broker_id: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The size of the log directories that have not failed; zero if unknown.
    pub total_bytes: u64,
    pub usable_bytes: u64,
    /// The part of `usable_bytes` in directories that accept no replica: cordoned, full, stalled or
    /// demoted.
    pub closed_bytes: u64,
    /// The largest free space in any single directory that accepts replicas.
    pub largest_free_bytes: u64,
    pub has_failed_disk: bool,
    /// The replicas that are not empty, sorted by topic and partition.
    pub topics: Vec<(TopicId, Vec<ReplicaUsage>)>,
}

/// A partition, the size of its log, and the bytes that are appended to it per second.
pub type ReplicaUsage = (PartitionIndex, u64, u64);

impl Usage {
    fn of(&self, id: PartitionId) -> Option<(u64, u64)> {
        let at = self
            .topics
            .binary_search_by_key(&id.topic_id, |topic| topic.0);
        let replicas = &self.topics[at.ok()?].1;
        let at = replicas.binary_search_by_key(&id.partition, |replica| replica.0);
        let (_, bytes, rate) = replicas[at.ok()?];
        Some((bytes.min(REPLICA_BYTES_MAX), rate.min(u32::MAX.into())))
    }

    fn disk(&self) -> Option<Disk> {
        let replicas = self.topics.iter().flat_map(|(_, replicas)| replicas);
        let used = self.total_bytes.saturating_sub(self.usable_bytes);
        (self.total_bytes > 0).then(|| Disk {
            total_bytes: self.total_bytes,
            other_bytes: replicas.fold(used, |rest, replica| rest.saturating_sub(replica.1)),
            closed_bytes: self.closed_bytes,
            largest_free_bytes: self.largest_free_bytes,
        })
    }
}

impl Balancer {
    /// Returns the usage that a broker has reported in its current registration.
    pub(super) fn usage_of(&self, broker: &BrokerRecord) -> Option<&Usage> {
        let usage = self.usage.get(&broker.broker_id);
        usage.filter(|usage| usage.broker_epoch == broker.epoch)
    }

    /// Returns whether no other broker can connect to this broker. It can still follow, but no
    /// follower could replicate from it. False during the first [`super::USAGE_WAIT`] of the
    /// broker.
    pub(super) fn is_unreachable(&self, image: &Image, id: BrokerId, now: Duration) -> bool {
        !self.is_new(id, now) && self.paths.is_cut_off(image, id)
    }

    /// Returns, for each broker in service, the replicas that a reassignment is copying to it, with
    /// their reported sizes.
    pub(super) fn copies(&self, image: &Image) -> BTreeMap<BrokerId, Copies> {
        let mut copies = BTreeMap::<_, Copies>::new();
        for (id, record) in image.partitions() {
            let pending = record.pending_replicas().filter_map(|id| image.broker(id));
            for broker in pending.filter(|broker| broker.in_service() && record.leader().is_some())
            {
                let usage = self.usage_of(broker).and_then(|usage| usage.of(id));
                let bytes = usage.map_or(0, |(bytes, _)| bytes);
                copies
                    .entry(broker.broker_id)
                    .or_default()
                    .insert(id, bytes);
            }
        }
        copies
    }

    /// Returns, for each broker, the brokers that cannot connect to it and so could not be its
    /// followers.
    pub(super) fn unreachable_followers(&self, now: Duration) -> BTreeMap<BrokerId, Vec<BrokerId>> {
        let mut followers = BTreeMap::<_, Vec<_>>::new();
        for link in self
            .paths
            .failing()
            .filter(|link| self.is_broken(*link, now))
        {
            followers.entry(link.to).or_default().push(link.from);
        }
        followers
    }

    /// Returns the leader's size of each partition whose replica on the broker is out of sync,
    /// unless that leader has not reported its usage yet.
    pub fn sizes(
        &self,
        image: &Image,
        broker_id: BrokerId,
    ) -> BTreeMap<TopicId, Vec<(PartitionIndex, u64)>> {
        let mut sizes = BTreeMap::<_, Vec<_>>::new();
        for (id, record) in image.partitions_of(broker_id) {
            let leader = record
                .leader()
                .filter(|_| !record.isr().contains(&broker_id));
            if let Some(usage) = leader.and_then(|leader| self.usage_of(image.broker(leader)?)) {
                let bytes = usage.of(id).map_or(0, |(bytes, _)| bytes);
                let topic = sizes.entry(id.topic_id).or_default();
                topic.push((id.partition, bytes));
            }
        }
        sizes
    }

    /// Returns the brokers as input for the planner. Unless `repairs` is set, a lost broker keeps
    /// its replicas.
    pub(super) fn brokers<'a>(
        &self,
        image: &'a Image,
        now: Duration,
        repairs: bool,
    ) -> Vec<Broker<'a>> {
        let accepts = |record: &BrokerRecord| {
            let usage = self.usage_of(record);
            let has_disk =
                usage.is_none_or(|usage| usage.total_bytes == 0 || usage.largest_free_bytes > 0);
            // A restarting broker still counts as a target. Otherwise its share of replicas would
            // be copied to other brokers first, and then moved again.
            !self.is_unfit(record, now)
                && record.flags.is_empty()
                && has_disk
                && record.demotion().is_none()
                && !self.is_unreachable(image, record.broker_id, now)
        };
        let broker = |record: &'a BrokerRecord| Broker {
            site: Site {
                broker: record.broker_id,
                rack: record.rack.as_deref(),
            },
            state: if record.has(BrokerFlag::Decommissioning) || (repairs && record.is_leaving()) {
                BrokerState::Leaving
            } else if accepts(record) {
                BrokerState::Open
            } else {
                BrokerState::Closed
            },
            disk: self.usage_of(record).and_then(Usage::disk),
        };
        image
            .brokers
            .values()
            .map(|record| broker(record))
            .collect()
    }

    /// Returns one partition as input for the planner. Replicas that have had a disk fault since
    /// `repair_cutoff` are marked for replacement.
    pub(super) fn partition(
        &self,
        image: &Image,
        id: PartitionId,
        record: &PartitionRecord,
        now: Duration,
        repair_cutoff: Option<Duration>,
    ) -> Partition {
        let reports = record.replicas().iter();
        let reports = reports.filter_map(|broker| self.usage.get(broker)?.of(id));
        let reports = reports.chain(self.moved.get(&id).map(|(_, earlier)| *earlier));
        // Take the largest size and the lowest write rate: a replica that is catching up is
        // smaller, and grows faster, than the partition.
        let usage = reports.reduce(|one, other| (one.0.max(other.0), one.1.min(other.1)));
        let (bytes, bytes_per_second) = usage.unwrap_or_default();
        let mut replicas = record.target_replicas();
        // A move in which another added replica has already caught up cannot be cancelled, so only
        // the abandoned target is replaced.
        let is_abandoned = |id: &BrokerId| {
            let is_pending = record.adding_replicas().contains(id) && !record.isr().contains(id);
            is_pending
                && image
                    .broker(*id)
                    .is_some_and(|broker| self.gives_up(record, broker, now))
        };
        let is_stuck = replicas.extract_if(.., |id| is_abandoned(id)).count() > 0;
        let lagging = replicas.iter().filter(|id| !record.isr().contains(id));
        let lagging = Vec::from_iter(lagging.copied());
        let faults = &self.disk_faults;
        let is_overdue = |broker_id: &BrokerId| {
            repair_cutoff.is_some_and(|at| faults.is_overdue(image, (id, *broker_id), at))
        };
        let backed_off = faults.backed_off(id, now);
        let mut unfit =
            Vec::from_iter(backed_off.filter(|broker_id| !replicas.contains(broker_id)));
        unfit.extend(lagging.iter().copied().filter(is_overdue));
        let leaves = |id: &BrokerId| {
            unfit.contains(id) || image.broker(*id).is_some_and(BrokerRecord::is_leaving)
        };
        let is_settled = lagging.is_empty() && !record.is_reassigning();
        // Plan again during a reassignment whose target includes a leaving or unfit replica,
        // because that reassignment may never complete.
        let is_busy = record.is_reassigning() && !is_stuck && !replicas.iter().any(leaves);
        Partition {
            mobility: if record.leader().is_none() || is_busy {
                Mobility::Fixed
            } else if record.managed() && is_settled {
                Mobility::Free
            } else {
                Mobility::IfRequired
            },
            is_ballast: !record.managed() && bytes < BALLAST_BYTES,
            replication_factor: record.final_replication_factor(),
            replicas,
            lagging,
            unfit,
            bytes,
            bytes_per_second,
            ..Partition::default()
        }
    }
}
