//! Scans a segment file batch by batch.
//!
//! [`HeaderScan`] reads only batch headers. [`check_body`] verifies one batch's CRC in chunks, so a
//! corrupt length cannot cause a large allocation.

use std::io;

use ottla_mutants::{Mutant, active};
use ottla_records::{BatchError, BatchHeader, check_crc};
use ottla_types::Offset;

use crate::files::{File, is_unreadable, read_full_at, read_until_error};

/// Read size for short scans after an index lookup.
pub(crate) const LOOKUP_CHUNK: usize = 8 * 1024;
/// Read size for scanning a whole segment.
pub(crate) const SCAN_CHUNK: usize = 256 * 1024;

/// Position in a batch of the first byte covered by the CRC.
pub(crate) const CRC_FROM: u64 = 21;

#[derive(Debug)]
pub(crate) enum ScanError {
    Io(io::Error),
    /// There is no valid batch at `position`.
    Bad {
        position: u64,
        error: Corruption,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Corruption {
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The disk returned a media error.
    #[error("{0}")]
    Unreadable(io::Error),
}

impl ScanError {
    /// Classifies a failed read at `position`. A media error counts as corruption (guarantee
    /// `corruption-detected`).
    pub(crate) fn of_read(position: u64, error: io::Error) -> ScanError {
        if is_unreadable(&error) {
            let error = Corruption::Unreadable(error);
            ScanError::Bad { position, error }
        } else {
            ScanError::Io(error)
        }
    }
}

impl From<io::Error> for ScanError {
    fn from(error: io::Error) -> ScanError {
        ScanError::Io(error)
    }
}

/// A batch header and its byte position in the segment file.
#[derive(Clone, Copy, Debug)]
pub struct LocatedBatch {
    pub position: u64,
    pub header: BatchHeader,
}

impl LocatedBatch {
    /// Returns the byte position after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.header.size_bytes() as u64
    }

    /// Returns the error for a batch whose offsets are out of order in the segment.
    pub(crate) fn misplaced(&self) -> ScanError {
        ScanError::Bad {
            position: self.position,
            error: self.bad_offsets().into(),
        }
    }

    pub(crate) fn bad_offsets(&self) -> BatchError {
        BatchError::Offsets {
            base_offset: self.header.base_offset,
            last_offset_delta: self.header.last_offset_delta,
        }
    }

    /// Returns whether this batch starts after the last offset of `before`.
    pub(crate) fn follows(&self, before: &LocatedBatch) -> bool {
        self.header.first_offset() >= before.header.next_offset()
    }
}

#[derive(Debug)]
pub(crate) struct HeaderScan<'a> {
    file: &'a dyn File,
    position: u64,
    end: u64,
    buffer: Vec<u8>,
    buffer_at: u64,
    filled: usize,
}

impl<'a> HeaderScan<'a> {
    pub(crate) fn new(file: &'a dyn File, position: u64, end: u64, chunk: usize) -> HeaderScan<'a> {
        let len = usize::try_from(end.saturating_sub(position))
            .unwrap_or(chunk)
            .min(chunk);
        let buffer = vec![0; len.max(ottla_records::BATCH_OVERHEAD)];
        HeaderScan {
            file,
            position,
            end,
            buffer,
            buffer_at: 0,
            filled: 0,
        }
    }

    /// Returns the header bytes at the current position, truncated at the end of the range.
    fn header_bytes(&mut self) -> io::Result<&[u8]> {
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let wanted = left.min(ottla_records::BATCH_OVERHEAD);
        let buffered = self.position.checked_sub(self.buffer_at).and_then(|skip| {
            let skip = usize::try_from(skip).ok()?;
            (skip + wanted <= self.filled).then_some(skip)
        });
        let skip = if let Some(skip) = buffered {
            skip
        } else {
            let len = self.buffer.len().min(left);
            let (filled, failed) =
                read_until_error(self.file, &mut self.buffer[..len], self.position);
            match failed {
                // Ignore a media error if the whole header was read before it.
                Some(error) if !is_unreadable(&error) || filled < wanted => return Err(error),
                Some(_) | None => self.filled = filled,
            }
            self.buffer_at = self.position;
            0
        };
        Ok(&self.buffer[skip..self.filled.min(skip + wanted)])
    }

    /// Returns the next batch, or `None` at the end of the range.
    pub(crate) fn next(&mut self) -> Result<Option<LocatedBatch>, ScanError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let position = self.position;
        let end = self.end;
        let bad = |error: BatchError| ScanError::Bad {
            position,
            error: error.into(),
        };
        let header_bytes = self
            .header_bytes()
            .map_err(|error| ScanError::of_read(position, error))?;
        let header = BatchHeader::parse(header_bytes).map_err(bad)?;
        let found = LocatedBatch { position, header };
        if found.end() > end {
            let have = usize::try_from(end - position).unwrap_or(usize::MAX);
            return Err(bad(BatchError::Short {
                needed: header.size_bytes(),
                have,
            }));
        }
        self.position = found.end();
        Ok(Some(found))
    }

