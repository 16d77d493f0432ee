//! Simulation of compacted topics: settings, a keyed workload, and power failures during a segment
//! swap.
//!
//! Both the clients' topic and the offsets topic are compacted.

mod keys;

use crate::{nemesis::End, params::MS, world::World};

impl World {
    /// Counts a node's compaction passes and log refills since the last call. Returns whether a log
    /// was refilled.
    pub(crate) fn count_cleaning(&mut self, node: usize) -> bool {
        let at = &self.nodes[node];
        let (Some(compaction), Some(broker)) = (&mut self.compaction, &at.broker) else {
            return false;
        };
        compaction.has_swapped = false;
        let metrics = broker.handle().metrics();
        let (passes, refills) = (metrics.cleaner_passes.get(), metrics.cleaner_refills.get());
        let before = compaction
            .counted
            .insert((node, at.incarnation), [passes, refills])
            .unwrap_or_default();
        (before[0]..passes).for_each(|_| self.trace.reach("a compaction pass completed"));
        (before[1]..refills).for_each(|_| self.trace.reach("a compacted replica was refilled"));
        before[1] < refills
    }

    /// Sometimes cuts the power right after a segment swap, when only some of its renames may be
    /// durable.
    pub(crate) fn crash_in_swap(&mut self, node: usize) {
        let Some(compaction) = &mut self.compaction else {
            return;
        };
        if std::mem::take(&mut compaction.has_swapped)
            && !self.faults_ended
            && compaction.rng.chance(compaction.params.swap_crashes)
        {
            let down = compaction.rng.between(50, 2_000) * MS;
            self.end(node, End::PowerCut, down);
            let paths = self.nodes[node].paths();
            if paths
                .iter()
                .any(|path| path.extension().is_some_and(|end| end == "swap"))
            {
                self.trace.reach("power failed during a segment swap");
            }
        }
    }
}
