//! The quorum on openraft 0.10. All uses of openraft's types are in this module, so that an upgrade
//! touches one place.
//!
//! * [`types`]: node ids and log entries;
//! * [`layout`], [`store`], [`disk`]: RocksDB and its thread;
//! * [`log_store`], [`state_machine`]: openraft's storage traits;
//! * [`message`], [`network`], [`service`]: raft over gRPC; [`guards`]: openraft's preconditions;
//! * [`freshness`], [`probe`]: elections when a store may be an older copy;
//! * [`salvage`], [`lineage`]: recovering a lost quorum, and fencing its former voters;
//! * [`quorum`], [`membership`], [`quorum_state`]: the interface for the rest of the crate.

mod disk;
mod freshness;
mod guards;
mod latency;
mod layout;
mod lineage;
mod log_store;
mod membership;
mod message;
mod network;
mod probe;
mod quorum;
mod quorum_state;
mod salvage;
mod sequence;
mod service;
mod shared;
mod state_machine;
mod store;
mod traffic;
mod types;

#[cfg(test)]
mod election_tests;
#[cfg(test)]
mod store_tests;

pub(crate) use probe::Probe;
pub(crate) use quorum::{ProposeError, Quorum, QuorumStartError, open_disk};
pub(crate) use quorum_state::QuorumState;
pub use quorum_state::Role;
pub(crate) use salvage::Salvage;
pub(crate) use sequence::SEQUENCE_FILE;
pub use sequence::has_store;
pub(crate) use service::{RaftService, other_cluster};
pub(crate) use store::StoreError;
pub(crate) use store::level::read as recorded_level;
pub use traffic::RaftTraffic;
pub(crate) use types::{Address, ReplicaKey};
