//! Integration tests with in-process brokers and an in-memory controller. They share one binary to
//! save link time.

#![allow(clippy::disallowed_methods, reason = "tests may spawn and sleep")]
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod support {
    pub(crate) mod cluster;
    pub(crate) mod controller;
}

mod blocked;
mod chaos;
mod cluster;
mod controlled_shutdown;
mod damage;
mod delete_records;
mod disk;
mod disk_failover;
mod disk_faults;
mod disk_moves;
mod fetch;
mod flush_modes;
mod followers;
mod idle;
mod lost_metadata;
mod new_leader;
mod reassign;
mod rejected_batches;
mod retention;
mod several_disks;
mod transactions;
