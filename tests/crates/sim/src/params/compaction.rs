//! The parameters of compaction.

use ottla_broker::LogConfig;
use ottla_config::CleanerConfig;
use ottla_storage::CompactionConfig;

use crate::{
    mix::{Feature, Mix},
    rng::Rng,
};

/// A `delete.retention.ms` longer than any simulation run.
pub(crate) const NEVER_MS: u64 = 3_600_000;

/// The compaction settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct CompactionParams {
    pub config: CompactionConfig,
    pub cleaner: CleanerConfig,
    pub segment_bytes: u64,
    /// Number of distinct keys in use at any time.
    pub keys: u64,
    /// Tombstones per thousand records.
    pub tombstones: u64,
    /// Power failures per thousand segment swaps.
    pub swap_crashes: u64,
}

impl CompactionParams {
    pub(super) fn draw(rng: &mut Rng, mix: &Mix) -> CompactionParams {
        CompactionParams {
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
            keys: 2 << rng.below(6),
            tombstones: rng.between(20, 500),
            swap_crashes: if mix.has(Feature::SwapCrashes) {
                rng.between(5, 40)
            } else {
                0
            },
        }
    }

    /// Enables compaction in a log config. The `delete` policy stays only in runs with a size
    /// limit.
    pub(crate) fn apply(&self, log: &mut LogConfig) {
        log.compaction = Some(self.config);
        log.segment_bytes = self.segment_bytes;
        log.cleanup_delete &= log.retention_bytes.is_some();
    }
}
