//! Reading what was found readable: several partitions under one limit, from their files.
//!
//! A socket is fed with `sendfile` from threads that serve many sockets, and a page that is not in
//! memory would stop all of them. So the I/O pool, which locates a range, looks whether it is there
//! (`residency.rs`) and reads it if not. Only a little that was written a moment ago is read by those
//! threads themselves.

use std::{fs::File, io, os::fd::AsFd, sync::Arc};

use tracing::warn;

use ottla_storage::{LogReader, ReadError, without_waiting};
use ottla_types::Offset;

use super::{Look, residency::is_here};
use crate::{
    api::{FetchError, FetchRequest, FetchedPartition, FetchedRecords},
    view::View,
};

/// More partitions than this are not read on a thread that serves sockets.
const AT_ONCE_MAX: usize = 16;

/// Nor more than this of any: a copy that goes with the rest of the answer then costs less than a `sendfile`
/// of its own, and the I/O pool has more threads for what takes time.
const AT_ONCE_BYTES_MAX: usize = 16 << 10;

/// What was read of several partitions, in their order.
pub(super) struct Read {
    pub(super) results: Vec<Result<FetchedPartition, FetchError>>,
    /// One of them has more that can be read now: a limit or the end of a segment came first.
    pub(super) is_cut: bool,
}

/// What a request asks for.
pub(super) struct Wanted {
    /// From where on, and how many bytes at most.
    pub(super) partitions: Vec<(Offset, usize)>,
    /// Of all of them together.
    pub(super) max_bytes: usize,
}

impl Wanted {
    pub(super) fn of(request: &FetchRequest) -> Wanted {
        let partitions = request.partitions.iter();
        Wanted {
            partitions: partitions.map(|p| (p.offset, p.max_bytes)).collect(),
            max_bytes: request.max_bytes,
        }
    }
}

/// How records are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// Into memory.
    Copied,
    /// As ranges of files, once they are in the page cache.
    Ranges,
    /// Into memory, if it is little and need not be waited for.
    AtOnce,
}

/// Reads on this thread, which serves sockets: what was written a moment ago is in the page cache, and
/// costs less than to ask another thread. `None` if anything would have to wait for the disk.
pub(super) fn read_at_once(looks: &[Look], wanted: &Wanted) -> Option<Read> {
    let readable = |look: &&Look| matches!(look, Look::Readable { .. });
    if looks.iter().filter(readable).count() > AT_ONCE_MAX {
        return None;
    }
    without_waiting(|| read_all(looks, wanted, How::AtOnce))
}

/// Reads in the order of the request, so that a partition behind others has its turn when those have less.
/// `None` only of what is to be read at once: something cannot.
pub(super) fn read_all(looks: &[Look], wanted: &Wanted, how: How) -> Option<Read> {
    let (mut left, mut first, mut is_cut) = (wanted.max_bytes, true, false);
    let mut results = Vec::with_capacity(looks.len());
    for (look, (offset, partition_bytes)) in looks.iter().zip(&wanted.partitions) {
        let Look::Readable {
            answer,
            view,
            upper,
        } = look
        else {
            results.push(look.clone().without_records());
            continue;
        };
        let Some(reader) = view.reader.as_ref() else {
            results.push(Err(FetchError::Storage));
            continue;
        };
        let mut answer = answer.clone();
        let limit = left.min(*partition_bytes);
        if limit == 0 && !first {
            is_cut = true;
            results.push(Ok(answer));
            continue;
        }
        let read = read_one(reader, (*offset, *upper), limit, first, how);
        match read {
            Ok((records, next_offset)) => {
                is_cut |= next_offset < *upper;
                // KIP-74: the first partition with data gives at least one batch, later ones may not.
                first &= records.is_empty();
                left = left.saturating_sub(records.len());
                answer.records = records;
                results.push(Ok(answer));
            }
            // Whatever it is, it is met again by who may wait.
            Err(_) if how == How::AtOnce => return None,
            Err(error) => results.push(read_failed(answer, view, &error)),
        }
    }
    Some(Read { results, is_cut })
}

/// Whole batches between two offsets, and the offset at which they end.
fn read_one(
    reader: &LogReader,
    (offset, upper): (Offset, Offset),
    limit: usize,
    at_least_one: bool,
    how: How,
) -> Result<(FetchedRecords, Offset), ReadError> {
    // Of a damaged log only what was checked is given out (P-28).
    let is_damaged = reader.damage().is_some();
    if how == How::Copied || (is_damaged && how == How::Ranges) {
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
    if how == How::AtOnce {
        let is_small = slice.is_newest() && slice.len <= AT_ONCE_BYTES_MAX;
        if is_damaged || !is_small {
            return Err(ReadError::Io(io::ErrorKind::WouldBlock.into()));
        }
        let bytes = slice.read().map_err(ReadError::Io)?;
        return Ok((FetchedRecords::Memory(bytes), slice.next_offset));
    }
    // Whoever sends it must not wait for the disk, and what comes from there need not be what was written:
    // both take a read of all of it, here. Of a closed segment nobody knows when that was: a page in
    // memory may have been read ahead.
    let is_here = |file: Arc<File>| is_here(file.as_fd(), slice.position, slice.len);
    let slice = if slice.is_newest()
        && slice
            .descriptor()
            .is_ok_and(|file| file.is_none_or(is_here))
    {
        slice
    } else {
        reader.checked(&slice)?
    };
    let next_offset = slice.next_offset;
    Ok((FetchedRecords::File(slice), next_offset))
}

fn read_failed(
    answer: FetchedPartition,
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
        } if offset > log_end_offset => Ok(answer),
        ReadError::OutOfRange { .. } => Err(FetchError::OffsetOutOfRange {
            log_start: view.log_start_offset,
            end: view.log_end_offset,
        }),
        // A truncation is under way: the reader asks again.
        ReadError::Truncated => Ok(answer),
        ReadError::Corrupt { .. } if view.has_lost_records => Err(FetchError::Lost),
        ReadError::Corrupt { .. } | ReadError::Io(_) => {
            warn!(%error, "read failed");
            Err(FetchError::Storage)
        }
    }
}
