//! Registers the schemas of an exported topic, and gives its records their new ids.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_client::ProducerRecord;
use ottla_record_text::{Part, identifier};
use ottla_records::Record;
use ottla_schema::{REFERENCES_MAX, Reference, Schema, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    failure::{Failure, Outcome},
    registry::{Registry, escape, qualify, split_context, subject_path},
    text::counted,
    topic::archive::{Archive, ExportedSchema, is_own_subject},
};

pub(super) type ParsedSchemas = BTreeMap<(Part, SchemaId), Arc<Schema>>;

/// A schema of the file, in the target's registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Registered {
    pub(super) subject: String,
    pub(super) version: i32,
    pub(super) id: i32,
    #[serde(skip_serializing)]
    guid: Option<Uuid>,
    /// Whether this run has registered it.
    #[serde(skip_deserializing)]
    pub(super) is_new: bool,
}

/// Parses the schemas that records use. One that this version of Ottla cannot parse is left out.
pub(super) fn parse(archive: &Archive) -> ParsedSchemas {
    let mut parsed = ParsedSchemas::new();
    for exported in &archive.schemas {
        let uses = Part::BOTH.into_iter().flat_map(|part| {
            let ids = exported.ids(part).iter();
            ids.map(move |id| (part, SchemaId::from(*id)))
        });
        let uses = Vec::from_iter(uses);
        if uses.is_empty() {
            continue;
        }
        let mut references = Vec::new();
        collect_references(&archive.schemas, exported, &mut Vec::new(), &mut references);
        let definition = &exported.content.definition;
        if let Ok(schema) = Schema::parse(definition.schema_type, &definition.schema, &references) {
            let schema = Arc::new(schema);
            parsed.extend(uses.into_iter().map(|key| (key, Arc::clone(&schema))));
        }
    }
    parsed
}

/// Appends the transitive references of `schema`, each after its own.
fn collect_references<'a>(
    all: &'a [ExportedSchema],
    schema: &'a ExportedSchema,
    seen: &mut Vec<&'a str>,
    found: &mut Vec<Reference<'a>>,
) {
    for reference in &schema.content.definition.references {
        let name = reference.name.as_str();
        let subject = qualify(&schema.subject, &reference.subject);
        let mut candidates = all.iter().filter(|other| other.subject == subject);
        if seen.len() <= REFERENCES_MAX
            && !seen.contains(&name)
            && let Some(other) = candidates.find(|other| other.version == reference.version)
        {
            seen.push(name);
            collect_references(all, other, seen, found);
            let text = &other.content.definition.schema;
            found.push(Reference { name, text });
        }
    }
}

/// Returns the target's version of each of the file's schemas, and registers those that it lacks.
pub(super) async fn register(
    registry: &Registry,
    archive: &Archive,
    topic: &str,
) -> Outcome<Vec<Registered>> {
    let mut all: Vec<Registered> = Vec::new();
    for schema in &archive.schemas {
        let subject = rename(&schema.subject, &archive.header.topic, topic);
        let mut content = schema.content.clone();
        for reference in &mut content.definition.references {
            let wanted = qualify(&schema.subject, &reference.subject);
            let mut earlier = archive.schemas.iter().zip(&all);
            let found =
                earlier.find(|(old, _)| old.subject == wanted && old.version == reference.version);
            let (_, new) = found.ok_or_else(|| {
                Failure::failed(format!(
                    "the file lacks {wanted}, to which {subject} refers"
                ))
            })?;
            let (_, name) = split_context(&new.subject);
            reference.subject = format!("{}{name}", split_context(&reference.subject).0);
            reference.version = new.version;
        }
        let body = json!(content).to_string();
        let registered = async {
            if let Some(found) = look_up(registry, schema, &subject, &body).await? {
                return Ok(found);
            }
            if !has_other_latest(registry, &subject, &all).await? {
                return register_one(registry, schema, &subject, &body).await;
            }
            // A new version would replace the one that the subject's producers use.
            let (context, name) = split_context(&subject);
            let own = format!("{context}{topic}.imported.{name}");
            match look_up(registry, schema, &own, &body).await? {
                Some(found) => Ok(found),
                None => register_one(registry, schema, &own, &body).await,
            }
        };
        let registered = registered.await.map_err(|failure| {
            let old = format!("{}@{}", schema.subject, schema.version);
            let done = counted(all.iter().filter(|schema| schema.is_new).count(), "schema");
            failure.context(format!(
                "no record was imported, and {done} registered: {old}"
            ))
        });
        all.push(registered?);
    }
    Ok(all)
}

async fn look_up(
    registry: &Registry,
    schema: &ExportedSchema,
    subject: &str,
    body: &str,
) -> Outcome<Option<Registered>> {
    let path = format!("{}?deleted={}", subject_path(subject), schema.deleted);
    let found: Option<Registered> = registry.find("POST", &path, body).await?;
    Ok(found.map(|found| Registered {
        subject: subject.to_owned(),
        ..found
    }))
}

