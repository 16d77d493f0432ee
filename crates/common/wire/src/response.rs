//! Encodes a broker's response as a complete frame. Fetch has its own zero-copy encoder.

use bytes::{BufMut, Bytes};

use crate::{
    api::Api,
    codec::{TooLarge, Writer},
    message::Message,
};

/// Initial buffer capacity, large enough to encode most responses without reallocating.
const RESPONSE_BYTES: usize = 256;

/// Why a broker cannot encode its response.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    /// The response sets a field that does not exist in the requested version.
    #[error("{} {version}: {reason}", .api.name())]
    Invalid {
        api: Api,
        version: i16,
        reason: String,
    },
    /// The response exceeds the protocol's maximum frame size.
    #[error("a response of {0} bytes does not fit in a frame")]
    TooLarge(usize),
}

impl From<TooLarge> for EncodeError {
    fn from(TooLarge(bytes): TooLarge) -> EncodeError {
        EncodeError::TooLarge(bytes)
    }
}

/// Encodes a response, including its length prefix and header.
///
/// # Errors
/// The response cannot be expressed in `version`, or is too large for a frame.
pub fn encode_response<R: Message>(
    api: Api,
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Result<Bytes, EncodeError> {
    let mut out = begin_response::<()>(RESPONSE_BYTES, api, version, correlation_id);
    response
        .encode(&mut out.buf, version)
        .map_err(|error| EncodeError::Invalid {
            api,
            version,
            reason: error.to_string(),
        })?;
    Ok(out.finish()?.0.freeze())
}

/// Starts a frame and writes the response header.
pub(crate) fn begin_response<F>(
    capacity: usize,
    api: Api,
    version: i16,
    correlation_id: i32,
) -> Writer<F> {
    let mut out = Writer::new(capacity, api.is_flexible(version));
    out.buf.put_i32(correlation_id);
    if api.has_response_header_tags(version) {
        out.tag_count(0);
    }
    out
}
