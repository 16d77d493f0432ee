//! Encodes JSON keys and values with schemas from the registry.

use bytes::Bytes;
use clap::Args;
use ottla_client::ProducerRecord;
use ottla_record_text::{Field, Part};
use ottla_schema::Schema;

use crate::{
    arguments::Connection,
    decode::Schemas,
    failure::Outcome,
    registry::{Registered, Registry, RegistryUrls, SubjectVersion},
};

#[derive(Debug, Args)]
pub(super) struct Encoding {
    /// Read values as JSON and encode them with this subject's schema
    #[arg(long, value_name = "SUBJECT[@VERSION]")]
    value_schema: Option<SubjectVersion>,
    /// Read keys as JSON and encode them with this subject's schema
    #[arg(long, value_name = "SUBJECT[@VERSION]")]
    key_schema: Option<SubjectVersion>,
    /// Protobuf message of the values (default: the first in the schema)
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// Protobuf message of the keys (default: the first in the schema)
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryUrls,
}

pub(super) struct Encoders {
    /// The schemas that the options name for keys and values.
    pub(super) chosen: [Option<Encoder>; 2],
    /// The schemas that lines of JSON input name, or why the registry cannot be used.
    pub(super) named: Outcome<Schemas>,
}

pub(super) struct Encoder {
    id: i32,
    schema: Schema,
    message: Option<String>,
}

impl Encoding {
    pub(super) const fn reads_json(&self) -> bool {
        self.value_schema.is_some()
    }

    /// Fetches the schemas of `--key-schema` and `--value-schema`. Without these options, the
    /// registry is not contacted.
    pub(super) async fn load(&self, connection: &Connection) -> Outcome<Encoders> {
        let load =
            async |subject: &Option<SubjectVersion>, message: &Option<String>| -> Outcome<_> {
                let Some(subject) = subject else {
                    return Ok(None);
                };
                let registry = Registry::new(&self.registry, connection)?;
                let found: Registered = registry.get(&subject.path()).await?;
                let schema = registry.parse(&found.subject, &found.definition).await?;
                Ok(Some(Encoder {
                    id: found.id,
                    schema,
                    message: message.clone(),
                }))
            };
        Ok(Encoders {
            chosen: [
                load(&self.key_schema, &self.key_message).await?,
                load(&self.value_schema, &self.value_message).await?,
            ],
            named: Registry::new(&self.registry, connection).map(Schemas::of),
        })
    }
}

impl Encoders {
    /// Returns the bytes of a key or value of JSON input. If an option names its schema, that is
    /// its JSON, for [`Encoders::apply`]. `record` has the line's headers.
    pub(super) async fn field(
        &mut self,
        field: Field<'_>,
        part: Part,
        record: &ProducerRecord,
    ) -> Result<Option<Bytes>, String> {
        if self.chosen[part as usize].is_some() {
            return Ok(field.into_json());
        }
        let Some(id) = field.schema_id() else {
            return field.into_bytes().map_err(|error| error.to_string());
        };
        let name = part.name();
        let schemas = self.named.as_mut().map_err(|failure| failure.to_string())?;
        let found = schemas.find(&record.topic, part, id).await;
        let schema = found
            .map_err(|failure| failure.to_string())?
            .ok_or_else(|| {
                format!(
                    "{name}: schema {id} is not registered; --{name}-schema chooses another one"
                )
            })?;
        let encoded = field.encode(&schema, part, &record.headers);
        encoded.map_err(|error| format!("{name}: {error}"))
    }

    /// Encodes a JSON key and value with the schemas of the options. A null stays null.
    pub(super) fn apply(&self, record: &mut ProducerRecord) -> Result<(), String> {
        for (part, field) in [
            (Part::Key, &mut record.key),
            (Part::Value, &mut record.value),
        ] {
            let (Some(encoder), Some(field)) = (&self.chosen[part as usize], field) else {
                continue;
            };
            let name = part.name();
            let json = str::from_utf8(field).map_err(|error| format!("{name}: {error}"))?;
            let message = encoder.message.as_deref();
            let encoded = encoder.schema.encode(encoder.id, json, message);
            *field = encoded.map_err(|error| format!("{name}: {error}"))?.into();
            // A deserializer would prefer this header, which names the old schema.
            record.headers.retain(|(key, _)| key != part.id_header());
        }
        Ok(())
    }
}
