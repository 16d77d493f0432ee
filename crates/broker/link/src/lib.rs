//! The link from a broker to the controller quorum: registration, heartbeats, metadata, commands.
//!
//! [`Link`] holds the state and does no I/O until [`Link::start`] spawns its thread. The simulator
//! never starts it and carries its messages instead. The link reaches the rest of the broker only
//! through [`Host`].
//!
//! # Invariants
//! * The metadata image never moves backwards (guarantee `consistent-metadata`).
//! * The host receives no image before its logs are recovered, and none older than the current
//!   registration: a restart ends every leadership (guarantee `epoch-fencing`).

mod api;
mod barrier;
mod cache;
mod cluster_check;
mod controller_link;
mod controllers;
mod link;
mod outbox;
mod registration;
mod retry;

pub use api::{
    Connectors, ControllerError, EpochNotRecorded, Host, LinkConfig, LinkStats, QuorumDescription,
    QuorumReplica, SessionState,
};
pub use cache::MetadataCache;
pub use cluster_check::{ClusterMismatch, check_cluster};
pub use controller_link::ControllerLink;
pub use link::thread::{PendingCall, Transport};
pub use link::{Link, SilentLeader, Staleness};
pub use outbox::{Report, RequestId, Subject};
pub use retry::RetriedCommand;
