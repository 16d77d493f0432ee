//! Decodes requests on the broker and estimates the memory that they need.

use bytes::Bytes;

use crate::{
    api::{Api, Request},
    header::RawHeader,
    message::{DecodeError, decode},
};

/// Decodes a request body after checking its lengths and element counts (guarantee
/// `malformed-input-rejected`).
///
/// # Errors
/// The version is not supported, or the body is malformed or exceeds the limits for requests.
pub fn decode_request<R: Request>(version: i16, body: Bytes) -> Result<R, DecodeError> {
    decode(R::API.request_layout(version), body)
}

/// Returns an upper bound on the memory used by a request frame plus its decoded form.
pub fn decoded_bytes_of_frame(frame: &[u8]) -> usize {
    let decoded =
        RawHeader::parse(frame).map_or(0, |raw| decoded_bytes_max(raw.api, raw.version, raw.body));
    frame.len().saturating_add(decoded)
}

/// Returns an upper bound on the memory that a decoded request uses in addition to `body`
/// (guarantee `bounded-resources`).
pub fn decoded_bytes_max(api: Api, version: i16, body: &[u8]) -> usize {
    api.request_layout(version).decoded_bytes_max(body)
}
