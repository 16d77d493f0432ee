//! Translates between Kafka's vocabulary and the cluster's: errors to codes, names to partitions
//! and addresses, configs to settings. Shared by the handlers of this crate and of `ottla-admin`.
//!
//! # Invariants
//! * Only [`error_code`] maps domain errors to Kafka error codes.

pub mod config_layers;
pub mod dead_letters;
pub mod endpoints;
pub mod error_code;
pub mod leader_hint;
pub mod lookup;
pub mod pattern;
mod rejection;
pub mod share_config;
pub mod testing;
pub mod topic_names;

pub use rejection::{DENIED, Rejection, denial, find_duplicates, first_by, reject};
