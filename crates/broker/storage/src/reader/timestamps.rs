//! Timestamp lookups for ListOffsets and consumer lag.
//!
//! The time index only provides a starting point; the result comes from the batches. Earlier
//! versions stored compressed batches without validation, so if the records contradict the batch
//! header, the header is used.

use std::ops::Range;
use std::sync::Arc;

use ottla_records::{BatchError, first_record_since};
use ottla_types::{LeaderEpoch, Offset};

use super::{AttemptError, BATCH_BYTES_MAX, LogReader, Snapshot};
use crate::epoch_cache::EpochCache;
use crate::error::ReadError;
use crate::segment::Segment;
use crate::segment::scan::{
    HeaderScan, LOOKUP_CHUNK, LocatedBatch, SCAN_CHUNK, ScanError, read_batch,
};

/// Decompression limit per batch in a timestamp lookup. Lookups run concurrently, and a small batch
/// can expand to hundreds of megabytes (guarantee `bounded-resources`).
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// Maximum number of markers and empty batches that [`LogReader::timestamp_at`] skips.
const SKIPPED_BATCHES_MAX: usize = 1_000;

/// The result of a timestamp lookup: offset, timestamp and leader epoch.
type Timestamped = (Offset, i64, Option<LeaderEpoch>);

impl LogReader {
    /// Returns the max timestamp of the first batch in `offset..upper` that has records for
    /// consumers, or `None` if there is none. Reads only batch headers.
    ///
    /// # Errors
    /// Fails if a batch header is corrupt or cannot be read, or truncations kept invalidating the
    /// read.
    pub fn timestamp_at(&self, offset: Offset, upper: Offset) -> Result<Option<i64>, ReadError> {
        self.with_retries(offset, |snapshot| {
            let mut skipped = 0;
            for segment in segments_within(snapshot, offset, upper) {
                let Some(first) = segment.find(offset)? else {
                    continue;
                };
                let end = segment.end().position;
                let mut scan = HeaderScan::new(&*segment.file, first.position, end, LOOKUP_CHUNK);
                while let Some(LocatedBatch { header, .. }) = scan.next()?
                    && header.next_offset() <= upper
                {
                    let has_records = header.record_count > 0 && !header.attributes.is_control();
                    if has_records || skipped == SKIPPED_BATCHES_MAX {
                        return Ok(Some(header.max_timestamp));
                    }
                    skipped += 1;
                }
            }
            Ok(None)
        })
    }

    /// Returns the first record below offset `upper` whose timestamp is at least `timestamp`.
    ///
    /// # Errors
    /// Fails if a batch that the search needs is corrupt or cannot be read, or truncations kept
    /// invalidating the search.
    pub fn offset_for_timestamp(
        &self,
        timestamp: i64,
        upper: Offset,
    ) -> Result<Option<Timestamped>, ReadError> {
        let start = self.log_start_offset();
        self.with_retries(start, |snapshot| {
            let epochs = self.shared.epochs.load();
            for segment in segments_within(snapshot, start, upper) {
                let within = |error: AttemptError| error.within(segment, start);
                if snapshot.is_sealed(segment)
                    && segment
                        .max_timestamp()
                        .map_err(|error| within(error.into()))?
                        < timestamp
                {
                    continue;
                }
                let found = first_since(segment, &epochs, timestamp, start, upper);
                if let Some(found) = found.map_err(within)? {
                    ensure_complete(snapshot, start..found.0)?;
                    return Ok(Some(found));
                }
            }
            ensure_complete(snapshot, start..upper)?;
            Ok(None)
        })
    }

