//! Injects faults into a cluster, and checks what its clients lose (`ottla chaos`).

pub mod clock;
pub mod cluster;
pub mod error;
pub mod link;
pub mod observed;
pub mod socket_owner;
