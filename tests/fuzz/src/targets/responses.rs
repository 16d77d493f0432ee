//! Every response that our client may be given: the guard, the generated decoder, the way back.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};

use kafka_protocol::protocol::{HeaderVersion, Message};
use ottla_wire::{Api, ApiVisitor, Encodable, Request, decode_response};

use crate::allocations::within;

/// What a struct may take in memory for each byte on the wire, once the elements are bounded.
const BYTES_FACTOR: usize = 256;
const SMALL_BYTES: usize = 16 * 1024;

/// The first byte chooses the API, the second the version; the rest follows the correlation id.
pub fn run(input: &[u8]) {
    let [api, version, body @ ..] = input else {
        return;
    };
    if let Some(api) = Api::from_key((*api).into()) {
        api.visit(RoundTrip((*version).into(), Bytes::copy_from_slice(body)));
    }
}

struct RoundTrip(i16, Bytes);

impl ApiVisitor for RoundTrip {
    type Output = ();

    fn visit<R: Request<Response: Debug>>(self) {
        let RoundTrip(version, body) = self;
        let versions = R::Response::VERSIONS;
        let version = versions.min + version % (versions.max - versions.min + 1);
        let decoded = within(BYTES_FACTOR * body.len() + SMALL_BYTES, || {
            decode_response::<R>(version, body.clone())
        });
        let Ok(response) = decoded else { return };
        // Compared as bytes: a number that is none does not equal itself.
        let encoded = encode(&response, version);
        let again =
            decode_response::<R>(version, encoded.clone()).expect("what was encoded decodes");
        let key = R::KEY;
        assert_eq!(
            encode(&again, version),
            encoded,
            "key {key} version {version}: {response:?}"
        );
    }
}

fn encode<T: Encodable + HeaderVersion>(response: &T, version: i16) -> Bytes {
    let mut encoded = BytesMut::new();
    if T::header_version(version) >= 1 {
        encoded.extend_from_slice(&[0]);
    }
    response
        .encode(&mut encoded, version)
        .expect("what was decoded can be encoded");
    encoded.freeze()
}
