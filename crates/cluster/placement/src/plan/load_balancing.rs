//! Evens out bytes and replica counts, always from the fullest broker to the emptiest one that can
//! take one of its partitions. A broker therefore rarely both gives and receives.

use super::{
    BrokerState, Reason,
    layout::{Layout, Movable},
};

/// A difference between two brokers of up to this many bytes never causes a move.
const BYTES_TOLERANCE_MIN: u64 = 1 << 20;
/// When replica counts are balanced, a quarter of the byte tolerance is subtracted from the
/// difference in bytes. Counts may stay uneven, and every small drift in sizes would otherwise
/// allow another move.
const MARGIN_FRACTION: u64 = 4;

/// Calls `step(state, from, to)` for pairs of brokers whose loads differ by more than `tolerance`,
/// until no step succeeds. Returns whether any step did.
pub(super) fn balance<S>(
    state: &mut S,
    peers: Vec<usize>,
    tolerance: u64,
    load: impl Fn(&S, usize) -> u64,
    mut step: impl FnMut(&mut S, usize, usize) -> bool,
) -> bool {
    let size = peers.iter().max().map_or(0, |last| last + 1);
    let mut exhausted = vec![false; size];
    let mut stuck = vec![false; size * size];
    let mut peers = Vec::from_iter(peers.into_iter().map(|node| (0, node)));
    let mut moved = false;
    loop {
        // An insertion sort, because a step changes only two loads.
        for mut at in 0..peers.len() {
            let node = peers[at].1;
            let load = load(state, node);
            while at > 0 && peers[at - 1].0 > load {
                peers[at] = peers[at - 1];
                at -= 1;
            }
            peers[at] = (load, node);
        }
        let Some(&(highest, from)) = peers.iter().rfind(|(_, node)| !exhausted[*node]) else {
            return moved;
        };
        let far = peers.partition_point(|(load, _)| load + tolerance < highest);
        exhausted[from] = !peers[..far].iter().any(|&(_, to)| {
            let stuck = &mut stuck[from * size + to];
            *stuck = *stuck || !step(state, from, to);
            !*stuck
        });
        moved |= !exhausted[from];
    }
}

/// Returns whether moving `amount` helps to close the `gap` between two brokers: it may overshoot
/// by at most a third of the gap. A move that only swaps which broker is fuller would be undone by
/// the next change in size.
pub(super) fn narrows(amount: u64, gap: u64) -> bool {
    amount > 0 && amount.saturating_mul(3) <= gap.saturating_mul(2)
}

impl Layout<'_> {
    /// Balances bytes and, once those are even, replica counts. Returns whether any replica moved.
    pub(super) fn balance_replicas(&mut self) -> bool {
        self.balance_by(Reason::Bytes) || self.balance_by(Reason::Replicas)
    }

    fn balance_by(&mut self, reason: Reason) -> bool {
        let load = |layout: &Layout<'_>, node: usize| match reason {
            Reason::Bytes => layout.nodes[node].weight,
            _ => layout.nodes[node].count,
        };
        let (peers, tolerance) = self.peers(|node| load(self, node));
        let tolerance = tolerance.max(match reason {
            Reason::Bytes => BYTES_TOLERANCE_MIN,
            _ => 1,
        });
        let margin = match reason {
            Reason::Bytes => 0,
            _ => self.peers(|node| self.nodes[node].weight).1 / MARGIN_FRACTION,
        };
        let size = self.nodes.len();
        let mut cursors = vec![0; size];
        let mut closed_racks = vec![false; size * size];
        let step = |layout: &mut Layout<'_>, from: usize, to: usize| {
            let is_closed = &mut closed_racks[from * size + layout.nodes[to].rack];
            if *is_closed || layout.nodes[to].state != BrokerState::Open {
                return false;
            }
            let movable = &layout.nodes[from].movable;
            let gap = layout.nodes[from]
                .weight
                .saturating_sub(layout.nodes[to].weight + margin);
            // Assume that no partition may move to this rack, until the search finds one. A failed
            // search then rules out all other brokers of the rack too.
            *is_closed = true;
            let mut places = (cursors[from]..movable.len()).chain(0..cursors[from]);
            let changes_rack = layout.nodes[from].rack != layout.nodes[to].rack;
            let found = places.find(|at| {
                let Movable {
                    partition,
                    weight,
                    is_in_every_rack,
                } = movable[*at];
                let helps = narrows(weight, gap) || (reason != Reason::Bytes && weight == 0);
                if (changes_rack && is_in_every_rack)
                    || !(helps || *is_closed)
                    || !layout.replicas[partition].contains(&from)
                    || !layout.keeps_spread(partition, from, to)
                {
                    return false;
                }
                *is_closed = false;
                helps
                    && !layout.partitions[partition].keeps_brokers
                    && layout.is_candidate(partition, to)
                    && layout.fits(partition, to)
            });
            let Some(at) = found else {
                return false;
            };
            cursors[from] = at;
            layout.change(movable[at].partition, Some(from), Some(to), reason);
            true
        };
        balance(self, peers, tolerance, load, step)
    }
}
