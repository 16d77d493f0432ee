//! Implements the gateway's schema validation with the registry.

use futures::future::BoxFuture;
use ottla_config::{SchemaValidation, SubjectStrategy};
use ottla_gateway::{RecordCheck, RecordPart, SchemaSource, Schemas};
use ottla_registry::{
    KEY_SCHEMA_ID_HEADER, Registry, Snapshot, SubjectName, VALUE_SCHEMA_ID_HEADER, Validator,
};

#[derive(Debug)]
pub(crate) struct Validation(pub(crate) Registry);

struct Registered(Snapshot);

impl SchemaSource for Validation {
    fn schemas(&self, current: bool) -> BoxFuture<'_, Result<Box<dyn Schemas>, String>> {
        Box::pin(async move {
            let snapshot = if current {
                self.0.snapshot().await.map_err(|error| error.to_string())?
            } else {
                self.0.recent().await
            };
            Ok(Box::new(Registered(snapshot)) as Box<dyn Schemas>)
        })
    }
}

impl Schemas for Registered {
    fn check<'a>(
        &'a self,
        topic: &'a str,
        part: RecordPart,
        rule: SchemaValidation,
    ) -> RecordCheck<'a> {
        let (name, header) = match part {
            RecordPart::Key => ("key", KEY_SCHEMA_ID_HEADER),
            RecordPart::Value => ("value", VALUE_SCHEMA_ID_HEADER),
        };
        let subject = match rule.strategy {
            SubjectStrategy::Topic => SubjectName::Fixed(format!("{topic}-{name}")),
            SubjectStrategy::Record => SubjectName::RecordName(String::new()),
            SubjectStrategy::TopicRecord => SubjectName::RecordName(format!("{topic}-")),
        };
        let mut validator = Validator::new(&self.0, subject, rule.payload);
        Box::new(move |record| {
            let data = if part == RecordPart::Key {
                record.key
            } else {
                record.value
            };
            let Some(data) = data else {
                return Ok(()); // Tombstones and missing keys have no schema.
            };
            let header = record
                .headers
                .iter()
                .rfind(|found| found.key == header.as_bytes());
            validator
                .check(data, header.and_then(|header| header.value))
                .map_err(|reason| format!("invalid {name}: {reason}"))
        })
    }
}
