//! Turns record keys and values into text, using the schema registry for data with a known schema
//! id.
//!
//! JSON stays text throughout, so no number is ever rounded.

use std::{borrow::Cow, cell::OnceCell, collections::HashMap, sync::Arc};

use ottla_access::{Operation, Resource};
use ottla_record_text::Part;
use ottla_records::Record;
use ottla_registry::{Snapshot, topic_of};
use ottla_schema::{Format, Frame, PayloadError, Schema, SchemaId};
use ottla_search::Searchable;
use serde::de::IgnoredAny;

use super::search::{TopicRequest, View};
use crate::{context::Context, error::PageError};

/// Maximum number of schema lookups that one request caches. Arbitrary binary data can look like
/// any schema id.
const SCHEMAS_MAX: usize = 256;
/// Maximum memory of the schemas that one request caches. The request keeps them alive even if the
/// registry's cache evicts them.
const SCHEMAS_BYTES_MAX: usize = 16 << 20;

/// How bytes were turned into text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Null,
    Text,
    Hex,
    Integer,
    Json,
    Schema(Format, SchemaId),
}

impl Encoding {
    pub(super) fn name(self) -> &'static str {
        match self {
            Encoding::Null => "null",
            Encoding::Text => "text",
            Encoding::Hex => "hex",
            Encoding::Integer => "integer",
            Encoding::Json => "json",
            Encoding::Schema(Format::Avro, _) => "avro",
            Encoding::Schema(Format::Protobuf, _) => "protobuf",
            Encoding::Schema(Format::Json, _) => "json-schema",
        }
    }

    pub(super) fn is_json(self) -> bool {
        !matches!(self, Encoding::Text | Encoding::Hex)
    }
}

pub(super) struct Decoded<'a> {
    pub(super) encoding: Encoding,
    pub(super) text: Cow<'a, str>,
    /// The schema of [`Encoding::Schema`].
    pub(super) schema: Option<Arc<Schema>>,
    /// Why the data was not decoded although it seems to have a schema id.
    pub(super) problem: Option<String>,
}

impl Decoded<'_> {
    /// Decodes bytes without a schema. Data that cannot be shown as `view` asks is shown as hex.
    pub(super) fn plain(bytes: Option<&[u8]>, view: View) -> Decoded<'_> {
        let (encoding, text) = bytes.map_or((Encoding::Null, "null".into()), |bytes| {
            let decoded = match view {
                View::Auto => printable(bytes).map(|text| {
                    let is_json = text.trim_start().starts_with(['{', '['])
                        && serde_json::from_str::<IgnoredAny>(text).is_ok();
                    (
                        if is_json {
                            Encoding::Json
                        } else {
                            Encoding::Text
                        },
                        text.into(),
                    )
                }),
                View::Text => Some((Encoding::Text, String::from_utf8_lossy(bytes))),
                View::Integer => {
                    integer(bytes).map(|number| (Encoding::Integer, number.to_string().into()))
                }
                View::Hex => None,
            };
            decoded.unwrap_or_else(|| (Encoding::Hex, hex::encode(bytes).into()))
        });
        Decoded {
            encoding,
            text,
            schema: None,
            problem: None,
        }
    }
}

/// Returns the bytes as text if they are valid UTF-8 and have no ASCII control characters other
/// than white space.
pub(super) fn printable(bytes: &[u8]) -> Option<&str> {
    let is_binary = bytes
        .iter()
        .any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    str::from_utf8(bytes).ok().filter(|_| !is_binary)
}

/// Reads a signed big-endian integer, as Kafka's Short, Integer and Long serializers write it.
fn integer(bytes: &[u8]) -> Option<i64> {
    let (first, rest) = bytes
        .split_first()
        .filter(|_| matches!(bytes.len(), 2 | 4 | 8))?;
    Some(
        rest.iter()
            .fold(first.cast_signed().into(), |number: i64, byte| {
                number << 8 | i64::from(*byte)
            }),
    )
}

/// Returns the registry's state. Call this on a blocking thread.
pub(super) fn registry_snapshot(cx: &Context) -> Result<Snapshot, PageError> {
    cx.console.block_on(cx.schemas())?
}

/// Decodes the records of one request with the schemas that its user may see. Its methods block, so
/// use it on a blocking thread.
pub(super) struct Decoder {
    request: TopicRequest,
    snapshot: OnceCell<Result<Snapshot, PageError>>,
    schemas: HashMap<SchemaId, Result<Arc<Schema>, DecodeError>>,
}