    /// Like [`HeaderScan::next`], but also checks the batch with [`HeaderScan::verify`].
    pub(crate) fn next_intact(&mut self, end: Offset) -> Result<Option<LocatedBatch>, ScanError> {
        let found = self.next()?;
        found.iter().try_for_each(|found| self.verify(found, end))?;
        Ok(found)
    }

    /// Checks the batch that this scan has just returned: its CRC, and its base offset, which the CRC
    /// does not cover. The batch must end before the next one, and by `end`, its segment's end offset.
    pub(crate) fn verify(&mut self, found: &LocatedBatch, end: Offset) -> Result<(), ScanError> {
        self.verify_crc(found)?;
        let next = match self.next() {
            // The scan fails when it gets there.
            Err(ScanError::Bad { .. }) => None,
            next => next?,
        };
        self.position = found.end();
        if found.header.next_offset() > end || next.is_some_and(|next| !next.follows(found)) {
            return Err(found.misplaced());
        }
        Ok(())
    }

    /// Checks the CRC of a batch that this scan has returned.
    pub(crate) fn verify_crc(&self, found: &LocatedBatch) -> Result<(), ScanError> {
        let position = found.position;
        let buffered = || {
            let skip = usize::try_from(position.checked_sub(self.buffer_at)?).ok()?;
            self.buffer[..self.filled].get(skip..skip + found.header.size_bytes())
        };
        let is_intact = match buffered() {
            Some(batch) => check_crc(batch),
            None => check_body(self.file, found, &mut Vec::new())
                .map_err(|error| ScanError::of_read(position, error))?,
        };
        if !is_intact {
            let error = BatchError::Crc.into();
            return Err(ScanError::Bad { position, error });
        }
        Ok(())
    }
}

/// Returns whether the stored batch matches its CRC. `buffer` is scratch space.
pub(crate) fn check_body(
    file: &dyn File,
    found: &LocatedBatch,
    buffer: &mut Vec<u8>,
) -> io::Result<bool> {
    let body = read_body(file, found, buffer, |_| {})?;
    Ok(body.is_complete && (body.crc == found.header.crc || active(Mutant::TornBatchKept)))
}

/// The CRC-32C that was computed from a stored batch.
#[derive(Clone, Copy, Debug)]
pub struct BodyCrc {
    pub crc: u32,
    /// False if the file has ended within the batch.
    pub is_complete: bool,
}

/// Computes the CRC of a stored batch, and passes the bytes after its header to `each` in chunks.
pub(crate) fn read_body(
    file: &dyn File,
    found: &LocatedBatch,
    buffer: &mut Vec<u8>,
    mut each: impl FnMut(&[u8]),
) -> io::Result<BodyCrc> {
    buffer.resize(
        buffer.len().max(SCAN_CHUNK.min(found.header.size_bytes())),
        0,
    );
    let mut position = found.position + CRC_FROM;
    let end = found.end();
    let records_at = found.position + ottla_records::BATCH_OVERHEAD as u64;
    let mut crc = 0;
    while position < end {
        let len = usize::try_from(end - position)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        let read = read_full_at(file, &mut buffer[..len], position)?;
        if read == 0 {
            break;
        }
        crc = crc32c::crc32c_append(crc, &buffer[..read]);
        let header_left = usize::try_from(records_at.saturating_sub(position)).unwrap_or(read);
        each(&buffer[header_left.min(read)..read]);
        position += read as u64;
    }
    Ok(BodyCrc {
        crc,
        is_complete: position == end,
    })
}

/// Reads one batch. Returns `None` if it is larger than `bytes_max` or truncated.
pub(crate) fn read_batch(
    file: &dyn File,
    found: &LocatedBatch,
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, ScanError> {
    let size = found.header.size_bytes();
    if size > bytes_max {
        return Ok(None);
    }
    let mut bytes = vec![0; size];
    let read = read_full_at(file, &mut bytes, found.position)
        .map_err(|error| ScanError::of_read(found.position, error))?;
    Ok((read == size).then_some(bytes))
}
