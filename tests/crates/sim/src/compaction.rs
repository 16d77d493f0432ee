//! Simulation of compacted topics: settings, a keyed workload, and power failures during a segment
//! swap.
//!
//! A quarter of the seeds compact both the clients' topic and the offsets topic. All choices use
//! separate random number generators, so the other seeds are unaffected.

mod keys;
mod originals;

use std::collections::BTreeMap;

use ottla_broker::LogConfig;
use ottla_config::CleanerConfig;
use ottla_records::{BatchBuilder, Codec};
use ottla_storage::CompactionConfig;

use crate::{
    nemesis::End,
    params::{Fault, FaultKind, MS, Micros, Params, SECOND},
    rng::Rng,
    world::World,
};

pub(crate) use originals::{Originals, Stored};

/// A `delete.retention.ms` longer than any simulation run.
const NEVER_MS: u64 = 3_600_000;

/// The compaction settings of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionParams {
    config: CompactionConfig,
    pub(crate) cleaner: CleanerConfig,
    segment_bytes: u64,
    /// If set, the clients' topic uses `cleanup.policy=compact,delete` with this size limit.
    pub(crate) retention_bytes: Option<u64>,
    /// Number of distinct keys in use at any time.
    keys: u64,
    /// Tombstones per thousand records.
    tombstones: u64,
    /// Power failures per thousand segment swaps.
    swap_crashes: u64,
}

impl CompactionParams {
    pub(crate) fn of(seed: u64) -> Option<CompactionParams> {
        let mut rng = Rng::new(seed ^ 0x636c_6561_004b);
        rng.chance(250).then(|| CompactionParams {
            config: CompactionConfig {
                min_dirty_ratio: [0.0, 0.1, 0.5][rng.index(3)],
                min_lag_ms: rng.below(2) * rng.below(500),
                max_lag_ms: rng.chance(800).then(|| rng.between(500, 3_000)),
                delete_retention_ms: [0, 100, 400, 1_500, NEVER_MS][rng.index(5)],
            },
            cleaner: CleanerConfig {
                threads: rng.index(2) + 1,
                backoff_ms: rng.between(50, 600),
                dedupe_buffer_bytes: 512 << rng.below(6),
                io_buffer_bytes: 256 << rng.below(7),
                io_bytes_per_second_max: rng.chance(200).then(|| rng.between(1, 4) << 20),
            },
            segment_bytes: 2_048 << rng.below(3),
            retention_bytes: rng.chance(300).then(|| 8_192 << rng.below(6)),
            keys: 2 << rng.below(6),
            tombstones: rng.between(20, 500),
            swap_crashes: rng.below(2) * rng.below(40),
        })
    }

    /// Enables compaction in a log config. The `delete` policy stays only in runs with a size
    /// limit.
    pub(crate) fn apply(&self, log: &mut LogConfig) {
        log.compaction = Some(self.config);
        log.segment_bytes = self.segment_bytes;
        log.cleanup_delete &= self.retention_bytes.is_some();
        log.retention_bytes = self.retention_bytes;
    }
}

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
