//! The free space that a disk reserves, so that replication and internal topics can continue after
//! producers are blocked.

use ottla_config::StorageConfig;

/// The default reserve takes at most this fraction of a volume, expressed as a divisor.
const VOLUME_DIVISOR: u64 = 16;
/// A controller on the same volume needs about this much to flush and compact its store.
const PRODUCE_BYTES_MIN: u64 = 12 << 20;

/// The free bytes below which one disk stops producers, and then followers (guarantee
/// `full-disk-tolerance`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reserves {
    pub(crate) produce_bytes: u64,
    pub(crate) replication_bytes: u64,
}

impl Reserves {
    /// Returns the configured reserves. The defaults shrink to fit a volume of `volume_bytes`.
    pub(crate) fn new(config: &StorageConfig, volume_bytes: u64) -> Reserves {
        let limit = if config.has_default_reserves {
            (volume_bytes / VOLUME_DIVISOR).max(PRODUCE_BYTES_MIN)
        } else {
            u64::MAX
        };
        Reserves {
            produce_bytes: config.produce_free_bytes_min.min(limit),
            replication_bytes: config.replication_free_bytes_min.min(limit / 2),
        }
    }
}
