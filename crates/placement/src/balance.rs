//! Evens out the number of partitions per broker with the fewest changes.
//!
//! This is a minimum-cost flow, solved by successive shortest paths. The nodes are the brokers. An
//! edge from one to another is a partition that can exchange the first for the second, at a cost of
//! 1 if that adds a change and -1 if it undoes one.
//!
//! # Invariant
//! No cycle has a negative cost, so no other choice reaches the same loads with fewer changes.

use std::cmp::Reverse;

/// The brokers of one partition, as indexes.
pub(crate) struct Choice {
    /// The brokers that cost nothing.
    pub(crate) current: Vec<usize>,
    /// At the start, this must keep as many of `current` as the rules allow.
    pub(crate) chosen: Vec<usize>,
}

impl Choice {
    fn cost(&self, from: usize, to: usize) -> isize {
        isize::from(self.current.contains(&from)) - isize::from(self.current.contains(&to))
    }
}

/// Decides whether a partition, given by its index and chosen brokers, may exchange the first
/// broker for the second.
pub(crate) type Rule<'a> = &'a dyn Fn(usize, &[usize], usize, usize) -> bool;

#[derive(Clone, Copy, Default)]
struct Edge {
    /// The number of partitions that offer this exchange at a cost of -1, 0 and 1.
    offers: [isize; 3],
    /// The partition at which the next search for an offer begins.
    cursor: usize,
}

impl Edge {
    fn cost(&self) -> Option<isize> {
        let mut offers = (-1..).zip(self.offers);
        offers.find(|(_, count)| *count > 0).map(|(cost, _)| cost)
    }
}

/// The cheapest way to a broker.
#[derive(Clone, Copy)]
struct Path {
    cost: isize,
    hops: usize,
    previous: usize,
}

struct Graph<'a> {
    choices: &'a mut [Choice],
    rule: Rule<'a>,
    loads: Vec<isize>,
    edges: Vec<Vec<Edge>>,
}

/// Changes the chosen brokers until the loads are as even as `rule` allows.
pub(crate) fn balance(choices: &mut [Choice], brokers: usize, rule: Rule<'_>) {
    let mut graph = Graph {
        choices,
        rule,
        loads: vec![0; brokers],
        edges: vec![vec![Edge::default(); brokers]; brokers],
    };
    for partition in 0..graph.choices.len() {
        graph.count(partition, 1);
    }
    let (mut sources, mut improved) = (Vec::from_iter(0..brokers), true);
    while std::mem::take(&mut improved) {
        sources.sort_by_key(|broker| Reverse(graph.loads[*broker]));
        for &source in &sources {
            improved |= graph.relieve(source);
        }
    }
}

impl Graph<'_> {
    /// Adds a partition's load and offers to the graph, or removes them with a `sign` of -1.
    fn count(&mut self, partition: usize, sign: isize) {
        for at in 0..self.choices[partition].chosen.len() {
            let from = self.choices[partition].chosen[at];
            self.loads[from] += sign;
            for to in 0..self.loads.len() {
                if let Some(cost) = self.offer(partition, from, to) {
                    self.edges[from][to].offers[(cost + 1).unsigned_abs()] += sign;
                }
            }
        }
    }

    fn offer(&self, partition: usize, from: usize, to: usize) -> Option<isize> {
        let choice = &self.choices[partition];
        let is_possible = choice.chosen.contains(&from) && !choice.chosen.contains(&to);
        (is_possible && (self.rule)(partition, &choice.chosen, from, to))
            .then(|| choice.cost(from, to))
    }

    /// Shifts one unit of load away from `source`, if that makes the loads more even, or leaves
    /// them as even with fewer changes.
    fn relieve(&mut self, source: usize) -> bool {
        let paths = self.shortest_paths(source);
        let reachable = paths.iter().enumerate();
        let sinks =
            reachable.filter_map(|(sink, path)| Some((self.loads[sink], (*path)?.cost, sink)));
        let is_gain = |&(load, cost, _): &_| (load + 1, cost) < (self.loads[source], 0);
        let Some((_, _, mut to)) = sinks.min().filter(is_gain) else {
            return false;
        };
        let mut exchanges = Vec::new();
        while let Some(path) = paths[to].filter(|_| to != source) {
            exchanges.push((self.cheapest_offer(path.previous, to), path.previous, to));
            to = path.previous;
        }
        for (partition, from, to) in exchanges {
            self.count(partition, -1);
            let chosen = &mut self.choices[partition].chosen;
            chosen.retain(|broker| *broker != from);
            chosen.push(to);
            self.count(partition, 1);
        }
        true
    }

    /// Bellman-Ford. Among equally cheap paths the one with the fewest hops wins: if two of its
    /// exchanges in one partition broke the rule together, there would be a shortcut.
    fn shortest_paths(&self, source: usize) -> Vec<Option<Path>> {
        let mut paths = vec![None; self.loads.len()];
        paths[source] = Some(Path {
            cost: 0,
            hops: 0,
            previous: source,
        });
        let mut queue = std::collections::VecDeque::from([source]);
        while let Some(previous) = queue.pop_front() {
            let Some(base) = paths[previous] else {
                continue;
            };
            for (to, edge) in self.edges[previous].iter().enumerate() {
                let Some(cost) = edge.cost() else { continue };
                let (cost, hops) = (base.cost + cost, base.hops + 1);
                if paths[to].is_none_or(|known| (cost, hops) < (known.cost, known.hops)) {
                    paths[to] = Some(Path {
                        cost,
                        hops,
                        previous,
                    });
                    queue.push_back(to);
                }
            }
        }
        paths
    }

    /// Returns a partition that offers an existing edge at its lowest cost.
    fn cheapest_offer(&mut self, from: usize, to: usize) -> usize {
        let edge = self.edges[from][to];
        let mut partitions = (edge.cursor..self.choices.len()).chain(0..edge.cursor);
        let found = partitions.find(|partition| self.offer(*partition, from, to) == edge.cost());
        let partition = found.expect("the edge counts the offers");
        self.edges[from][to].cursor = partition;
        partition
    }
}
