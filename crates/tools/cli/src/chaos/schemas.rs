//! Encodes and decodes the records of a chaos run, with the same schema registry client as
//! `ottla produce` and `ottla consume`.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::LocalBoxFuture};
use ottla_chaos::{ChaosError, Schemas};
use ottla_client::ConsumerRecord;
use ottla_record_text::Part;
use ottla_schema::Schema;

use crate::{
    decode::{self, Framed},
    failure::{Exit, Outcome},
    filter::borrowed,
    registry::{Registered, Registry, SubjectVersion},
};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Converter {
    registry: Registry,
    schemas: decode::Schemas,
    /// The latest value schema of each topic and its id, looked up once, for the topic's first
    /// record. `None` if the topic has no subject.
    latest: BTreeMap<String, Option<(i32, Schema)>>,
}

pub(super) fn connect(urls: &str) -> Box<dyn Schemas> {
    Box::new(Converter {
        registry: Registry::at(urls, TIMEOUT),
        schemas: decode::Schemas::of(Registry::at(urls, TIMEOUT)),
        latest: BTreeMap::new(),
    })
}

impl Converter {
    /// Replaces each key or value that has a known schema by its JSON.
    async fn decoded(&mut self, stored: ConsumerRecord) -> Outcome<ConsumerRecord> {
        let mut decoded = stored.clone();
        let record = borrowed(&stored);
        for (part, field) in [
            (Part::Key, &mut decoded.key),
            (Part::Value, &mut decoded.value),
        ] {
            let Some(frame) = part.frame(&record) else {
                continue;
            };
            let schema = self
                .schemas
                .find(&stored.partition.topic, part, frame.id)
                .await?;
            match Framed::new(frame, Ok(schema)).decoded() {
                Ok((_, json)) => *field = Some(json.to_owned().into()),
                Err(reason) => super::progress(&format!(
                    "{} offset {}: {} not decoded: {reason}",
                    stored.partition,
                    stored.offset,
                    part.name()
                )),
            }
        }
        Ok(decoded)
    }

    async fn look_up(&self, topic: &str) -> Outcome<Option<(i32, Schema)>> {
        let subject = SubjectVersion {
            subject: format!("{topic}-value"),
            version: None,
        };
        match self.registry.get::<Registered>(&subject.path()).await {
            Ok(found) => Ok(Some((
                found.id,
                self.registry
                    .parse(&found.subject, &found.definition)
                    .await?,
            ))),
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

impl Schemas for Converter {
    fn decode(
        &mut self,
        record: ConsumerRecord,
    ) -> LocalBoxFuture<'_, Result<ConsumerRecord, ChaosError>> {
        async move { self.decoded(record).await.map_err(failed) }.boxed_local()
    }

    fn encode<'a>(
        &'a mut self,
        topic: &'a str,
        json: Bytes,
    ) -> LocalBoxFuture<'a, Result<Bytes, ChaosError>> {
        Box::pin(async move {
            if !self.latest.contains_key(topic) {
                let found = self.look_up(topic).await.map_err(failed)?;
                if found.is_none() {
                    super::progress(&format!(
                        "the registry has no subject {topic}-value, so the feed is not encoded"
                    ));
                }
                self.latest.insert(topic.to_owned(), found);
            }
            let Some((id, schema)) = &self.latest[topic] else {
                return Ok(json);
            };
            Ok(schema
                .encode(*id, str::from_utf8(&json).map_err(failed)?, None)
                .map_err(failed)?
                .into())
        })
    }
}

fn failed(error: impl ToString) -> ChaosError {
    ChaosError(error.to_string())
}
