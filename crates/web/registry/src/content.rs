//! Registered schemas, and their JSON form in requests, responses and records.

use std::sync::Arc;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json, value::RawValue};
use uuid::Uuid;

use ottla_ledger::Tenant;
use ottla_schema::Format;

use crate::{compact::Compact, subject::context_of};

pub(crate) type Object = Map<String, Value>;

/// Maximum size of a schema's metadata and rules, and of a change to a config, as JSON.
pub(crate) const SETTINGS_BYTES_MAX: usize = 64 << 10;

/// One version of a subject, and the schema that is registered under it.
#[derive(Clone, Debug)]
pub struct Version {
    /// The subject, with its context prefix unless it is in the default context.
    pub subject: Arc<str>,
    /// The version number within the subject, from 1.
    pub version: i32,
    /// The schema id, unique within the context.
    pub id: i32,
    /// Whether the version is soft-deleted. Its schema can then still be fetched by id.
    pub deleted: bool,
    /// The schema. All versions with this id share it, unless another registry stored it with
    /// different formatting.
    pub content: Arc<Content>,
    /// The tenant whose quota the version and its parsed schema count against.
    pub(crate) owner: Tenant,
}

/// The schema that an id identifies, with its references, metadata and rules. Equality ignores the
/// GUID and the digest.
#[derive(Clone, Debug, Default)]
pub struct Content {
    pub format: Format,
    /// The schema in canonical form.
    pub text: String,
    pub references: Vec<SchemaReference>,
    /// The identifier that serializers can send in a record header instead of the id.
    pub guid: Uuid,
    /// The result of [`Content::digest`]. It is set when the content is stored.
    pub(crate) digest: Uuid,
    pub(crate) metadata: Compact,
    pub(crate) rule_set: Compact,
}

/// A schema's dependency on another schema, which is identified by its subject and version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    /// The Avro type name, Protobuf import path or JSON Schema `$ref` that the reference resolves.
    pub name: String,
    /// The subject, relative to the context of the referring schema.
    pub subject: String,
    pub version: i32,
}

/// A schema in a request body or a record. Unknown fields are ignored.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaJson {
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
    pub(crate) guid: Option<String>,
    pub(crate) deleted: Option<bool>,
    schema: Option<String>,
    schema_type: Option<Format>,
    references: Option<Vec<SchemaReference>>,
    metadata: Option<Box<RawValue>>,
    rule_set: Option<Box<RawValue>>,
}

impl SchemaJson {
    /// Returns `serialized` if the schema is a Protobuf descriptor in base64. Such a client may
    /// cache the schema in the response, and cannot parse `.proto` text.
    pub(crate) fn text_format(&self) -> Option<&'static str> {
        let text = self.schema.as_deref().filter(|text| !text.is_empty())?;
        let is_base64 = text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
        (self.schema_type == Some(Format::Protobuf) && is_base64).then_some("serialized")
    }

    /// Returns the content, without a GUID.
    pub(crate) fn into_content(self) -> Result<Content, ContentError> {
        let mut references = self.references.unwrap_or_default();
        references.shrink_to_fit();
        Ok(Content {
            format: self.schema_type.unwrap_or_default(),
            text: self.schema.unwrap_or_default(),
            references,
            metadata: object(self.metadata.as_deref()).ok_or(ContentError::Metadata)?,
            rule_set: object(self.rule_set.as_deref()).ok_or(ContentError::RuleSet)?,
            ..Content::default()
        })
    }
}

fn object(json: Option<&RawValue>) -> Option<Compact> {
    match json.map(RawValue::get) {
        None => Some(Compact::default()),
        Some(text) if !text.starts_with('{') => None,
        // Keep oversized JSON unparsed. A request with that much is refused later, and a stored
        // record must load without the memory for a tree.
        Some(text) if text.len() > 4 * SETTINGS_BYTES_MAX => Some(Compact::verbatim(text)),
        Some(text) => Some(Compact::new(&without_empty(text.parse().ok()?))),
    }
}

impl Content {
    /// Hashes the content. The hash is also its default GUID, as in Confluent's registry.
    pub(crate) fn digest(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        for part in [&self.metadata, &self.rule_set] {
            hash.update(part.text());
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    pub(crate) fn to_json(&self) -> Value {
        without_empty(json!({
            "guid": self.guid,
            "schemaType": self.format,
            "references": self.references,
            "metadata": self.metadata.to_value(),
            "ruleSet": self.rule_set.to_value(),
            "schema": self.text,
        }))
    }
}

impl PartialEq for Content {
    fn eq(&self, other: &Content) -> bool {
        self.format == other.format
            && self.text == other.text
            && self.references == other.references
            && self.metadata == other.metadata
            && self.rule_set == other.rule_set
    }
}

impl Version {
    /// Returns the estimated memory of this version in bytes, including its index entries and one
    /// copy of the indexes.
    pub(crate) fn bytes(&self) -> usize {
        const VERSION_BYTES: usize = 1400;
        const REFERENCE_BYTES: usize = 400;
        let content = &self.content;
        let context = context_of(&self.subject);
        let references = content.references.iter();
        let references = references
            .map(|to| REFERENCE_BYTES + to.name.len() + 2 * to.subject.len() + context.len());
        let texts = [
            &*self.subject,
            self.owner.as_str(),
            &content.text,
            content.metadata.text(),
            content.rule_set.text(),
        ];
        let texts = texts.into_iter().map(str::len);
        // The context name also counts for its entry in the map of highest ids.
        VERSION_BYTES + 2 * context.len() + texts.chain(references).sum::<usize>()
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut json = self.content.to_json();
        json["subject"] = (*self.subject).into();
        json["version"] = self.version.into();
        json["id"] = self.id.into();
        json
    }
}

/// Drops an object's null and empty-list fields, so that it makes no difference whether a client
/// sends or omits them.
pub(crate) fn without_empty(mut value: Value) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.retain(|_, field| !field.is_null() && !field.as_array().is_some_and(Vec::is_empty));
    }
    value
}

/// The part of a schema's JSON form that is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("metadata is not an object")]
    Metadata,
    #[error("ruleSet is not an object")]
    RuleSet,
}
