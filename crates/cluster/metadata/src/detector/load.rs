//! The work that a broker does, and whether that explains why it is slower than its peers (ADR 66).
//!
//! # Invariant
//! Load excuses a broker only if it gets clearly more done than every other, and than it did itself
//! before it became slow. Whoever does as much and stays fast shows that the load is not the cause.
//! Where other disks are slow too, a deeper queue is an excuse as well.

/// Smaller differences saturate no working device.
const DISK_BYTES_MIN: u64 = 2 << 20;
const OPERATIONS_MIN: u64 = 50;
const NETWORK_BYTES_MIN: u64 = 8 << 20;
const CPU_MS_MIN: u64 = 30;
/// The operations in progress from which a disk's queue is deep.
const QUEUE_DEPTH_MIN: u64 = 8;
/// A thread that is runnable for this long in each second lacks CPU time.
const RUNNABLE_MS_MIN: u64 = 600;

/// The rate of one kind of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub per_s: u64,
    /// The rate that the device last sustained while its probes were fast.
    pub baseline_per_s: u64,
}

/// The work of one log directory in the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskLoad {
    /// Written, or read and not found in the page cache.
    pub bytes: Work,
    /// Syncs, and changes of directories.
    pub operations: Work,
}

/// The work of a broker's process in the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The records that it has received and sent.
    pub network_bytes: Work,
    /// The CPU time of all its threads.
    pub cpu_ms_per_s: u64,
    /// The time in which one network thread ran or waited for a CPU.
    pub runnable_ms_per_s: u64,
}

impl Work {
    fn exceeds(self, other: Work, difference_min: u64) -> bool {
        exceeds(
            self.per_s,
            other.per_s.max(self.baseline_per_s),
            difference_min,
        )
    }
}

impl DiskLoad {
    /// Returns the time between two completed operations if they take `latency_ms` in a deep queue,
    /// whose depth is their rate times their latency (Little's law). Otherwise `None`.
    pub(crate) fn queued_service_ms(self, latency_ms: u64) -> Option<u64> {
        let per_s = self.operations.per_s;
        let depth = per_s.saturating_mul(latency_ms) / 1_000;
        (depth >= QUEUE_DEPTH_MIN).then(|| 1_000 / per_s)
    }

    pub(crate) fn exceeds(self, other: DiskLoad) -> bool {
        self.bytes.exceeds(other.bytes, DISK_BYTES_MIN)
            || self.operations.exceeds(other.operations, OPERATIONS_MIN)
    }
}

impl NodeLoad {
    pub(crate) fn network_exceeds(self, other: NodeLoad) -> bool {
        self.network_bytes
            .exceeds(other.network_bytes, NETWORK_BYTES_MIN)
    }

    /// True only if this broker also lacks CPU time.
    pub(crate) fn cpu_exceeds(self, other: NodeLoad) -> bool {
        self.runnable_ms_per_s >= RUNNABLE_MS_MIN
            && exceeds(self.cpu_ms_per_s, other.cpu_ms_per_s, CPU_MS_MIN)
    }
}

fn exceeds(own: u64, other: u64, difference_min: u64) -> bool {
    own.saturating_sub(other) >= difference_min.max(other / 8)
}
