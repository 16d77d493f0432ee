//! Parses the request header: API key, API version, correlation id and client id.

use bytes::{Buf, BytesMut, TryGetError};

use crate::{
    api::Api,
    codec::{FormatError, Reader},
};

/// Longer client ids are truncated to this many bytes before they are logged or stored.
const CLIENT_ID_BYTES_MAX: usize = 256;

/// The fields that precede the body of every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    pub api: Api,
    pub version: i16,
    pub correlation_id: i32,
    /// The client's `client.id`, truncated to 256 bytes.
    pub client_id: Option<String>,
}

/// Why a request cannot be dispatched on the basis of its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The header is truncated, or contains an invalid length or client id.
    #[error("the request header is truncated or malformed")]
    Malformed,
    /// The API key or version is unsupported, so the connection must be closed.
    #[error("api key {api_key} version {api_version} is not served")]
    Unsupported { api_key: i16, api_version: i16 },
    /// An ApiVersions request has an unsupported version. The broker must respond in version 0 with
    /// its supported range (KIP-511).
    #[error("ApiVersions {api_version} is not served")]
    UnsupportedApiVersions {
        api_version: i16,
        correlation_id: i32,
    },
}

impl From<FormatError> for HeaderError {
    fn from(_: FormatError) -> HeaderError {
        HeaderError::Malformed
    }
}

impl From<TryGetError> for HeaderError {
    fn from(_: TryGetError) -> HeaderError {
        HeaderError::Malformed
    }
}

/// Parses the request header and advances `frame` to the body. Leaves `frame` unchanged on error.
pub fn take_header(frame: &mut BytesMut) -> Result<RequestHeader, HeaderError> {
    let raw = RawHeader::parse(frame)?;
    let header = RequestHeader {
        api: raw.api,
        version: raw.version,
        correlation_id: raw.correlation_id,
        client_id: raw.client_id.map(client_id).transpose()?,
    };
    frame.advance(frame.len() - raw.body.len());
    Ok(header)
}

/// A request header that borrows from its frame instead of allocating.
pub(crate) struct RawHeader<'a> {
    pub(crate) api: Api,
    pub(crate) version: i16,
    correlation_id: i32,
    client_id: Option<&'a [u8]>,
    pub(crate) body: &'a [u8],
}

impl RawHeader<'_> {
    #[inline]
    pub(crate) fn parse(mut frame: &[u8]) -> Result<RawHeader<'_>, HeaderError> {
        let api_key = frame.try_get_i16()?;
        let api_version = frame.try_get_i16()?;
        let correlation_id = frame.try_get_i32()?;
        let api = match Api::from_key(api_key) {
            Some(api) if api.versions().contains(api_version) => api,
            Some(Api::ApiVersions) => {
                return Err(HeaderError::UnsupportedApiVersions {
                    api_version,
                    correlation_id,
                });
            }
            _ => {
                return Err(HeaderError::Unsupported {
                    api_key,
                    api_version,
                });
            }
        };
        let client_id = take_client_id(&mut frame)?;
        Reader::new(&mut frame, api.is_flexible(api_version)).skip_tags()?;
        Ok(RawHeader {
            api,
            version: api_version,
            correlation_id,
            client_id,
            body: frame,
        })
    }
}

/// The fields of a request header that identify it in a log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderSummary {
    /// The API key, which may be unknown.
    pub api_key: i16,
    /// The API version, which may be unsupported.
    pub version: i16,
    /// The client id truncated to 256 bytes, or `None` if it is null or malformed.
    pub client_id: Option<String>,
}

impl HeaderSummary {
    /// Extracts the readable fields of a rejected header. Returns `None` for a frame under four
    /// bytes.
    pub fn peek(mut frame: &[u8]) -> Option<HeaderSummary> {
        let api_key = frame.try_get_i16().ok()?;
        let version = frame.try_get_i16().ok()?;
        let correlation_id = frame.try_get_i32().ok();
        let client_id =
            correlation_id.and_then(|_| client_id(take_client_id(&mut frame).ok()??).ok());
        Some(HeaderSummary {
            api_key,
            version,
            client_id,
        })
    }
}

