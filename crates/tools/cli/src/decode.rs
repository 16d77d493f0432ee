//! Finds the schemas of keys and values, and converts them to JSON.

use std::{cell::OnceCell, collections::BTreeMap, num::NonZeroUsize, sync::Arc, time::Duration};

use lru::LruCache;
use ottla_record_text::Part;
use ottla_schema::{Frame, Schema, SchemaId};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    failure::{Failure, Outcome},
    registry::{Definition, Registry, escape},
    text::one_line,
};

const CACHED_SCHEMAS: NonZeroUsize = NonZeroUsize::new(1000).expect("not zero");
/// How long a failure of the registry stands for all look-ups, so that not each record waits.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Where schemas come from.
pub(crate) enum Schemas {
    Registry(Box<CachedRegistry>),
    /// The schemas of an exported topic.
    File(BTreeMap<(Part, SchemaId), Arc<Schema>>),
}

pub(crate) struct CachedRegistry {
    registry: Registry,
    /// Schemas by subject and id, because an id is unique only within one registry context. `None`
    /// records that the registry does not know the id.
    schemas: LruCache<(Arc<str>, Part, SchemaId), Option<Arc<Schema>>>,
    failure: Option<(Instant, Failure)>,
}

#[derive(Deserialize)]
struct Found {
    #[serde(default)]
    subject: String,
    #[serde(flatten)]
    definition: Definition,
}

impl Schemas {
    pub(crate) fn of(registry: Registry) -> Schemas {
        Schemas::Registry(Box::new(CachedRegistry {
            registry,
            schemas: LruCache::new(CACHED_SCHEMAS),
            failure: None,
        }))
    }

    /// Returns the schema that `id` means in a key or value of `topic`, if there is one.
    pub(crate) async fn find(
        &mut self,
        topic: &Arc<str>,
        part: Part,
        id: SchemaId,
    ) -> Outcome<Option<Arc<Schema>>> {
        match self {
            Schemas::Registry(cached) => cached.find(topic, part, id).await,
            Schemas::File(schemas) => Ok(schemas.get(&(part, id)).cloned()),
        }
    }
}

impl CachedRegistry {
    async fn find(
        &mut self,
        topic: &Arc<str>,
        part: Part,
        id: SchemaId,
    ) -> Outcome<Option<Arc<Schema>>> {
        let key = (Arc::clone(topic), part, id);
        if let Some(schema) = self.schemas.get(&key) {
            return Ok(schema.clone());
        }
        if let Some((at, failure)) = &self.failure
            && at.elapsed() < RETRY_AFTER
        {
            return Err(failure.clone());
        }
        let path = match id {
            SchemaId::Id(_) => {
                format!("/schemas/ids/{id}?subject={}", escape(&part.subject(topic)))
            }
            SchemaId::Guid(_) => format!("/schemas/guids/{id}"),
        };
        let fetched = match self.registry.find::<Found>("GET", &path, "").await {
            Ok(Some(found)) => {
                let parsed = self.registry.parse(&found.subject, &found.definition).await;
                parsed.map(|schema| Some(Arc::new(schema)))
            }
            Ok(None) => Ok(None),
            Err(failure) => Err(failure),
        };
        match &fetched {
            Ok(schema) => drop(self.schemas.put(key, schema.clone())),
            Err(failure) => self.failure = Some((Instant::now(), failure.clone())),
        }
        fetched
    }
}

/// A key or value with a schema id. It is decoded when it is first needed.
pub(crate) struct Framed<'a> {
    frame: Frame<'a>,
    /// The schema, or why it is missing.
    schema: Result<Arc<Schema>, String>,
    json: OnceCell<Result<String, String>>,
}

impl<'a> Framed<'a> {
    /// `found` is the result of [`Schemas::find`].
    pub(crate) fn new(frame: Frame<'a>, found: Outcome<Option<Arc<Schema>>>) -> Framed<'a> {
        let schema = match found {
            Ok(schema) => schema.ok_or_else(|| format!("schema {} is not registered", frame.id)),
            Err(failure) => Err(failure.to_string()),
        };
        Framed {
            frame,
            schema,
            json: OnceCell::new(),
        }
    }

    /// Returns the schema and the JSON, or why the data cannot be decoded.
    pub(crate) fn decoded(&self) -> Result<(&Schema, &str), &str> {
        let schema = self.schema.as_ref().map_err(String::as_str)?;
        let json = self.json.get_or_init(|| {
            let json = schema.decode(&self.frame);
            json.map_err(|error| one_line(&error.to_string()))
        });
        Ok((schema, json.as_ref().map_err(String::as_str)?))
    }
}
