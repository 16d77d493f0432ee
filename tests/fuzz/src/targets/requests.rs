//! Fuzzes the bounds check, decoding and re-encoding of every request version (guarantee
//! `malformed-input-rejected`).

use bytes::{Bytes, BytesMut};
use ottla_wire::{Api, ApiVisitor, Request, decode_request, decoded_bytes_max, take_header};

use crate::allocations::within;

/// Extra memory allowed for the decoder's error message.
const SMALL_BYTES: usize = 4 * 1024;

/// Decodes the input as a request header followed by a request body.
pub fn run(input: &[u8]) {
    let mut frame = BytesMut::from(input);
    let Ok(header) = take_header(&mut frame) else {
        return;
    };
    header
        .api
        .visit(RoundTrip(header.api, header.version, frame.freeze()));
}

struct RoundTrip(Api, i16, Bytes);

impl ApiVisitor for RoundTrip {
    type Output = ();

    fn visit<R: Request>(self) {
        let RoundTrip(api, version, body) = self;
        let bound = decoded_bytes_max(api, version, &body) + SMALL_BYTES;
        let Ok(request) = within(bound, || decode_request::<R>(version, body.clone())) else {
            return;
        };
        let mut encoded = BytesMut::new();
        request.encode(&mut encoded, version).expect("re-encode");
        let decoded: R = decode_request(version, encoded.freeze()).expect("decode again");
        // Compare the `Debug` output, because a NaN field does not equal itself.
        assert_eq!(format!("{decoded:?}"), format!("{request:?}"), "{version}");
    }
}
