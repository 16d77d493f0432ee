//! The controller quorum, which replicates the cluster metadata and tracks broker liveness.
//!
//! # Invariants
//! * A command is acknowledged only after a majority has it on disk (guarantee `durable-metadata`).
//! * There is one active controller per term (guarantee `durable-metadata`), and it steps down
//!   without a majority.
//! * `broker` and `controller` communicate only through gRPC, even in one process.
//!
//! Start at [`Controller::start`]. Only `raft` uses openraft. `cluster` holds the applied state;
//! `election` and `contact` time raft elections; `formation` manages the voters; `leadership`
//! activates the controller; `sessions` tracks brokers; `service` handles their requests;
//! `balancer` moves replicas; `recovery` rebuilds a lost quorum from one stopped controller.

mod audit;
mod balancer;
mod call_stream;
mod changes;
mod clock;
mod cluster;
mod config;
mod contact;
mod controller;
mod counts;
mod damaged_store;
pub mod discovery;
mod election;
mod formation;
mod handle;
mod leadership;
mod level;
mod links;
mod listener;
mod peers;
mod preferred;
mod probes;
mod raft;
mod recovery;
mod relation;
mod replica_key;
mod service;
mod sessions;
mod store_files;
mod upgrade;
mod waiting;

#[cfg(test)]
mod cluster_tests;

pub use balancer::BalancerMetrics;
pub use config::{ConfigError, ControllerConfig, Origin, QuorumTiming, SnapshotPolicy, Voter};
pub use controller::{Controller, STORE_DIRECTORY, StartError};
pub use handle::{ControllerHandle, ControllerMetrics};
pub use listener::ControllerListener;
pub use raft::{RaftTraffic, Role, has_store};
pub use recovery::{RecoveryError, Survivor, set_store_aside};
pub use upgrade::OldStore;
