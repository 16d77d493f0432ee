//! Tests which produced batches are accepted and which error each invalid batch gets (guarantee
//! `malformed-input-rejected`).

#![allow(clippy::unwrap_used, reason = "tests may panic")]

use bytes::BytesMut;
use proptest::prelude::*;

use ottla_records::{
    BatchBuilder, BatchError, BatchHeader, Codec, Compression, InvalidBatch, ProduceRules,
    TimestampType, admit_client_batch, check_crc, decode_records, stamp_max_timestamp,
    validate_client_batch,
};
use ottla_types::{ProducerEpoch, ProducerId, WallClockMs};

const NOW: i64 = 1_700_000_000_000;

fn rules() -> ProduceRules {
    ProduceRules {
        max_message_bytes: 10_000,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: None,
        timestamp_after_max_ms: Some(3_600_000),
        now: WallClockMs(NOW),
        zstd_allowed: true,
        compacted: false,
        allow_control: false,
        max_decompressed_message_bytes: usize::MAX,
    }
}

fn builder(codec: Codec) -> BatchBuilder {
    let mut builder = BatchBuilder::new(NOW).codec(codec);
    for n in 0..10u8 {
        builder.push(
            NOW + i64::from(n),
            Some(&[n]),
            Some(&[n; 20]),
            &[("h", None)],
        );
    }
    builder
}

/// Overwrites bytes and recomputes the CRC, so that only the check under test can fail.
fn with(mut batch: BytesMut, at: usize, bytes: &[u8]) -> BytesMut {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    let max = BatchHeader::parse(&batch).map_or(NOW, |header| header.max_timestamp);
    stamp_max_timestamp(&mut batch, max);
    batch
}

#[test]
fn copied_records_give_the_batch_that_pushing_them_does() {
    // Another base timestamp and position change the length of each record's deltas.
    let mut copied = BatchBuilder::new(NOW - 1_000_000);
    let mut pushed = BatchBuilder::new(NOW - 1_000_000);
    for _ in 0..30 {
        assert!(copied.copy_from(&builder(Codec::None), 3..8));
        for n in 3..8u8 {
            let headers = [("h", None)];
            pushed.push(NOW + i64::from(n), Some(&[n]), Some(&[n; 20]), &headers);
        }
    }
    assert_eq!(copied.build(), pushed.build());
}

#[test]
fn format_violations_are_rejected_as_invalid() {
    let good = || builder(Codec::None).build();
    let invalid = |batch: BytesMut| match validate_client_batch(&batch, &rules()) {
        Err(InvalidBatch::Invalid(reason)) => reason,
        other => panic!("{other:?}"),
    };
    assert!(validate_client_batch(&good(), &rules()).is_ok());
    invalid(BytesMut::new());
    invalid(with(good(), 16, &[1]));
    let mut two = good();
    two.extend_from_slice(&good());
    assert_eq!(invalid(two), "more than one batch");
    invalid(with(good(), 7, &[1]));
    // Record counts that disagree with the offset range, or are not positive.
    invalid(with(good(), 57, &9i32.to_be_bytes()));
    invalid(with(good(), 23, &10i32.to_be_bytes()));
    invalid(with(good(), 57, &0i32.to_be_bytes()));
    invalid(with(good(), 57, &(-1i32).to_be_bytes()));
    invalid(with(good(), 23, &i32::MAX.to_be_bytes()));
    // Invalid attributes: the control flag, and an unknown codec.
    for bits in [1u16 << 5, 7] {
        invalid(with(good(), 21, &bits.to_be_bytes()));
    }
    // A producer id without sequence or epoch.
    invalid(with(good(), 43, &5i64.to_be_bytes()));
    let no_epoch = with(good(), 43, &5i64.to_be_bytes());
    invalid(with(no_epoch, 53, &5i32.to_be_bytes()));
    // A transactional batch without a producer id.
    invalid(with(good(), 21, &(1u16 << 4).to_be_bytes()));
    // An invalid record length, invalid record attributes, and a trailing byte.
    invalid(with(good(), 61, &[0x7f]));
    invalid(with(good(), 62, &[0xff]));
    let mut long = good();
    long.extend_from_slice(&[0]);
    let length = i32::try_from(long.len() - 12).unwrap();
    invalid(with(long, 8, &length.to_be_bytes()));
}

#[test]
fn impossible_record_count_is_rejected() {
    let rules = ProduceRules {
        max_message_bytes: 10 << 20,
        ..rules()
    };
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        // Identical empty records give the most records per compressed byte.
        let mut builder = BatchBuilder::new(NOW).codec(codec);
        for _ in 0..300_000 {
            builder.push(NOW, None, None, &[]);
        }
        let valid = builder.build();
        assert!(validate_client_batch(&valid, &rules).is_ok(), "{codec}");
        let overstated = with(valid, 23, &(i32::MAX - 1).to_be_bytes());
        let overstated = with(overstated, 57, &i32::MAX.to_be_bytes());
        let rejected = validate_client_batch(&overstated, &rules);
        assert!(matches!(rejected, Err(InvalidBatch::Invalid(_))), "{codec}");
    }
}

