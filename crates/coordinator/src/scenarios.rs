//! Scenario tests and property tests of the group state machine.

mod admin;
mod in_doubt;
mod membership;
mod offsets;
mod pending_ids;
mod properties;
mod size_limit;
mod static_members;
mod txn_offsets;
mod world;
