//! Converts keys and values that carry a schema id to JSON.

use std::num::NonZeroUsize;

use bytes::Bytes;
use lru::LruCache;
use ottla_client::ConsumerRecord;
use ottla_schema::{Frame, KEY_SCHEMA_ID_HEADER, Schema, SchemaId, VALUE_SCHEMA_ID_HEADER};
use serde::Deserialize;

use crate::{
    failure::{Exit, Outcome},
    registry::{Definition, Registry, escape},
    text::one_line,
};

const CACHED_SCHEMAS: NonZeroUsize = NonZeroUsize::new(1000).expect("not zero");

pub(crate) struct Decoder {
    registry: Registry,
    /// Schemas by subject and id, because an id is unique only within one registry context. `None`
    /// records that the registry does not know the id.
    schemas: LruCache<(String, SchemaId), Option<Schema>>,
}

/// Whether a record's key and value were decoded, and so now hold JSON.
#[derive(Clone, Copy, Default)]
pub(crate) struct Decoded {
    pub(super) key: bool,
    pub(super) value: bool,
}

#[derive(Deserialize)]
struct Found {
    #[serde(default)]
    subject: String,
    #[serde(flatten)]
    definition: Definition,
}

impl Decoder {
    pub(crate) fn new(registry: Registry) -> Decoder {
        Decoder {
            registry,
            schemas: LruCache::new(CACHED_SCHEMAS),
        }
    }

    /// Returns a copy of `record` whose value is decoded to JSON. With `with_key`, also decodes the
    /// key.
    pub(crate) async fn decode(
        &mut self,
        record: &ConsumerRecord,
        with_key: bool,
    ) -> Outcome<(ConsumerRecord, Decoded)> {
        let key = record.key.as_ref().filter(|_| with_key);
        let key = self.field(record, key, "key", KEY_SCHEMA_ID_HEADER).await?;
        let value = self
            .field(
                record,
                record.value.as_ref(),
                "value",
                VALUE_SCHEMA_ID_HEADER,
            )
            .await?;
        let decoded = Decoded {
            key: key.is_some(),
            value: value.is_some(),
        };
        let mut record = record.clone();
        record.key = key.or(record.key);
        record.value = value.or(record.value);
        // Drop the schema id header of each decoded field. The header describes the original
        // encoding, and would be wrong if the output were produced again.
        record.headers.retain(|(name, _)| {
            let is_stale_key_id = decoded.key && name == KEY_SCHEMA_ID_HEADER;
            let is_stale_value_id = decoded.value && name == VALUE_SCHEMA_ID_HEADER;
            !is_stale_key_id && !is_stale_value_id
        });
        Ok((record, decoded))
    }

    /// Decodes a key or value to JSON. Returns `None` if `data` has no schema id, or, after
    /// printing a warning, if it cannot be decoded.
    async fn field(
        &mut self,
        record: &ConsumerRecord,
        data: Option<&Bytes>,
        name: &str,
        header: &str,
    ) -> Outcome<Option<Bytes>> {
        let header = record.headers.iter().rfind(|(key, _)| key == header);
        let header = header.and_then(|(_, value)| value.as_deref());
        let Some(Ok(frame)) = data.map(|data| Frame::parse(data, header)) else {
            return Ok(None);
        };
        let reason = match self
            .schema(format!("{}-{name}", record.partition.topic), frame.id)
            .await?
        {
            None => format!("schema {} is not registered", frame.id),
            Some(schema) => match schema.decode(&frame) {
                Ok(json) => return Ok(Some(json.into())),
                Err(error) => one_line(&error.to_string()),
            },
        };
        let partition = &record.partition;
        let offset = record.offset;
        eprintln!("ottla: {partition} offset {offset}: {name} not decoded: {reason}");
        Ok(None)
    }

    async fn schema(&mut self, subject: String, id: SchemaId) -> Outcome<Option<&Schema>> {
        let key = (subject, id);
        if !self.schemas.contains(&key) {
            let path = match id {
                SchemaId::Id(_) => format!("/schemas/ids/{id}?subject={}", escape(&key.0)),
                SchemaId::Guid(_) => format!("/schemas/guids/{id}"),
            };
            let schema = match self.registry.get::<Found>(&path).await {
                Ok(found) => Some(
                    self.registry
                        .parse(&found.subject, &found.definition)
                        .await?,
                ),
                Err(failure) if failure.exit == Exit::NotFound => None,
                Err(failure) => return Err(failure),
            };
            self.schemas.put(key.clone(), schema);
        }
        Ok(self.schemas.get(&key).and_then(Option::as_ref))
    }
}
