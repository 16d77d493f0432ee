//! Evens out the preferred leaders, and then the bytes that producers send to them. Both only
//! reorder replicas, so nothing is copied.

use std::collections::VecDeque;

use super::{
    Reason,
    layout::{Layout, scatter},
    load_balancing::{balance, narrows},
};

/// A difference in write load up to this many bytes per second never causes a leader change.
const RATE_TOLERANCE_MIN: u64 = 1 << 20;
/// The tolerance for write rates is this many times the tolerance for sizes, because rates vary
/// more.
const RATE_TOLERANCE_FACTOR: u64 = 3;
/// Two leaders are exchanged only if that shifts at least 1/20 of the tolerated difference in write
/// load.
const RATE_STEP_FRACTION: u64 = 20;

struct Leaders<'a, 'b> {
    layout: &'a mut Layout<'b>,
    counts: Vec<u64>,
    rates: Vec<u64>,
    /// Indexed by leader and then follower: the movable partitions whose leadership could pass from
    /// that leader to that follower. Outdated entries are skipped when they are read.
    offers: Vec<Vec<Vec<usize>>>,
}

impl Layout<'_> {
    pub(super) fn balance_leaders(&mut self) {
        let size = self.nodes.len();
        let mut leaders = Leaders {
            counts: vec![0; size],
            rates: vec![0; size],
            offers: vec![vec![Vec::new(); size]; size],
            layout: self,
        };
        for partition in 0..leaders.layout.partitions.len() {
            leaders.charge(partition);
        }
        leaders
            .offers
            .iter_mut()
            .flatten()
            .for_each(|offers| scatter(offers));
        while leaders.balance_counts() || leaders.balance_rates() {}
    }
}

impl Leaders<'_, '_> {
    fn balance_counts(&mut self) -> bool {
        let (peers, tolerance) = self.layout.peers(|node| self.counts[node]);
        let count = |this: &Self, node: usize| this.counts[node];
        let tolerance = tolerance.max(1);
        let direct = |this: &mut Self, from, to| this.pass_on(&[to, from]);
        let chained =
            |this: &mut Self, from, to| this.path(from, to).is_some_and(|path| this.pass_on(&path));
        balance(self, peers.clone(), tolerance, count, direct)
            || balance(self, peers, tolerance, count, chained)
    }

    /// Returns the shortest chain of brokers that can each take a leadership from the next, from
    /// `to` back to `from`. Such a chain balances leaders between brokers that share no partition.
    fn path(&mut self, from: usize, to: usize) -> Option<Vec<usize>> {
        let mut previous = vec![None; self.counts.len()];
        let mut queue = VecDeque::from([from]);
        while let Some(leader) = queue.pop_front().filter(|_| previous[to].is_none()) {
            for (follower, previous) in previous.iter_mut().enumerate() {
                if follower != from && previous.is_none() && self.offer(leader, follower).is_some()
                {
                    *previous = Some(leader);
                    queue.push_back(follower);
                }
            }
        }
        previous[to]?;
        Some(std::iter::successors(Some(to), |node| previous[*node]).collect())
    }

    fn pass_on(&mut self, path: &[usize]) -> bool {
        path.windows(2).all(|pair| {
            let partition = self.offer(pair[1], pair[0]);
            partition
                .inspect(|partition| self.transfer(*partition, pair[0], Reason::Leaders))
                .is_some()
        })
    }

    fn offer(&mut self, leader: usize, follower: usize) -> Option<usize> {
        let offers = &mut self.offers[leader][follower];
        while offers
            .pop_if(|partition| self.layout.replicas[*partition][0] != leader)
            .is_some()
        {}
        offers.last().copied()
    }

    /// Balances write load by swapping the leaderships of a busy and a quiet partition, which keeps
    /// the leader counts unchanged.
    fn balance_rates(&mut self) -> bool {
        let (peers, tolerance) = self.layout.peers(|node| self.rates[node]);
        let tolerance = (tolerance * RATE_TOLERANCE_FACTOR).max(RATE_TOLERANCE_MIN);
        let exchange = |this: &mut Self, from: usize, to: usize| {
            let layout = &*this.layout;
            let gap = this.rates[from] - this.rates[to];
            let offers = |leader: usize, follower: usize| {
                let offers = this.offers[leader][follower].iter().copied();
                let current =
                    offers.filter(move |partition| layout.replicas[*partition][0] == leader);
                current.map(|partition| (layout.partitions[partition].bytes_per_second, partition))
            };
            let pair = offers(to, from).min().and_then(|(low, quiet)| {
                let helps = |(rate, _): &(u64, usize)| {
                    let shift = rate.saturating_sub(low);
                    shift >= tolerance / RATE_STEP_FRACTION && narrows(shift, gap)
                };
                Some((offers(from, to).filter(helps).max()?.1, quiet))
            });
            if let Some((busy, quiet)) = pair {
                this.transfer(busy, to, Reason::Load);
                this.transfer(quiet, from, Reason::Load);
            }
            pair.is_some()
        };
        balance(
            self,
            peers,
            tolerance,
            |this, node| this.rates[node],
            exchange,
        )
    }

    fn transfer(&mut self, partition: usize, to: usize, reason: Reason) {
        let replicas = &mut self.layout.replicas[partition];
        self.counts[replicas[0]] -= 1;
        self.rates[replicas[0]] -= self.layout.partitions[partition].bytes_per_second;
        replicas.retain(|node| *node != to);
        replicas.insert(0, to);
        self.layout.note(partition, reason);
        self.charge(partition);
    }

    fn charge(&mut self, partition: usize) {
        let Some((&leader, followers)) = self.layout.replicas[partition].split_first() else {
            return;
        };
        self.counts[leader] += u64::from(!self.layout.partitions[partition].is_ballast);
        self.rates[leader] += self.layout.partitions[partition].bytes_per_second;
        if self.layout.is_free(partition) && !self.layout.partitions[partition].keeps_leader {
            for &follower in followers {
                self.offers[leader][follower].push(partition);
            }
        }
    }
}
