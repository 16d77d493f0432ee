//! From time to offset: ListOffsets by timestamp, and the greatest timestamp.
//!
//! The time index says where to begin; the batches themselves say what is true. Earlier versions
//! stored compressed batches unchecked: where the records contradict the header, the header is used.

use std::sync::Arc;

use ottla_records::{BatchError, first_record_since};
use ottla_types::{LeaderEpoch, Offset};

use super::{Interrupted, LogReader, Snapshot};
use crate::error::ReadError;
use crate::scan::{Found, HeadScan, SCAN_CHUNK, ScanError, read_batch};
use crate::segment::Segment;

/// Largest batch that is opened to look for a timestamp.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// How much of a batch is decompressed for that: several lookups run at a time, and a client can
/// pack hundreds of megabytes into a small batch.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// A record found by its timestamp: its offset, the timestamp, its leader epoch.
type Timestamped = (Offset, i64, Option<LeaderEpoch>);

impl LogReader {
    /// The first record below `upper` whose timestamp is `timestamp` or later.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
        upper: Offset,
    ) -> Result<Option<Timestamped>, ReadError> {
        let start = self.log_start_offset();
        self.attempt(start, |snapshot| {
            for segment in segments_within(snapshot, start, upper) {
                let found = first_since(segment, timestamp, start, upper);
                if let Some(found) = found.map_err(|error| error.within(segment, start))? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    /// The first of the records below `upper` that have the greatest timestamp.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn max_timestamp(&self, upper: Offset) -> Result<Option<Timestamped>, ReadError> {
        let start = self.log_start_offset();
        self.attempt(start, |snapshot| {
            let mut best: Option<(&Arc<Segment>, Found)> = None;
            for segment in segments_within(snapshot, start, upper) {
                let sealed = snapshot
                    .segments
                    .last()
                    .is_some_and(|last| !Arc::ptr_eq(last, segment));
                let found = greatest(segment, sealed, start, upper);
                let Some(found) = found.map_err(|error| error.within(segment, start))? else {
                    continue;
                };
                let newer = best.as_ref().is_none_or(|(_, known)| {
                    found.header.max_timestamp > known.header.max_timestamp
                });
                if newer {
                    best = Some((segment, found));
                }
            }
            let Some((segment, found)) = best else {
                return Ok(None);
            };
            first_record(segment, &found, found.header.max_timestamp, start)
                .map_err(|error| error.within(segment, start))
        })
    }
}

/// The segments that hold offsets from `start` up to `upper`.
fn segments_within(
    snapshot: &Snapshot,
    start: Offset,
    upper: Offset,
) -> impl Iterator<Item = &Arc<Segment>> {
    let from = snapshot.index_of(start);
    snapshot
        .segments
        .iter()
        .skip(from)
        .take_while(move |segment| segment.base_offset < upper)
}

/// The first record of the segment since `timestamp`.
fn first_since(
    segment: &Segment,
    timestamp: i64,
    start: Offset,
    upper: Offset,
) -> Result<Option<Timestamped>, Interrupted> {
    let mut from = segment.base_offset;
    let before = segment
        .indexes
        .last_time_where(|entry| entry.timestamp < timestamp)?;
    if let Some(entry) = before
        && segment.find_timed(entry)?.is_some()
    {
        // No batch up to and with this one is late enough.
        from = segment.base_offset.plus(i64::from(entry.relative)).next();
    }
    let Some(first) = segment.find(from)? else {
        return Ok(None);
    };
    let end = segment.end().position;
    let mut scan = HeadScan::new(&*segment.file, first.position, end, SCAN_CHUNK);
    while let Some(found) = scan.next()? {
        if found.header.next_offset() > upper {
            break;
        }
        if found.header.max_timestamp >= timestamp
            && found.header.next_offset() > start
            && let Some(record) = first_record(segment, &found, timestamp, start)?
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// The first batch with the greatest timestamp of the segment, between `start` and `upper`.
fn greatest(
    segment: &Segment,
    sealed: bool,
    start: Offset,
    upper: Offset,
) -> Result<Option<Found>, Interrupted> {
    let end = segment.end();
    let whole = end.offset <= upper && segment.base_offset >= start;
    if sealed && whole {
        // The last entry was added when the segment was sealed and speaks for all of it.
        let last = segment.indexes.last_time_where(|_| true)?;
        if let Some(entry) = last
            && let Some(found) = segment.find_timed(entry)?
            && found.header.record_count > 0
        {
            return Ok(Some(found));
        }
    }
    let relative = upper.since(segment.base_offset);
    let (mut best, mut from) = (None, segment.base_offset.max(start));
    if segment.base_offset >= start
        && let Some(indexed) = segment
            .indexes
            .last_offset_where(|entry| i64::from(entry.relative) < relative)?
    {
        let known = segment
            .indexes
            .last_time_where(|entry| entry.relative <= indexed.relative)?;
        if let Some(entry) = known
            && let Some(found) = segment.find_timed(entry)?
            && found.header.record_count > 0
        {
            best = Some(found);
            from = segment.base_offset.plus(i64::from(indexed.relative));
        }
    }
    let Some(first) = segment.find(from)? else {
        return Ok(best);
    };
    let mut scan = HeadScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
    while let Some(found) = scan.next()? {
        if found.header.next_offset() > upper {
            break;
        }
        let later = best.is_none_or(|best| found.header.max_timestamp > best.header.max_timestamp);
        if later && found.header.record_count > 0 {
            best = Some(found);
        }
    }
    Ok(best)
}

/// The first record of the batch since `timestamp` and from `start` on. The batch must say that it
/// has one of that time.
fn first_record(
    segment: &Segment,
    found: &Found,
    timestamp: i64,
    start: Offset,
) -> Result<Option<Timestamped>, Interrupted> {
    let bad = |error: BatchError| {
        Interrupted::Scan(ScanError::Bad {
            position: found.position,
            error: error.into(),
        })
    };
    let batch = read_batch(&*segment.file, found, BATCH_BYTES_MAX)?;
    let batch = batch.ok_or_else(|| bad(BatchError::Length(found.header.batch_length)))?;
    if !ottla_records::check_crc(&batch) {
        return Err(bad(BatchError::Crc));
    }
    let (header, epoch) = (&found.header, found.header.leader_epoch());
    let bytes_max = DECOMPRESSED_BYTES_MAX.max(batch.len());
    match first_record_since(&batch, timestamp, start.get(), bytes_max) {
        Ok(Some((offset, timestamp))) => Ok(Some((Offset::saturating(offset), timestamp, epoch))),
        // Compaction took its records, or it stands below the log start.
        Ok(None) if header.record_count == 0 || header.first_offset() < start => Ok(None),
        // These are the bytes that the client sent, so nothing is damaged (P-28). Who begins at the
        // first record misses none, and no lookup opens one lying batch after another.
        Ok(None) | Err(_) => {
            let first = header.first_offset().max(start);
            Ok(Some((first, header.max_timestamp, epoch)))
        }
    }
}