/// Returns whether the subject's latest version is none of the file's `earlier` schemas.
async fn has_other_latest(
    registry: &Registry,
    subject: &str,
    earlier: &[Registered],
) -> Outcome<bool> {
    let path = format!("{}/versions/latest", subject_path(subject));
    let latest: Option<Registered> = registry.find("GET", &path, "").await?;
    Ok(latest.is_some_and(|latest| {
        !earlier
            .iter()
            .any(|own| own.subject == subject && own.version == latest.version)
    }))
}

async fn register_one(
    registry: &Registry,
    schema: &ExportedSchema,
    subject: &str,
    body: &str,
) -> Outcome<Registered> {
    let versions = format!("{}/versions", subject_path(subject));
    let known = format!("{versions}?deleted=true");
    if let Some(level) = &schema.compatibility
        && registry.find::<Value>("GET", &known, "").await?.is_none()
    {
        // The subject's history may be valid only at its own level.
        let config = format!("/config/{}", escape(subject));
        let default: Value = registry
            .get(&format!("{config}?defaultToGlobal=true"))
            .await?;
        if default["compatibilityLevel"] != **level {
            let body = json!({"compatibility": level}).to_string();
            registry.call::<Value>("PUT", &config, &body).await?;
        }
    }
    registry.call::<Value>("POST", &versions, body).await?;
    let found = look_up(registry, schema, subject, body).await?;
    let found = found.ok_or_else(|| Failure::failed(format!("{subject} was deleted meanwhile")))?;
    if schema.deleted {
        let version = format!("{versions}/{}", found.version);
        registry.call::<Value>("DELETE", &version, "").await?;
    }
    Ok(Registered {
        is_new: true,
        ..found
    })
}

/// Returns the name of a subject for a topic that has another name. Under the strategies of
/// Confluent's serializers, the topic's name is followed by `-key`, `-value` or a record's full name.
fn rename(subject: &str, old: &str, new: &str) -> String {
    let (context, name) = split_context(subject);
    match name
        .strip_prefix(old)
        .and_then(|rest| rest.strip_prefix('-'))
    {
        Some(rest)
            if matches!(rest, "key" | "value") || (rest.contains('.') && !rest.contains('-')) =>
        {
            format!("{context}{new}-{rest}")
        }
        _ => subject.to_owned(),
    }
}

/// The new id of each id in the file.
pub(super) struct Renumbering(BTreeMap<(Part, SchemaId), NewId>);

struct NewId {
    id: SchemaId,
    /// The schema, if only data that is valid for it gets the new id (see [`is_own_subject`]).
    proof: Option<Arc<Schema>>,
}

impl Renumbering {
    pub(super) fn new(
        archive: &Archive,
        parsed: &ParsedSchemas,
        registered: &[Registered],
    ) -> Renumbering {
        let mut ids = BTreeMap::new();
        for (schema, new) in archive.schemas.iter().zip(registered) {
            for part in Part::BOTH {
                let is_own = is_own_subject(&schema.subject, &archive.header.topic, part);
                for old in schema.ids(part).iter().copied().map(SchemaId::from) {
                    let id = match (old, new.guid) {
                        (SchemaId::Guid(_), Some(guid)) => SchemaId::Guid(guid.into_bytes()),
                        _ => SchemaId::Id(new.id),
                    };
                    let proof = parsed.get(&(part, old)).filter(|_| !is_own).cloned();
                    if id != old {
                        ids.insert((part, old), NewId { id, proof });
                    }
                }
            }
        }
        Renumbering(ids)
    }

    pub(super) fn changes_keys(&self) -> bool {
        self.0.keys().any(|(part, _)| *part == Part::Key)
    }

    /// Returns the old and the new id of the key and of the value, where they differ.
    pub(super) fn changes(&self, record: &Record<'_>) -> [Option<(SchemaId, SchemaId)>; 2] {
        Part::BOTH.map(|part| {
            let frame = part.frame(record)?;
            let new = self.0.get(&(part, frame.id))?;
            let is_valid = |schema: &Arc<Schema>| schema.decode(&frame).is_ok();
            new.proof.iter().all(is_valid).then_some((frame.id, new.id))
        })
    }
}

/// Replaces the ids that [`Renumbering::changes`] has found, in a header or before the payload.
pub(super) fn renumber(record: &mut ProducerRecord, changes: [Option<(SchemaId, SchemaId)>; 2]) {
    let fields = [&mut record.key, &mut record.value];
    for ((part, field), change) in Part::BOTH.into_iter().zip(fields).zip(changes) {
        let header = record
            .headers
            .iter_mut()
            .rfind(|(name, _)| name == part.id_header());
        let holder = header
            .and_then(|(_, value)| value.as_mut())
            .or(field.as_mut());
        if let (Some(holder), Some((old, new))) = (holder, change) {
            let rest = &holder[identifier(old).len()..];
            *holder = Bytes::from([&identifier(new), rest].concat());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subjects_of_the_topic_follow_its_new_name() {
        for (subject, expected) in [
            ("orders-value", "copy-value"),
            (":.eu:orders-key", ":.eu:copy-key"),
            ("orders-shop.Paid", "copy-shop.Paid"),
            ("orders-dlq-value", "orders-dlq-value"),
            ("shop.Paid", "shop.Paid"),
        ] {
            assert_eq!(rename(subject, "orders", "copy"), expected);
        }
    }
}
