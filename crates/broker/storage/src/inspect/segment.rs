//! Reads the batches of a segment file with bounded memory, and reports why a scan stops early.

use std::{fs, io};

use ottla_records::{BATCH_OVERHEAD, BatchError};
use ottla_types::Offset;

use crate::files::{OsFile, read_full_at};
use crate::segment::index::increasing_offsets;
use crate::segment::misplaced::{IndexedFile, MisplacedBatch};
use crate::segment::scan::{
    BodyCrc, Corruption, HeaderScan, LOOKUP_CHUNK, LocatedBatch, ScanError, read_body,
};

/// A file of record batches.
#[derive(Debug)]
pub struct SegmentFile {
    file: OsFile,
    size_bytes: u64,
}

/// A position in a [`SegmentFile`], which moves from batch to batch.
#[derive(Debug)]
pub struct SegmentScan<'a> {
    segment: &'a SegmentFile,
    headers: HeaderScan<'a>,
    buffer: Vec<u8>,
}

/// Why a scan has ended before the end of its file. Positions are in bytes.
#[derive(Debug)]
pub enum SegmentError {
    Io(io::Error),
    /// There are zeros in the place of a header, as in preallocated space.
    Zeros {
        position: u64,
    },
    /// The header is invalid, so the position of the next batch is unknown.
    Header {
        position: u64,
        error: BatchError,
    },
    /// The header is valid, but the file ends within its batch of `size_bytes`.
    Torn {
        position: u64,
        size_bytes: usize,
    },
}

impl SegmentFile {
    /// Wraps an open file, of which only the first `size_bytes` are read.
    pub fn new(file: fs::File, size_bytes: u64) -> SegmentFile {
        SegmentFile {
            file: file.into(),
            size_bytes,
        }
    }

    /// Starts a scan at the first batch.
    pub fn scan(&self) -> SegmentScan<'_> {
        SegmentScan {
            segment: self,
            headers: HeaderScan::new(&self.file, 0, self.size_bytes, LOOKUP_CHUNK),
            buffer: Vec::new(),
        }
    }

    /// Returns the batches for which `index`, the content of the segment's offset index, gives other
    /// offsets that would fit too. `end_offset` is the base offset of the next segment, if there is one.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn misplaced_batches(
        &self,
        base_offset: Offset,
        end_offset: Option<Offset>,
        index: &[u8],
    ) -> io::Result<Vec<MisplacedBatch>> {
        let file = IndexedFile {
            file: &self.file,
            base_offset,
            size: self.size_bytes,
            end_offset,
        };
        file.misplaced_batches(0, base_offset, &increasing_offsets(index))
    }

    /// Determines why the batch at `position` is invalid: zeros, a torn write or a bad header.
    fn explain(&self, position: u64, error: BatchError) -> SegmentError {
        let mut header = [0; BATCH_OVERHEAD];
        match (read_full_at(&self.file, &mut header, position), error) {
            (Err(error), _) => SegmentError::Io(error),
            _ if header == [0; BATCH_OVERHEAD] => SegmentError::Zeros { position },
            (_, BatchError::Short { needed, have }) if have >= BATCH_OVERHEAD => {
                SegmentError::Torn {
                    position,
                    size_bytes: needed,
                }
            }
            (_, error) => SegmentError::Header { position, error },
        }
    }
}

impl SegmentScan<'_> {
    /// Returns the header of the next batch, or `None` at the end of the file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has no complete batch at this position. The scan stays
    /// there.
    pub fn next_batch(&mut self) -> Result<Option<LocatedBatch>, SegmentError> {
        self.headers.next().map_err(|error| match error {
            ScanError::Io(error)
            | ScanError::Bad {
                error: Corruption::Unreadable(error),
                ..
            } => SegmentError::Io(error),
            ScanError::Bad {
                position,
                error: Corruption::Batch(error),
            } => self.segment.explain(position, error),
        })
    }

    /// Passes the bytes after the header of `batch` to `each` in chunks, and computes its CRC.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn read_records(
        &mut self,
        batch: &LocatedBatch,
        each: impl FnMut(&[u8]),
    ) -> io::Result<BodyCrc> {
        read_body(&self.segment.file, batch, &mut self.buffer, each)
    }
}
