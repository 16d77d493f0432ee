//! gRPC messages and stubs between Ottla nodes, generated from `proto/`.
//!
//! Knows nothing of Kafka's protocol. Conversions to and from the words of `ottla-types` are in
//! [`convert`].

mod connect;
pub mod convert;
mod incoming;
pub mod stream;
mod version;

pub use connect::endpoint;
pub use incoming::{Connection, incoming};
pub use version::{PROTOCOL_VERSION, RejectOldBrokers, version_mismatch};

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod raft {
    //! Between controllers.
    tonic::include_proto!("ottla.raft.v1");
}

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod controller {
    //! Brokers to the active controller.
    tonic::include_proto!("ottla.controller.v2");
}

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod replication {
    //! Followers to leaders.
    tonic::include_proto!("ottla.replication.v1");
}
