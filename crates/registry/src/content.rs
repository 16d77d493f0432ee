//! Registered schemas, and their JSON form in requests, responses and records.

use std::sync::Arc;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use ottla_schema::Format;

pub(crate) type Object = Map<String, Value>;

/// One version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    /// The subject, with its context prefix unless it is in the default context.
    pub subject: Arc<str>,
    /// The version number within the subject, from 1.
    pub version: i32,
    /// The schema id, unique within the context.
    pub id: i32,
    /// Whether the version is soft-deleted. Its id still resolves.
    pub deleted: bool,
    /// The schema, shared by all versions with this id.
    pub content: Arc<Content>,
}

/// What a schema id stands for. Equality ignores the GUID.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// The schema language.
    pub format: Format,
    /// The schema in canonical form.
    pub text: String,
    /// The schemas that the text refers to.
    pub references: Vec<SchemaReference>,
    /// The identifier that serializers can send in a record header instead of the id.
    pub guid: Uuid,
    pub(crate) metadata: Value,
    pub(crate) rule_set: Value,
}

/// A dependency on another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    /// The Avro type name, Protobuf import path or JSON Schema `$ref` that it resolves.
    pub name: String,
    /// The subject, relative to the context of the referring schema.
    pub subject: String,
    /// The version of that subject.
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
    metadata: Option<Object>,
    rule_set: Option<Object>,
}

impl SchemaJson {
    /// Returns `serialized` if the schema is a Protobuf descriptor in base64. Such a client may cache
    /// the schema in the response, and cannot parse `.proto` text.
    pub(crate) fn text_format(&self) -> Option<&'static str> {
        let text = self.schema.as_deref().filter(|text| !text.is_empty())?;
        let is_base64 = text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
        (self.schema_type == Some(Format::Protobuf) && is_base64).then_some("serialized")
    }

    /// Returns the content, without a GUID.
    pub(crate) fn into_content(self) -> Content {
        Content {
            format: self.schema_type.unwrap_or_default(),
            text: self.schema.unwrap_or_default(),
            references: self.references.unwrap_or_default(),
            guid: Uuid::nil(),
            metadata: without_empty(self.metadata.into()),
            rule_set: without_empty(self.rule_set.into()),
        }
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
            if !part.is_null() {
                hash.update(part.to_string());
            }
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    pub(crate) fn to_json(&self) -> Value {
        without_empty(json!({
            "guid": self.guid,
            "schemaType": self.format,
            "references": self.references,
            "metadata": self.metadata,
            "ruleSet": self.rule_set,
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
    /// Returns what this version counts towards the registry's size limit.
    pub(crate) fn bytes(&self) -> usize {
        const INDEX_BYTES: usize = 512;
        INDEX_BYTES + self.to_json().to_string().len()
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut json = self.content.to_json();
        json["subject"] = (*self.subject).into();
        json["version"] = self.version.into();
        json["id"] = self.id.into();
        json
    }
}

/// Drops an object's null and empty-list fields, which clients send or omit at will.
pub(crate) fn without_empty(mut value: Value) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.retain(|_, field| !field.is_null() && !field.as_array().is_some_and(Vec::is_empty));
    }
    value
}
