//! Checks a message against its schema, without allocating, before the message is decoded.
//!
//! A message passes if every declared array element is present and its element and tag counts are
//! within the limits. That bounds the memory used by the decoder (guarantee
//! `malformed-input-rejected`).
//!
//! Trailing bytes are ignored, as in Apache Kafka: librdkafka appends three extra bytes to a
//! flexible Metadata request for all topics.
//!
//! A decoder that stops at a memory limit would save this pass, but could not charge the memory to
//! the client's budget before it decodes.

use bytes::Buf;

use crate::{
    codec::{FormatError, Reader},
    schema::{Field, Kind, Schema},
};

/// Maximum number of unknown tagged fields in one message.
const TAGS_MAX: usize = 4_096;
/// Minimum memory counted for one struct in an array. Handlers allocate their own data per element,
/// so even a small struct costs this much.
const STRUCT_BYTES: usize = 160;
/// Upper bound on the decoded size of one string handle in an array.
const STRING_BYTES: usize = 40;
/// Upper bound on the decoded size of an unknown tagged field: one `BTreeMap` node.
const TAG_BYTES: usize = 512;

/// Limits on the array elements of one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Number of array elements allowed regardless of the message size.
    pub(crate) base_elements: usize,
    /// Message bytes required for each array element beyond `base_elements`.
    pub(crate) bytes_per_element: usize,
    /// Maximum total size of the names that a handler may copy per array element, such as the
    /// group and topic name per committed offset. `None` if the handler copies no names.
    pub(crate) name_bytes: Option<usize>,
}

impl Limits {
    /// Limits for requests: 250,000 partitions, each with two names of maximum topic length.
    pub(crate) const REQUEST: Limits = Limits {
        base_elements: 250_000,
        bytes_per_element: 64,
        name_bytes: Some(128 << 20),
    };
    /// Limits for responses, high enough for the replica lists in a large cluster's metadata.
    pub(crate) const RESPONSE: Limits = Limits {
        base_elements: 1_000_000,
        bytes_per_element: 8,
        name_bytes: None,
    };
}

/// The schema, version and limits that a message is checked against.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) schema: Schema,
    pub(crate) version: i16,
    pub(crate) flexible: bool,
    pub(crate) limits: Limits,
}

impl Layout {
    /// Checks the lengths and counts in `body`.
    pub(crate) fn check(self, body: &[u8]) -> Result<(), FormatError> {
        Checker::new(self, body).fields(self.schema)
    }

    /// Returns an upper bound on the memory allocated by decoding `body`. A malformed body is
    /// counted up to its first error.
    pub(crate) fn decoded_bytes_max(self, body: &[u8]) -> usize {
        let mut checker = Checker::new(self, body);
        let _ = checker.fields(self.schema);
        checker.decoded_bytes
    }
}

struct Checker<'a> {
    reader: Reader<&'a [u8]>,
    version: i16,
    elements_left: usize,
    tags_left: usize,
    decoded_bytes: usize,
    /// Total length of the names read so far in the current struct and its enclosing structs.
    name_bytes: usize,
    name_bytes_left: Option<usize>,
}

impl<'a> Checker<'a> {
    fn new(layout: Layout, body: &'a [u8]) -> Checker<'a> {
        let limits = layout.limits;
        Checker {
            reader: Reader::new(body, layout.flexible),
            version: layout.version,
            elements_left: limits.base_elements + body.len() / limits.bytes_per_element,
            tags_left: TAGS_MAX,
            decoded_bytes: 0,
            name_bytes: 0,
            name_bytes_left: limits.name_bytes,
        }
    }

    fn fields(&mut self, schema: Schema) -> Result<(), FormatError> {
        for field in schema {
            if field.exists_in(self.version) && field.tag.is_none() {
                self.value(&field.kind)?;
            }
        }
        (0..self.reader.tag_count()?).try_for_each(|_| self.tagged_field(schema))
    }

    fn value(&mut self, kind: &Kind) -> Result<(), FormatError> {
        match *kind {
            Kind::Fixed(size) => self.reader.skip(size),
            Kind::Name => self.string().map(|len| self.name_bytes += len),
            Kind::String => self.string().map(drop),
            Kind::Bytes => {
                let len = self.reader.length()?;
                self.reader.skip(len.unwrap_or(0))
            }
            Kind::Struct(schema) => self.fields(schema),
            Kind::NullableStruct(schema) => match self.reader.buf.try_get_i8()? {
                1 => self.fields(schema),
                _ => Ok(()),
            },
            Kind::FixedArray(size) => {
                let count = self.array_length(size)?;
                self.reader.skip(count.saturating_mul(size))
            }
            Kind::StringArray => {
                (0..self.array_length(STRING_BYTES)?).try_for_each(|_| self.string().map(drop))
            }
            Kind::StructArray(schema, size) => {
                let outer_name_bytes = self.name_bytes;
                for _ in 0..self.array_length(size.max(STRUCT_BYTES))? {
                    self.fields(schema)?;
                    self.name_bytes = outer_name_bytes;
                }
                Ok(())
            }
        }
    }

    fn string(&mut self) -> Result<usize, FormatError> {
        let len = self.reader.string_length()?.unwrap_or(0);
        self.reader.skip(len).map(|()| len)
    }

    /// Reads an array length and charges `element_bytes` of decoded memory per element.
    fn array_length(&mut self, element_bytes: usize) -> Result<usize, FormatError> {
        let count = self.reader.length()?.unwrap_or(0);
        charge(&mut self.elements_left, count, FormatError::TooManyElements)?;
        if let Some(left) = &mut self.name_bytes_left {
            let name_bytes = count.saturating_mul(self.name_bytes);
            charge(left, name_bytes, FormatError::NamesTooLong)?;
            self.decoded_bytes += name_bytes;
        }
        self.decoded_bytes += count.saturating_mul(element_bytes);
        Ok(count)
    }

    fn tagged_field(&mut self, schema: Schema) -> Result<(), FormatError> {
        let (tag, size) = self.reader.tag()?;
        i32::try_from(tag).map_err(|_| FormatError::TagNumber)?;
        let has_tag = |field: &&Field| field.tag == Some(tag) && field.exists_in(self.version);
        let Some(field) = schema.iter().find(has_tag) else {
            charge(&mut self.tags_left, 1, FormatError::TooManyTags)?;
            self.decoded_bytes += TAG_BYTES;
            return self.reader.skip(size);
        };
        // The decoder reads a known tagged field by its type, so the declared size must agree.
        let expected_remaining = self.reader.buf.len() - size;
        self.value(&field.kind)?;
        if self.reader.buf.len() != expected_remaining {
            return Err(FormatError::TagLength);
        }
        Ok(())
    }
}

/// Subtracts `amount` from the remaining allowance, or returns `error` if too little is left.
pub(crate) fn charge(
    left: &mut usize,
    amount: usize,
    error: FormatError,
) -> Result<(), FormatError> {
    *left = left.checked_sub(amount).ok_or(error)?;
    Ok(())
}
