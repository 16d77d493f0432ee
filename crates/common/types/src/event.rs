//! The kinds and severities of the events in a broker's history (crates/broker/events/src/lib.rs).

use serde::{Deserialize, Serialize};

use crate::name::names;

/// The category of an event, by what has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// A node changed its state, for example by starting or being fenced.
    #[default]
    Node,
    /// The active controller changed.
    Controller,
    /// A broker lost or regained contact with the controller quorum.
    Quorum,
    /// Partitions changed their leader.
    Leader,
    /// The ISR of partitions changed.
    Isr,
    /// The members or the assignment of a group changed.
    Rebalance,
    /// An administrative request changed something, such as a topic or an ACL.
    Admin,
}

names!(EventKind {
    Node = "node",
    Controller = "controller",
    Quorum = "quorum",
    Leader = "leader",
    Isr = "isr",
    Rebalance = "rebalance",
    Admin = "admin",
});

impl EventKind {
    /// Returns the class of an event of this kind. `severity` is `None` if it is unknown.
    pub fn class(self, severity: Option<Severity>) -> EventClass {
        match self {
            EventKind::Node | EventKind::Controller | EventKind::Quorum => EventClass::Failure,
            EventKind::Leader if severity == Some(Severity::Critical) => EventClass::Failure,
            EventKind::Leader | EventKind::Isr => EventClass::Partition,
            EventKind::Rebalance => EventClass::Rebalance,
            EventKind::Admin => EventClass::Admin,
        }
    }
}

/// How urgently an event needs an operator's attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The event needs no attention.
    #[default]
    Info,
    /// Something went wrong, and the cluster continues.
    Warning,
    /// Something is unavailable, or records may be lost.
    Critical,
}

names!(Severity {
    Info = "info",
    Warning = "warning",
    Critical = "critical",
});

/// A class of events with its own memory limit, so that a flood of one class evicts no event of
/// another. The discriminant is the index of the class's memory pool on a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventClass {
    /// Changes of nodes and of the quorum, and critical leader changes such as unclean elections.
    Failure = 0,
    /// Leader elections that are not critical, and ISR changes.
    Partition = 1,
    /// Rebalances of groups.
    Rebalance = 2,
    /// Administrative changes.
    Admin = 3,
}