#[test]
fn damaged_batches_are_rejected_as_corrupt() {
    let good = builder(Codec::None).build();
    let mut flipped = good.clone();
    flipped[70] ^= 1;
    // An unknown magic is corruption, whereas the old formats v0 and v1 are invalid records.
    for magic in [3, 9, -1i8] {
        assert_eq!(
            validate_client_batch(&with(good.clone(), 16, &magic.to_be_bytes()), &rules()),
            Err(InvalidBatch::Corrupt(BatchError::Magic(magic)))
        );
    }
    for magic in [0, 1] {
        assert!(matches!(
            validate_client_batch(&with(good.clone(), 16, &[magic]), &rules()),
            Err(InvalidBatch::Invalid(_))
        ));
    }
    assert_eq!(
        validate_client_batch(&flipped, &rules()),
        Err(InvalidBatch::Corrupt(BatchError::Crc))
    );
    assert!(matches!(
        validate_client_batch(&good[..good.len() - 1], &rules()),
        Err(InvalidBatch::Corrupt(BatchError::Short { .. }))
    ));
    assert!(matches!(
        validate_client_batch(&good[..30], &rules()),
        Err(InvalidBatch::Corrupt(BatchError::Short { .. }))
    ));
}

#[test]
fn size_is_checked_before_the_crc() {
    let mut batch = builder(Codec::None).build();
    batch[70] ^= 1;
    let tight = ProduceRules {
        max_message_bytes: 100,
        ..rules()
    };
    assert!(matches!(
        validate_client_batch(&batch, &tight),
        Err(InvalidBatch::TooLarge { .. })
    ));
}

#[test]
fn zstd_requires_produce_v7() {
    let batch = builder(Codec::Zstd).build();
    let old = ProduceRules {
        zstd_allowed: false,
        ..rules()
    };
    assert!(validate_client_batch(&batch, &rules()).is_ok());
    assert_eq!(
        validate_client_batch(&batch, &old),
        Err(InvalidBatch::UnsupportedCompression)
    );
}

