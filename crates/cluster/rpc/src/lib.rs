//! gRPC messages and stubs between Ottla nodes, generated from `proto/`.
//!
//! Independent of the Kafka protocol. [`convert`] converts fields to and from `ottla-types`.
//! A [`Connector`] opens connections and a [`Gate`] admits them; both apply TLS and SASL below
//! gRPC.

mod balancer;
pub mod block;
mod connect;
mod connection;
pub mod convert;
mod gate;
mod login;
pub mod login_check;
mod probes;
mod resolver;
mod sessions;
pub mod stream;
mod tcp;
mod timeouts;
pub mod waiting;

pub use connect::Connector;
pub use connection::{Connection, PeerAccess};
pub use gate::Gate;
pub use login::receive_login;

#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod raft {
    //! The raft service between controllers.
    tonic::include_proto!("ottla.raft");
}

#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod controller {
    //! The controller service that brokers call.
    tonic::include_proto!("ottla.controller");
}

#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod monitor {
    //! The statistics that brokers exchange.
    tonic::include_proto!("ottla.monitor");
}

#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod replication {
    //! The replication service that followers call on partition leaders.
    tonic::include_proto!("ottla.replication");
}

#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]
pub mod peer {
    //! The service for calls between brokers.
    tonic::include_proto!("ottla.peer");
}
