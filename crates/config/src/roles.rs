//! The `process.roles` of a node.

/// What a process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// It holds partitions and serves clients.
    pub broker: bool,
    /// It votes in the controller quorum.
    pub controller: bool,
}
