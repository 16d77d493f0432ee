//! The interface through which the gateway validates records against a schema registry.

use std::fmt;

use futures::future::BoxFuture;

use ottla_config::SchemaValidation;
use ottla_records::Record;

/// A cached view of a schema registry, against which the gateway validates produced records.
pub trait SchemaSource: fmt::Debug + Send + Sync {
    /// Updates the cached schemas: with `current` to include every completed registration, and
    /// otherwise if that is due. The error says why the registry is unavailable.
    fn refresh(&self, current: bool) -> BoxFuture<'_, Result<(), String>>;

    /// Returns the check for the keys or values of one batch. It runs on a blocking thread.
    fn check<'a>(
        &self,
        scope: BatchScope<'a>,
        part: RecordPart,
        rule: SchemaValidation,
    ) -> RecordCheck<'a>;
}

/// What a check needs to know about its batch and producer.
#[derive(Clone, Copy)]
pub struct BatchScope<'a> {
    pub topic: &'a str,
    /// Whether the producer has DESCRIBE on a topic, and so may see the schemas of its subjects.
    pub may_describe: &'a dyn Fn(&str) -> bool,
    /// A check calls this every few milliseconds of work, and fails once it returns false.
    pub proceed: &'a dyn Fn() -> bool,
}

/// Validates one record. The error is the message for the producer.
pub type RecordCheck<'a> = Box<dyn FnMut(&Record<'_>) -> Result<(), String> + 'a>;

/// The part of a record that is validated against a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
}
