//! Broker-side validation of record keys and values.

use std::sync::Arc;

use ottla_schema::{Frame, Schema, SchemaId};

use crate::{
    snapshot::{Snapshot, has_id},
    subject::context_of,
};

/// The subject under which a record's schema must be registered, in the default context.
#[derive(Debug)]
pub enum SubjectName {
    /// The same subject for all records.
    Fixed(String),
    /// This prefix, followed by the full name of the record's type.
    RecordName(String),
}

/// Validates the keys or the values of a batch.
pub struct Validator<'a> {
    snapshot: &'a Snapshot,
    subject: SubjectName,
    payload: bool,
    /// The previous record's id, and its schema if that is needed.
    last: Option<(SchemaId, Option<Arc<Schema>>)>,
}

impl<'a> Validator<'a> {
    /// Creates a validator of schema ids, and with `payload` also of the data.
    #[must_use]
    pub fn new(snapshot: &'a Snapshot, subject: SubjectName, payload: bool) -> Validator<'a> {
        Validator {
            snapshot,
            subject,
            payload,
            last: None,
        }
    }

    /// Checks a key or value in Confluent's wire format. `header` is its schema id header, if any.
    ///
    /// # Errors
    /// The reason for the producer, with the path of the offending field if there is one.
    pub fn check(&mut self, data: &[u8], header: Option<&[u8]>) -> Result<(), String> {
        let frame = Frame::parse(data, header).map_err(|error| error.to_string())?;
        if self.last.as_ref().is_none_or(|(id, _)| *id != frame.id) {
            self.last = Some((frame.id, self.resolve(frame.id)?));
        }
        let Some((_, Some(schema))) = &self.last else {
            return Ok(());
        };
        if let SubjectName::RecordName(prefix) = &self.subject {
            let name = schema
                .record_name(&frame)
                .ok_or("the schema has no record name")?;
            self.check_subject(frame.id, &format!("{prefix}{name}"))?;
        }
        if self.payload {
            schema.validate(&frame).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn resolve(&self, id: SchemaId) -> Result<Option<Arc<Schema>>, String> {
        if let SubjectName::Fixed(subject) = &self.subject {
            self.check_subject(id, subject)?;
            if !self.payload {
                return Ok(None);
            }
        }
        let version = self
            .snapshot
            .with_id(id)
            .find(|version| context_of(&version.subject).is_empty());
        let version = version.ok_or_else(|| format!("schema {id} is not registered"))?;
        self.snapshot
            .parse(version)
            .map(Some)
            .map_err(|error| format!("schema {id}: {error}"))
    }

    fn check_subject(&self, id: SchemaId, subject: &str) -> Result<(), String> {
        if self
            .snapshot
            .versions(subject)
            .rev()
            .any(|version| has_id(version, id))
        {
            return Ok(());
        }
        Err(format!(
            "schema {id} is not registered under subject '{subject}'"
        ))
    }
}
