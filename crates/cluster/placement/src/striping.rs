//! Replica placement for new partitions: round robin over a ring of brokers with alternating racks,
//! which spreads leaders over brokers and each partition's replicas over racks.
//!
//! # Invariants
//! * A partition's replicas are distinct, and the first is on an active broker.
//! * An unused rack takes priority; after that, active brokers come before inactive ones.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::BrokerId;

use crate::Site;

/// The brokers available for replica placement.
#[derive(Debug)]
pub struct Striping<'a> {
    /// The active brokers, ordered so that racks alternate.
    active: Vec<Site<'a>>,
    /// The fenced, disconnected or stopping brokers, ordered so that racks alternate.
    passive: Vec<Site<'a>>,
}

impl<'a> Striping<'a> {
    /// Creates a placement over all `brokers`. Only those in `active` become initial leaders.
    pub fn new(brokers: &[Site<'a>], active: &BTreeSet<BrokerId>) -> Striping<'a> {
        let sites = |wanted: bool| {
            let brokers = brokers.iter().copied();
            ring(brokers.filter(|site| active.contains(&site.broker) == wanted))
        };
        Striping {
            active: sites(true),
            passive: sites(false),
        }
    }

    /// Returns the highest possible replication factor.
    pub fn capacity(&self) -> usize {
        self.active.len() + self.passive.len()
    }

    pub fn can_lead(&self) -> bool {
        !self.active.is_empty()
    }

    /// Places `count` partitions with `replicas` replicas each. The caller must have checked
    /// [`Striping::capacity`] and [`Striping::can_lead`].
    #[must_use]
    pub fn place(&self, seed: u64, count: usize, replicas: usize) -> Vec<Vec<BrokerId>> {
        let ring = self.active.len();
        if ring == 0 {
            return Vec::new();
        }
        let start = remainder(seed, ring);
        let first_shift = remainder(seed / 7919, ring);
        let mut placed = Vec::with_capacity(count);
        for partition in 0..count {
            let leader = (start + partition) % ring;
            // Shift the followers on each lap around the ring, so that a leader gets different
            // followers.
            let shift = first_shift + partition / ring;
            placed.push(self.place_one(leader, shift, replicas));
        }
        placed
    }

    /// Adds active brokers to `replicas` until there are `count`, unused racks first. `turn`
    /// spreads consecutive partitions over the brokers.
    #[must_use]
    pub fn extend(&self, replicas: &[BrokerId], turn: usize, count: usize) -> Vec<BrokerId> {
        let sites = self.active.iter().chain(&self.passive);
        let used = sites.filter(|site| replicas.contains(&site.broker));
        let racks = used.filter_map(|site| site.rack).collect();
        let active = rotated(&self.active, turn, self.active.len());
        fill(replicas.to_vec(), racks, &active, &[], count)
    }

    fn place_one(&self, leader: usize, shift: usize, replicas: usize) -> Vec<BrokerId> {
        let leader_site = self.active[leader];
        let racks = leader_site.rack.into_iter().collect();
        let after = rotated(&self.active, leader + 1, self.active.len() - 1);
        let active = rotated(&after, shift, after.len());
        let passive = rotated(&self.passive, leader + shift, self.passive.len());
        fill(vec![leader_site.broker], racks, &active, &passive, replicas)
    }
}

/// Adds brokers to `chosen`, which occupies `racks`, until it has `replicas` or none is left.
fn fill<'a>(
    mut chosen: Vec<BrokerId>,
    mut racks: BTreeSet<&'a str>,
    active: &[Site<'a>],
    passive: &[Site<'a>],
    replicas: usize,
) -> Vec<BrokerId> {
    while chosen.len() < replicas {
        let free = |site: &&Site<'_>| !chosen.contains(&site.broker);
        let apart = |site: &&Site<'_>| site.rack.is_none_or(|rack| !racks.contains(rack));
        let next = active.iter().filter(free).find(apart);
        let next = next.or_else(|| passive.iter().filter(free).find(apart));
        let next = next.or_else(|| active.iter().find(free));
        let Some(next) = next.or_else(|| passive.iter().find(free)) else {
            break;
        };
        racks.extend(next.rack);
        chosen.push(next.broker);
    }
    chosen
}

/// Orders brokers so that neighbours are in different racks where possible. A broker without a rack
/// counts as its own rack.
fn ring<'a>(sites: impl Iterator<Item = Site<'a>>) -> Vec<Site<'a>> {
    let mut racks: BTreeMap<(Option<&str>, Option<BrokerId>), Vec<Site<'a>>> = BTreeMap::new();
    for site in sites {
        let alone = site.rack.is_none().then_some(site.broker);
        racks.entry((site.rack, alone)).or_default().push(site);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    let rounds =
        (0..longest).flat_map(|round| racks.values().filter_map(move |rack| rack.get(round)));
    rounds.copied().collect()
}

fn rotated<'a>(sites: &[Site<'a>], start: usize, count: usize) -> Vec<Site<'a>> {
    let start = if sites.is_empty() {
        0
    } else {
        start % sites.len()
    };
    sites
        .iter()
        .cycle()
        .skip(start)
        .take(count)
        .copied()
        .collect()
}

