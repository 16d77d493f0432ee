//! Tests that need real threads or gRPC, with in-process brokers and an in-memory controller. All
//! other tests of a cluster are scenarios of the simulator.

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
mod disk_faults;
mod lost_metadata;
mod several_disks;
