//! Fuzzes the client's bounds check, decoding and re-encoding of every response version.

use bytes::Bytes;

use ottla_wire::{Api, ApiVisitor, Request, decode_response, encode_response};

use crate::allocations::within;

/// Maximum decoded bytes allowed per byte of the response.
const BYTES_FACTOR: usize = 256;
const SMALL_BYTES: usize = 16 * 1024;

/// Runs one input: an index into `Api::ALL`, a version byte, then a response without its
/// correlation id.
pub fn run(input: &[u8]) {
    let [api, version, body @ ..] = input else {
        return;
    };
    if let Some(api) = Api::ALL.get(usize::from(*api)) {
        api.visit(RoundTrip((*version).into(), Bytes::copy_from_slice(body)));
    }
}

struct RoundTrip(i16, Bytes);

impl ApiVisitor for RoundTrip {
    type Output = ();

    fn visit<R: Request>(self) {
        let RoundTrip(version, body) = self;
        let versions = R::API.versions();
        let version = versions.min + version % (versions.max - versions.min + 1);
        let decoded = within(BYTES_FACTOR * body.len() + SMALL_BYTES, || {
            decode_response::<R>(version, body.clone())
        });
        let Ok(response) = decoded else { return };
        // Compare the encoded bytes, because a NaN field does not equal itself.
        let encoded = encode::<R>(&response, version);
        let again =
            decode_response::<R>(version, encoded.clone()).expect("decode the re-encoded value");
        let key = R::API.key();
        assert_eq!(
            encode::<R>(&again, version),
            encoded,
            "key {key} version {version}: {response:?}"
        );
    }
}

/// Encodes a response, starting after its correlation id.
fn encode<R: Request>(response: &R::Response, version: i16) -> Bytes {
    let frame = encode_response(R::API, version, 0, response);
    frame.expect("re-encode the decoded value").slice(8..)
}
