//! Scenario tests and property tests of the group state machine.

mod admin;
mod doubts;
mod given_ids;
mod membership;
mod offsets;
mod properties;
mod room;
mod static_members;
mod world;