/// Why a key or value with a schema id is shown without its schema.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error(transparent)]
    Registry(PageError),
    #[error("schema {0} is not registered, or you may not see it")]
    NotRegistered(SchemaId),
    #[error(transparent)]
    Unparsable(ottla_registry::Error),
    #[error("the data does not match schema {id}: {error}")]
    Mismatch { id: SchemaId, error: PayloadError },
}

impl Decoder {
    pub(super) fn new(request: TopicRequest) -> Decoder {
        Decoder {
            request,
            snapshot: OnceCell::new(),
            schemas: HashMap::new(),
        }
    }

    pub(super) fn decode<'a>(&mut self, record: &Record<'a>, part: Part) -> Decoded<'a> {
        let (bytes, view, frame) = self.select(record, part);
        match frame
            .map(|frame| self.decode_frame(&frame, part))
            .transpose()
        {
            Ok(Some(decoded)) => decoded,
            other => Decoded {
                problem: other.err().map(|error| error.to_string()),
                ..Decoded::plain(bytes, view)
            },
        }
    }

    /// Returns the schema and the JSON of a key or value, if it has a schema that decodes it.
    pub(super) fn decode_with_schema(
        &mut self,
        record: &Record<'_>,
        part: Part,
    ) -> Option<(Arc<Schema>, String)> {
        let (_, _, frame) = self.select(record, part);
        let decoded = self.decode_frame(&frame?, part).ok()?;
        Some((decoded.schema?, decoded.text.into_owned()))
    }

    /// Returns the form of a key or value that filters match.
    pub(super) fn searchable<'a>(&mut self, record: &Record<'a>, part: Part) -> Searchable<'a> {
        match self.select(record, part) {
            (_, _, Some(frame)) => match self.decode_frame(&frame, part) {
                Ok(decoded) => Searchable::Decoded(decoded.text),
                Err(_) => Searchable::Undecodable,
            },
            (bytes @ Some(_), view @ (View::Hex | View::Integer), None) => {
                Searchable::Decoded(Decoded::plain(bytes, view).text)
            }
            (_, _, None) => Searchable::AsStored,
        }
    }

    pub(super) fn registry_error(&self) -> Option<&PageError> {
        self.snapshot.get()?.as_ref().err()
    }

    fn select<'a>(
        &self,
        record: &Record<'a>,
        part: Part,
    ) -> (Option<&'a [u8]>, View, Option<Frame<'a>>) {
        let search = &self.request.search;
        let view = match part {
            Part::Key => search.key_as,
            Part::Value => search.value_as,
        };
        let frame = part.frame(record).filter(|_| view == View::Auto);
        (part.of(record), view, frame)
    }

    fn decode_frame(
        &mut self,
        frame: &Frame<'_>,
        part: Part,
    ) -> Result<Decoded<'static>, DecodeError> {
        let id = frame.id;
        let schema = self.schema(id, part)?;
        let text = schema
            .decode(frame)
            .map_err(|error| DecodeError::Mismatch { id, error })?;
        Ok(Decoded {
            encoding: Encoding::Schema(schema.format(), id),
            text: text.into(),
            schema: Some(schema),
            problem: None,
        })
    }

    /// Returns the schema that `id` means in this part of the topic's records.
    pub(super) fn schema(&mut self, id: SchemaId, part: Part) -> Result<Arc<Schema>, DecodeError> {
        let TopicRequest { cx, topic, .. } = &self.request;
        let bytes = || {
            self.schemas
                .values()
                .flatten()
                .map(|schema| schema.heap_bytes())
                .sum::<usize>()
        };
        if !self.schemas.contains_key(&id)
            && (self.schemas.len() >= SCHEMAS_MAX || bytes() > SCHEMAS_BYTES_MAX)
        {
            self.schemas.clear();
        }
        let schema = self.schemas.entry(id).or_insert_with(|| {
            let snapshot = self.snapshot.get_or_init(|| registry_snapshot(cx));
            let snapshot = snapshot
                .as_ref()
                .map_err(|error| DecodeError::Registry(error.clone()))?;
            let visible =
                |subject: &str| cx.allows(Operation::Describe, Resource::topic(topic_of(subject)));
            let version = snapshot.find(id, &part.subject(topic), &visible);
            let version = version
                .filter(|version| snapshot.are_references_visible(version, &visible))
                .ok_or(DecodeError::NotRegistered(id))?;
            snapshot.parse(version).map_err(DecodeError::Unparsable)
        });
        schema.clone()
    }
}
