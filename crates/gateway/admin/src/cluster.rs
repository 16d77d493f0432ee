//! Brokers, their log directories, the controller quorum and feature levels.

pub(crate) mod add_raft_voter;
pub(crate) mod alter_replica_log_dirs;
pub(crate) mod balancer;
pub(crate) mod describe_cluster;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_quorum;
pub(crate) mod events;
pub(crate) mod health;
mod logins;
pub(crate) mod mirrors;
mod obstacles;
pub(crate) mod remove_raft_voter;
pub(crate) mod scrub;
pub(crate) mod unregister_broker;
pub(crate) mod unregister_controller;
pub(crate) mod update_features;
mod voter_change;
