//! The network and disk encoding of commands, outcomes, records and images: a version byte, then
//! MessagePack with field names (docs/internals/metadata.md#encoding).
//!
//! This crate's types have `encode` and `decode` methods. The generic functions are for the
//! messages of other crates.

mod packed;

use serde::{Serialize, de::DeserializeOwned};

use self::packed::{PackedImage, PackedRecords};
use crate::{ClusterState, Command, Image, Outcome, Record};

/// The format version that [`encode`] writes.
const VERSION: u8 = 1;
/// The format version of the packed forms.
const PACKED_VERSION: u8 = 2;

/// Why bytes could not be decoded as a versioned MessagePack value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("the value is empty")]
    Empty,
    #[error("format version {0} is not known, {VERSION} is")]
    UnknownVersion(u8),
    #[error("the value is malformed: {0}")]
    Malformed(String),
    #[error("{0} bytes follow the value")]
    TrailingBytes(usize),
}

/// The maximum size of an encoded command. The quorum must replicate and sync an entry well within
/// the election timeout, or the entry would trigger a leader change.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

// `#[inline]` moves the code generation for these methods into the calling crates (controller and
// controller client). Release builds optimize those crates for size, which compiles much faster.
// The decoding that brokers need during a failover stays in this crate, optimized for speed
// (docs/CONTRIBUTING.md#build-profiles).
macro_rules! codec {
    ($($name:ty),*) => {$(
        impl $name {
            #[inline]
            pub fn encode(&self) -> Vec<u8> {
                encode(self)
            }

            /// # Errors
            /// The bytes are malformed, or hold a variant or field that this binary does not know.
            #[inline]
            pub fn decode(bytes: &[u8]) -> Result<$name, CodecError> {
                decode(bytes)
            }
        }
    )*};
}

codec!(ClusterState, Command, Image, Outcome);

impl Record {
    pub fn encode_all(records: &[Record]) -> Vec<u8> {
        encode(&records)
    }

    /// Encodes records in the packed form, in which equal partition states are stored once.
    pub fn encode_for_brokers(records: &[Record]) -> Vec<u8> {
        encode_as(PACKED_VERSION, &PackedRecords::new(records))
    }

    /// Decodes the result of [`Record::encode_all`] or [`Record::encode_for_brokers`].
    ///
    /// # Errors
    /// The bytes are malformed, or hold a variant or field that this binary does not know.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Record>, CodecError> {
        match bytes {
            [PACKED_VERSION, body @ ..] => decode_body::<PackedRecords<'_>>(body)?
                .unpack()
                .ok_or_else(missing_state),
            _ => decode(bytes),
        }
    }
}

impl Image {
    /// Encodes the image in the packed form, in which equal partition states are stored once.
    pub fn encode_for_brokers(&self) -> Vec<u8> {
        encode_as(PACKED_VERSION, &PackedImage::new(self.clone()))
    }

    /// Decodes the result of [`Image::encode_for_brokers`].
    ///
    /// # Errors
    /// As for [`Image::decode`].
    pub fn decode_from_controller(bytes: &[u8]) -> Result<Image, CodecError> {
        match bytes {
            [PACKED_VERSION, body @ ..] => decode_body::<PackedImage>(body)?
                .unpack()
                .ok_or_else(missing_state),
            _ => Image::decode(bytes),
        }
    }
}

fn missing_state() -> CodecError {
    CodecError::Malformed("the state of a partition is missing".to_owned())
}

/// Encodes a value.
///
/// # Panics
/// If `T` fails to serialize, which the types of this crate never do.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_as(VERSION, value)
}

fn encode_as<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![version];
    rmp_serde::encode::write_named(&mut bytes, value)
        .expect("plain data into memory cannot fail to encode");
    bytes
}

/// Decodes a value written by [`encode`].
///
/// # Errors
/// The input has an unknown version, is malformed, or has trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (&version, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if version != VERSION {
        return Err(CodecError::UnknownVersion(version));
    }
    decode_body(body)
}

fn decode_body<T: DeserializeOwned>(mut body: &[u8]) -> Result<T, CodecError> {
    let value = rmp_serde::decode::from_read(&mut body)
        .map_err(|error| CodecError::Malformed(error.to_string()))?;
    if body.is_empty() {
        Ok(value)
    } else {
        Err(CodecError::TrailingBytes(body.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_types::{BrokerId, ProducerId};

    #[test]
    fn an_encoded_command_decodes_to_the_same_command() {
        let command = Command::UnregisterBroker {
            broker_id: BrokerId(7),
        };
        assert_eq!(decode::<Command>(&encode(&command)), Ok(command));
    }

    #[test]
    fn an_unknown_field_is_an_error() {
        let command = |fields: &[(&'static str, i32)]| {
            let fields = std::collections::BTreeMap::from_iter(fields.iter().copied());
            let variant = std::collections::BTreeMap::from([("UnregisterBroker", fields)]);
            Command::decode(&encode(&variant))
        };
        assert!(command(&[("broker_id", 7)]).is_ok());
        assert!(command(&[("broker_id", 7), ("force", 1)]).is_err());
    }

    #[test]
    fn broken_bytes_are_an_error_and_never_a_panic() {
        let good = encode(&Record::ProducerIds {
            next: ProducerId(5000),
        });
        assert_eq!(decode::<Record>(&[]), Err(CodecError::Empty));
        for length in 1..good.len() {
            assert!(matches!(
                decode::<Record>(&good[..length]),
                Err(CodecError::Malformed(_))
            ));
        }
        let mut newer = good.clone();
        newer[0] = 2;
        assert_eq!(decode::<Record>(&newer), Err(CodecError::UnknownVersion(2)));
        let mut longer = good;
        longer.push(0);
        assert_eq!(decode::<Record>(&longer), Err(CodecError::TrailingBytes(1)));
    }
}
