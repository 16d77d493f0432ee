//! Finds the intact batches of a quarantined segment.
//!
//! The CRC of a batch covers neither its length nor its base offset, and a record's value may
//! itself contain batches. So the search follows the length fields for as long as possible before
//! it scans byte by byte, and accepts a batch only if its offsets fit the segment's name and the
//! neighboring batches.

use std::io;
use std::ops::Range;

use bytes::Buf;
use ottla_records::{BATCH_OVERHEAD, BatchHeader};
use ottla_types::Offset;

use crate::files::{File, is_unreadable, read_zeroing_bad_pages};
use crate::segment::scan::{CRC_FROM, HeaderScan, LocatedBatch, SCAN_CHUNK, ScanError, check_body};

/// The search of one file stops after this many wrong CRCs and ended runs in total. Each wrong CRC
/// can cost a read of the whole file, and each run creates a stray.
const CORRUPTIONS_MAX: usize = 64;

/// Size of the base offset and length fields, which a batch's length does not include.
const LENGTH_PREFIX: u64 = 12;

/// Intact batches that follow each other in a file, with increasing offsets.
pub(super) struct Run {
    pub(super) bytes: Range<u64>,
    pub(super) offsets: Range<Offset>,
    pub(super) last: BatchHeader,
    /// Whether offsets are missing between its batches, as after compaction.
    pub(super) has_gaps: bool,
}

/// Returns the runs of intact batches in a segment file, in file order. `may_have_gaps` means that
/// the segment may be compacted.
pub(super) fn find_runs(
    file: &dyn File,
    size: u64,
    base_offset: Offset,
    may_have_gaps: bool,
) -> io::Result<Vec<Run>> {
    let mut search = Search {
        file,
        size,
        base_offset,
        corruptions: 0,
        buffer: Vec::new(),
    };
    let mut check = OffsetCheck {
        position: 0,
        stated: base_offset,
        expected: Some(base_offset),
        may_have_gaps,
    };
    let mut runs = Vec::<Run>::new();
    let mut next = search.first_intact_from(0)?;
    while let Some(batch) = next {
        next = search.first_intact_from(batch.end())?;
        if !check.accepts(&batch, next.as_ref()) {
            continue;
        }
        let first = batch.header.first_offset();
        let end = batch.header.next_offset();
        match runs.last_mut() {
            Some(run) if run.bytes.end == batch.position && run.offsets.end <= first => {
                run.has_gaps |= run.offsets.end < first;
                run.bytes.end = batch.end();
                run.offsets.end = end;
                run.last = batch.header;
            }
            _ => {
                search.corruptions += usize::from(!runs.is_empty());
                runs.push(Run {
                    bytes: batch.position..batch.end(),
                    offsets: first..end,
                    last: batch.header,
                    has_gaps: false,
                });
            }
        }
    }
    Ok(runs)
}

/// Judges the base offset of each batch with a matching CRC, in file order.
struct OffsetCheck {
    /// The byte position after the previous batch.
    position: u64,
    /// The offset after the previous batch, as stated in that batch's header.
    stated: Offset,
    /// The offset that a batch at `position` has in a log without gaps, if that is known.
    expected: Option<Offset>,
    may_have_gaps: bool,
}

impl OffsetCheck {
    /// Returns whether the offsets of `batch` can be trusted. `next` is the intact batch after it.
    fn accepts(&mut self, batch: &LocatedBatch, next: Option<&LocatedBatch>) -> bool {
        let first = batch.header.first_offset();
        let end = batch.header.next_offset();
        let expected = self.expected.filter(|_| batch.position == self.position);
        let adjacent = next.filter(|next| next.position == batch.end());
        let is_continued = adjacent.is_some_and(|next| next.header.first_offset() == end);
        let overlaps = first < self.stated || next.is_some_and(|next| !next.follows(batch));
        // If no adjacent batch follows to confirm this batch's offsets, accept an offset gap before
        // it only if the log may be compacted.
        let is_gap_plausible = expected.is_none() || adjacent.is_some() || self.may_have_gaps;

        let is_accepted =
            expected == Some(first) || is_continued || (!overlaps && is_gap_plausible);
        if is_accepted {
            self.may_have_gaps |= expected.is_some_and(|expected| expected < first);
            self.expected = Some(end);
        } else {
            self.expected = expected.map(|expected| expected.plus(end.since(first)));
        }
        self.position = batch.end();
        self.stated = end;
        is_accepted
    }
}

/// Finds the batches of one file whose CRC matches.
struct Search<'a> {
    file: &'a dyn File,
    size: u64,
    base_offset: Offset,
    corruptions: usize,
    /// Scratch space for the CRC.
    buffer: Vec<u8>,
}

