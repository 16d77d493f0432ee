//! Compatibility levels and modes.

use std::fmt;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

/// A compatibility level: which existing versions a new schema must be compatible with, and in
/// which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    /// The new schema can read data that was written with the latest version.
    #[default]
    Backward,
    /// The new schema can read data that was written with any version.
    BackwardTransitive,
    /// The latest version can read data that was written with the new schema.
    Forward,
    /// All versions can read data that was written with the new schema.
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    pub(crate) fn is_backward(self) -> bool {
        !matches!(
            self,
            Level::None | Level::Forward | Level::ForwardTransitive
        )
    }

    pub(crate) fn is_forward(self) -> bool {
        !matches!(
            self,
            Level::None | Level::Backward | Level::BackwardTransitive
        )
    }

    /// Returns how many of the newest versions are checked.
    pub(crate) fn depth(self) -> usize {
        match self {
            Level::None => 0,
            Level::Backward | Level::Forward | Level::Full => 1,
            Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive => {
                usize::MAX
            }
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, even for contexts and subjects that have another mode of their own.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Registrations bring their own id, and are not checked for compatibility.
    Import,
}

/// Parses a compatibility level or a mode, ignoring case.
pub(crate) fn parse<T: DeserializeOwned>(value: &Value) -> Option<T> {
    serde_json::from_value(value.as_str()?.to_ascii_uppercase().into()).ok()
}
