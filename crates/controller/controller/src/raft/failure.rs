//! The fatal errors of a controller.

/// Why a controller must stop. Each variant holds the message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControllerFailure {
    /// The controller's store is a copy, and the controller with the original is running (guarantee
    /// `unique-node-identity`). A peer reports this with the gRPC status `ALREADY_EXISTS`.
    #[error("{0}")]
    CopiedStore(String),
    /// Any other error, such as a failed disk or a log that contradicts the leader's.
    #[error("{0}")]
    Other(String),
}
