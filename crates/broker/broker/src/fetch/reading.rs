//! Reads the records of a fetch from segment files.
//!
//! Network threads call `sendfile`, so a page cache miss would block all of their connections. A
//! fetch therefore gets only file ranges that are cached, or that it has just loaded.

use std::{io, ops::Range};

use bytes::Bytes;
use tracing::warn;

use ottla_partition::View;
use ottla_records::{BATCH_OVERHEAD, batches};
use ottla_storage::{LogReader, ReadError, without_waiting};
use ottla_types::{MonotonicMs, Offset};

use super::ReadPlan;
use crate::{
    api::{FetchError, FetchRequest, FetchedPartition, FetchedRecords, Isolation, Reader},
    policy::RemoteState,
    runtime::clock::Clock,
};

/// Maximum number of partitions that a fetch reads on a network thread.
const INLINE_PARTITIONS_MAX: usize = 16;
/// Up to this size, copying a partition's records is cheaper than a separate `sendfile` call.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The length of a fetch's time slice on a disk. The fetch then stops reading, so that other
/// fetches get their turn.
const SLICE_MS: u64 = 50;
/// A fetch's time slice on a disk also ends after this many bytes, so that they are still in the
/// page cache when they are sent.
const SLICE_BYTES: usize = 8 << 20;

/// The per-partition results of a read, in request order.
#[derive(Default)]
pub(super) struct Read {
    pub(super) results: Vec<Result<FetchedPartition, FetchError>>,
    /// Whether a limit or segment boundary left available records unread.
    pub(super) has_more: bool,
    /// The indexes of the partitions that got no records because those are not cached.
    pub(super) cold: Vec<usize>,
}

pub(super) struct ReadLimits {
    pub(super) partitions: Vec<(Offset, usize)>,
    pub(super) max_bytes: usize,
    pub(super) isolation: Isolation,
    pub(super) delivery: Delivery,
}

impl ReadLimits {
    pub(super) fn new(request: &FetchRequest) -> ReadLimits {
        let partitions = request.partitions.iter();
        ReadLimits {
            partitions: partitions.map(|p| (p.offset, p.max_bytes)).collect(),
            max_bytes: request.max_bytes,
            isolation: request.isolation,
            delivery: match request.reader {
                Reader::LocalReplica => Delivery::Copied,
                Reader::Consumer { .. } | Reader::LeaderConsumer | Reader::Debug => Delivery::Sent,
            },
        }
    }
}

/// How fetched records reach the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The records are copied into memory, and their CRCs are checked.
    Copied,
    /// The records are sent to a socket, usually with `sendfile`.
    Sent,
}

/// Whether and for how long a read may wait for the disk.
pub(super) enum DiskAccess {
    Forbidden,
    Slice(DiskSlice),
    Unlimited,
}

/// The time slice in which one fetch may read from one disk.
pub(super) struct DiskSlice {
    /// The index of the partition that is read first.
    first: usize,
    /// The sorted indexes of the partitions to read from this disk.
    partitions: Vec<usize>,
    clock: Clock,
    /// When the slice ends. The first read starts the timer, so that read is always allowed.
    ends: Option<MonotonicMs>,
    bytes: usize,
}

impl DiskAccess {
    /// Creates a time slice for reading `partitions`, given as sorted indexes into the request.
    /// Reading begins at the index `first`.
    pub(super) fn slice(clock: Clock, first: usize, partitions: Vec<usize>) -> DiskAccess {
        DiskAccess::Slice(DiskSlice {
            first,
            partitions,
            ends: None,
            clock,
            bytes: 0,
        })
    }

    /// Returns the bytes that a slice has read from the disk.
    pub(super) fn bytes(&self) -> usize {
        match self {
            DiskAccess::Slice(slice) => slice.bytes,
            DiskAccess::Forbidden | DiskAccess::Unlimited => 0,
        }
    }

    fn allows(&mut self, index: usize) -> bool {
        match self {
            DiskAccess::Forbidden => false,
            DiskAccess::Slice(slice) => {
                slice.partitions.binary_search(&index).is_ok() && slice.lasts()
            }
            DiskAccess::Unlimited => true,
        }
    }

    /// Counts bytes from the disk, and returns whether more may be read.
    fn charge(&mut self, bytes: usize) -> bool {
        let DiskAccess::Slice(slice) = self else {
            return true;
        };
        slice.bytes += bytes;
        slice.lasts()
    }
}

impl DiskSlice {
    fn lasts(&mut self) -> bool {
        let now = self.clock.now();
        self.bytes < SLICE_BYTES && now < *self.ends.get_or_insert(now.plus_ms(SLICE_MS))
    }
}