impl Search<'_> {
    /// Returns the first intact batch from `position` on, where a batch is known to start.
    fn first_intact_from(&mut self, mut position: u64) -> io::Result<Option<LocatedBatch>> {
        while position < self.size && self.corruptions < CORRUPTIONS_MAX {
            if let Some(batch) = self.intact_at(position)? {
                return Ok(Some(batch));
            }
            match self.end_of_corrupt(position)? {
                Some(end) => position = end,
                None => return self.search_bytes_from(position + 1),
            }
        }
        Ok(None)
    }

    /// Returns where the corrupt batch at `position` ends, if its length leads to another header or
    /// to the end of the file.
    fn end_of_corrupt(&self, position: u64) -> io::Result<Option<u64>> {
        // The header may be invalid in another field, so it is not parsed.
        let mut fields = &self.header_bytes(position)?[..];
        let _base_offset = fields.get_i64();
        let end = position + LENGTH_PREFIX + u64::from(fields.get_u32());
        let _leader_epoch = fields.get_i32();
        let _magic = fields.get_i8();
        let crc = fields.get_u32();
        let is_boundary = end == self.size
            || (end < self.size && BatchHeader::parse(&self.header_bytes(end)?).is_ok());
        if end < position + BATCH_OVERHEAD as u64 || !is_boundary {
            return Ok(None);
        }
        // Look for an earlier end at which the CRC matches: if the length field is the corrupt
        // part, it may point past intact batches.
        let earlier = self.end_by_crc(position + CRC_FROM..end, crc)?;
        Ok(Some(earlier.unwrap_or(end)))
    }

    /// Returns the position of the first batch header in `range` such that the bytes before it in
    /// `range` have the CRC `wanted`.
    fn end_by_crc(&self, range: Range<u64>, wanted: u32) -> io::Result<Option<u64>> {
        let mut buffer = Vec::new();
        let mut crc = 0;
        for start in range.clone().step_by(SCAN_CHUNK) {
            let left = usize::try_from(range.end - start).unwrap_or(SCAN_CHUNK);
            let len = left.min(SCAN_CHUNK);
            let mut summed = 0;
            buffer.clear();
            buffer.resize(len + BATCH_OVERHEAD - 1, 0);
            read_zeroing_bad_pages(self.file, &mut buffer, start)?;
            for (at, bytes) in buffer.windows(BATCH_OVERHEAD).enumerate() {
                if BatchHeader::parse(bytes).is_ok() {
                    crc = crc32c::crc32c_append(crc, &buffer[summed..at]);
                    summed = at;
                    if crc == wanted {
                        return Ok(Some(start + at as u64));
                    }
                }
            }
            crc = crc32c::crc32c_append(crc, &buffer[summed..len]);
        }
        Ok(None)
    }

    /// Looks for an intact batch at every byte position from `from` on.
    fn search_bytes_from(&mut self, from: u64) -> io::Result<Option<LocatedBatch>> {
        let mut buffer = vec![0; SCAN_CHUNK + BATCH_OVERHEAD - 1];
        for start in (from..self.size).step_by(SCAN_CHUNK) {
            let read = read_zeroing_bad_pages(self.file, &mut buffer, start)?;
            for (position, bytes) in (start..).zip(buffer[..read].windows(BATCH_OVERHEAD)) {
                if self.corruptions >= CORRUPTIONS_MAX {
                    return Ok(None);
                }
                if BatchHeader::parse(bytes).is_ok_and(|header| self.fits_segment(&header))
                    && let Some(batch) = self.intact_at(position)?
                {
                    return Ok(Some(batch));
                }
            }
        }
        Ok(None)
    }

    /// Reads the bytes of a batch header. Bytes that are unreadable or beyond the end of the file
    /// are zero.
    fn header_bytes(&self, position: u64) -> io::Result<[u8; BATCH_OVERHEAD]> {
        let mut bytes = [0; BATCH_OVERHEAD];
        read_zeroing_bad_pages(self.file, &mut bytes, position)?;
        Ok(bytes)
    }

    fn intact_at(&mut self, position: u64) -> io::Result<Option<LocatedBatch>> {
        let batch = match HeaderScan::new(self.file, position, self.size, 0).next() {
            Ok(Some(batch)) if self.fits_segment(&batch.header) => batch,
            Ok(_) | Err(ScanError::Bad { .. }) => return Ok(None),
            Err(ScanError::Io(error)) => return Err(error),
        };
        let is_intact = match check_body(self.file, &batch, &mut self.buffer) {
            Err(error) if is_unreadable(&error) => false,
            checked => checked?,
        };
        self.corruptions += usize::from(!is_intact);
        Ok(is_intact.then_some(batch))
    }

    fn fits_segment(&self, header: &BatchHeader) -> bool {
        header.first_offset() >= self.base_offset
            && header.last_offset().since(self.base_offset) <= i64::from(i32::MAX)
    }
}
