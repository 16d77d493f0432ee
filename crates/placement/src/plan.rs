//! Plans the reassignment of existing partitions.

use std::collections::BTreeMap;

use ottla_types::BrokerId;

use crate::{
    Site,
    balance::{Choice, balance},
};

#[derive(Clone, Debug)]
pub struct Partition {
    /// The current replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    pub replication_factor: usize,
}

/// The partition with this index needs more replicas than there are brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooFewBrokers(pub usize);

/// Returns the target replicas of each partition on the distinct `brokers`. Each goal yields to
/// those before it:
///
/// 1. A partition's replicas are spread as evenly as possible over the racks.
/// 2. The brokers hold equally many replicas.
/// 3. The fewest replicas are copied.
/// 4. The brokers are the preferred leaders of equally many partitions.
/// 5. The fewest preferred leaders change.
pub fn plan(
    brokers: &[Site<'_>],
    partitions: &[Partition],
) -> Result<Vec<Vec<BrokerId>>, TooFewBrokers> {
    let is_too_large = |partition: &Partition| partition.replication_factor > brokers.len();
    if let Some(index) = partitions.iter().position(is_too_large) {
        return Err(TooFewBrokers(index));
    }
    // Equally good moves are taken in this order, which mixes the partitions of all topics.
    let mut order = Vec::from_iter(0..partitions.len());
    order.sort_by_key(|index| (*index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let partitions = Vec::from_iter(order.iter().map(|index| &partitions[*index]));
    let replicas = choose_replicas(brokers, &partitions);
    let leaders = choose_leaders(brokers, &partitions, &replicas);

    let mut targets = vec![Vec::new(); order.len()];
    for ((index, mut choice), leader) in order.into_iter().zip(replicas).zip(leaders) {
        choice.chosen.sort_by_key(|broker| {
            let position = choice.current.iter().position(|it| it == broker);
            (
                !leader.chosen.contains(broker),
                position.unwrap_or(usize::MAX),
            )
        });
        targets[index] = choice.chosen.iter().map(|at| brokers[*at].broker).collect();
    }
    Ok(targets)
}

fn choose_replicas(brokers: &[Site<'_>], partitions: &[&Partition]) -> Vec<Choice> {
    let indexes: BTreeMap<_, _> = brokers.iter().map(|site| site.broker).zip(0..).collect();
    // A rack is identified by the index of its first broker.
    let rack_of = |(at, site): (usize, &Site<'_>)| {
        let is_same = |other: &Site<'_>| site.rack.is_some() && other.rack == site.rack;
        brokers.iter().position(is_same).unwrap_or(at)
    };
    let racks = Vec::from_iter(brokers.iter().enumerate().map(rack_of));
    let in_rack_of = |chosen: &[usize], broker: usize| {
        let same = chosen.iter().filter(|it| racks[**it] == racks[broker]);
        same.count()
    };
    let mut loads = vec![0_usize; brokers.len()];
    let mut choices = Vec::new();
    for partition in partitions {
        let current = partition.replicas.iter();
        let current = Vec::from_iter(current.filter_map(|id| indexes.get(id).copied()));
        let mut chosen = Vec::new();
        for _ in 0..partition.replication_factor {
            let free = (0..brokers.len()).filter(|broker| !chosen.contains(broker));
            let best = free.min_by_key(|&broker| {
                let is_copy = !current.contains(&broker);
                (in_rack_of(&chosen, broker), is_copy, loads[broker])
            });
            chosen.extend(best.inspect(|broker| loads[*broker] += 1));
        }
        choices.push(Choice { current, chosen });
    }
    let keeps_spread = |_, chosen: &[usize], from: usize, to: usize| {
        racks[from] == racks[to] || in_rack_of(chosen, to) < in_rack_of(chosen, from)
    };
    balance(&mut choices, brokers.len(), &keeps_spread);
    choices
}

fn choose_leaders(
    brokers: &[Site<'_>],
    partitions: &[&Partition],
    replicas: &[Choice],
) -> Vec<Choice> {
    let start = |(partition, replicas): (&&Partition, &Choice)| {
        let leads = |at: &&usize| partition.replicas.first() == Some(&brokers[**at].broker);
        let current = replicas.chosen.iter().find(leads);
        Choice {
            chosen: Vec::from_iter(current.or(replicas.chosen.first()).copied()),
            current: Vec::from_iter(current.copied()),
        }
    };
    let mut leaders = Vec::from_iter(partitions.iter().zip(replicas).map(start));
    let is_replica =
        |partition: usize, _: &[usize], _, to| replicas[partition].chosen.contains(&to);
    balance(&mut leaders, brokers.len(), &is_replica);
    leaders
}

#[cfg(test)]
mod tests;