/// Returns whether a read from the cache is cheap enough for a network thread, because it has few
/// partitions and no CRCs to check.
pub(super) fn is_inline(plans: &[ReadPlan], limits: &ReadLimits) -> bool {
    let readers = plans
        .iter()
        .zip(&limits.partitions)
        .filter_map(|(plan, (offset, _))| Some((plan.reader()?, *offset)));
    limits.delivery == Delivery::Sent
        && readers.enumerate().all(|(count, (reader, offset))| {
            count < INLINE_PARTITIONS_MAX && reader.is_newest(offset) && reader.damage().is_none()
        })
}

/// Reads the partitions in order until the byte limit is used up. With a time slice on a disk, it
/// starts at the slice's first partition and wraps around.
pub(super) fn read_all(plans: &[ReadPlan], limits: &ReadLimits, disk: &mut DiskAccess) -> Read {
    let mut start = 0;
    let mut read_ahead_bytes = 0;
    if let DiskAccess::Slice(slice) = disk {
        start = slice.first;
        read_ahead_bytes = SLICE_BYTES / plans.iter().filter_map(ReadPlan::reader).count().max(1);
    }
    let mut reading = Reading {
        limits,
        bytes_left: limits.max_bytes,
        served: 0,
        read_ahead_bytes,
        read: Read::default(),
    };
    reading.read.results.reserve_exact(plans.len());
    for index in (start..plans.len()).chain(0..start) {
        let result = reading.read_partition(index, &plans[index], disk);
        if let Ok(FetchedPartition { records, .. }) = &result {
            reading.served += usize::from(!records.is_empty());
            reading.bytes_left = reading.bytes_left.saturating_sub(records.len());
        }
        reading.read.results.push(result);
    }
    reading.read.results.rotate_right(start);
    reading.read
}

/// The state of one [`read_all`] call: the remaining byte limit and the results so far.
struct Reading<'a> {
    limits: &'a ReadLimits,
    bytes_left: usize,
    /// The number of partitions that have got records. Only the first may exceed the limits, by one
    /// batch (KIP-74).
    served: usize,
    /// How far to read ahead in each partition: an equal share of [`SLICE_BYTES`]. It keeps small
    /// fetches from causing small disk reads.
    read_ahead_bytes: usize,
    read: Read,
}

