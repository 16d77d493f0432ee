//! Reads a leader's local log for an upload.

use std::ops::Range;

use ottla_broker::LedLog;
use ottla_bucket::{CHUNK_BYTES, DataWriter};
use ottla_metadata::RemoteLog;
use ottla_storage::ReadError;
use ottla_types::Offset;

use crate::context::{Context, RemoteError};

/// Returns a partition's remote log, adjusted so that `start` is the log start offset that clients
/// see, and `end` is the offset at which uploads continue.
pub(crate) fn remote_log(log: &LedLog) -> RemoteLog {
    let remote = log.remote.unwrap_or_default();
    let start = remote.first_offset(log.local_start);
    RemoteLog {
        start,
        end: remote.log.end.max(start),
        ..remote.log
    }
}

/// Returns whether the bucket may have values whose tombstones this replica has already removed.
/// That can happen only if the leader changes during the first upload of a compacted log
/// (docs/internals/storage.md#compaction-marks).
pub(crate) fn may_miss_tombstones(log: &LedLog) -> bool {
    let remote = remote_log(log);
    remote.start < remote.end
        && remote.leader_epoch != log.leader_epoch
        && log.reader.cleaner_marks().purged > remote.end
}

pub(crate) async fn bytes_in(
    cx: &Context,
    log: &LedLog,
    offsets: Range<Offset>,
) -> Result<u64, RemoteError> {
    let reader = log.reader.clone();
    let size = move || {
        Ok(reader
            .bytes_from(offsets.start)?
            .saturating_sub(reader.bytes_from(offsets.end)?))
    };
    cx.off_thread(size).await
}

/// Adds checked batches to `writer` until it is full or `offsets` end. Returns the next offset.
pub(crate) async fn read_into(
    cx: &Context,
    log: &LedLog,
    offsets: Range<Offset>,
    writer: &mut DataWriter,
) -> Result<Offset, RemoteError> {
    let Range { mut start, end } = offsets;
    while start < end && !writer.is_full() {
        let reader = log.reader.clone();
        let read = move || match reader.read(start, end, CHUNK_BYTES, true) {
            Ok((batches, _)) if !batches.is_empty() => Ok(batches),
            Ok(_) | Err(ReadError::OutOfRange { .. } | ReadError::Truncated) => Err(has_changed()),
            Err(error) => Err(error.into()),
        };
        start = writer.push(log.id, start, cx.off_thread(read).await?);
    }
    Ok(start)
}

pub(crate) fn has_changed() -> RemoteError {
    RemoteError::Interrupted("the local log has changed".to_owned())
}