impl From<&RequestHeader> for HeaderSummary {
    fn from(header: &RequestHeader) -> HeaderSummary {
        HeaderSummary {
            api_key: header.api.key(),
            version: header.version,
            client_id: header.client_id.clone(),
        }
    }
}

/// Reads the client id, which uses the classic string encoding even in flexible versions.
fn take_client_id<'a>(frame: &mut &'a [u8]) -> Result<Option<&'a [u8]>, FormatError> {
    let len = Reader::new(&mut *frame, false).string_length()?;
    Ok(len.and_then(|len| frame.split_off(..len)))
}

fn client_id(bytes: &[u8]) -> Result<String, HeaderError> {
    let text = std::str::from_utf8(bytes).map_err(|_| HeaderError::Malformed)?;
    let end = text.floor_char_boundary(CLIENT_ID_BYTES_MAX);
    Ok(text.get(..end).unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(bytes: &[u8]) -> BytesMut {
        BytesMut::from(bytes)
    }

    #[test]
    fn both_header_versions_decode() {
        // Heartbeat v3 uses request header v1; the flexible Heartbeat v4 uses header v2.
        let mut v1 = frame(b"\0\x0c\0\x03\0\0\0\x07\0\x02id|body");
        let header = take_header(&mut v1).unwrap();
        assert_eq!(
            (header.api, header.version, header.correlation_id),
            (Api::Heartbeat, 3, 7)
        );
        assert_eq!(header.client_id.as_deref(), Some("id"));
        assert_eq!(&v1[..], b"|body");

        let mut v2 = frame(b"\0\x0c\0\x04\0\0\0\x07\xff\xff\x01\x05\x02xx|body");
        let header = take_header(&mut v2).unwrap();
        assert_eq!(header.client_id, None);
        assert_eq!(&v2[..], b"|body");
    }

    #[test]
    fn unsupported_apis_and_versions_are_reported() {
        let error = take_header(&mut frame(b"\0\x04\0\x01\0\0\0\x07\xff\xff")).unwrap_err();
        assert_eq!(
            error,
            HeaderError::Unsupported {
                api_key: 4,
                api_version: 1
            }
        );
        let error = take_header(&mut frame(b"\0\0\0\x02\0\0\0\x07\xff\xff")).unwrap_err();
        assert_eq!(
            error,
            HeaderError::Unsupported {
                api_key: 0,
                api_version: 2
            }
        );
        let error = take_header(&mut frame(b"\0\x12\0\x63\0\0\0\x07")).unwrap_err();
        let expected = HeaderError::UnsupportedApiVersions {
            api_version: 99,
            correlation_id: 7,
        };
        assert_eq!(error, expected);
    }

    #[test]
    fn malformed_headers_are_rejected() {
        for bytes in [
            &b""[..],
            b"\0\x0c\0\x03\0\0\0",
            b"\0\x0c\0\x03\0\0\0\x07\0\x09id",
            b"\0\x0c\0\x03\0\0\0\x07\x80\0id",
            b"\0\x0c\0\x03\0\0\0\x07\0\x01\xff",
            b"\0\x0c\0\x04\0\0\0\x07\xff\xff\xff\xff\xff\xff\x0f",
        ] {
            assert_eq!(
                take_header(&mut frame(bytes)).unwrap_err(),
                HeaderError::Malformed
            );
        }
    }

    #[test]
    fn a_long_client_id_is_truncated() {
        let name = "é".repeat(200);
        let mut bytes = b"\0\x0c\0\x03\0\0\0\x07\x01\x90".to_vec();
        bytes.extend_from_slice(name.as_bytes());
        let header = take_header(&mut frame(&bytes)).unwrap();
        assert_eq!(header.client_id.unwrap(), "é".repeat(128));
    }
}
