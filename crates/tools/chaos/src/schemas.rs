//! The operations of a schema registry that a run needs to feed and compare records.

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use ottla_client::ConsumerRecord;

use crate::error::ChaosError;

/// Converts between JSON and the formats of a registry. An error means that the registry did not
/// respond, or that a value does not fit its schema.
pub trait Schemas {
    /// Replaces a key or value that has a schema id with its JSON.
    fn decode(
        &mut self,
        record: ConsumerRecord,
    ) -> LocalBoxFuture<'_, Result<ConsumerRecord, ChaosError>>;

    /// Encodes a value with the latest schema of the subject `TOPIC-value`, if that exists.
    fn encode<'a>(
        &'a mut self,
        topic: &'a str,
        json: Bytes,
    ) -> LocalBoxFuture<'a, Result<Bytes, ChaosError>>;
}
