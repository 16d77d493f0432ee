//! The `process.roles` of a node.

/// Whether a node is a broker, a controller or both (`process.roles`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    pub broker: bool,
    pub controller: bool,
}
