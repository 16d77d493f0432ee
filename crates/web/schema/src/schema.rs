//! A parsed schema of any format.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::avro;
use crate::compatibility::{Incompatibility, Policy, REPORTED_MAX};
use crate::error::{PayloadError, PayloadResult, SchemaError, invalid, mismatch};
use crate::footprint::tree_bytes;
use crate::framing::{self, Frame};
use crate::input::Utf8;
use crate::json::{Json, compact};
use crate::json_schema::JsonSchema;
use crate::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX, at_most};
use crate::protobuf::Protobuf;
use crate::source::{Format, Reference};

/// The memory of the smallest schema of any format.
const SCHEMA_BYTES_MIN: usize = 8 << 10;

/// A schema with its references resolved, ready to validate and convert payloads.
///
/// ```
/// use ottla_schema::{Format, Frame, Schema};
///
/// let schema = Schema::parse(Format::Avro, r#"{"type": "array", "items": "long"}"#, &[])?;
/// let record = schema.encode(7, "[1, 2]", None)?;
/// assert_eq!(schema.decode(&Frame::parse(&record, None)?)?, "[1,2]");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Schema {
    canonical: String,
    parsed: Parsed,
    heap_bytes: usize,
}

#[derive(Debug)]
enum Parsed {
    Avro(avro::Types),
    Protobuf(Box<Protobuf>),
    Json(Box<JsonSchema>),
}

