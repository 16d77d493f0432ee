//! The interface through which the gateway validates records against a schema registry.

use std::fmt;

use futures::future::BoxFuture;

use ottla_config::SchemaValidation;
use ottla_records::Record;

/// A cached view of a schema registry, against which the gateway validates produced records.
pub trait SchemaSource: fmt::Debug + Send + Sync {
    /// Updates the cached schemas. With `current`, the cache includes every completed registration
    /// afterwards. Without it, the cache is updated only if a periodic refresh is due.
    fn refresh(&self, current: bool) -> BoxFuture<'_, Result<(), RegistryUnavailable>>;

    /// Returns the check for the keys or values of one batch. It runs on a blocking thread.
    fn check<'a>(
        &self,
        scope: BatchScope<'a>,
        part: RecordPart,
        rule: SchemaValidation,
    ) -> RecordCheck<'a>;
}

/// Why records cannot be validated now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryUnavailable {
    #[error("this broker has no schema registry")]
    NoRegistry,
    /// The registry could not update its cached schemas.
    #[error("{reason}")]
    Refresh { reason: String },
}

/// What a record check needs to know about its batch and producer.
#[derive(Clone, Copy)]
pub struct BatchScope<'a> {
    pub topic: &'a str,
    /// Whether the producer has DESCRIBE on a topic, and so may see the schemas of its subjects.
    pub may_describe: &'a dyn Fn(&str) -> bool,
    /// A record check calls this after every few milliseconds of work, and stops with an error once
    /// it returns `false`.
    pub proceed: &'a dyn Fn() -> bool,
}

/// Validates one record.
pub type RecordCheck<'a> = Box<dyn FnMut(&Record<'_>) -> Result<(), SchemaViolation> + 'a>;

/// A key or value that the registry rejects. The text is shown to the producer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {part}: {reason}")]
pub struct SchemaViolation {
    pub part: RecordPart,
    pub reason: Box<str>,
}

/// The part of a record that is validated against a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
}

impl fmt::Display for RecordPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        })
    }
}
