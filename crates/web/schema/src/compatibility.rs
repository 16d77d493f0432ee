//! The options and results of a compatibility check.

use std::fmt::{self, Display};

use crate::error::{abbreviate, join_path, write_located};

/// A check reports at most this many incompatibilities.
pub(crate) const REPORTED_MAX: usize = 32;

/// The registry's `compatibilityPolicy`. It affects only JSON Schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Policy {
    /// The reader must accept every document that the writer accepts.
    #[default]
    Strict,
    /// Optional properties may be added and removed, whether the content model is open or closed.
    Lenient,
}

/// One reason why a reader schema cannot read a writer schema's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// A stable identifier of the violated rule, such as `TYPE_MISMATCH`.
    pub rule: &'static str,
    /// The offending field, such as `legs[].origin`. Empty for the schema as a whole.
    pub path: String,
    /// How the two schemas differ at `path`.
    pub reason: String,
}

impl Incompatibility {
    pub(crate) fn new(rule: &'static str, reason: impl Display) -> Self {
        Self {
            rule,
            path: String::new(),
            reason: abbreviate(reason),
        }
    }

    pub(crate) fn too_complex() -> Self {
        Self::new("TOO_COMPLEX", "the schemas are too complex to compare")
    }

    /// The reader can parse the writer's data, but may get another value than was written.
    pub(crate) fn value_changed(written: impl Display, read: impl Display) -> Self {
        let reason = format!("a value that is written as {written} is read as {read}");
        Self::new("VALUE_CHANGED", reason)
    }

    /// Prepends `parent` to the path.
    pub(crate) fn within(mut self, parent: impl Display) -> Self {
        self.path = join_path(parent, &self.path);
        self
    }
}

impl Display for Incompatibility {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_located(formatter, &self.path, &self.reason)?;
        write!(formatter, " ({})", self.rule)
    }
}
