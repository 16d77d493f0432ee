//! Measures consumer lag and throughput on each broker, diagnoses groups, and gathers the results
//! from all brokers.
//!
//! A group's coordinator measures its lag by asking the partition leaders
//! (docs/internals/coordinators.md#consumer-lag), and diagnoses it by asking all brokers for their
//! [`ActivityLog`] (docs/internals/coordinators.md#diagnosis-of-groups). Start at [`Monitor`].
//!
//! # Invariants
//! * A broker reports only the groups that it coordinates and the partitions that it leads.
//! * [`Monitor::local_offsets`] waits for no other broker and no disk.
//! * A lag that could not be measured is unknown, never zero.

mod activity;
mod clock;
mod diagnosis;
mod groups;
mod monitor;
mod positions;
mod protocol;
mod traffic;

pub use activity::{
    Activity, ActivityLog, ClientError, ClientIdentity, ConnectionErrors, ErrorKind, Fetched,
    MemberEvent, RecentError,
};
pub use monitor::Monitor;
pub use protocol::Offsets;
