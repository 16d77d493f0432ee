//! Replication throttles (KIP-73), which limit the rate at which out-of-sync replicas catch up.
//!
//! Leaders push records, so they enforce both sides of a throttle. A follower's rate is divided
//! equally among the brokers that lead its throttled, out-of-sync replicas.
//!
//! Replicas that the balancer adds are limited only by the balancer's own rate, on both sides.
//! Topic configs do not apply, because a topic's owner could use them to stall a move. Bytes
//! appended during such a move do not count against the rate, so that the move always finishes.
//!
//! A leader cannot use another leader's unused share. That would need a credit protocol for each
//! throttled partition.
//!
//! # Invariant
//! Traffic to a member of the ISR is neither delayed nor counted (guarantee `tenant-fairness`).

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;

use ottla_access::{Burst, RateMeter};
use ottla_config::{ThrottledReplicas, TopicConfig};
use ottla_metadata::{Changed, ConfigResource, Image, PartitionRecord};
use ottla_partition::{Grant, THROTTLE_RETRY_MS};
use ottla_types::{BrokerId, MonotonicMs, PartitionId};

use crate::config::settings::Settings;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// A throttled follower may burst by four retry intervals, so that late retries do not lower its
/// rate.
const BURST: Burst = Burst {
    initial: Duration::from_millis(4 * THROTTLE_RETRY_MS),
    sustained: Duration::from_millis(4 * THROTTLE_RETRY_MS),
};
/// A throttled read is sized so that this many fit into one second of the rate.
const READS_PER_SECOND: usize = 10;

type FollowerReplica = (PartitionId, BrokerId);

/// The replication throttles of the partitions that this broker leads, shared by all shards.
#[derive(Default)]
pub(crate) struct ReplicationThrottle(Mutex<State>);

#[derive(Default)]
struct State {
    image_index: u64,
    /// The limits on each throttled replica.
    limits: BTreeMap<FollowerReplica, Vec<Limit>>,
    meters: BTreeMap<(BrokerId, Origin), RateMeter>,
    /// The partitions of the whole cluster that the balancer is moving.
    balancing: BTreeSet<PartitionId>,
    /// The growth of each log that the balancer copies from this broker.
    growth: BTreeMap<FollowerReplica, Growth>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Operator,
    Balancer,
}

#[derive(Default)]
struct Growth {
    /// The size of the log at the last read.
    log_bytes: Option<usize>,
    /// The bytes appended to the log that may still be sent without counting against the rate.
    credit: f64,
}

#[derive(Debug, PartialEq, Eq)]
struct Limit {
    /// The broker whose rate this is: the leader or the follower.
    broker: BrokerId,
    origin: Origin,
    bytes_per_second: usize,
}

impl ReplicationThrottle {
    /// Recomputes the limits, unless another shard has already applied this image.
    pub(crate) fn configure(&self, settings: &Settings, changed: &Changed, local: BrokerId) {
        let image = &settings.image;
        let state = &mut *self.0.lock();
        if image.index < state.image_index || (image.index == state.image_index && !changed.all) {
            return;
        }
        state.image_index = image.index;
        state.limits = limits(settings, local);
        if changed.all {
            let moving = image.partitions().filter(|(_, record)| record.balancing());
            state.balancing = moving.map(|(id, _)| id).collect();
        }
        let is_balancing = |id: &PartitionId| {
            image
                .partition(*id)
                .is_some_and(|record| record.balancing())
        };
        state.balancing.retain(is_balancing);
        state
            .balancing
            .extend(changed.partitions.iter().copied().filter(is_balancing));
        let mut growth = std::mem::take(&mut state.growth);
        for (replica, limits) in balancer_limits(image, &state.balancing, local) {
            state.limits.insert(replica, limits.into());
            state
                .growth
                .insert(replica, growth.remove(&replica).unwrap_or_default());
        }
        if state.limits.is_empty() {
            state.meters.clear();
        }
    }

    /// Requests permission to read up to `bytes` of a log of `log_bytes`, for a follower outside
    /// the ISR.
    pub(crate) fn reserve(
        &self,
        replica: FollowerReplica,
        now: MonotonicMs,
        log_bytes: usize,
        bytes: usize,
    ) -> Grant {
        let mut state = self.0.lock();
        if let Some(growth) = state.growth.get_mut(&replica) {
            let earlier = growth.log_bytes.replace(log_bytes).unwrap_or(log_bytes);
            growth.credit += log_bytes.saturating_sub(earlier) as f64;
        }
        let limits = state.limits.get(&replica).into_iter().flatten();
        let Some(rate) = limits.map(|limit| limit.bytes_per_second).min() else {
            return Grant::Unlimited;
        };
        let bytes = bytes.min(log_bytes).min(rate / READS_PER_SECOND).max(1);
        let has_credit = state
            .growth
            .get(&replica)
            .is_some_and(|growth| growth.credit >= bytes as f64);
        if state.record(replica, now, 0.0) && !has_credit {
            return Grant::Wait;
        }
        state.record(replica, now, bytes as f64);
        Grant::Reserved(bytes)
    }

    /// Replaces a reservation with the number of bytes that were actually read.
    pub(crate) fn settle(
        &self,
        replica: FollowerReplica,
        now: MonotonicMs,
        reserved: usize,
        read: usize,
    ) {
        self.0
            .lock()
            .record(replica, now, read as f64 - reserved as f64);
    }
}

