//! Distributes items evenly among holders, where any holder can take any item.

use std::collections::BTreeSet;

/// Gives the `free` items to the least loaded holders, then moves items while that narrows a
/// difference in load. Returns whether anything changed.
///
/// `held[i]` has the items of `holders[i]`, whose load `loads[holders[i]]` may include other items.
pub(super) fn balance<T>(
    holders: &[usize],
    loads: &mut [usize],
    held: &mut [Vec<T>],
    free: Vec<T>,
) -> bool {
    let ranked = holders
        .iter()
        .enumerate()
        .map(|(slot, holder)| (loads[*holder], slot));
    let mut by_load = BTreeSet::from_iter(ranked);
    let mut free = free.into_iter();
    let mut changed = false;
    while let Some(&(least, receiver)) = by_load.first() {
        let item = match free.next() {
            Some(item) => item,
            None => {
                let Some((most, donor)) = by_load.pop_last().filter(|(most, _)| *most > least + 1)
                else {
                    break;
                };
                // The most loaded holder is not ranked again if it has no item left to give away.
                let Some(item) = held[donor].pop() else {
                    continue;
                };
                loads[holders[donor]] -= 1;
                by_load.insert((most - 1, donor));
                item
            }
        };
        by_load.pop_first();
        by_load.insert((least + 1, receiver));
        loads[holders[receiver]] += 1;
        held[receiver].push(item);
        changed = true;
    }
    changed
}
