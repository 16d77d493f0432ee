//! The two parts of a record that can have a schema.

use ottla_records::Record;
use ottla_schema::{Frame, KEY_SCHEMA_ID_HEADER, SchemaId, VALUE_SCHEMA_ID_HEADER};

/// A record's key or its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names describe the variants")]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// The key and the value, in the order of `part as usize`.
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];

    /// Returns `key` or `value`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }

    /// Returns the subject under the TopicNameStrategy.
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// Returns the name of the header that can hold this part's schema id.
    #[must_use]
    pub const fn id_header(self) -> &'static str {
        match self {
            Part::Key => KEY_SCHEMA_ID_HEADER,
            Part::Value => VALUE_SCHEMA_ID_HEADER,
        }
    }

    /// Returns this part of `record`, or `None` if it is null.
    #[must_use]
    pub const fn of<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        match self {
            Part::Key => record.key,
            Part::Value => record.value,
        }
    }

    /// Returns this part of `record` as a schema id and a payload, if it seems to have an id.
    #[must_use]
    pub fn frame<'a>(self, record: &Record<'a>) -> Option<Frame<'a>> {
        let data = self.of(record)?;
        let id_header = header(record, self.id_header());
        // Checking the magic byte here saves building an error for every unframed record.
        if id_header.is_none() && !matches!(data, [0 | 1, ..]) {
            return None;
        }
        // A small 64-bit integer looks like schema id 0, which is never assigned.
        let frame = Frame::parse(data, id_header).ok();
        frame.filter(|frame| frame.id != SchemaId::Id(0))
    }
}

/// Returns the value of the last header with this name.
#[must_use]
pub fn header<'a>(record: &Record<'a>, name: &str) -> Option<&'a [u8]> {
    let mut headers = record.headers.iter();
    headers.rfind(|header| header.key == name.as_bytes())?.value
}
