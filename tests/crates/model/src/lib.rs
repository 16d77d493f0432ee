//! Every interleaving of one partition's replication, up to stated bounds.
//!
//! Three brokers and the controller run the very state machines that are shipped
//! (`ottla_replication::Replica`, `ottla_metadata::ClusterState`), so the model cannot drift from
//! the code: a change of theirs is searched the next time the tests run. An abstract model would
//! have fewer states and a second truth, whose agreement with the first would have to be tested.
//! What `crates/broker` does between the machines is done in `node.rs` in its shortest form.
//!
//! Running the machines for each of millions of states would take hours. Therefore a state is a
//! few numbers that name its parts (`world.rs`), and the machines run once for each distinct part
//! and input. States are compared whole, not by a hash.
//!
//! Start at [`search`]; what a state can turn into stands in `world/successors.rs`, what must hold
//! in `checks.rs`. What is covered, and what is not: `docs/internals/model.md`.

mod checks;
mod controller;
mod facts;
mod moves;
mod node;
mod numbered;
mod rules;
mod search;
mod story;
mod world;

pub use rules::{Bounds, Guard, Rules};
pub use search::{Counterexample, Report, search};
