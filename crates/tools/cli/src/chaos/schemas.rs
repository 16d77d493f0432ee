//! Encodes and decodes the records of a chaos run, with the same schema registry client as
//! `ottla produce` and `ottla consume`.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::LocalBoxFuture};
use ottla_chaos::{ChaosError, Schemas};
use ottla_client::ConsumerRecord;
use ottla_schema::Schema;

use crate::{
    consume::decode::Decoder,
    failure::{Exit, Outcome},
    registry::{Registered, Registry, SubjectVersion},
};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Converter {
    registry: Registry,
    decoder: Decoder,
    /// The latest value schema of each topic and its id, looked up once, for the topic's first
    /// record. `None` if the topic has no subject.
    latest: BTreeMap<String, Option<(i32, Schema)>>,
}

pub(super) fn connect(urls: &str) -> Box<dyn Schemas> {
    Box::new(Converter {
        registry: Registry::at(urls, TIMEOUT),
        decoder: Decoder::new(Registry::at(urls, TIMEOUT)),
        latest: BTreeMap::new(),
    })
}

impl Converter {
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
        async move { Ok(self.decoder.decode(&record, true).await.map_err(failed)?.0) }.boxed_local()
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
