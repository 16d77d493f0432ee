//! Reads the records of a fetch from segment files.
//!
//! Network threads call `sendfile`, so a page cache miss would block all of their connections. The
//! I/O pool therefore locates each range and loads it if it is not cached. Network threads read
//! only small, recently written ranges themselves.

use std::{fs::File, io, os::fd::AsFd, sync::Arc};

use tracing::warn;

use ottla_storage::{LogReader, ReadError, without_waiting};
use ottla_types::Offset;

use super::{ReadPlan, remote, residency::is_cached};
use crate::{
    api::{FetchError, FetchRequest, FetchedPartition, FetchedRecords, Isolation},
    view::View,
};

/// Maximum number of partitions that a fetch reads inline on a network thread.
const INLINE_PARTITIONS_MAX: usize = 16;

/// Maximum bytes per partition for a read on a network thread. Up to this size, copying is cheaper
/// than a separate `sendfile` call.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// The per-partition results of a read, in request order.
pub(super) struct Read {
    pub(super) results: Vec<Result<FetchedPartition, FetchError>>,
    /// Whether a size limit or segment boundary left available records unread.
    pub(super) has_more: bool,
}

pub(super) struct ReadLimits {
    pub(super) partitions: Vec<(Offset, usize)>,
    pub(super) max_bytes: usize,
    pub(super) isolation: Isolation,
}

impl ReadLimits {
    pub(super) fn new(request: &FetchRequest) -> ReadLimits {
        let partitions = request.partitions.iter();
        ReadLimits {
            partitions: partitions.map(|p| (p.offset, p.max_bytes)).collect(),
            max_bytes: request.max_bytes,
            isolation: request.isolation,
        }
    }
}

/// How fetched records are read from their segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMode {
    Copied,
    /// Load the records into the page cache and return file ranges for `sendfile`.
    Ranges,
    /// Copy the records into memory, but fail if they are large or the read would block.
    Inline,
}

/// Reads recently written records directly on the network thread, which is cheaper than using the
/// I/O pool. Returns `None` if the read is too large or would block on the disk.
pub(super) fn read_inline(plans: &[ReadPlan], limits: &ReadLimits) -> Option<Read> {
    let readable = |plan: &&ReadPlan| matches!(plan, ReadPlan::Readable { .. });
    if plans.iter().filter(readable).count() > INLINE_PARTITIONS_MAX {
        return None;
    }
    without_waiting(|| read_all(plans, limits, ReadMode::Inline))
}

/// Reads the partitions in request order until the byte limit is used up. Returns `None` only if an
/// inline read must be retried on the I/O pool.
pub(super) fn read_all(plans: &[ReadPlan], limits: &ReadLimits, mode: ReadMode) -> Option<Read> {
    let (mut left, mut first, mut has_more) = (limits.max_bytes, true, false);
    let mut results = Vec::with_capacity(plans.len());
    for (plan, (offset, partition_bytes)) in plans.iter().zip(&limits.partitions) {
        if let ReadPlan::Remote {
            response,
            view,
            chunk: Some(chunk),
        } = plan
        {
            let (mut response, limit) = (response.clone(), left.min(*partition_bytes));
            let offsets = *offset..view.log_start_offset;
            remote::fill(
                &mut response,
                chunk,
                offsets,
                limit,
                first,
                limits.isolation,
            );
            (first, has_more) = (first && response.records.is_empty(), true);
            left = left.saturating_sub(response.records.len());
            results.push(Ok(response));
            continue;
        }
        let ReadPlan::Readable {
            response,
            view,
            upper,
        } = plan
        else {
            results.push(plan.clone().without_records());
            continue;
        };
        let Some(reader) = view.reader.as_ref() else {
            results.push(Err(FetchError::Storage));
            continue;
        };
        let mut response = response.clone();
        let limit = left.min(*partition_bytes);
        if limit == 0 && !first {
            has_more = true;
            results.push(Ok(response));
            continue;
        }
        let read = read_one(reader, *offset, *upper, limit, first, mode);
        let read = read.and_then(|(records, next_offset)| {
            if limits.isolation == Isolation::ReadCommitted && !records.is_empty() {
                let version = view.transactions.aborted_version;
                response.aborted = reader.aborted_transactions(version, *offset..next_offset)?;
            }
            Ok((records, next_offset))
        });
        match read {
            Ok((records, next_offset)) => {
                has_more |= next_offset < *upper;
                // Only the first partition with data may exceed the limits to return one batch
                // (KIP-74).
                first &= records.is_empty();
                left = left.saturating_sub(records.len());
                response.records = records;
                results.push(Ok(response));
            }
            // Retry on the I/O pool, which may block and will report any real error.
            Err(_) if mode == ReadMode::Inline => return None,
            Err(error) => results.push(read_failed(response, view, &error)),
        }
    }
    Some(Read { results, has_more })
}

