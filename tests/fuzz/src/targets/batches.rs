//! Fuzzes record batch parsing, validation and decompression (guarantees
//! `malformed-input-rejected`, `bounded-resources`).

use bytes::BytesMut;

use ottla_records::{
    BATCH_OVERHEAD, BatchHeader, Codec, Compression, ProduceRules, TimestampType,
    admit_client_batch, batches, check_crc, decode_records, decompress, validate_client_batch,
};
use ottla_types::WallClockMs;

use crate::allocations::within;

/// Maximum decompressed size of a batch in this fuzz target.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;

/// Runs one input. The first byte selects the validation rules; the rest is record batches.
pub fn run(input: &[u8]) {
    let Some((&flags, bytes)) = input.split_first() else {
        return;
    };
    let bytes = if flags & 1 != 0 {
        with_valid_crcs(bytes)
    } else {
        bytes.to_vec()
    };
    for batch in batches(&bytes) {
        let Ok((header, batch)) = batch else { break };
        assert_eq!(header.size_bytes(), batch.len());
        if check_crc(batch) {
            decode(&header, batch);
        }
    }
    admit(flags, &bytes);
}

fn decode(header: &BatchHeader, batch: &[u8]) {
    // Allow for the decompressed data, buffer growth, and 96 decoded bytes per 7-byte record.
    let bound = 24 * DECOMPRESSED_BYTES_MAX + 16 * batch.len();
    let records = within(bound, || decode_records(batch, DECOMPRESSED_BYTES_MAX));
    let Ok(records) = records else { return };
    for record in &records {
        assert!(
            record.offset >= header.base_offset,
            "record offset is below the base offset"
        );
    }
}

fn admit(flags: u8, bytes: &[u8]) {
    let rules = ProduceRules {
        max_message_bytes: 1 << 20,
        timestamp_type: if flags & 2 != 0 {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        },
        timestamp_before_max_ms: (flags & 4 != 0).then_some(1000),
        timestamp_after_max_ms: (flags & 8 != 0).then_some(1000),
        now: WallClockMs(1_700_000_000_000),
        zstd_allowed: flags & 16 == 0,
        compacted: flags & 32 != 0,
        allow_control: flags & 64 != 0,
        max_decompressed_message_bytes: usize::MAX,
    };
    let compression = match flags >> 6 {
        0 => Compression::Producer,
        1 => Compression::Topic {
            codec: Codec::None,
            level: None,
        },
        2 => Compression::Topic {
            codec: Codec::Lz4,
            level: None,
        },
        _ => Compression::Topic {
            codec: Codec::Gzip,
            level: None,
        },
    };
    if bytes.len() > 64 && decompresses_too_large(bytes) {
        return; // Skip highly compressed batches, which are too slow to fuzz.
    }
    let checked = validate_client_batch(bytes, &rules);
    let admitted = admit_client_batch(BytesMut::from(bytes), &rules, compression);
    let Ok((stored, header)) = admitted else {
        return;
    };
    let checked = checked.expect("an accepted batch must be valid");
    assert_eq!(checked.record_count, header.record_count);
    assert_eq!(header.size_bytes(), stored.len());
    assert_eq!(BatchHeader::parse(&stored), Ok(header));
    assert!(check_crc(&stored), "the stored batch has a wrong crc");
    if !header.attributes.is_control() {
        let records = decode_records(&stored, usize::MAX).expect("every record was validated");
        assert_eq!(i32::try_from(records.len()), Ok(header.record_count));
    }
}

/// Returns whether the batch decompresses to more than 1 MiB.
fn decompresses_too_large(bytes: &[u8]) -> bool {
    let Ok(header) = BatchHeader::parse(bytes) else {
        return false;
    };
    let Ok(codec) = header.attributes.codec() else {
        return false;
    };
    let body = bytes
        .get(BATCH_OVERHEAD..header.size_bytes())
        .unwrap_or_default();
    matches!(
        decompress(codec, body, DECOMPRESSED_BYTES_MAX),
        Err(ottla_records::BatchError::DecompressedTooLarge { .. })
    )
}

/// Recomputes the CRC of each batch, so that mutated input reaches the checks after the CRC check.
pub(crate) fn with_valid_crcs(bytes: &[u8]) -> Vec<u8> {
    let mut out = bytes.to_vec();
    let mut at = 0;
    while let Some(length) = out.get(at + 8..).and_then(<[u8]>::first_chunk::<4>) {
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let end = at.saturating_add(12).saturating_add(length);
        let Some(batch) = out.get_mut(at..end).filter(|batch| batch.len() > 21) else {
            break;
        };
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        at = end;
    }
    out
}
