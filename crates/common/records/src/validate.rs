//! Validation of produced batches before the leader appends them (guarantee
//! `malformed-input-rejected`).
//!
//! Runs all checks that need no log state, in Kafka's order. The first failure determines the error
//! code and rejects the whole batch. Every record is checked, compressed or not.

use crate::batches::check_crc;
use crate::budget::DecompressionBudget;
use crate::compression::{is_portable, max_decompressed_bytes};
use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader, Codec};
use crate::recode::stream;
use crate::record::RecordIter;
use crate::rules::{
    BatchSummary, DECOMPRESSED_BYTES_MAX, InvalidBatch, ProduceRules, RecordValidator,
};

/// Minimum encoded size of a record: seven one-byte fields.
const RECORD_BYTES_MIN: usize = 7;

/// Validates one batch from a produce request and returns its header.
///
/// # Errors
/// Fails if the batch is corrupt or breaks one of `rules`. The first check that fails determines
/// the error.
pub fn validate_client_batch(
    batch: &[u8],
    rules: &ProduceRules,
) -> Result<BatchHeader, InvalidBatch> {
    validate_and_summarize(batch, rules, &mut DecompressionBudget::default())
        .map(|(header, _)| header)
}

/// Like [`validate_client_batch`], but also returns a summary of the records.
pub(crate) fn validate_and_summarize(
    batch: &[u8],
    rules: &ProduceRules,
    budget: &mut DecompressionBudget,
) -> Result<(BatchHeader, BatchSummary), InvalidBatch> {
    if batch.is_empty() {
        return Err(InvalidBatch::Invalid("no batch"));
    }
    let header = match BatchHeader::parse_unchecked_offsets(batch) {
        Ok(header) => header,
        // Message formats v0 and v1 are rejected as invalid; any other magic means corruption.
        Err(BatchError::Magic(0 | 1)) => return Err(InvalidBatch::Invalid("magic is not 2")),
        Err(error) => return Err(InvalidBatch::Corrupt(error)),
    };
    let size_bytes = header.size_bytes();
    if size_bytes < batch.len() {
        return Err(InvalidBatch::Invalid("more than one batch"));
    }
    let codec = header.attributes.codec();
    if codec == Ok(Codec::Zstd) && !rules.zstd_allowed {
        return Err(InvalidBatch::UnsupportedCompression);
    }
    if header.base_offset != 0 {
        return Err(InvalidBatch::Invalid("base offset is not 0"));
    }
    if size_bytes > rules.max_message_bytes {
        return Err(InvalidBatch::TooLarge {
            size_bytes,
            max_bytes: rules.max_message_bytes,
        });
    }
    if size_bytes > batch.len() {
        let error = BatchError::Short {
            needed: size_bytes,
            have: batch.len(),
        };
        return Err(InvalidBatch::Corrupt(error));
    }
    if !check_crc(batch) {
        return Err(InvalidBatch::Corrupt(BatchError::Crc));
    }
    check_header(&header, rules)?;
    let codec = codec.map_err(|_| InvalidBatch::Invalid("unknown compression codec"))?;
    let batch_summary = check_records(batch, &header, codec, rules, budget)?;
    Ok((header, batch_summary))
}

fn check_header(header: &BatchHeader, rules: &ProduceRules) -> Result<(), InvalidBatch> {
    let count = header.record_count;
    if count <= 0 || header.last_offset_delta.checked_add(1) != Some(count) {
        return Err(InvalidBatch::Invalid(
            "record count does not match the offset range",
        ));
    }
    if header.attributes.is_control() && !rules.allow_control {
        return Err(InvalidBatch::Invalid(
            "a client cannot write control records",
        ));
    }
    if header.producer_id >= 0 && !header.attributes.is_control() {
        if header.base_sequence < 0 {
            return Err(InvalidBatch::Invalid("a producer id without a sequence"));
        }
        if header.producer_epoch < 0 {
            return Err(InvalidBatch::Invalid("a producer id without an epoch"));
        }
    }
    if header.attributes.is_transactional() && header.producer_id < 0 {
        return Err(InvalidBatch::Invalid(
            "a transactional batch without a producer id",
        ));
    }
    Ok(())
}

/// Validates uncompressed records in place, and compressed records as a stream.
fn check_records(
    batch: &[u8],
    header: &BatchHeader,
    codec: Codec,
    rules: &ProduceRules,
    budget: &mut DecompressionBudget,
) -> Result<BatchSummary, InvalidBatch> {
    let body = batch.get(BATCH_OVERHEAD..).unwrap_or_default();
    if codec == Codec::None {
        return check_uncompressed(body, header, rules);
    }
    // An impossible count is rejected without decompressing anything.
    let records_max =
        max_decompressed_bytes(codec, body.len()).min(DECOMPRESSED_BYTES_MAX) / RECORD_BYTES_MIN;
    if usize::try_from(header.record_count).is_ok_and(|count| count > records_max) {
        return Err(InvalidBatch::Invalid(
            "record count is more than the batch can hold",
        ));
    }
    budget.begin_decoding(body.len())?;
    let portable =
        is_portable(codec, body).map_err(|error| InvalidBatch::Invalid(error.reason()))?;
    let streamed = stream(codec, body, header, rules, None, budget);
    let mut batch_summary = streamed
        .inspect_err(|_| budget.charge_failure())?
        .batch_summary;
    batch_summary.portable &= portable;
    Ok(batch_summary)
}

fn check_uncompressed(
    records: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
) -> Result<BatchSummary, InvalidBatch> {
    let mut validator = RecordValidator::new(header, rules);
    let mut iter = RecordIter::new(header, records);
    while let Some(next) = iter.next_raw() {
        let (index, record) = next.map_err(|error| match error {
            BatchError::Record { reason, .. } => InvalidBatch::Invalid(reason),
            other => InvalidBatch::Corrupt(other),
        })?;
        let index = i32::try_from(index).unwrap_or(i32::MAX);
        validator.check_record(index, record.summary());
    }
    validator.finish(records.len())
}
