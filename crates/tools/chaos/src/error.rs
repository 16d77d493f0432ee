//! The error type of a chaos run. An error leaves the run without a verdict.

use std::fmt::Display;

/// A step of the run failed. The text is for the user, and no caller can do more than report it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ChaosError(pub String);

pub(crate) type Result<T = ()> = std::result::Result<T, ChaosError>;

pub(crate) trait Context<T> {
    /// Prefixes the error with the step that failed, such as "create a producer".
    fn context(self, step: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn context(self, step: impl Display) -> Result<T> {
        self.map_err(|error| ChaosError(format!("{step}: {error}")))
    }
}
