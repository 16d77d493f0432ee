//! The client side of the protocol: encodes requests and decodes responses for any client API.
//!
//! The client also talks to Apache Kafka, so it picks each API version per broker with
//! [`negotiate`].

use std::convert::Infallible;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    api::Request,
    bounds::Limits,
    codec::{Chunk, Reader, TooLarge, Writer},
    message::{DecodeError, Message, Versions, decode, supported_versions},
};

/// Initial buffer capacity, large enough to encode most requests without reallocating.
const REQUEST_BYTES: usize = 256;
/// Byte position of the correlation id in a request frame, after the length, API key and version.
const CORRELATION_ID_POSITION: usize = 8;

/// An encoded request, split into chunks so that large record batches are shared instead of copied.
#[derive(Debug)]
pub struct RequestFrame {
    head: BytesMut,
    tail: Vec<Bytes>,
}

/// Why a client cannot encode a request or decode a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientCodecError {
    /// The request sets a field that does not exist in the negotiated version.
    #[error("encode request: {0}")]
    Encode(String),
    /// The request exceeds the protocol's maximum frame or string size.
    #[error("a request of {0} bytes does not fit in a frame")]
    TooLarge(usize),
    /// The broker's response does not match the schema of its version.
    #[error("decode response: {0}")]
    Decode(String),
}

impl From<DecodeError> for ClientCodecError {
    fn from(error: DecodeError) -> ClientCodecError {
        ClientCodecError::Decode(error.to_string())
    }
}

/// Returns the highest version up to `cap` that both this client and the broker support.
pub fn negotiate<R: Request>(served: Versions, cap: i16) -> Option<i16> {
    let ours = supported_versions::<R>();
    let version = served.max.min(ours.max).min(cap);
    (version >= served.min && version >= ours.min).then_some(version)
}

/// Encodes a request. The caller sets the correlation id just before sending it.
///
/// # Errors
/// Fails if the request sets a field that `version` lacks, or exceeds the maximum frame size.
pub fn encode_request<R: Request>(
    version: i16,
    client_id: &str,
    request: &R,
) -> Result<RequestFrame, ClientCodecError> {
    let mut out = begin_request::<R>(version, client_id);
    request
        .encode(&mut out.buf, version)
        .map_err(|error| ClientCodecError::Encode(error.to_string()))?;
    RequestFrame::finish(out)
}

/// Starts a frame and writes the request header with a placeholder correlation id.
pub(crate) fn begin_request<R: Request>(version: i16, client_id: &str) -> Writer<Infallible> {
    // The client id uses the classic string encoding even in flexible versions.
    let mut out = Writer::new(REQUEST_BYTES, false);
    out.buf.put_i16(R::API.key());
    out.buf.put_i16(version);
    out.buf.put_i32(0);
    out.string(Some(client_id));
    out.flexible = R::API.is_flexible(version);
    out.tag_count(0);
    out
}

impl RequestFrame {
    pub(crate) fn finish(out: Writer<Infallible>) -> Result<RequestFrame, ClientCodecError> {
        let (head, tail) = out
            .finish()
            .map_err(|TooLarge(bytes)| ClientCodecError::TooLarge(bytes))?;
        let tail = tail.into_iter().map(|Chunk::Bytes(bytes)| bytes).collect();
        Ok(RequestFrame { head, tail })
    }

    pub fn set_correlation_id(&mut self, correlation_id: i32) {
        let field = self.head.get_mut(CORRELATION_ID_POSITION..);
        if let Some(field) = field.and_then(|rest| rest.first_chunk_mut::<4>()) {
            *field = correlation_id.to_be_bytes();
        }
    }

