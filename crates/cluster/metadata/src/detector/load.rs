//! The work that a broker does, and whether that explains why it is slower than its peers
//! (docs/internals/replication.md#slow-nodes).
//!
//! # Invariant
//! Load explains a broker's slowness only if the broker does clearly more work than every other
//! broker, and than it did itself before it became slow. Another broker that does as much and stays
//! fast shows that load is not the cause. If the other disks are slow too, a deeper queue also
//! explains a slower disk.

/// The minimum differences in load, per second, that can explain slowness. A smaller difference
/// saturates no healthy device.
const DISK_BYTES_MIN: u64 = 2 << 20;
const OPERATIONS_MIN: u64 = 50;
const NETWORK_BYTES_MIN: u64 = 8 << 20;
const CPU_MS_MIN: u64 = 30;
/// A disk's queue counts as deep from this many operations in progress.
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
    /// The bytes written to the disk, or read from it because they were not in the page cache.
    pub bytes: Work,
    /// The syncs, and the directory operations such as creating or deleting a file.
    pub operations: Work,
}

/// The work of a broker's process in the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// The bytes of records that the broker has received and sent.
    pub network_bytes: Work,
    /// The CPU time of all threads of the process, in milliseconds per second.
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
    /// Returns the disk's service time per operation if its queue is deep, and otherwise `None`.
    /// The queue depth is the operation rate times `latency_ms` (Little's law).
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

    /// Returns whether this broker lacks CPU time, and uses clearly more of it than `other`.
    pub(crate) fn cpu_exceeds(self, other: NodeLoad) -> bool {
        self.runnable_ms_per_s >= RUNNABLE_MS_MIN
            && exceeds(self.cpu_ms_per_s, other.cpu_ms_per_s, CPU_MS_MIN)
    }
}

fn exceeds(own: u64, other: u64, difference_min: u64) -> bool {
    own.saturating_sub(other) >= difference_min.max(other / 8)
}
