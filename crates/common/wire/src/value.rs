//! Encodes and decodes the values that messages consist of.
//!
//! The encoder and the decoder remember their first error, so the generated code has no error
//! paths.

use std::{collections::BTreeMap, convert::Infallible};

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use crate::{
    codec::{FormatError, Reader, Writer},
    string::StrBytes,
};

/// The raw values of tagged fields that are not in the schema, by tag number (KIP-482).
pub(crate) type TaggedFields = BTreeMap<i32, Bytes>;

/// A primitive, array or struct of the Kafka protocol.
pub trait Value {
    fn write(&self, out: &mut Encoder);
    /// Overwrites a default value with the next value of the input.
    fn read(&mut self, input: &mut Decoder);
}

/// A value that may be null. The provided methods are for structs, which have a presence byte.
pub trait Nullable: Value + Default {
    fn write_nullable(value: Option<&Self>, out: &mut Encoder) {
        out.writer.buf.put_i8(if value.is_some() { 1 } else { -1 });
        if let Some(value) = value {
            value.write(out);
        }
    }

    fn read_nullable(input: &mut Decoder) -> Option<Self> {
        let is_present = input.take(|reader| Ok(reader.buf.try_get_i8()? == 1));
        let mut value = is_present.then(Self::default)?;
        value.read(input);
        Some(value)
    }
}

/// The output to which generated code writes one version of a message. It remembers the first
/// error, so that writing a field cannot fail.
pub struct Encoder {
    pub(crate) writer: Writer<Infallible>,
    pub(crate) version: i16,
    /// The first field that is set although the version lacks it.
    pub(crate) rejected_field: Option<&'static str>,
}

impl Encoder {
    #[cold]
    pub(crate) fn reject_field(&mut self, name: &'static str) {
        self.rejected_field.get_or_insert(name);
    }

    /// Writes the tagged fields that end a struct. `known` lists, for each field of the schema, its
    /// tag, whether to write it, and its value.
    #[inline(never)]
    pub(crate) fn tagged_fields(
        &mut self,
        known: &[(usize, bool, &dyn Value)],
        unknown: &TaggedFields,
    ) {
        let known = known.iter().filter(|(_, is_set, _)| *is_set);
        let count = known.clone().count() + unknown.len();
        self.writer.tag_count(count);
        if count == 0 {
            return;
        }
        for (tag, _, value) in known {
            let outer = std::mem::take(&mut self.writer.buf);
            value.write(self);
            let value = std::mem::replace(&mut self.writer.buf, outer);
            self.writer.raw_tag(*tag, &value);
        }
        for (tag, value) in unknown {
            self.writer.raw_tag(tag.cast_unsigned() as usize, value);
        }
    }
}

/// The state of decoding one message, which must have passed the bounds check.
pub struct Decoder {
    pub(crate) reader: Reader<Bytes>,
    pub(crate) version: i16,
    pub(crate) error: Option<FormatError>,
}

impl Decoder {
    /// Returns the result of `read`, or a default value after recording its error.
    #[inline]
    fn take<T: Default>(
        &mut self,
        read: impl FnOnce(&mut Reader<Bytes>) -> Result<T, FormatError>,
    ) -> T {
        read(&mut self.reader).unwrap_or_else(|error| {
            self.fail(error);
            T::default()
        })
    }

    /// Records an error and discards the input, so that no later length allocates anything.
    #[cold]
    fn fail(&mut self, error: FormatError) {
        self.error.get_or_insert(error);
        self.reader.buf.clear();
    }

    #[inline(never)]
    fn length(&mut self) -> Option<usize> {
        self.take(Reader::length)
    }

    /// Reads the tagged fields that end a struct. `known` lists, for each field of the schema, its
    /// tag, whether this version has the field, and where to store its value.
    #[inline(never)]
    pub(crate) fn tagged_fields(
        &mut self,
        known: &mut [(u32, bool, &mut dyn Value)],
        unknown: &mut TaggedFields,
    ) {
        for _ in 0..self.take(Reader::tag_count) {
            let (tag, size) = self.take(Reader::tag);
            match known
                .iter_mut()
                .find(|(number, exists, _)| *number == tag && *exists)
            {
                _ if self.error.is_some() => return,
                Some((.., value)) => value.read(self),
                None => drop(unknown.insert(tag.cast_signed(), self.reader.buf.split_to(size))),
            }
        }
    }
}