    /// Returns the frame size in bytes, including the length prefix.
    pub fn size_bytes(&self) -> usize {
        self.head.len() + self.tail.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns the frame's chunks in the order in which they must be written.
    #[must_use]
    pub fn into_chunks(self) -> Vec<Bytes> {
        let mut chunks = Vec::with_capacity(1 + self.tail.len());
        chunks.push(self.head.freeze());
        chunks.extend(self.tail);
        chunks
    }
}

/// Removes the correlation id from the start of a response frame and returns it.
#[must_use]
pub fn take_correlation_id(frame: &mut Bytes) -> Option<i32> {
    frame.try_get_i32().ok()
}

/// Decodes a response frame whose correlation id has been removed. Element counts are checked
/// before memory is allocated (guarantee `malformed-input-rejected`), and records are not copied.
///
/// # Errors
/// Fails if the frame does not match the schema of `version`.
pub fn decode_response<R: Request>(
    version: i16,
    frame: Bytes,
) -> Result<R::Response, ClientCodecError> {
    let mut header = Reader::new(frame, R::API.has_response_header_tags(version));
    header.skip_tags().map_err(DecodeError::from)?;
    Ok(decode(R::API.response_layout(version), header.buf)?)
}

/// Decodes a consumer subscription or assignment, with the same bounds checks as a response.
///
/// # Errors
/// The version is not supported, or the body is malformed or exceeds the limits.
pub fn decode_embedded<M: Message>(version: i16, body: Bytes) -> Result<M, ClientCodecError> {
    Ok(decode(M::SPEC.layout(version, Limits::RESPONSE), body)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Api, Frame, decode_request, encode_response,
        messages::{ApiVersionsRequest, ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse},
        next_frame, take_header,
    };

    #[test]
    fn requests_round_trip_in_every_version() {
        for version in 0..=4 {
            let mut request = HeartbeatRequest::default();
            request.group_id.0 = "g".to_owned().into();
            request.generation_id = 7;
            let mut frame = encode_request(version, "me", &request).unwrap();
            frame.set_correlation_id(99);
            let size = frame.size_bytes();
            let mut bytes = BytesMut::from(&frame.into_chunks().concat()[..]);
            assert_eq!(bytes.len(), size);
            let Ok(Frame::Whole(mut whole)) = next_frame(&mut bytes, 1 << 20) else {
                panic!("not a whole frame")
            };
            let header = take_header(&mut whole).unwrap();
            assert_eq!((header.api, header.version), (Api::Heartbeat, version));
            assert_eq!(header.correlation_id, 99);
            assert_eq!(header.client_id.as_deref(), Some("me"));
            let decoded: HeartbeatRequest = decode_request(version, whole.freeze()).unwrap();
            assert_eq!(decoded, request);
        }
    }

    #[test]
    fn responses_round_trip_in_every_version() {
        for version in 0..=4 {
            let response = HeartbeatResponse::default().with_error_code(27);
            let mut frame = encode_response(Api::Heartbeat, version, 5, &response).unwrap();
            frame.advance(4);
            assert_eq!(take_correlation_id(&mut frame), Some(5));
            let decoded = decode_response::<HeartbeatRequest>(version, frame).unwrap();
            assert_eq!(decoded.error_code, 27);
        }
        // ApiVersions uses response header version 0 even in its flexible versions.
        let response = ApiVersionsResponse::default();
        let mut frame = encode_response(Api::ApiVersions, 4, 5, &response).unwrap();
        frame.advance(8);
        assert!(decode_response::<ApiVersionsRequest>(4, frame).is_ok());
    }

    #[test]
    fn negotiation_picks_the_highest_common_version() {
        let served = |min, max| Versions { min, max };
        assert_eq!(
            negotiate::<HeartbeatRequest>(served(0, 99), i16::MAX),
            Some(4)
        );
        assert_eq!(negotiate::<HeartbeatRequest>(served(0, 99), 2), Some(2));
        assert_eq!(
            negotiate::<HeartbeatRequest>(served(1, 3), i16::MAX),
            Some(3)
        );
        assert_eq!(negotiate::<HeartbeatRequest>(served(5, 9), i16::MAX), None);
        assert_eq!(negotiate::<HeartbeatRequest>(served(3, 9), 2), None);
    }

    #[test]
    fn truncated_responses_are_errors() {
        let short = Bytes::from_static(b"\0");
        assert!(decode_response::<HeartbeatRequest>(4, short).is_err());
        assert_eq!(take_correlation_id(&mut Bytes::from_static(b"\0\0")), None);
    }
}
