//! The `process.roles` of a node.

/// The roles that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Whether the node hosts partitions and serves clients.
    pub broker: bool,
    /// Whether the node votes in the controller quorum.
    pub controller: bool,
}
