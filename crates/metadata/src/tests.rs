//! Scenarios by name, and random histories with the invariants checked after each step.

mod admin;
mod brokers;
mod configs;
mod disks;
mod histories;
mod reassignments;
mod replicas;
mod stale;
mod steps;
mod strays;
mod world;
