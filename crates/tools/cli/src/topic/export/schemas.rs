//! Collects the schemas that an exported topic needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
};

use lru::LruCache;
use ottla_record_text::Part;
use ottla_records::Record;
use ottla_schema::{Schema, SchemaId};
use serde::Deserialize;

use crate::{
    failure::{Failure, Outcome},
    registry::{Registry, escape, qualify, subject_path},
    text::counted,
    topic::archive::{ExportedSchema, is_own_subject},
};

const UNKNOWN_IDS_MAX: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Version {
    subject: String,
    version: i32,
}

pub(super) struct Collector {
    registry: Registry,
    topic: String,
    located: BTreeMap<(Part, SchemaId), Located>,
    /// Binary data can look like any number of ids, so only the recent ones are kept.
    unknown: LruCache<(Part, SchemaId), ()>,
    /// The numbers of keys and of values that seem to have an id, but no schema.
    unmatched: [u64; 2],
    /// The number of values that are not null.
    values: u64,
}

struct Located {
    version: Version,
    /// The schema, if it is of another subject and no record has been valid for it yet.
    unproven: Option<Schema>,
}

impl Collector {
    pub(super) fn new(registry: Registry, topic: &str) -> Collector {
        Collector {
            registry,
            topic: topic.to_owned(),
            located: BTreeMap::new(),
            unknown: LruCache::new(UNKNOWN_IDS_MAX),
            unmatched: [0; 2],
            values: 0,
        }
    }

    /// Notes the schemas of an exported record.
    pub(super) async fn add(&mut self, record: &Record<'_>) -> Outcome {
        self.values += u64::from(record.value.is_some());
        for part in Part::BOTH {
            let Some(frame) = part.frame(record) else {
                continue;
            };
            let key = (part, frame.id);
            if !self.located.contains_key(&key) && self.unknown.get(&key).is_none() {
                match self.locate(part, frame.id).await? {
                    Some(located) => drop(self.located.insert(key, located)),
                    None => drop(self.unknown.put(key, ())),
                }
            }
            let is_matched = self.located.get_mut(&key).is_some_and(|located| {
                located
                    .unproven
                    .take_if(|schema| schema.decode(&frame).is_ok());
                located.unproven.is_none()
            });
            self.unmatched[part as usize] += u64::from(!is_matched);
        }
        Ok(())
    }

    async fn locate(&self, part: Part, id: SchemaId) -> Outcome<Option<Located>> {
        #[derive(Deserialize)]
        struct InContext {
            context: String,
            id: i32,
        }
        let (number, scope) = match id {
            SchemaId::Id(number) => (number, part.subject(&self.topic)),
            SchemaId::Guid(_) => {
                let path = format!("/schemas/guids/{id}/ids");
                let found = self
                    .registry
                    .find::<Vec<InContext>>("GET", &path, "")
                    .await
                    .map_err(explain)?;
                let Some(found) = found.into_iter().flatten().next() else {
                    return Ok(None);
                };
                (found.id, format!(":{}:", found.context))
            }
        };
        let mut versions: Vec<Version> = Vec::new();
        // A live version is preferred to a soft-deleted one.
        for deleted in [false, true] {
            let scope = escape(&scope);
            let path = format!("/schemas/ids/{number}/versions?deleted={deleted}&subject={scope}");
            let found = self
                .registry
                .find::<Vec<Version>>("GET", &path, "")
                .await
                .map_err(explain)?;
            versions.extend(found.unwrap_or_default());
        }
        let is_own = |version: &&Version| is_own_subject(&version.subject, &self.topic, part);
        let (version, unproven) = match (versions.iter().find(is_own), versions.first()) {
            (Some(own), _) => (own, None),
            (None, Some(other)) => {
                let definition = self.fetch(other).await?.content.definition;
                let schema = self.registry.parse(&other.subject, &definition).await?;
                (other, Some(schema))
            }
            (None, None) => return Ok(None),
        };
        let version = version.clone();
        Ok(Some(Located { version, unproven }))
    }

