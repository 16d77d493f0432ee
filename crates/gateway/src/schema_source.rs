//! The interface through which the gateway validates records against a schema registry.

use std::fmt;

use futures::future::BoxFuture;

use ottla_config::SchemaValidation;
use ottla_records::Record;

/// A schema registry.
pub trait SchemaSource: fmt::Debug + Send + Sync {
    /// Returns the registered schemas, or the reason why the registry is unavailable. With
    /// `current` they include every completed registration; otherwise they may come from a cache.
    fn schemas(&self, current: bool) -> BoxFuture<'_, Result<Box<dyn Schemas>, String>>;
}

/// The contents of a schema registry at one point in time.
pub trait Schemas: Send {
    /// Returns the check for the keys or values of one batch. It runs on a blocking thread.
    fn check<'a>(
        &'a self,
        topic: &'a str,
        part: RecordPart,
        rule: SchemaValidation,
    ) -> RecordCheck<'a>;
}

/// Validates one record. The error is the message for the producer.
pub type RecordCheck<'a> = Box<dyn FnMut(&Record<'_>) -> Result<(), String> + 'a>;

/// The part of a record to validate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    /// The record key.
    Key,
    /// The record value.
    Value,
}
