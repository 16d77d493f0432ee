//! Implements the gateway's schema validation with the registry.

use futures::future::BoxFuture;
use ottla_config::{SchemaValidation, SubjectStrategy};
use ottla_gateway::{
    BatchScope, RecordCheck, RecordPart, RegistryUnavailable, SchemaSource, SchemaViolation,
};
use ottla_registry::{
    KEY_SCHEMA_ID_HEADER, Registry, SubjectName, VALUE_SCHEMA_ID_HEADER, Validator,
};

#[derive(Debug)]
pub(crate) struct Validation(pub(crate) Registry);

impl SchemaSource for Validation {
    fn refresh(&self, current: bool) -> BoxFuture<'_, Result<(), RegistryUnavailable>> {
        Box::pin(async move {
            if current {
                return self
                    .0
                    .refresh()
                    .await
                    .map_err(|error| RegistryUnavailable::Refresh {
                        reason: error.to_string(),
                    });
            }
            self.0.refresh_if_due().await;
            Ok(())
        })
    }

    fn check<'a>(
        &self,
        scope: BatchScope<'a>,
        part: RecordPart,
        rule: SchemaValidation,
    ) -> RecordCheck<'a> {
        let BatchScope {
            topic,
            may_describe,
            proceed,
        } = scope;
        let header = match part {
            RecordPart::Key => KEY_SCHEMA_ID_HEADER,
            RecordPart::Value => VALUE_SCHEMA_ID_HEADER,
        };
        let subject = match rule.strategy {
            SubjectStrategy::Topic => SubjectName::Fixed(format!("{topic}-{part}")),
            SubjectStrategy::Record => SubjectName::RecordName(String::new()),
            SubjectStrategy::TopicRecord => SubjectName::RecordName(format!("{topic}-")),
        };
        let mut validator = Validator::new(
            self.0.cached(),
            subject,
            rule.payload,
            may_describe,
            proceed,
        );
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
                .map_err(|reason| SchemaViolation {
                    part,
                    reason: reason.to_string().into(),
                })
        })
    }
}
