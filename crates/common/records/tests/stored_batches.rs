//! Tests how a produced batch is normalized before it is stored
//! (crates/common/records/src/admit.rs).

#![allow(clippy::unwrap_used, reason = "tests may panic")]

use bytes::BytesMut;
use proptest::prelude::*;

use ottla_records::{
    BATCH_OVERHEAD, BatchBuilder, Codec, Compression, InvalidBatch, ProduceRules, TimestampType,
    admit_client_batch, compress, decode_records, stamp_max_timestamp,
};
use ottla_types::WallClockMs;

const CODECS: [Codec; 5] = [
    Codec::None,
    Codec::Gzip,
    Codec::Snappy,
    Codec::Lz4,
    Codec::Zstd,
];

fn admit(batch: BytesMut) -> Result<BytesMut, InvalidBatch> {
    let rules = ProduceRules {
        max_message_bytes: 10 << 20,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: None,
        timestamp_after_max_ms: None,
        now: WallClockMs(100),
        zstd_allowed: true,
        compacted: false,
        allow_control: false,
        max_decompressed_message_bytes: usize::MAX,
    };
    admit_client_batch(batch, &rules, Compression::Producer).map(|(stored, _)| stored)
}

fn ordinary(codec: Codec) -> BytesMut {
    let mut builder = BatchBuilder::new(100).codec(codec);
    for timestamp in [100, 300, 200] {
        builder.push(timestamp, None, Some(&[7; 70]), &[("€", None)]);
    }
    builder.build()
}

fn records() -> BytesMut {
    ordinary(Codec::None).split_off(BATCH_OVERHEAD)
}

/// Builds a batch with the header of the standard test batch and the given compressed `body`.
fn with_body(codec: Codec, body: &[u8]) -> BytesMut {
    let mut batch = ordinary(codec).split_to(BATCH_OVERHEAD);
    batch.extend_from_slice(body);
    let length = i32::try_from(batch.len() - 12).unwrap();
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    stamp_max_timestamp(&mut batch, 300);
    batch
}

#[test]
fn a_producer_cannot_set_the_max_timestamp_or_the_attribute_bits_of_the_broker() {
    for codec in CODECS {
        for bits in [0, 1 << 3, 1 << 6, 1 << 7, 1 << 15] {
            for max_timestamp in [-1, 200, 300, i64::MAX] {
                let mut batch = ordinary(codec);
                batch[21..23].copy_from_slice(&(codec.id() | bits).to_be_bytes());
                stamp_max_timestamp(&mut batch, max_timestamp);
                assert_eq!(admit(batch), Ok(ordinary(codec)), "{codec} {bits}");
            }
        }
    }
}

#[test]
fn two_concatenated_compressed_streams_are_validated_and_stored_as_one_wherever_they_split() {
    let good = records();
    let mut bad = records();
    // The last header key now ends inside a character.
    bad[good.len() - 4..good.len() - 1].copy_from_slice(b"a\xe2\x82");
    for codec in [Codec::Gzip, Codec::Zstd] {
        for at in 1..good.len() {
            let split = |records: &[u8]| {
                let parts = [&records[..at], &records[at..]];
                let body = parts.map(|part| compress(codec, part).unwrap()).concat();
                admit(with_body(codec, &body))
            };
            assert_eq!(split(&good), Ok(ordinary(codec)), "{codec} {at}");
            let rejected = matches!(split(&bad), Err(InvalidBatch::InvalidRecords { .. }));
            assert!(rejected, "{codec} {at}");
        }
    }
}

#[test]
fn truncated_stream_is_not_retriable_and_does_not_affect_the_next_batch() {
    for codec in [Codec::None, Codec::Zstd] {
        let body = compress(codec, &records()).unwrap();
        for end in 0..body.len() {
            let error = admit(with_body(codec, &body[..end])).unwrap_err();
            let is_final = matches!(
                error,
                InvalidBatch::Invalid(_) | InvalidBatch::Undecodable(_)
            );
            assert!(is_final, "{codec} {end}: {error}");
            admit(ordinary(codec)).unwrap();
        }
    }
}

proptest! {
    #[test]
    fn every_accepted_batch_can_be_decoded(at: prop::sample::Index, byte: u8) {
        for codec in CODECS {
            let mut body = compress(codec, &records()).unwrap();
            *at.get_mut(&mut body) = byte;
            if let Ok(stored) = admit(with_body(codec, &body)) {
                prop_assert_eq!(decode_records(&stored, 1 << 20).unwrap().len(), 3);
            }
            admit(ordinary(codec)).unwrap();
        }
    }
}
