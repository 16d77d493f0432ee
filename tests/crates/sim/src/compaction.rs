//! Simulation of compacted topics: settings, a keyed workload, and power failures during a segment
//! swap.
//!
//! A quarter of the seeds compact both the clients' topic and the offsets topic. All choices use
//! separate random number generators, so the other seeds are unaffected.

mod keys;

use std::collections::BTreeMap;

use ottla_records::{BatchBuilder, Codec};

use crate::{
    nemesis::End,
    originals::Originals,
    params::{CompactionParams, Fault, FaultKind, MS, Micros, Params, SECOND},
    rng::Rng,
    world::World,
};

/// The state of a run with compaction.
pub(crate) struct Compaction {
    params: CompactionParams,
    rng: Rng,
    pub(crate) originals: Originals,
    /// Whether wall clocks jump in this run, which disables the checks of compaction lag and
    /// tombstone retention.
    clocks_jump: bool,
    /// Compaction passes and log refills counted so far, by node and incarnation.
    counted: BTreeMap<(usize, u32), [u64; 2]>,
    /// Whether the shard step being checked swapped in a compacted segment.
    has_swapped: bool,
}

impl Compaction {
    pub(crate) fn new(params: &Params, plan: &[Fault]) -> Option<Compaction> {
        let has = |kind| plan.iter().any(|fault| fault.kind == kind);
        let mut own = params.compaction?;
        // R-23 does not cover a restored disk snapshot combined with other faults.
        if has(FaultKind::Snapshot) || !params.allows(FaultKind::PowerCut) {
            own.swap_crashes = 0;
        }
        Some(Compaction {
            params: own,
            rng: Rng::new(params.seed ^ 0x6b65_7973),
            originals: Originals::default(),
            clocks_jump: has(FaultKind::ClockJump),
            counted: BTreeMap::new(),
            has_swapped: false,
        })
    }

    pub(crate) fn codec(&mut self) -> Codec {
        [Codec::None, Codec::None, Codec::None, Codec::Snappy][self.rng.index(4)]
    }

    /// Adds a keyed record. Keys go out of use over time, so that no later write hides a lost value
    /// or a missed tombstone.
    pub(crate) fn push(
        &mut self,
        builder: &mut BatchBuilder,
        now: Micros,
        timestamp: i64,
        value: &[u8],
    ) {
        let key = now / (SECOND / 4) + self.rng.below(self.params.keys);
        let value = (!self.rng.chance(self.params.tombstones)).then_some(value);
        let unique = self.rng.draw().to_be_bytes();
        builder.push(
            timestamp,
            Some(&key.to_be_bytes()),
            value,
            &[("id", Some(&unique))],
        );
    }
}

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
            let paths = self.nodes[node].files.paths("/data".as_ref());
            if paths
                .iter()
                .any(|path| path.extension().is_some_and(|end| end == "swap"))
            {
                self.trace.reach("power failed during a segment swap");
            }
        }
    }
}
