//! Control batches, which hold one transaction marker and are skipped by consumers.

use bytes::BytesMut;

use ottla_types::{ProducerEpoch, ProducerId};

use crate::builder::BatchBuilder;
use crate::decode::decode_records;
use crate::header::{BatchError, BatchHeader};

/// Size limit for decoding a control batch. A real control record takes only a few bytes.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// The type of a control record, which is stored in its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlType {
    Abort,
    Commit,
    /// Any other control type id. It has no meaning in a data partition and is skipped.
    Other(i16),
}

/// Returns the control type, or `None` if `batch` is not a control batch or was emptied by Kafka's
/// log cleaner.
///
/// # Errors
/// Fails if the header is invalid, or the record of a control batch cannot be decoded or has no
/// control type in its key.
pub fn control_type(batch: &[u8]) -> Result<Option<ControlType>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    if !header.attributes.is_control() || header.record_count == 0 {
        return Ok(None);
    }
    let malformed = || BatchError::Record {
        index: 0,
        reason: "not a control record",
    };
    let records = decode_records(batch, CONTROL_BYTES_MAX)?;
    let key = records
        .first()
        .and_then(|record| record.key.as_ref())
        .ok_or_else(malformed)?;
    let kind = key
        .get(2..4)
        .and_then(|bytes| bytes.first_chunk())
        .ok_or_else(malformed)?;
    Ok(Some(match i16::from_be_bytes(*kind) {
        0 => ControlType::Abort,
        1 => ControlType::Commit,
        other => ControlType::Other(other),
    }))
}

/// A transaction marker, which commits or aborts a producer's open transaction in one partition
/// (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTransaction {
    pub commit: bool,
    /// Epoch of the transaction coordinator that wrote the marker.
    pub coordinator_epoch: i32,
}

/// Parses a commit or abort marker. Returns `None` for any other batch.
///
/// # Errors
/// Fails if the header is invalid, the record of a control batch is malformed, or a marker has no
/// coordinator epoch.
pub fn end_transaction(batch: &[u8]) -> Result<Option<EndTransaction>, BatchError> {
    let commit = match control_type(batch)? {
        Some(ControlType::Commit) => true,
        Some(ControlType::Abort) => false,
        Some(ControlType::Other(_)) | None => return Ok(None),
    };
    let records = decode_records(batch, CONTROL_BYTES_MAX)?;
    let epoch = records
        .first()
        .and_then(|record| record.value.as_ref()?.get(2..6)?.first_chunk().copied())
        .ok_or(BatchError::Record {
            index: 0,
            reason: "malformed transaction marker",
        })?;
    Ok(Some(EndTransaction {
        commit,
        coordinator_epoch: i32::from_be_bytes(epoch),
    }))
}

/// Builds the control batch that commits or aborts a producer's transaction in one partition
/// (KIP-98).
pub fn end_transaction_marker(
    timestamp: i64,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    commit: bool,
    coordinator_epoch: i32,
) -> BytesMut {
    let kind = i16::from(commit).to_be_bytes();
    let key = [0, 0, kind[0], kind[1]];
    let epoch = coordinator_epoch.to_be_bytes();
    let value = [0, 0, epoch[0], epoch[1], epoch[2], epoch[3]];
    let mut builder = BatchBuilder::new(timestamp)
        .producer(producer_id, producer_epoch, -1)
        .transactional()
        .control();
    builder.push(timestamp, Some(&key), Some(&value), &[]);
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_markers_round_trip() {
        for (commit, expected) in [(false, ControlType::Abort), (true, ControlType::Commit)] {
            let marker = end_transaction_marker(9, ProducerId(5), ProducerEpoch::ZERO, commit, 3);
            assert_eq!(control_type(&marker), Ok(Some(expected)));
            let end = EndTransaction {
                commit,
                coordinator_epoch: 3,
            };
            assert_eq!(end_transaction(&marker), Ok(Some(end)));
        }
        let mut plain = BatchBuilder::new(0);
        plain.push(0, None, None, &[]);
        assert_eq!(control_type(&plain.build()), Ok(None));
    }
}
