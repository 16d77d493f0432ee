//! Finds the cycles of a dependency graph with Kosaraju's algorithm, without recursion.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// A dependency, as the indexes of the earlier and the later transaction.
pub(super) type Edge = (u32, u32);

/// Returns the edges that lie on a cycle, grouped by strongly connected component.
pub(super) fn cycles<T>(edges: &BTreeMap<Edge, T>) -> Vec<Vec<Edge>> {
    let forward: BTreeSet<Edge> = edges.keys().copied().collect();
    let backward: BTreeSet<Edge> = forward.iter().map(|&(from, to)| (to, from)).collect();
    let mut visited = HashSet::new();
    let order = forward
        .iter()
        .flat_map(|&(from, _)| postorder(&forward, from, &mut visited));
    let order: Vec<u32> = order.collect();
    visited.clear();
    let mut root_of = HashMap::new();
    for root in order.into_iter().rev() {
        let component = postorder(&backward, root, &mut visited);
        root_of.extend(component.into_iter().map(|node| (node, root)));
    }
    let mut cycles: BTreeMap<u32, Vec<Edge>> = BTreeMap::new();
    for (from, to) in forward {
        if root_of[&from] == root_of[&to] {
            cycles.entry(root_of[&from]).or_default().push((from, to));
        }
    }
    cycles.into_values().collect()
}

/// Visits the unvisited nodes reachable from `root`, and returns them in depth-first postorder.
fn postorder(edges: &BTreeSet<Edge>, root: u32, visited: &mut HashSet<u32>) -> Vec<u32> {
    let mut stack = vec![(root, false)];
    let mut order = Vec::new();
    while let Some((node, is_expanded)) = stack.pop() {
        if is_expanded {
            order.push(node);
        } else if visited.insert(node) {
            stack.push((node, true));
            let outgoing = edges.range((node, 0)..=(node, u32::MAX));
            stack.extend(outgoing.map(|&(_, to)| (to, false)));
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_edges_that_lie_on_a_cycle_are_returned() {
        let first = vec![(1, 2), (2, 3), (3, 1)];
        let second = vec![(4, 5), (5, 4)];
        let others = vec![(0, 1), (3, 4), (5, 6), (0, 6)];
        let all = [first.clone(), second.clone(), others].concat();
        let edges = all.into_iter().map(|edge| (edge, ())).collect();
        assert_eq!(cycles(&edges), [first, second]);
    }
}