/// Reads whole batches from `offset` up to `upper`. Returns them with the next offset to read.
fn read_one(
    reader: &LogReader,
    offset: Offset,
    upper: Offset,
    limit: usize,
    at_least_one: bool,
    mode: ReadMode,
) -> Result<(FetchedRecords, Offset), ReadError> {
    // A log with known corruption serves only CRC-checked batches (P-28).
    let is_damaged = reader.damage().is_some();
    if mode == ReadMode::Copied || (is_damaged && mode == ReadMode::Ranges) {
        let (bytes, next_offset) = reader.read(offset, upper, limit, at_least_one)?;
        let records = if bytes.is_empty() {
            FetchedRecords::Empty
        } else {
            FetchedRecords::Memory(bytes)
        };
        return Ok((records, next_offset));
    }
    let slice = reader.locate(offset, upper, limit, at_least_one)?;
    if slice.is_empty() {
        return Ok((FetchedRecords::Empty, slice.next_offset));
    }
    if mode == ReadMode::Inline {
        let is_small = slice.is_newest() && slice.len <= INLINE_BYTES_MAX;
        if is_damaged || !is_small {
            return Err(ReadError::Io(io::ErrorKind::WouldBlock.into()));
        }
        let bytes = slice.read().map_err(ReadError::Io)?;
        return Ok((FetchedRecords::Memory(bytes), slice.next_offset));
    }
    // Read and CRC-check the range unless it is cached and in the active segment. This keeps
    // `sendfile` from blocking and detects disk corruption. Cached pages of older segments may come
    // from read-ahead, so they are checked too.
    let is_cached = |file: Arc<File>| is_cached(file.as_fd(), slice.position, slice.len);
    let slice = if slice.is_newest()
        && slice
            .descriptor()
            .is_ok_and(|file| file.is_none_or(is_cached))
    {
        slice
    } else {
        reader.checked(&slice)?
    };
    let next_offset = slice.next_offset;
    Ok((FetchedRecords::File(slice), next_offset))
}

fn read_failed(
    response: FetchedPartition,
    view: &View,
    error: &ReadError,
) -> Result<FetchedPartition, FetchError> {
    match error {
        // The log was truncated after the view was taken, so this broker may no longer lead. The
        // consumer must retry, not reset its offset.
        ReadError::OutOfRange {
            offset,
            log_end_offset,
            ..
        } if offset > log_end_offset => Ok(response),
        // The records may have moved to the bucket. The next fetch finds out.
        ReadError::OutOfRange { .. } if view.remote.is_some() => Ok(response),
        ReadError::OutOfRange { .. } => Err(FetchError::OffsetOutOfRange {
            log_start: view.log_start_offset,
            end: view.log_end_offset,
        }),
        // The log is being truncated. Return no records, so that the client fetches again.
        ReadError::Truncated => Ok(response),
        ReadError::Corrupt { .. } if view.has_lost_records => Err(FetchError::Lost),
        ReadError::Corrupt { .. } | ReadError::Io(_) => {
            warn!(%error, "read failed");
            Err(FetchError::Storage)
        }
    }
}