#[test]
fn compacted_topic_reports_each_keyless_record() {
    for codec in [Codec::None, Codec::Lz4] {
        let mut builder = BatchBuilder::new(NOW).codec(codec);
        for n in 0..4u8 {
            let key = [n];
            builder.push(NOW, (n % 2 == 0).then_some(&key), Some(b"v"), &[]);
        }
        let batch = builder.build();
        assert!(validate_client_batch(&batch, &rules()).is_ok());
        let compacted = ProduceRules {
            compacted: true,
            ..rules()
        };
        match validate_client_batch(&batch, &compacted) {
            Err(InvalidBatch::InvalidRecords { records }) => {
                let indexes: Vec<i32> = records.iter().map(|r| r.batch_index).collect();
                assert_eq!(indexes, [1, 3]);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn too_old_and_too_new_timestamps_are_rejected() {
    let at = |timestamp: i64, codec| {
        let mut builder = BatchBuilder::new(timestamp).codec(codec);
        builder.push(timestamp, None, Some(b"v"), &[]);
        builder.build()
    };
    let bounded = ProduceRules {
        timestamp_before_max_ms: Some(1000),
        ..rules()
    };
    for codec in [Codec::None, Codec::Gzip] {
        let late = at(NOW - 1001, codec);
        assert!(validate_client_batch(&late, &rules()).is_ok());
        assert!(matches!(
            validate_client_batch(&late, &bounded),
            Err(InvalidBatch::InvalidTimestamp { .. })
        ));
        assert!(validate_client_batch(&at(NOW - 1000, codec), &bounded).is_ok());
        // A record without a timestamp (-1) is always accepted.
        assert!(validate_client_batch(&at(-1, codec), &bounded).is_ok());
        let early = at(NOW + 3_600_001, codec);
        assert!(matches!(
            validate_client_batch(&early, &rules()),
            Err(InvalidBatch::InvalidTimestamp { .. })
        ));
        // With `LogAppendTime`, the producer's timestamps are not checked.
        let append = ProduceRules {
            timestamp_type: TimestampType::LogAppendTime,
            ..bounded
        };
        assert!(validate_client_batch(&early, &append).is_ok());
    }
    let chosen = with(at(NOW, Codec::None), 21, &(1u16 << 3).to_be_bytes());
    let append = ProduceRules {
        timestamp_type: TimestampType::LogAppendTime,
        ..rules()
    };
    assert!(matches!(
        validate_client_batch(&chosen, &append),
        Err(InvalidBatch::InvalidTimestamp { .. })
    ));
}

#[test]
fn an_ordinary_batch_is_admitted_in_place() {
    let batch = builder(Codec::Lz4)
        .producer(ProducerId(3), ProducerEpoch::ZERO, 0)
        .build();
    let address = batch.as_ptr();
    let copy = batch.clone();
    let (stored, header) = admit_client_batch(batch, &rules(), Compression::Producer).unwrap();
    assert_eq!((stored.as_ptr(), &stored[..]), (address, &copy[..]));
    assert_eq!(header.record_count, 10);
}

#[test]
fn wrong_max_timestamp_is_corrected() {
    let mut batch = builder(Codec::None).build();
    stamp_max_timestamp(&mut batch, 5);
    let (stored, header) = admit_client_batch(batch, &rules(), Compression::Producer).unwrap();
    assert_eq!(header.max_timestamp, NOW + 9);
    assert!(check_crc(&stored));
}

fn topic(codec: Codec, level: Option<i32>) -> Compression {
    Compression::Topic { codec, level }
}

#[test]
fn compression_type_recompresses() {
    let plain = builder(Codec::None).build();
    let expected = decode_records(&plain, 1 << 20).unwrap();
    for from in [Codec::None, Codec::Snappy] {
        for to in [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ] {
            let epoch = ProducerEpoch::saturating(4);
            let compression = topic(to, None);
            let sent = builder(from).producer(ProducerId(9), epoch, 77).build();
            let (stored, header) = admit_client_batch(sent, &rules(), compression).unwrap();
            assert_eq!(header.attributes.codec(), Ok(to));
            assert_eq!(header.producer(), Some((ProducerId(9), epoch)));
            assert_eq!((header.base_sequence, header.last_sequence()), (77, 86));
            assert_eq!(header.base_timestamp, NOW);
            assert!(check_crc(&stored));
            assert_eq!(decode_records(&stored, 1 << 20).unwrap(), expected);
            assert!(validate_client_batch(&stored, &rules()).is_ok());
        }
    }
}

#[test]
fn sparse_offset_deltas_are_made_dense() {
    let mut batch = builder(Codec::None).build();
    // Locate the second record's offset delta, after one byte each of length, attributes and
    // timestamp delta.
    let first = usize::from(batch[61] >> 1) + 62;
    assert_eq!(batch[first + 3], 2);
    batch[first + 3] = 14;
    let max = NOW + 9;
    stamp_max_timestamp(&mut batch, max);
    let (stored, _) = admit_client_batch(batch, &rules(), Compression::Producer).unwrap();
    let offsets: Vec<i64> = decode_records(&stored, 1 << 20)
        .unwrap()
        .iter()
        .map(|r| r.offset)
        .collect();
    assert_eq!(offsets, (0..10).collect::<Vec<i64>>());
}

/// Returns validation rules with a 2 MiB batch size limit.
fn large_batch_rules() -> ProduceRules {
    ProduceRules {
        max_message_bytes: 2 << 20,
        ..rules()
    }
}

const COMPRESSING: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

#[test]
fn recompression_keeps_the_transactional_flag() {
    let mut batch = builder(Codec::Lz4)
        .producer(ProducerId(9), ProducerEpoch::ZERO, 0)
        .build();
    let attributes = BatchHeader::parse(&batch).unwrap().attributes;
    batch[21..23].copy_from_slice(&attributes.transactional().0.to_be_bytes());
    stamp_max_timestamp(&mut batch, NOW + 9);
    let (_, header) = admit_client_batch(batch, &rules(), topic(Codec::Gzip, None)).unwrap();
    assert!(header.attributes.is_transactional());
}

#[test]
fn higher_compression_level_gives_a_smaller_batch() {
    // Generate text that compresses better at higher levels.
    let mut state = 7u32;
    let mut word = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        format!("word{} ", (state >> 16) % 900)
    };
    let text: String = (0..20_000).map(|_| word()).collect();
    let mut plain = BatchBuilder::new(NOW);
    plain.push(NOW, None, Some(text.as_bytes()), &[]);
    let plain = plain.build();
    for (codec, low, high) in [(Codec::Gzip, 1, 9), (Codec::Zstd, -50, 19)] {
        let stored = |level| {
            let compression = topic(codec, Some(level));
            let (stored, _) =
                admit_client_batch(plain.clone(), &large_batch_rules(), compression).unwrap();
            let records = decode_records(&stored, 1 << 20).unwrap();
            assert_eq!(records[0].value.as_deref(), Some(text.as_bytes()));
            stored.len()
        };
        assert!(stored(high) < stored(low), "{codec}");
    }
}

/// Builds a batch with one record whose value is `size` zero bytes.
fn zeros(codec: Codec, size: usize) -> BytesMut {
    let mut builder = BatchBuilder::new(NOW).codec(codec);
    builder.push(NOW, Some(b"key"), Some(&vec![0; size]), &[]);
    builder.build()
}

#[test]
fn a_batch_that_grows_beyond_the_limit_is_too_large() {
    let tight = ProduceRules {
        max_message_bytes: 100_000,
        ..rules()
    };
    for codec in COMPRESSING {
        let batch = zeros(codec, 1_000_000);
        assert!(batch.len() < 70_000, "{codec}");
        let grown = admit_client_batch(batch, &tight, topic(Codec::None, None)).unwrap_err();
        let too_large = matches!(grown, InvalidBatch::TooLarge { size_bytes, max_bytes: 100_000 }
            if size_bytes > 100_000);
        assert!(too_large, "{codec}: {grown}");
    }
}

#[test]
fn oversized_records_are_invalid_with_or_without_recompression() {
    let compacted = ProduceRules {
        compacted: true,
        ..large_batch_rules()
    };
    for from in COMPRESSING {
        let bomb = zeros(from, 257 << 20);
        if bomb.len() > large_batch_rules().max_message_bytes {
            continue; // Snappy cannot compress this batch enough to fit the size limit.
        }
        let to = if from == Codec::Zstd {
            Codec::Lz4
        } else {
            Codec::Zstd
        };
        let rejected =
            admit_client_batch(bomb.clone(), &large_batch_rules(), topic(to, None)).unwrap_err();
        let invalid = matches!(rejected, InvalidBatch::Invalid(_));
        assert!(invalid, "{from} {to}: {rejected}");
        let rejected = validate_client_batch(&bomb, &compacted).unwrap_err();
        assert!(
            matches!(rejected, InvalidBatch::Invalid(_)),
            "{from}: {rejected}"
        );
    }
}

#[test]
fn number_of_record_errors_is_bounded() {
    let compacted = ProduceRules {
        compacted: true,
        ..large_batch_rules()
    };
    let mut builder = BatchBuilder::new(NOW).codec(Codec::Zstd);
    for _ in 0..20_000 {
        builder.push(NOW, None, None, &[]);
    }
    let batch = builder.build();
    match validate_client_batch(&batch, &compacted).unwrap_err() {
        InvalidBatch::InvalidRecords { records } => assert_eq!(records.len(), 10_000),
        other => panic!("{other}"),
    }
}

proptest! {
    #[test]
    fn compressed_and_uncompressed_batches_validate_alike(
        at in 0usize..400, with: u8, removed_bytes in 0usize..400, codec in 0usize..4, deltas: bool,
    ) {
        let mut plain = builder(Codec::None).build();
        // Corrupt the records. `repack` then recomputes the CRC, so the CRC check passes.
        let end = plain.len() - removed_bytes % (plain.len() - 61);
        let damaged = 61 + at % (plain.len() - 61);
        plain[damaged] = with;
        plain.truncate(if deltas { plain.len() } else { end });
        let compressed = repack(&plain, COMPRESSING[codec]);
        let plain = repack(&plain, Codec::None);
        let compacted = ProduceRules { compacted: true, ..rules() };
        // The two parsers may fail on different fields, but must return the same error variant.
        let kind = |error: InvalidBatch| std::mem::discriminant(&error);
        let validate = |batch: &[u8]| {
            validate_client_batch(batch, &compacted).map(|_| ()).map_err(kind)
        };
        prop_assert_eq!(validate(&plain), validate(&compressed));
        let admit = |batch: &[u8], to| {
            let admitted = admit_client_batch(batch.into(), &rules(), topic(to, None));
            let (stored, header) = admitted.map_err(kind)?;
            let records = decode_records(&stored, 1 << 20).unwrap();
            Ok::<_, std::mem::Discriminant<InvalidBatch>>((records, header.max_timestamp))
        };
        prop_assert_eq!(admit(&plain, Codec::None), admit(&compressed, Codec::None));
        // Use a different codec, because a batch already in the topic's codec is not re-encoded.
        let other = COMPRESSING[(codec + 1) % COMPRESSING.len()];
        prop_assert_eq!(admit(&plain, other), admit(&compressed, other));
    }
}

/// Compresses the raw record bytes of `batch` with `codec` and updates the header to match.
fn repack(batch: &[u8], codec: Codec) -> BytesMut {
    let body = ottla_records::compress(codec, &batch[61..]).unwrap();
    let mut out = BytesMut::from(&batch[..61]);
    out.extend_from_slice(&body);
    let length = i32::try_from(out.len() - 12).unwrap();
    out[8..12].copy_from_slice(&length.to_be_bytes());
    out[21..23].copy_from_slice(&codec.id().to_be_bytes());
    stamp_max_timestamp(&mut out, NOW + 9);
    out
}