impl Reading<'_> {
    fn read_partition(
        &mut self,
        index: usize,
        plan: &ReadPlan,
        disk: &mut DiskAccess,
    ) -> Result<FetchedPartition, FetchError> {
        let (offset, partition_bytes) = self.limits.partitions[index];
        let limit = self.bytes_left.min(partition_bytes);
        let isolation = self.limits.isolation;
        let (mut response, view, upper) = match plan {
            ReadPlan::Readable {
                response,
                view,
                upper,
            } => (response.clone(), view, *upper),
            ReadPlan::Remote {
                response,
                view,
                chunk: Some(chunk),
            } => {
                let mut response = response.clone();
                let offsets = offset..view.log_start_offset;
                chunk.fill(&mut response, offsets, limit, self.served == 0, isolation);
                self.read.has_more = true;
                return Ok(response);
            }
            _ => return plan.clone().without_records(),
        };
        let reader = view.reader.as_ref().ok_or(FetchError::Storage)?;
        if limit == 0 && self.served > 0 {
            self.read.has_more = true;
            return Ok(response);
        }
        let offsets = offset..upper;
        let read = if disk.allows(index) {
            self.read_past_empty_batches(reader, offsets, limit, Some(disk))
        } else if self.read.cold.is_empty() || reader.is_newest(offset) {
            without_waiting(|| self.read_past_empty_batches(reader, offsets, limit, None))
        } else {
            // An earlier partition already missed the page cache. Do not try further old records,
            // because even a non-blocking miss starts some disk I/O.
            Err(needs_disk())
        };
        let read = read.and_then(|(records, next_offset)| {
            if isolation == Isolation::ReadCommitted && !records.is_empty() {
                let version = view.transactions.aborted_version;
                response.aborted = reader.aborted_transactions(version, offset..next_offset)?;
            }
            response.records = records;
            Ok(next_offset)
        });
        match read {
            Ok(next_offset) => self.read.has_more |= next_offset < upper,
            Err(error) if error.needs_disk() => {
                reader.on_cache_miss(offset);
                self.read.cold.push(index);
                self.read.has_more = true;
            }
            Err(error) => return read_failed(response, view, &error),
        }
        Ok(response)
    }

    /// Like [`Reading::read_records`], but goes on into the next segment if it has found only batches
    /// without records. Compaction leaves one at the end of a segment
    /// (docs/internals/storage.md#compaction-marks), and a client that advances only by records, as
    /// kafkajs does, would fetch it for ever.
    fn read_past_empty_batches(
        &mut self,
        reader: &LogReader,
        offsets: Range<Offset>,
        limit: usize,
        mut disk: Option<&mut DiskAccess>,
    ) -> Result<(FetchedRecords, Offset), ReadError> {
        let end = offsets.end;
        let (records, mut next_offset) =
            self.read_records(reader, offsets, limit, disk.as_deref_mut())?;
        let is_candidate = next_offset < end && self.limits.delivery == Delivery::Sent;
        let Some(empty) = is_candidate.then(|| only_empty_batches(&records)).flatten() else {
            return Ok((records, next_offset));
        };
        let mut bytes = Vec::from(empty);
        while next_offset < end && bytes.len() < COPIED_BYTES_MAX {
            let size = reader.locate(next_offset, end, 0, true)?.len;
            if size == 0 || (self.served > 0 && bytes.len() + size > limit) {
                break;
            }
            let batch;
            (batch, next_offset) = reader.read(next_offset, end, 0, true)?;
            if let Some(disk) = &mut disk {
                disk.charge(batch.len());
            }
            bytes.extend_from_slice(&batch);
            if batch.len() != BATCH_OVERHEAD {
                break;
            }
        }
        Ok((FetchedRecords::Memory(bytes.into()), next_offset))
    }

    /// Reads whole batches. Returns them with the next offset to read.
    fn read_records(
        &mut self,
        reader: &LogReader,
        offsets: Range<Offset>,
        limit: usize,
        mut disk: Option<&mut DiskAccess>,
    ) -> Result<(FetchedRecords, Offset), ReadError> {
        let at_least_one = self.served == 0;
        // A log with known corruption serves only CRC-checked batches (guarantee
        // `corruption-detected`).
        if self.limits.delivery == Delivery::Copied || reader.damage().is_some() {
            let (bytes, next_offset) =
                reader.read(offsets.start, offsets.end, limit, at_least_one)?;
            if let Some(disk) = disk {
                disk.charge(bytes.len());
            }
            return Ok(match bytes.is_empty() {
                true => (FetchedRecords::Empty, next_offset),
                false => (FetchedRecords::Memory(bytes), next_offset),
            });
        }
        let slice = reader.locate(offsets.start, offsets.end, limit, at_least_one)?;
        // Count these bytes too, or a small request could have them read thousands of times.
        self.bytes_left = self.bytes_left.saturating_sub(slice.skipped_bytes);
        if let Some(disk) = &mut disk {
            disk.charge(slice.skipped_bytes);
        }
        let is_small = slice.len <= COPIED_BYTES_MAX && self.served < INLINE_PARTITIONS_MAX;
        let slice = match disk {
            _ if slice.is_empty() => return Ok((FetchedRecords::Empty, slice.next_offset)),
            // The slice's first offset is only what an unchecked batch claims.
            Some(disk) => reader.load(
                offsets.start..slice.next_offset,
                self.read_ahead_bytes,
                |bytes| disk.charge(bytes),
            )?,
            None if is_small && slice.is_newest() => {
                let bytes = slice.read().map_err(|_| needs_disk())?;
                return Ok((FetchedRecords::Memory(bytes), slice.next_offset));
            }
            None if !slice.is_cached(0..slice.len) => return Err(needs_disk()),
            None if slice.is_newest() => slice,
            // The kernel's read-ahead may have loaded older pages from the disk without a CRC
            // check, so check them now.
            None => reader.checked(&slice)?,
        };
        let next_offset = slice.next_offset;
        Ok((FetchedRecords::File(slice), next_offset))
    }
}

impl ReadPlan {
    /// Returns the log, if there are local records to read.
    pub(super) fn reader(&self) -> Option<&LogReader> {
        match self {
            ReadPlan::Readable { view, .. } => view.reader.as_ref(),
            ReadPlan::Done(_) | ReadPlan::Empty(_) | ReadPlan::Remote { .. } => None,
        }
    }
}

/// Returns the bytes of `records` if they are a few batches that compaction has emptied.
fn only_empty_batches(records: &FetchedRecords) -> Option<Bytes> {
    if records.len() > COPIED_BYTES_MAX || !records.len().is_multiple_of(BATCH_OVERHEAD) {
        return None;
    }
    let bytes = match records {
        FetchedRecords::Empty => return None,
        FetchedRecords::Memory(bytes) => bytes.clone(),
        FetchedRecords::File(slice) => slice.read().ok()?,
    };
    let is_empty =
        batches(&bytes).all(|batch| batch.is_ok_and(|(header, _)| header.record_count == 0));
    is_empty.then_some(bytes)
}

fn needs_disk() -> ReadError {
    ReadError::Io(io::ErrorKind::WouldBlock.into())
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
        ReadError::OutOfRange { .. } if RemoteState::of(view).is_some() => Ok(response),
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
