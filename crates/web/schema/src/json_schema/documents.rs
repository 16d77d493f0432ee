//! The documents of a JSON Schema. A `$ref` resolves only to a registered reference.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};

use jsonschema::{Draft, Retrieve, Uri};
use serde_json::Value;

use super::guard;
use crate::error::{SchemaError, invalid};
use crate::json::check_depth;
use crate::limits::{DEPTH_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX, at_most};
use crate::source::Reference;

/// The base of relative references in a schema without `$id`. RFC 2606 reserves the domain.
pub(super) const BASE_URI: &str = "https://schema.invalid/";

pub(super) fn parse(text: &str) -> Result<Value, SchemaError> {
    check_depth(text.as_bytes(), DEPTH_MAX).map_err(invalid)?;
    let mut document: Value = serde_json::from_str(text).map_err(invalid)?;
    guard::check_document(&document, text.len())?;
    let custom_dialect = Draft::Draft7.detect(&document) == Draft::Unknown;
    match &mut document {
        // A custom meta-schema cannot be fetched, so the default draft applies.
        Value::Object(keywords) if custom_dialect => _ = keywords.remove("$schema"),
        Value::Object(_) | Value::Bool(_) => {}
        _ => return Err(invalid("a JSON Schema must be an object or a boolean")),
    }
    // Make a relative `$id` absolute, so that building the graph and compiling the validator derive
    // the same base URI from it.
    let id_keyword = Draft::Draft7.detect(&document).id_keyword();
    if let Some(Value::String(id)) = document.get_mut(id_keyword)
        && id.contains('/')
        && !id.contains(':')
        && !id.starts_with(['#', '/'])
    {
        id.insert_str(0, BASE_URI);
    }
    Ok(document)
}

pub(super) struct References {
    documents: Vec<Document>,
    /// How many documents the library has retrieved. One document may be retrieved under several
    /// URIs, so the limits on references are applied again to the retrievals.
    retrieved: AtomicUsize,
    retrieved_bytes: AtomicUsize,
}

struct Document {
    /// The suffix of every URI that resolves to this document: `/` followed by the reference's name
    /// without leading dot segments.
    suffix: String,
    bytes: usize,
    contents: Value,
}

impl References {
    pub(super) fn parse(references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        let mut documents = Vec::new();
        for Reference { name, text } in references {
            let path = name
                .split('#')
                .next()
                .unwrap_or(name)
                .trim_start_matches(['.', '/']);
            let contents =
                parse(text).map_err(|error| error.within(format!("reference {name}")))?;
            documents.push(Document {
                suffix: format!("/{path}"),
                bytes: text.len(),
                contents,
            });
        }
        Ok(Self {
            documents,
            retrieved: 0.into(),
            retrieved_bytes: 0.into(),
        })
    }
}

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let uri = format!("/{uri}");
        let matching = self
            .documents
            .iter()
            .filter(|document| uri.ends_with(&document.suffix));
        let document = matching.max_by_key(|document| document.suffix.len());
        let document = document.ok_or("no reference has this name, and URLs are not fetched")?;
        let count = self.retrieved.fetch_add(1, Ordering::Relaxed) + 1;
        at_most(count, REFERENCES_MAX, "references")?;
        let before = self
            .retrieved_bytes
            .fetch_add(document.bytes, Ordering::Relaxed);
        at_most(
            before + document.bytes,
            SCHEMA_BYTES_MAX,
            "bytes in references",
        )?;
        Ok(document.contents.clone())
    }
}
