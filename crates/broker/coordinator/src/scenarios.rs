//! Scenario tests and property tests of the group state machine.

mod admin;
mod assignors;
mod consumers;
mod in_doubt;
mod limits;
mod membership;
mod offsets;
mod ownership;
mod pending_ids;
mod properties;
mod restarts;
mod size_limit;
mod static_members;
mod txn_offsets;
pub(crate) mod world;
