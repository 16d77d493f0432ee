//! Broker-side validation of record keys and values.

use std::sync::Arc;

use ottla_schema::{Frame, PayloadError, Schema, SchemaId};

use crate::{
    content::Version,
    error::{Error, HIDDEN},
    snapshot::{Snapshot, has_id},
    subject::{context_of, topic_of},
};

/// The subject under which a record's schema must be registered, in the default context.
#[derive(Debug)]
pub enum SubjectName {
    /// The same subject for all records.
    Fixed(String),
    /// This prefix, followed by the full name of the record's type.
    RecordName(String),
}

/// Why a key or value fails validation. The text is shown to the producer. The error is returned in
/// a `Box`, so that results stay small on the produce path.
#[derive(Debug, thiserror::Error)]
pub enum ValidationError {
    /// The framing is malformed, or the data does not match the schema.
    #[error(transparent)]
    Payload(PayloadError),
    #[error("schema {0} is not registered, or you may not see it")]
    NotRegistered(SchemaId),
    #[error("schema {id} is not registered under subject '{subject}'")]
    OtherSubject { id: SchemaId, subject: String },
    #[error("the schema has no record name")]
    NoRecordName,
    #[error("schema {id}: {error}")]
    Unparsable { id: SchemaId, error: Error },
    /// The data does not match the schema. The details are withheld, because they could name a
    /// field of a referenced schema that the producer may not see.
    #[error("the data does not match schema {0}: {HIDDEN}")]
    Hidden(SchemaId),
    #[error("the validation was interrupted")]
    Interrupted,
}

/// Validates the keys or the values of a batch.
pub struct Validator<'a> {
    snapshot: Snapshot,
    subject: SubjectName,
    payload: bool,
    may_describe: &'a dyn Fn(&str) -> bool,
    proceed: &'a dyn Fn() -> bool,
    /// The schema id of the previous record, and its parsed schema if the checks need that.
    last: Option<(SchemaId, Option<Arc<Schema>>)>,
}

impl<'a> Validator<'a> {
    /// Creates a validator that checks schema ids. If `payload` is set, it also checks the data
    /// against the schema.
    ///
    /// `may_describe` says whether the producer has DESCRIBE on a topic. `proceed` is called during
    /// long work, and the check fails if it returns false.
    pub fn new(
        snapshot: Snapshot,
        subject: SubjectName,
        payload: bool,
        may_describe: &'a dyn Fn(&str) -> bool,
        proceed: &'a dyn Fn() -> bool,
    ) -> Validator<'a> {
        Validator {
            snapshot,
            subject,
            payload,
            may_describe,
            proceed,
            last: None,
        }
    }

    /// Checks a key or value in Confluent's wire format. `header` is its schema id header, if any.
    ///
    /// # Errors
    /// The reason for the producer, with the path of the offending field if there is one.
    pub fn check(
        &mut self,
        data: &[u8],
        header: Option<&[u8]>,
    ) -> Result<(), Box<ValidationError>> {
        let frame = Frame::parse(data, header).map_err(ValidationError::Payload)?;
        if self.last.as_ref().is_none_or(|(id, _)| *id != frame.id) {
            self.last = Some((frame.id, self.resolve(frame.id)?));
        }
        let Some((_, Some(schema))) = &self.last else {
            return Ok(());
        };
        if let SubjectName::RecordName(prefix) = &self.subject {
            let name = schema
                .record_name(&frame)
                .ok_or(ValidationError::NoRecordName)?;
            self.check_subject(frame.id, &format!("{prefix}{name}"))?;
        }
        if self.payload {
            let validated = schema.validate_while(&frame, self.proceed);
            validated.map_err(|error| self.shown(frame.id, ValidationError::Payload(error)))?;
        }
        Ok(())
    }

    fn resolve(&self, id: SchemaId) -> Result<Option<Arc<Schema>>, Box<ValidationError>> {
        if let SubjectName::Fixed(subject) = &self.subject {
            self.check_subject(id, subject)?;
            if !self.payload {
                return Ok(None);
            }
        }
        let version = self.find(id)?;
        if !(self.proceed)() {
            return Err(ValidationError::Interrupted.into());
        }
        let schema = self.snapshot.parse(version).map(Some);
        schema.map_err(|error| self.shown(id, ValidationError::Unparsable { id, error }))
    }

    /// Finds a version with this id that the producer could also read from the registry.
    fn find(&self, id: SchemaId) -> Result<&Version, Box<ValidationError>> {
        let all = self.snapshot.with_id(id);
        let mut all = all.take_while(|version| context_of(&version.subject).is_empty());
        let found = all.find(|version| match &self.subject {
            SubjectName::Fixed(subject) => *version.subject == **subject,
            SubjectName::RecordName(_) => self.can_see(&version.subject),
        });
        found.ok_or_else(|| ValidationError::NotRegistered(id).into())
    }

    /// Returns `reason`, or a generic error if `reason` could name a field of a referenced schema
    /// that the producer may not see.
    fn shown(&self, id: SchemaId, reason: ValidationError) -> Box<ValidationError> {
        let visible = |subject: &str| self.can_see(subject);
        match self.find(id) {
            Ok(version) if self.snapshot.are_references_visible(version, &visible) => reason.into(),
            Ok(_) | Err(_) => ValidationError::Hidden(id).into(),
        }
    }

    fn can_see(&self, subject: &str) -> bool {
        (self.may_describe)(topic_of(subject))
    }

    fn check_subject(&self, id: SchemaId, subject: &str) -> Result<(), Box<ValidationError>> {
        if self
            .snapshot
            .versions(subject)
            .rev()
            .any(|version| has_id(version, id))
        {
            return Ok(());
        }
        Err(Box::new(ValidationError::OtherSubject {
            id,
            subject: subject.to_owned(),
        }))
    }
}
