//! Evens out bytes and replica counts, always from the fullest broker to the emptiest one that can
//! take one of its partitions. A broker therefore rarely both gives and receives.

use super::{
    BrokerState, Reason,
    layout::{Layout, Movable},
};

/// A difference in bytes up to this is never worth a move.
const BYTES_TOLERANCE_MIN: u64 = 1 << 20;
/// A step that levels counts ignores a gap in bytes up to this fraction of the tolerance. Counts may
/// stay uneven, and any drift in sizes would otherwise allow another step.
const MARGIN_FRACTION: u64 = 4;

/// Makes steps between brokers whose loads differ by more than `tolerance`. `step` returns whether
/// it found one. Returns whether any was made.
pub(super) fn level<S>(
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

/// Returns whether shifting `amount` narrows `gap` to at most a third, if it overshoots. A step that
/// merely swaps the roles of two brokers would be undone by the next change in size.
pub(super) fn narrows(amount: u64, gap: u64) -> bool {
    amount > 0 && amount.saturating_mul(3) <= gap.saturating_mul(2)
}

impl Layout<'_> {
    /// Returns whether any replica moved. Counts are leveled only once the bytes are.
    pub(super) fn level_replicas(&mut self) -> bool {
        self.level_by(Reason::Bytes) || self.level_by(Reason::Replicas)
    }

    fn level_by(&mut self, reason: Reason) -> bool {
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
            // One search then rules out all brokers of a rack that the spread forbids.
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
        level(self, peers, tolerance, load, step)
    }
}
