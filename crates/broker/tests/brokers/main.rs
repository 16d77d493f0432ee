//! Integration tests with in-process brokers and an in-memory controller. They share one binary to
//! save link time.

#![allow(clippy::disallowed_methods, reason = "tests may spawn and sleep")]
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod support {
    pub(crate) mod cluster;
    pub(crate) mod controller;
}

mod chaos;
mod cluster;
mod damage;
mod delete_records;
mod disk;
mod disk_failover;
mod fetch;
mod forgotten;
mod handed_over;
mod modes;
mod new_leader;
mod reassign;
mod refused;
mod retention;