impl Schema {
    /// Parses `text`. For Protobuf it is a `.proto` file or a base64 `FileDescriptorProto`.
    ///
    /// `references` holds the transitive references, each after its own dependencies. If several
    /// have the same name, the first is used. Large schemas are too slow to parse on an async
    /// thread.
    ///
    /// # Errors
    /// The schema or a reference is malformed, incomplete or exceeds a limit.
    pub fn parse(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<Self, SchemaError> {
        if text.trim().is_empty() {
            return Err(invalid("the schema is empty"));
        }
        let mut names = BTreeSet::new();
        let mut references = references.to_vec();
        references.retain(|reference| names.insert(reference.name));
        at_most(references.len(), REFERENCES_MAX, "references")?;
        let referenced: usize = references
            .iter()
            .map(|reference| reference.text.len())
            .sum();
        let check_size = |text: &str| {
            at_most(
                text.len() + referenced,
                SCHEMA_BYTES_MAX,
                "bytes, including references",
            )
        };
        check_size(text)?;
        let schema = catch_unwind(|| Self::parse_format(format, text, &references))
            .map_err(|_| invalid("the parser failed on this schema"))??;
        check_size(&schema.canonical)?;
        Ok(schema)
    }

    fn parse_format(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<Self, SchemaError> {
        let (canonical, parsed) = match format {
            Format::Avro => {
                let types = avro::parse(text, references)?;
                (
                    avro::print(&types, avro::Style::Canonical)?,
                    Parsed::Avro(types),
                )
            }
            Format::Protobuf => {
                let (canonical, schema) = Protobuf::parse(text, references)?;
                (canonical, Parsed::Protobuf(Box::new(schema)))
            }
            Format::Json => {
                let canonical = Json::parse(text.as_bytes()).map_err(invalid)?.to_string();
                (
                    canonical,
                    Parsed::Json(Box::new(JsonSchema::parse(text, references)?)),
                )
            }
        };
        let texts = references.iter().map(|reference| reference.text);
        let trees = texts
            .chain([&*canonical])
            .map(str::as_bytes)
            .map(tree_bytes)
            .sum::<usize>();
        let heap_bytes = match &parsed {
            Parsed::Avro(types) => trees + types.table_bytes(),
            Parsed::Protobuf(schema) => trees + schema.pool_bytes(),
            Parsed::Json(schema) => schema.heap_bytes,
        };
        Ok(Self {
            heap_bytes: SCHEMA_BYTES_MIN + 2 * canonical.capacity() + heap_bytes,
            canonical,
            parsed,
        })
    }

    /// An upper bound of the memory that the schema holds, also once it has validated payloads.
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    pub fn format(&self) -> Format {
        match self.parsed {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores and compares: independent of whitespace and of how names are
    /// qualified. Unlike Avro's Parsing Canonical Form, it keeps defaults, docs and properties.
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// The canonical text with properties, imports and Protobuf fields sorted (`normalize=true`).
    pub fn normalized(&self) -> String {
        let text = match &self.parsed {
            Parsed::Avro(types) => avro::print(types, avro::Style::Normalized).ok(),
            Parsed::Protobuf(schema) => schema.normalized(),
            Parsed::Json(_) => Json::parse(self.canonical.as_bytes()).ok().map(|mut json| {
                json.sort();
                json.to_string()
            }),
        };
        text.unwrap_or_else(|| self.canonical.clone())
    }

    /// The text for the API's `format` parameter: `resolved` (Avro with references inlined),
    /// `serialized` (a base64 `FileDescriptorProto`) or `ignore_extensions` (Protobuf).
    ///
    /// Returns `None` if the format does not apply, or the result would be nested too deeply.
    pub fn formatted(&self, name: &str) -> Option<String> {
        match (&self.parsed, name.to_ascii_lowercase().as_str()) {
            (Parsed::Avro(types), "resolved") => avro::print(types, avro::Style::Resolved).ok(),
            (Parsed::Protobuf(schema), "serialized") => Some(schema.serialized()),
            (Parsed::Protobuf(schema), "ignore_extensions") => schema.without_extensions(),
            _ => None,
        }
    }

    /// Checks the defaults of Avro fields. [`Self::parse`] does not check them, because older
    /// registries have stored schemas with invalid defaults.
    ///
    /// # Errors
    /// A default does not match its field's type.
    pub fn check_defaults(&self) -> Result<(), SchemaError> {
        match &self.parsed {
            Parsed::Avro(types) => avro::check_defaults(types),
            Parsed::Protobuf(_) | Parsed::Json(_) => Ok(()),
        }
    }

    /// The reasons why this schema cannot read data written with `writer`; empty if it can.
    ///
    /// BACKWARD compatibility is `new.incompatibilities(&old, ..)`, and FORWARD is the reverse.
    pub fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        let mut found = match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => avro::compare(reader, writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.compare(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.compare(writer, policy),
            _ => {
                let reader = self.format();
                let writer = writer.format();
                let reason = format!("the reader is {reader} and the writer is {writer}");
                vec![Incompatibility::new("SCHEMA_TYPE_CHANGED", reason)]
            }
        };
        found.truncate(REPORTED_MAX);
        found
    }

    /// The name that `RecordNameStrategy` uses: the Avro full name, the full name of the frame's
    /// Protobuf message, or the JSON Schema `title`.
    pub fn record_name(&self, frame: &Frame<'_>) -> Option<String> {
        match &self.parsed {
            Parsed::Avro(types) => Some(types[types.root].label().to_owned()),
            Parsed::Protobuf(schema) => schema.message_name(frame),
            Parsed::Json(schema) => schema.title.clone(),
        }
    }

    /// Checks the frame's payload. Valid Avro and Protobuf payloads are checked without allocating.
    ///
    /// # Errors
    /// The first field that is malformed or violates the schema.
    pub fn validate(&self, frame: &Frame<'_>) -> Result<(), PayloadError> {
        self.validate_while(frame, &|| true)
    }

    /// Like [`Self::validate`], but for JSON Schema it calls `proceed` after every few milliseconds
    /// of work. Avro and Protobuf take time in proportion to the payload, and never call it.
    ///
    /// # Errors
    /// The payload is invalid, or `proceed` has returned false.
    pub fn validate_while(
        &self,
        frame: &Frame<'_>,
        proceed: &dyn Fn() -> bool,
    ) -> Result<(), PayloadError> {
        guarded(|| match &self.parsed {
            Parsed::Avro(types) => avro::validate(types, frame.body, Utf8::Required),
            Parsed::Protobuf(schema) => schema.validate(frame),
            Parsed::Json(schema) => schema.validate(frame.body, proceed),
        })
    }

    /// Converts the frame's payload to compact JSON, which [`Self::encode`] reads back. 64-bit
    /// integers are exact JSON numbers. A JSON payload loses only its whitespace.
    ///
    /// # Errors
    /// The payload is malformed, or too large to convert. A JSON payload is only parsed, and not
    /// validated against the schema.
    pub fn decode(&self, frame: &Frame<'_>) -> Result<String, PayloadError> {
        guarded(|| match &self.parsed {
            Parsed::Avro(types) => avro::decode(types, frame.body),
            Parsed::Protobuf(schema) => schema.decode(frame),
            Parsed::Json(_) => compact(frame.body).map_err(mismatch),
        })
    }

    /// Converts `json` to a record key or value, prefixed with the schema id `id`.
    ///
    /// `message` names the Protobuf message, with or without its package. The default is the
    /// message that the member `@type` names, or else the schema's first.
    ///
    /// # Errors
    /// `json` is malformed or ambiguous, or does not match the schema. `message` is not defined, or
    /// contradicts `@type`.
    pub fn encode(
        &self,
        id: i32,
        json: &str,
        message: Option<&str>,
    ) -> Result<Vec<u8>, PayloadError> {
        let mut out = framing::prefix(id);
        let start = out.len();
        guarded(|| match &self.parsed {
            Parsed::Avro(types) => {
                avro::encode(types, json, &mut out)?;
                avro::validate(types, &out[start..], Utf8::Optional)
            }
            Parsed::Protobuf(schema) => schema.encode(json, message, &mut out),
            Parsed::Json(schema) => {
                out.extend_from_slice(json.trim().as_bytes());
                schema.validate(&out[start..], &|| true)
            }
        })?;
        Ok(out)
    }
}

/// Turns a panic in a format library into an error. Schemas are immutable, so they stay usable.
fn guarded<T>(operation: impl FnOnce() -> PayloadResult<T>) -> Result<T, PayloadError> {
    catch_unwind(AssertUnwindSafe(operation))
        .unwrap_or_else(|_| Err(mismatch("the codec failed on this payload")))
        .map_err(|error| *error)
}
