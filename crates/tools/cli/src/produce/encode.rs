//! Encodes JSON keys and values with schemas from the registry.

use bytes::Bytes;
use clap::Args;
use ottla_schema::Schema;

use crate::{
    arguments::Connection,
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

#[derive(Debug, Default)]
pub(super) struct Encoders {
    pub(super) key: Option<Encoder>,
    pub(super) value: Option<Encoder>,
}

#[derive(Debug)]
pub(super) struct Encoder {
    id: i32,
    schema: Schema,
    message: Option<String>,
}

impl Encoding {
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
            key: load(&self.key_schema, &self.key_message).await?,
            value: load(&self.value_schema, &self.value_message).await?,
        })
    }
}

impl Encoders {
    /// Encodes a JSON key and value with their schemas. A null key or value stays null.
    pub(super) fn apply(
        &self,
        key: &mut Option<Bytes>,
        value: &mut Option<Bytes>,
    ) -> Result<(), String> {
        for (name, encoder, field) in [("key", &self.key, key), ("value", &self.value, value)] {
            if let (
                Some(Encoder {
                    id,
                    schema,
                    message,
                }),
                Some(field),
            ) = (encoder, field)
            {
                let json = str::from_utf8(field).map_err(|error| format!("{name}: {error}"))?;
                let encoded = schema.encode(*id, json, message.as_deref());
                *field = encoded.map_err(|error| format!("{name}: {error}"))?.into();
            }
        }
        Ok(())
    }
}
