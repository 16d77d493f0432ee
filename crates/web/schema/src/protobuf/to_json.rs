//! Prints a message in Protobuf's JSON mapping, with bounded size and depth.

use std::io::{self, Write};

use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::ser::{Formatter, Serializer};

use crate::error::{PayloadResult, mismatch, too_deep};
use crate::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX};

pub(super) fn to_json(message: &DynamicMessage) -> PayloadResult<String> {
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .stringify_64_bit_integers(false)
        .skip_default_fields(false);
    let mut serializer = Serializer::with_formatter(SizeLimit(Vec::new()), DepthLimit(0));
    message
        .serialize_with_options(&mut serializer, &options)
        .map_err(mismatch)?;
    String::from_utf8(serializer.into_inner().0).map_err(mismatch)
}

struct SizeLimit(Vec<u8>);

impl Write for SizeLimit {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(
                "the value is too large to convert to JSON",
            ));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the nesting depth of the JSON. Validation alone does not, because the JSON mapping
/// expands embedded messages (`Any`) that validation treats as bytes.
struct DepthLimit(usize);

impl Formatter for DepthLimit {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > DEPTH_MAX {
            return Err(io::Error::other(too_deep()));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}