    /// Returns the schemas of the records, the other versions of the topic's subjects, and all
    /// their references, in an order in which they can be registered.
    pub(super) async fn finish(&mut self) -> Outcome<Vec<ExportedSchema>> {
        let [keys, values] = self.unmatched;
        if values > self.values / 2 {
            let failure = Failure::failed(format!(
                "{values} of {} start with a schema id, but the registry has no such schema for them",
                counted(self.values, "value")
            ));
            return Err(explain(
                failure.hint("is it the right registry? See --schema-registry"),
            ));
        }
        if keys + values > 0 {
            eprintln!(
                "ottla: {} and {} start like a schema id, but have no schema that you may see; an \
                 import leaves their bytes as they are",
                counted(keys, "key"),
                counted(values, "value")
            );
        }
        self.located.retain(|_, located| located.unproven.is_none());
        if self.located.is_empty() {
            return Ok(Vec::new());
        }
        let mut schemas = self.fetch_all().await?;
        for ((part, id), located) in &self.located {
            if let Some(schema) = schemas.get_mut(&located.version) {
                match part {
                    Part::Key => schema.key_ids.push((*id).into()),
                    Part::Value => schema.value_ids.push((*id).into()),
                }
            }
        }
        let mut ordered = Vec::new();
        while let Some(first) = schemas.keys().next().cloned() {
            move_in_order(&first, &mut schemas, &mut ordered);
        }
        Ok(ordered)
    }

    async fn fetch_all(&self) -> Outcome<BTreeMap<Version, ExportedSchema>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Config {
            compatibility_level: Option<String>,
        }
        let mut wanted = Vec::from_iter(self.located.values().map(|each| each.version.clone()));
        let own = self.located.iter().filter_map(|((part, _), located)| {
            let subject = &located.version.subject;
            is_own_subject(subject, &self.topic, *part).then_some(subject)
        });
        for subject in BTreeSet::from_iter(own) {
            let path = format!("{}/versions", subject_path(subject));
            let numbers = self.registry.find::<Vec<i32>>("GET", &path, "").await?;
            wanted.extend(numbers.into_iter().flatten().map(|version| Version {
                subject: subject.clone(),
                version,
            }));
        }
        let mut schemas = BTreeMap::new();
        while let Some(version) = wanted.pop() {
            if schemas.contains_key(&version) {
                continue;
            }
            let mut schema = self.fetch(&version).await?;
            let path = format!("/config/{}?defaultToGlobal=true", escape(&version.subject));
            let config = self.registry.find::<Config>("GET", &path, "").await?;
            schema.compatibility = config.and_then(|config| config.compatibility_level);
            wanted.extend(references(&schema));
            schemas.insert(version, schema);
        }
        Ok(schemas)
    }

    async fn fetch(&self, Version { subject, version }: &Version) -> Outcome<ExportedSchema> {
        let path = format!("{}/versions/{version}", subject_path(subject));
        let live = self
            .registry
            .find::<ExportedSchema>("GET", &path, "")
            .await?;
        let deleted = live.is_none();
        let schema = match live {
            Some(schema) => schema,
            None => self.registry.get(&format!("{path}?deleted=true")).await?,
        };
        Ok(ExportedSchema {
            subject: subject.clone(),
            deleted,
            ..schema
        })
    }
}

fn references(schema: &ExportedSchema) -> impl Iterator<Item = Version> {
    let references = schema.content.definition.references.iter();
    references.map(|reference| Version {
        subject: qualify(&schema.subject, &reference.subject),
        version: reference.version,
    })
}

/// Moves `version` to `ordered`, after the earlier versions of its subject and its references.
fn move_in_order(
    version: &Version,
    schemas: &mut BTreeMap<Version, ExportedSchema>,
    ordered: &mut Vec<ExportedSchema>,
) {
    let Some(schema) = schemas.remove(version) else {
        return;
    };
    let earlier = schemas.range(..version).map(|(other, _)| other);
    let earlier = earlier.filter(|other| other.subject == version.subject);
    for first in Vec::from_iter(earlier.cloned().chain(references(&schema))) {
        move_in_order(&first, schemas, ordered);
    }
    ordered.push(schema);
}

fn explain(failure: Failure) -> Failure {
    let failure = failure.context("read the records' schemas");
    let hint = failure.hint.iter().map(|hint| format!("{hint}. "));
    let hint = String::from_iter(hint) + "If the records are only binary data, pass --no-schemas";
    failure.hint(hint)
}
