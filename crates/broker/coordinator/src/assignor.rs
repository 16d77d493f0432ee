//! The server-side assignors of consumer groups and share groups.
//!
//! Topics with the same subscribers form a *pool*, whose partitions are balanced together. So a
//! group whose members all have the same subscription is assigned in O(partitions × log members).

mod balance;

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{Assignor, GroupType, Member, Membership, Role, Topics, Unit, Units};

use self::balance::balance;

/// Maximum number of balancing passes over the pools. It bounds the work for groups with many
/// different subscriptions. A few passes normally suffice.
const BALANCE_ROUNDS_MAX: usize = 32;

/// The partitions of all topics that have the same set of subscribers.
struct Pool {
    /// Indexes of the members, ascending.
    members: Vec<usize>,
    /// The partitions, ascending.
    units: Vec<Unit>,
}

impl Membership {
    /// Returns the assignor that most members prefer, or else `default`.
    pub fn assignor(&self, default: Assignor) -> Assignor {
        let votes = |assignor| {
            self.members()
                .values()
                .filter(|member| member.profile.assignor == Some(assignor))
                .count()
        };
        let best = Assignor::ALL
            .into_iter()
            .max_by_key(|assignor| (votes(*assignor), *assignor == default));
        best.unwrap_or(default)
    }
}

/// Computes the target assignment of each member of a consumer or share group.
pub(crate) fn assign(group: &Membership, default: Assignor, topics: &dyn Topics) -> Vec<Units> {
    let members = Vec::from_iter(group.members().values());
    let mut targets = vec![Units::new(); members.len()];
    if group.header().group_type == GroupType::Share {
        for pool in pools(&members, Role::Shared, topics) {
            share(&members, pool, &mut targets);
        }
    } else {
        let pools = pools(&members, Role::Active, topics);
        match group.assignor(default) {
            Assignor::Uniform => uniform(&members, &pools, &mut targets),
            Assignor::Range => range(&members, pools, &mut targets),
        }
    }
    targets
}

/// Groups the subscribed partitions into pools, sorted by ascending number of subscribers.
fn pools(members: &[&Member], role: Role, topics: &dyn Topics) -> Vec<Pool> {
    let mut by_subscription: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, Member { profile, .. }) in members.iter().enumerate() {
        by_subscription
            .entry((&profile.topics, &profile.matches))
            .or_default()
            .push(index);
    }
    let classes = Vec::from_iter(by_subscription.into_values());
    let mut by_topic: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (class, indexes) in classes.iter().enumerate() {
        for name in members[indexes[0]].profile.subscribed() {
            by_topic.entry(name).or_default().push(class);
        }
    }
    let mut by_subscribers: BTreeMap<Vec<usize>, Vec<Unit>> = BTreeMap::new();
    for (name, subscribers) in by_topic {
        if let Some(id) = topics.topic_id(name) {
            let units =
                (0..topics.partition_count(name)).map(|index| Unit::of_topic(role, id, index));
            by_subscribers.entry(subscribers).or_default().extend(units);
        }
    }
    let mut pools = Vec::from_iter(by_subscribers.into_iter().map(|(subscribers, mut units)| {
        let mut members = Vec::from_iter(
            subscribers
                .iter()
                .flat_map(|class| &classes[*class])
                .copied(),
        );
        members.sort_unstable();
        units.sort_unstable();
        Pool { members, units }
    }));
    pools.sort_by_key(|pool| pool.members.len());
    pools
}

/// Gives each partition one owner and evens out the counts, moving as few partitions as possible.
fn uniform(members: &[&Member], pools: &[Pool], targets: &mut [Units]) {
    let mut loads = vec![0; members.len()];
    let mut states = Vec::new();
    for pool in pools {
        let mut free = Vec::from_iter(pool.units.iter().copied().map(Some));
        let held = Vec::from_iter(pool.members.iter().map(|index| {
            let mut kept = Vec::from_iter(
                pool.positions(members[*index])
                    .filter_map(|at| free[at].take()),
            );
            // Sort by partition number first. A member gives up the partitions at the end of its
            // list, so it then loses some of each topic instead of one whole topic.
            kept.sort_unstable_by_key(|unit| (unit.partition, unit.source));
            loads[*index] += kept.len();
            kept
        }));
        states.push((pool, held, Vec::from_iter(free.into_iter().flatten())));
    }
    for _ in 0..BALANCE_ROUNDS_MAX {
        let mut changed = false;
        for (pool, held, free) in &mut states {
            changed |= balance(&pool.members, &mut loads, held, std::mem::take(free));
        }
        if !changed {
            break;
        }
    }
    for (pool, held, _) in states {
        for (index, units) in pool.members.iter().zip(held) {
            targets[*index].extend(units);
        }
    }
}

/// Splits each topic into consecutive ranges, so that co-partitioned topics stay together.
fn range(members: &[&Member], pools: Vec<Pool>, targets: &mut [Units]) {
    for mut pool in pools {
        // Order static members first and by instance id, so that they keep their ranges when they
        // restart with new member ids.
        pool.members.sort_by_key(|index| {
            let instance = &members[*index].profile.instance_id;
            (Reverse(instance.is_some()), instance)
        });
        let count = pool.members.len();
        for topic in pool.units.chunk_by(|a, b| a.source == b.source) {
            let mut units = topic.iter();
            for (rank, index) in pool.members.iter().enumerate().take(topic.len()) {
                let size = topic.len() / count + usize::from(rank < topic.len() % count);
                targets[*index].extend(units.by_ref().take(size));
            }
        }
    }
}

/// Assigns a share group's pool: each partition gets at least one member and each member at least
/// one partition, with as few members per partition as possible.
fn share(members: &[&Member], pool: Pool, targets: &mut [Units]) {
    if pool.members.len() <= pool.units.len() {
        return uniform(members, &[pool], targets);
    }
    // With more members than partitions, the members are spread over the partitions.
    let mut readers = vec![Vec::new(); pool.units.len()];
    let mut free = Vec::new();
    for index in &pool.members {
        match pool.positions(members[*index]).next() {
            Some(at) => readers[at].push(*index),
            None => free.push(*index),
        }
    }
    let mut loads = Vec::from_iter(readers.iter().map(Vec::len));
    balance(
        &Vec::from_iter(0..readers.len()),
        &mut loads,
        &mut readers,
        free,
    );
    for (unit, indexes) in pool.units.iter().zip(readers) {
        for index in indexes {
            targets[index].insert(*unit);
        }
    }
}

impl Pool {
    /// Returns the positions in this pool of the partitions in the member's previous target.
    fn positions(&self, member: &Member) -> impl Iterator<Item = usize> {
        let bounds = self.units.first().zip(self.units.last());
        let within = bounds
            .into_iter()
            .flat_map(|(first, last)| member.target.range(*first..=*last));
        within.filter_map(|unit| self.units.binary_search(unit).ok())
    }
}
