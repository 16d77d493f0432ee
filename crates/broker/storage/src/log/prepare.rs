//! Checks batches before an append, and assigns their offsets on the leader. Nothing here changes
//! the log.

use bytes::{Bytes, BytesMut};

use ottla_records::{
    BatchError, BatchHeader, EndTransaction, TimestampType, batches, check_crc, end_transaction,
    stamp, stamp_log_append_time,
};
use ottla_types::{LeaderEpoch, Offset, WallClockMs};

use super::view::LogView;
use crate::config::LogConfig;
use crate::error::AppendError;
use crate::segment::active::ActiveSegment;

/// A batch with assigned offsets that is ready to be written.
pub(super) struct PreparedBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    pub(super) marker: Option<EndTransaction>,
}

/// Stamps validated batches with `leader_epoch` and with the offsets from `next` on.
#[inline]
pub(super) fn prepare_as_leader(
    batches: Vec<BytesMut>,
    config: &LogConfig,
    mut next: Offset,
    leader_epoch: LeaderEpoch,
    now: WallClockMs,
) -> Result<Vec<PreparedBatch>, AppendError> {
    let uses_append_time = config.timestamp_type == TimestampType::LogAppendTime;
    let mut prepared = Vec::with_capacity(batches.len());
    for mut batch in batches {
        stamp(&mut batch, next, leader_epoch);
        if uses_append_time {
            stamp_log_append_time(&mut batch, now);
        }
        let header = BatchHeader::parse(&batch).map_err(|error| match error {
            BatchError::Offsets {
                last_offset_delta, ..
            } if last_offset_delta >= 0 => AppendError::OffsetsExhausted,
            error => AppendError::Corrupt(error),
        })?;
        let size_bytes = header.size_bytes();
        if size_bytes != batch.len() {
            let error = BatchError::Short {
                needed: size_bytes,
                have: batch.len(),
            };
            return Err(AppendError::Corrupt(error));
        }
        let segment_bytes = config.segment_bytes_max();
        if size_bytes as u64 > segment_bytes {
            return Err(AppendError::BatchTooLarge {
                size_bytes,
                segment_bytes,
            });
        }
        next = header.next_offset();
        prepared.push(prepare(header, batch.freeze())?);
    }
    Ok(prepared)
}

/// Splits replicated `records` into batches, and checks that they are intact and continue a log
/// whose newest leader epoch is `latest`.
#[inline]
pub(super) fn prepare_as_follower(
    records: &[Bytes],
    log: LogView<'_>,
    mut latest: Option<LeaderEpoch>,
) -> Result<Vec<PreparedBatch>, AppendError> {
    let mut prepared = Vec::with_capacity(records.len());
    let mut expected = log.end_offset();
    let all = records
        .iter()
        .flat_map(|bytes| batches(bytes).map(move |batch| (bytes, batch)));
    for (bytes, batch) in all {
        let (header, batch) = batch.map_err(AppendError::Corrupt)?;
        if !check_crc(batch) {
            return Err(AppendError::Corrupt(BatchError::Crc));
        }
        if !ActiveSegment::fits_any(batch.len()) {
            return Err(AppendError::Corrupt(BatchError::Length(
                header.batch_length,
            )));
        }
        let found = header.first_offset();
        let follows_gap = found > expected && found <= log.cleaner_marks().touched;
        if found != expected
            && !follows_gap
            && !(prepared.is_empty() && starts_inside(log, &header))
        {
            return Err(AppendError::OutOfOrder { expected, found });
        }
        if let (Some(latest), Some(found)) = (latest, header.leader_epoch())
            && found < latest
        {
            return Err(AppendError::EpochRegressed { latest, found });
        }
        latest = header.leader_epoch().or(latest);
        expected = header.next_offset();
        prepared.push(prepare(header, bytes.slice_ref(batch))?);
    }
    Ok(prepared)
}

/// Returns whether the log is empty and its start offset is in the middle of this batch, as can
/// happen after DeleteRecords on the leader.
fn starts_inside(log: LogView<'_>, header: &BatchHeader) -> bool {
    let start = log.start_offset;
    log.segments.sealed().is_empty()
        && log.segments.active().end().position == 0
        && start == log.end_offset()
        && header.first_offset() < start
        && header.last_offset() >= start
}

fn prepare(header: BatchHeader, bytes: Bytes) -> Result<PreparedBatch, AppendError> {
    let marker = if header.attributes.is_control() {
        end_transaction(&bytes).map_err(AppendError::Corrupt)?
    } else {
        None
    };
    Ok(PreparedBatch {
        header,
        bytes,
        marker,
    })
}