impl State {
    /// Charges `bytes` to a replica's limits, and returns whether one of them is exceeded.
    fn record(&mut self, replica: FollowerReplica, now: MonotonicMs, mut bytes: f64) -> bool {
        if let Some(growth) = self.growth.get_mut(&replica) {
            let exempt = bytes.clamp(0.0, growth.credit);
            growth.credit -= exempt;
            bytes -= exempt;
        }
        let mut is_exceeded = false;
        for limit in self.limits.get(&replica).into_iter().flatten() {
            let meter = self.meters.entry((limit.broker, limit.origin)).or_default();
            meter.record(
                Duration::from_millis(now.0),
                limit.bytes_per_second as f64,
                bytes,
            );
            is_exceeded |= !meter.delay(BURST).is_zero();
        }
        is_exceeded
    }
}

/// Returns the limits on the out-of-sync replicas of the partitions that `local` leads.
fn limits(settings: &Settings, local: BrokerId) -> BTreeMap<FollowerReplica, Vec<Limit>> {
    let image = &settings.image;
    let mut limits: BTreeMap<_, Vec<Limit>> = BTreeMap::new();
    let mut add = |replica, broker, bytes_per_second| {
        limits.entry(replica).or_default().push(Limit {
            broker,
            origin: Origin::Operator,
            bytes_per_second,
        });
    };
    if let Some(rate) = rate(image, local, LEADER_RATE) {
        for (replica, leader) in listed_replicas(settings, Side::Leader) {
            if leader == local {
                add(replica, local, rate);
            }
        }
    }
    if image
        .brokers
        .keys()
        .any(|broker| rate(image, *broker, FOLLOWER_RATE).is_some())
    {
        let listed = listed_replicas(settings, Side::Follower);
        let mut leaders: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
        for &((_, follower), leader) in &listed {
            leaders.entry(follower).or_default().insert(leader);
        }
        for (replica @ (_, follower), leader) in listed {
            if leader == local
                && let Some(rate) = rate(image, follower, FOLLOWER_RATE)
            {
                add(replica, follower, rate.div_ceil(leaders[&follower].len()));
            }
        }
    }
    limits
}

/// Returns the limits on the replicas that the balancer copies from `local`.
fn balancer_limits(
    image: &Image,
    balancing: &BTreeSet<PartitionId>,
    local: BrokerId,
) -> Vec<(FollowerReplica, [Limit; 2])> {
    let mut own = Vec::new();
    let mut leaders = BTreeMap::<BrokerId, BTreeSet<BrokerId>>::new();
    for &id in balancing {
        if let (Some(record), Some(topic)) = (image.partition(id), image.topic_name(id.topic_id))
            && let Some(leader) = record.leader()
            && !is_emergency(image, topic, record)
        {
            for follower in record.balancer_targets() {
                leaders.entry(follower).or_default().insert(leader);
                own.extend((leader == local).then_some((id, follower)));
            }
        }
    }
    let rate = usize::try_from(image.balancer_settings().bytes_per_second).unwrap_or(usize::MAX);
    let limit = |broker, shares| Limit {
        broker,
        origin: Origin::Balancer,
        bytes_per_second: rate.div_ceil(shares),
    };
    let limits = |replica @ (_, follower): FollowerReplica| {
        (
            replica,
            [limit(local, 1), limit(follower, leaders[&follower].len())],
        )
    };
    own.into_iter().map(limits).collect()
}

/// Returns whether a partition is below `min.insync.replicas` and most of its replicas have failed,
/// in which case its repair is not throttled. Both are required, because a topic's owner can cause
/// the first condition by raising `min.insync.replicas`.
fn is_emergency(image: &Image, topic: &str, record: &PartitionRecord) -> bool {
    let has_failed = |id: &&BrokerId| image.is_replica_offline(**id) || record.is_offline_on(**id);
    let replicas = record.original_replicas();
    record.isr().len() < image.min_insync_replicas(topic, record.replication_factor())
        && replicas.iter().filter(has_failed).count() * 2 > replicas.len()
}

/// Returns a broker's throttled rate in bytes per second, if one is set.
pub(crate) fn rate(image: &Image, broker: BrokerId, key: &str) -> Option<usize> {
    let layers = [
        ConfigResource::Broker(broker),
        ConfigResource::ClusterDefault,
    ];
    let value = layers
        .iter()
        .find_map(|layer| image.configs_of(layer)?.get(key))?;
    value.trim().parse().ok()
}

/// Whether a throttle applies to the leader or the follower of a replica stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Leader,
    Follower,
}

impl Side {
    fn list(self, config: &TopicConfig) -> Option<&ThrottledReplicas> {
        match self {
            Side::Leader => config.leader_throttled_replicas.as_ref(),
            Side::Follower => config.follower_throttled_replicas.as_ref(),
        }
    }
}

/// Returns the out-of-sync replicas that are throttled on `side`, each with its leader.
fn listed_replicas(settings: &Settings, side: Side) -> Vec<(FollowerReplica, BrokerId)> {
    let lists = settings.configured().filter_map(|name| {
        let list = side.list(&settings.of(name).config)?;
        Some((list, settings.image.topic(name)?))
    });
    let mut replicas = Vec::new();
    for (list, topic) in lists {
        let is_listed = LazyCell::new(|| list.matcher());
        for (&partition, record) in &topic.partitions {
            let Some(leader) = record.leader() else {
                continue;
            };
            let id = PartitionId {
                topic_id: topic.topic_id,
                partition,
            };
            for &follower in record
                .replicas()
                .iter()
                .filter(|replica| !record.isr().contains(replica))
            {
                let broker = if side == Side::Leader {
                    leader
                } else {
                    follower
                };
                let is_moved = record.balancer_targets().any(|target| target == follower);
                if !is_moved && is_listed(partition, broker) {
                    replicas.push(((id, follower), leader));
                }
            }
        }
    }
    replicas
}

#[cfg(test)]
mod tests;
