//! The tasks that run beside the shards: health probes, disk maintenance and fault reports, moves
//! between disks, the scrubber, and the cleanup of deleted topics and strays.
//!
//! `Parts::background_tasks` in `assembly.rs` starts them.

mod clock_monitor;
pub(crate) mod disk_faults;
pub(crate) mod maintenance;
pub(crate) mod moves;
pub(crate) mod probes;
pub(crate) mod rollbacks;
pub(crate) mod scrubber;
pub(crate) mod soft_deleted;
pub(crate) mod strays;
