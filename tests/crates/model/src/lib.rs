//! A bounded model checker for the replication of one partition (guarantees `epoch-fencing`,
//! `log-matching`, `acked-means-replicated`, `isr-completeness`, `leader-completeness`,
//! `monotonic-offsets`, `safe-truncation`).
//!
//! Three brokers and a controller run the production state machines (`ottla_replication::Replica`,
//! `ottla_metadata::ClusterState`) at the newest feature level, so the model cannot drift from the
//! code. `node.rs` is a minimal version of the glue that `crates/broker/broker` puts around a
//! replica.
//!
//! Running the state machines for millions of states would take hours. Instead, components are
//! interned and a state is a few ids (`world.rs`), so each machine runs once per distinct component
//! and input. States are compared exactly, not by hash.
//!
//! Start at [`search`]. Transitions are in `world/successors.rs` and invariants in `checks.rs`. See
//! `docs/internals/testing.md#the-model-checker` for what is covered.

mod checks;
mod cluster;
mod controller;
mod describe;
mod facts;
mod interner;
mod life_cycle;
mod moves;
mod node;
mod rules;
mod search;
mod world;

pub use life_cycle::{
    ReportRule, search_directories, search_preparations, search_resets, search_unknown_logs,
};
pub use rules::{Bounds, Guard, Rules};
pub use search::{Counterexample, Report, search};