macro_rules! fixed_size_values {
    ($($type:ty: $to_bytes:expr, $from_bytes:expr;)*) => {
        $(impl Value for $type {
            #[inline(never)]
            fn write(&self, out: &mut Encoder) {
                out.writer.buf.extend_from_slice(&$to_bytes(*self));
            }

            #[inline(never)]
            fn read(&mut self, input: &mut Decoder) {
                let Some(bytes) = input.reader.buf.first_chunk() else {
                    return input.fail(FormatError::Truncated);
                };
                *self = $from_bytes(*bytes);
                input.reader.buf.advance(size_of::<$type>());
            }
        })*
    };
}

fixed_size_values! {
    bool: |value| [u8::from(value)], |[byte]: [u8; 1]| byte != 0;
    i8: i8::to_be_bytes, i8::from_be_bytes;
    i16: i16::to_be_bytes, i16::from_be_bytes;
    u16: u16::to_be_bytes, u16::from_be_bytes;
    i32: i32::to_be_bytes, i32::from_be_bytes;
    i64: i64::to_be_bytes, i64::from_be_bytes;
    f64: f64::to_be_bytes, f64::from_be_bytes;
    Uuid: Uuid::into_bytes, Uuid::from_bytes;
}

impl<T: Nullable> Value for Option<T> {
    fn write(&self, out: &mut Encoder) {
        T::write_nullable(self.as_ref(), out);
    }

    fn read(&mut self, input: &mut Decoder) {
        *self = T::read_nullable(input);
    }
}

/// Implements `Value` for types whose length prefix can also express null.
macro_rules! length_prefixed_values {
    ($($type:ident $(<$element:ident>)?),*) => {
        $(impl$(<$element: Value + Default>)? Value for $type$(<$element>)? {
            fn write(&self, out: &mut Encoder) {
                Self::write_nullable(Some(self), out);
            }

            #[inline(never)]
            fn read(&mut self, input: &mut Decoder) {
                match Self::read_nullable(input) {
                    Some(value) => *self = value,
                    None => input.fail(FormatError::UnexpectedNull),
                }
            }
        })*
    };
}

length_prefixed_values!(StrBytes, Bytes, Vec<T>);

impl Nullable for StrBytes {
    fn write_nullable(value: Option<&Self>, out: &mut Encoder) {
        out.writer.string(value.map(StrBytes::as_str));
    }

    fn read_nullable(input: &mut Decoder) -> Option<Self> {
        let len = input.take(Reader::string_length)?;
        Some(input.take(|reader| {
            StrBytes::from_utf8(reader.buf.split_to(len)).map_err(|_| FormatError::InvalidString)
        }))
    }
}

impl Nullable for Bytes {
    fn write_nullable(value: Option<&Self>, out: &mut Encoder) {
        out.writer.length(value.map(Bytes::len));
        if let Some(bytes) = value {
            // Reserve extra space, so that the fields after large records do not make the buffer
            // grow, which would copy the records again.
            out.writer.buf.reserve(bytes.len() + bytes.len() / 16);
            out.writer.buf.put_slice(bytes);
        }
    }

    fn read_nullable(input: &mut Decoder) -> Option<Self> {
        input.length().map(|len| input.reader.buf.split_to(len))
    }
}

impl<T: Value + Default> Nullable for Vec<T> {
    fn write_nullable(value: Option<&Self>, out: &mut Encoder) {
        let Some(elements) = value else {
            return out.writer.length(None);
        };
        out.writer.length(Some(elements.len()));
        for element in elements {
            element.write(out);
        }
    }

    fn read_nullable(input: &mut Decoder) -> Option<Self> {
        let count = input.length()?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            let mut element = T::default();
            element.read(input);
            elements.push(element);
        }
        Some(elements)
    }
}