fn remainder(seed: u64, divisor: usize) -> usize {
    let divisor = u64::try_from(divisor).unwrap_or(u64::MAX).max(1);
    usize::try_from(seed % divisor).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement<'a>(
        active: &[(i32, Option<&'a str>)],
        passive: &[(i32, Option<&'a str>)],
    ) -> Striping<'a> {
        let sites = |all: &[(i32, Option<&'a str>)]| {
            ring(all.iter().map(|&(id, rack)| Site {
                broker: BrokerId(id),
                rack,
            }))
        };
        Striping {
            active: sites(active),
            passive: sites(passive),
        }
    }

    fn leaders(placed: &[Vec<BrokerId>]) -> BTreeMap<BrokerId, usize> {
        let mut count = BTreeMap::new();
        for replicas in placed {
            *count.entry(replicas[0]).or_default() += 1;
        }
        count
    }

    #[test]
    fn leaders_and_replicas_spread_evenly() {
        let sites: Vec<_> = (1..=5).map(|id| (id, None)).collect();
        for seed in 0..40 {
            let placed = placement(&sites, &[]).place(seed, 100, 3);
            assert!(
                leaders(&placed).values().all(|&led| led == 20),
                "seed {seed}"
            );
            let mut held: BTreeMap<BrokerId, usize> = BTreeMap::new();
            for replicas in &placed {
                let distinct: BTreeSet<_> = replicas.iter().collect();
                assert_eq!(distinct.len(), 3);
                for &replica in replicas {
                    *held.entry(replica).or_default() += 1;
                }
            }
            assert!(
                held.values().all(|&count| (55..=65).contains(&count)),
                "{seed} {held:?}"
            );
        }
    }

    #[test]
    fn the_replicas_of_a_partition_are_in_different_racks() {
        let racks = [
            (1, Some("a")),
            (2, Some("a")),
            (3, Some("b")),
            (4, Some("b")),
            (5, Some("c")),
        ];
        let rack_of: BTreeMap<_, _> = racks
            .iter()
            .map(|&(id, rack)| (BrokerId(id), rack))
            .collect();
        for replicas in placement(&racks, &[]).place(3, 50, 3) {
            let used: BTreeSet<_> = replicas.iter().map(|replica| rack_of[replica]).collect();
            assert_eq!(used.len(), 3, "{replicas:?}");
        }
    }

    #[test]
    fn brokers_out_of_service_are_chosen_last_and_never_as_leader() {
        for seed in 0..10 {
            let sites = placement(&[(1, None), (2, None)], &[(3, None)]);
            for replicas in sites.place(seed, 8, 2) {
                assert!(!replicas.contains(&BrokerId(3)));
            }
            for replicas in sites.place(seed, 8, 3) {
                assert_eq!(replicas.last(), Some(&BrokerId(3)));
            }
        }
    }

    #[test]
    fn one_broker_is_enough_for_one_replica() {
        assert_eq!(
            placement(&[(4, None)], &[]).place(9, 2, 1),
            vec![vec![BrokerId(4)]; 2]
        );
    }
}
