//! Decodes a batch into owned records, for code that needs record contents, such as coordinators
//! and tools.

use bytes::Bytes;

use crate::compression::decompress;
use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader};
use crate::record::RecordIter;

/// A record header that can outlive the buffer from which it was decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedHeader {
    /// The header key, UTF-8 by convention.
    pub key: Bytes,
    /// The value, or `None` if null.
    pub value: Option<Bytes>,
}

/// One record, sharing the memory of the decompressed batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRecord {
    pub offset: i64,
    /// The record's timestamp in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record key, or `None` if null.
    pub key: Option<Bytes>,
    /// The value, or `None` if null.
    pub value: Option<Bytes>,
    /// The record headers, in order.
    pub headers: Vec<OwnedHeader>,
}

/// Decodes all records of one complete batch. The CRC is not checked.
///
/// # Errors
/// Fails if the batch or a record is malformed, or the records decompress to more than `max_bytes`.
pub fn decode_records(batch: &[u8], max_bytes: usize) -> Result<Vec<OwnedRecord>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let body = batch_body(batch, &header)?;
    let records = Bytes::from(decompress(header.attributes.codec()?, body, max_bytes)?);
    let owned = |field: &[u8]| records.slice_ref(field);
    RecordIter::new(&header, &records)
        .map(|record| {
            let record = record?;
            Ok(OwnedRecord {
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key.map(owned),
                value: record.value.map(owned),
                headers: record
                    .headers
                    .iter()
                    .map(|h| OwnedHeader {
                        key: owned(h.key),
                        value: h.value.map(owned),
                    })
                    .collect(),
            })
        })
        .collect()
}

/// Returns the bytes after the batch header: the possibly compressed records.
pub(crate) fn batch_body<'a>(
    batch: &'a [u8],
    header: &BatchHeader,
) -> Result<&'a [u8], BatchError> {
    let size_bytes = header.size_bytes();
    batch
        .get(BATCH_OVERHEAD..size_bytes)
        .ok_or(BatchError::Short {
            needed: size_bytes,
            have: batch.len(),
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{BatchBuilder, Codec};

    type Fields = (
        i64,
        Option<Vec<u8>>,
        Option<Vec<u8>>,
        Vec<(String, Option<Vec<u8>>)>,
    );

    fn fields() -> impl Strategy<Value = Fields> {
        let bytes = || proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200));
        (
            any::<i64>(),
            bytes(),
            bytes(),
            proptest::collection::vec((".{0,8}", bytes()), 0..3),
        )
    }

    #[test]
    fn a_record_outside_the_offsets_of_its_batch_is_malformed() {
        let mut builder = BatchBuilder::new(7);
        builder.push(7, None, Some(b"first"), &[]);
        builder.push(7, None, Some(b"second"), &[]);
        let batch = builder.build();
        // The first record's offset delta follows its length, attributes and timestamp delta.
        let delta_at = BATCH_OVERHEAD + 3;
        assert_eq!(batch[delta_at], 0);
        // Zigzag encodings of the offset deltas -1, 2, -64 and 1. Only 0 and 1 are valid here.
        for (encoded, fits) in [(1, false), (4, false), (127, false), (2, true)] {
            let mut batch = batch.clone();
            batch[delta_at] = encoded;
            let decoded = decode_records(&batch, 1 << 20);
            let rejected = matches!(decoded, Err(BatchError::Record { index: 0, .. }));
            assert_eq!(rejected, !fits, "{encoded}: {decoded:?}");
        }
    }

    proptest! {
        #[test]
        fn built_batches_round_trip(
            base in 0i64..4_000_000_000_000,
            records in proptest::collection::vec(fields(), 0..30),
            codec in prop_oneof![
                Just(Codec::None), Just(Codec::Gzip), Just(Codec::Snappy), Just(Codec::Lz4),
                Just(Codec::Zstd)
            ],
        ) {
            let mut builder = BatchBuilder::new(base).codec(codec);
            for (delta, key, value, headers) in &records {
                let headers: Vec<_> =
                    headers.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
                builder.push(
                    base.saturating_add(delta / 4), key.as_deref(), value.as_deref(), &headers,
                );
            }
            let batch = builder.build();
            prop_assert!(crate::check_crc(&batch));
            let decoded = decode_records(&batch, 1 << 24).unwrap();
            prop_assert_eq!(decoded.len(), records.len());
            for (index, (got, (delta, key, value, headers))) in
                decoded.iter().zip(&records).enumerate()
            {
                prop_assert_eq!(got.offset, i64::try_from(index).unwrap());
                prop_assert_eq!(got.timestamp, base.saturating_add(delta / 4));
                prop_assert_eq!(got.key.as_deref(), key.as_deref());
                prop_assert_eq!(got.value.as_deref(), value.as_deref());
                prop_assert_eq!(got.headers.len(), headers.len());
                for (h, (k, v)) in got.headers.iter().zip(headers) {
                    prop_assert_eq!(&h.key[..], k.as_bytes());
                    prop_assert_eq!(h.value.as_deref(), v.as_deref());
                }
            }
        }

        #[test]
        fn damaged_batches_never_panic(
            at in 0usize..400, byte: u8, removed_bytes in 0usize..400,
        ) {
            let mut builder = BatchBuilder::new(7);
            for n in 0..5u8 {
                builder.push(7, Some(&[n]), Some(&[n; 40]), &[("h", Some(&[n]))]);
            }
            let mut batch = builder.build();
            if let Some(slot) = batch.get_mut(at) {
                *slot = byte;
            }
            let end = batch.len().saturating_sub(removed_bytes);
            let _ = decode_records(&batch[..end], 1 << 16);
        }
    }
}