    /// Returns the first record with the largest timestamp below offset `upper` (KIP-734).
    ///
    /// # Errors
    /// Fails if a batch that the search needs is corrupt or cannot be read, or truncations kept
    /// invalidating the search.
    pub fn max_timestamp(&self, upper: Offset) -> Result<Option<Timestamped>, ReadError> {
        let start = self.log_start_offset();
        self.with_retries(start, |snapshot| {
            ensure_complete(snapshot, start..upper)?;
            let mut best: Option<(&Arc<Segment>, LocatedBatch)> = None;
            for segment in segments_within(snapshot, start, upper) {
                let sealed = snapshot.is_sealed(segment);
                if sealed
                    && let Some((_, best)) = &best
                    && segment
                        .max_timestamp()
                        .is_ok_and(|max| max <= best.header.max_timestamp)
                {
                    continue;
                }
                let found = max_timestamp_batch(segment, sealed, start, upper);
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
            let epochs = self.shared.epochs.load();
            let read = || {
                // The index may have led to the batch, so no scan has checked it.
                let end = segment.end();
                HeaderScan::new(&*segment.file, found.position, end.position, 0)
                    .next_intact(end.offset)?;
                first_record(segment, &epochs, &found, found.header.max_timestamp, start)
            };
            read().map_err(|error| error.within(segment, start))
        })
    }
}

/// Fails if no segment has some of `offsets`, because one of those records may be the result.
fn ensure_complete(snapshot: &Snapshot, offsets: Range<Offset>) -> Result<(), AttemptError> {
    let overlaps = |gap: &&Range<Offset>| gap.start < offsets.end && offsets.start < gap.end;
    match snapshot.missing.iter().find(overlaps) {
        Some(gap) => Err(AttemptError::Done(ReadError::Corrupt { offset: gap.start })),
        None => Ok(()),
    }
}

/// Returns the segments that overlap the offsets `start..upper`.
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

/// Returns the segment's first record in `start..upper` whose timestamp is at least `timestamp`.
fn first_since(
    segment: &Segment,
    epochs: &EpochCache,
    timestamp: i64,
    start: Offset,
    upper: Offset,
) -> Result<Option<Timestamped>, AttemptError> {
    let mut from = segment.base_offset;
    let before = segment
        .indexes
        .last_time_where(|entry| entry.timestamp < timestamp)?;
    if let Some(entry) = before
        && segment.find_time_entry(entry)?.is_some()
    {
        // All batches up to and including the indexed one are older than the target timestamp.
        from = segment.base_offset.plus(i64::from(entry.relative)).next();
    }
    let Some(first) = segment.find(from)? else {
        return Ok(None);
    };
    let end = segment.end();
    let mut scan = HeaderScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
    while let Some(found) = scan.next_intact(end.offset)? {
        if found.header.next_offset() > upper {
            break;
        }
        if found.header.max_timestamp >= timestamp
            && found.header.next_offset() > start
            && let Some(record) = first_record(segment, epochs, &found, timestamp, start)?
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// Returns the segment's first batch with the largest timestamp in `start..upper`.
fn max_timestamp_batch(
    segment: &Segment,
    sealed: bool,
    start: Offset,
    upper: Offset,
) -> Result<Option<LocatedBatch>, AttemptError> {
    let end = segment.end();
    let whole = end.offset <= upper && segment.base_offset >= start;
    if sealed && whole {
        // The last time index entry of a sealed segment holds the segment's largest timestamp.
        let last = segment.indexes.last_time_where(|_| true)?;
        if let Some(entry) = last
            && entry.timestamp == segment.max_timestamp()?
            && let Some(found) = segment.find_time_entry(entry)?
            && found.header.record_count > 0
        {
            return Ok(Some(found));
        }
    }
    let relative = upper.since(segment.base_offset);
    let mut best = None;
    let mut from = segment.base_offset.max(start);
    if segment.base_offset >= start
        && let Some(indexed) = segment
            .indexes
            .last_offset_where(|entry| i64::from(entry.relative) < relative)?
    {
        let known = segment
            .indexes
            .last_time_where(|entry| entry.relative <= indexed.relative)?;
        if let Some(entry) = known
            && let Some(found) = segment.find_time_entry(entry)?
            && found.header.record_count > 0
        {
            best = Some(found);
            from = segment.base_offset.plus(i64::from(indexed.relative));
        }
    }
    let Some(first) = segment.find(from)? else {
        return Ok(best);
    };
    let mut scan = HeaderScan::new(&*segment.file, first.position, end.position, SCAN_CHUNK);
    while let Some(found) = scan.next_intact(end.offset)? {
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

/// Returns the batch's first record with an offset of at least `start` and a timestamp of at least
/// `timestamp`. The batch must have been verified, and its max timestamp must be at least `timestamp`.
fn first_record(
    segment: &Segment,
    epochs: &EpochCache,
    found: &LocatedBatch,
    timestamp: i64,
    start: Offset,
) -> Result<Option<Timestamped>, AttemptError> {
    let bad = |error: BatchError| {
        AttemptError::Scan(ScanError::Bad {
            position: found.position,
            error: error.into(),
        })
    };
    let batch = read_batch(&*segment.file, found, BATCH_BYTES_MAX)?;
    let batch = batch.ok_or_else(|| bad(BatchError::Length(found.header.batch_length)))?;
    segment.confirm_offset(found)?;
    let header = &found.header;
    if !epochs.confirms(header) {
        return Err(bad(BatchError::LeaderEpoch(header.partition_leader_epoch)));
    }
    let epoch = found.header.leader_epoch();
    let bytes_max = DECOMPRESSED_BYTES_MAX.max(batch.len());
    match first_record_since(&batch, timestamp, start.get(), bytes_max) {
        Ok(Some((offset, timestamp))) => Ok(Some((Offset::saturating(offset), timestamp, epoch))),
        // The matching records were compacted away or are below the log start offset.
        Ok(None) if header.record_count == 0 || header.first_offset() < start => Ok(None),
        // The CRC matches, so the producer sent these bytes and the log is not corrupt (guarantee
        // `corruption-detected`). Returning the batch's first offset skips no record and avoids
        // decoding further batches.
        Ok(None) | Err(_) => {
            let first = header.first_offset().max(start);
            Ok(Some((first, header.max_timestamp, epoch)))
        }
    }
}
