//! Incremental corruption check of a log segment in constant memory.

use crate::header::{BATCH_OVERHEAD, BatchError, BatchHeader, CRC_FROM};

/// A corrupt batch found in a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadBatch {
    pub position: u64,
    /// The first offset that the corruption makes unreadable.
    pub offset: i64,
    pub error: BatchError,
}

/// Finds the corrupt batches in a segment that is supplied in chunks of any size.
///
/// A batch with a CRC mismatch is skipped by its length. After an invalid header the next batch
/// boundary is unknown, so the rest of the segment counts as lost.
#[derive(Clone, Debug)]
pub struct StreamCheck {
    /// Position of the next input byte in the segment.
    position: u64,
    /// The bytes of the current batch header received so far.
    header_bytes: Vec<u8>,
    body: Option<Body>,
    next_offset: i64,
    leader_epoch: i32,
    batches: u64,
    /// The error to report for the last valid batch if later data shows that its base offset is
    /// corrupt.
    last: Option<BadBatch>,
    aborted: bool,
}

/// A batch whose header has been parsed and whose records are still being checksummed.
#[derive(Clone, Debug)]
struct Body {
    position: u64,
    header: BatchHeader,
    left: usize,
    crc: u32,
}

impl StreamCheck {
    pub fn new(base_offset: i64) -> StreamCheck {
        StreamCheck {
            position: 0,
            header_bytes: Vec::with_capacity(BATCH_OVERHEAD),
            body: None,
            next_offset: base_offset,
            leader_epoch: i32::MIN,
            batches: 0,
            last: None,
            aborted: false,
        }
    }

    /// Returns the offset after the last valid batch.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Returns the number of complete, valid batches.
    pub fn batches(&self) -> u64 {
        self.batches
    }

    /// Checks the next chunk and appends corrupt batches to `found`. Returns `false` once an
    /// invalid header prevents further checking.
    pub fn push(&mut self, bytes: &[u8], found: &mut Vec<BadBatch>) -> bool {
        self.push_checking_epochs(bytes, found, |_, _| true)
    }

    /// Like [`StreamCheck::push`], for a caller that knows the leader epoch of each offset.
    /// `is_epoch_right` gets the position and header of each batch that is otherwise valid.
    pub fn push_checking_epochs(
        &mut self,
        mut bytes: &[u8],
        found: &mut Vec<BadBatch>,
        mut is_epoch_right: impl FnMut(u64, &BatchHeader) -> bool,
    ) -> bool {
        while !bytes.is_empty() && !self.aborted {
            let wanted = match &self.body {
                Some(body) => body.left,
                None => BATCH_OVERHEAD - self.header_bytes.len(),
            };
            let (chunk, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            self.position += chunk.len() as u64;
            if let Some(body) = &mut self.body {
                body.crc = crc32c::crc32c_append(body.crc, chunk);
                body.left -= chunk.len();
            } else {
                self.header_bytes.extend_from_slice(chunk);
                if self.header_bytes.len() == BATCH_OVERHEAD {
                    self.begin_batch(found);
                }
            }
            if self.body.as_ref().is_some_and(|body| body.left == 0) {
                self.end(found, &mut is_epoch_right);
            }
        }
        !self.aborted
    }

    /// Ends the check. Appends an error to `found` if the input ended in the middle of a batch.
    pub fn finish(&mut self, found: &mut Vec<BadBatch>) {
        let (position, needed) = match &self.body {
            Some(body) => (body.position, body.header.size_bytes()),
            None => (
                self.position - self.header_bytes.len() as u64,
                BATCH_OVERHEAD,
            ),
        };
        if self.aborted || position == self.position {
            return;
        }
        let have = usize::try_from(self.position - position).unwrap_or(usize::MAX);
        self.abort(position, BatchError::Short { needed, have }, found);
    }

    /// Declares that the data after the last batch starts at `offset`. If that batch extends past
    /// `offset`, its base offset, which the CRC does not cover, is reported as corrupt.
    pub fn end_at(&mut self, offset: i64, found: &mut Vec<BadBatch>) {
        let last = self.last.as_ref();
        if self.next_offset > offset && last.is_some_and(|last| offset > last.offset) {
            found.extend(self.last.take());
            self.next_offset = offset;
        }
    }

    fn begin_batch(&mut self, found: &mut Vec<BadBatch>) {
        let position = self.position - BATCH_OVERHEAD as u64;
        match BatchHeader::parse(&self.header_bytes) {
            Ok(header) => {
                let crc = crc32c::crc32c(self.header_bytes.get(CRC_FROM..).unwrap_or_default());
                self.body = Some(Body {
                    position,
                    header,
                    left: header.size_bytes() - BATCH_OVERHEAD,
                    crc,
                });
            }
            Err(error) => self.abort(position, error, found),
        }
        self.header_bytes.clear();
    }

    fn end(
        &mut self,
        found: &mut Vec<BadBatch>,
        is_epoch_right: impl FnOnce(u64, &BatchHeader) -> bool,
    ) {
        let Some(body) = self.body.take() else { return };
        let header = body.header;
        if body.crc == header.crc {
            // If the previous batch overlaps this batch's offsets, its base offset is corrupt.
            self.end_at(header.base_offset, found);
        }
        let offsets = || BatchError::Offsets {
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta,
        };
        let error = if body.crc != header.crc {
            Some(BatchError::Crc)
        } else if header.base_offset < self.next_offset {
            // The CRC covers neither base offset nor leader epoch, but neither may decrease in a
            // log.
            Some(offsets())
        } else if header.partition_leader_epoch < self.leader_epoch
            || !is_epoch_right(body.position, &header)
        {
            Some(BatchError::LeaderEpoch(header.partition_leader_epoch))
        } else {
            None
        };
        if let Some(error) = error {
            found.push(BadBatch {
                position: body.position,
                offset: self.next_offset,
                error,
            });
            return;
        }
        self.batches += 1;
        self.last = Some(BadBatch {
            position: body.position,
            offset: self.next_offset,
            error: offsets(),
        });
        self.next_offset = header.next_offset().get();
        self.leader_epoch = header.partition_leader_epoch;
    }

    fn abort(&mut self, position: u64, error: BatchError, found: &mut Vec<BadBatch>) {
        self.aborted = true;
        found.push(BadBatch {
            position,
            offset: self.next_offset,
            error,
        });
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::{LeaderEpoch, Offset};

    use super::*;
    use crate::{BatchBuilder, stamp};

    /// Returns a segment with three batches of two records, and the byte position of each batch.
    fn segment() -> (Vec<u8>, Vec<usize>) {
        let mut bytes = Vec::new();
        let mut starts = Vec::new();
        for number in 0..3 {
            let mut builder = BatchBuilder::new(5);
            builder.push(5, None, Some(b"value"), &[]);
            builder.push(6, None, Some(&[number; 40]), &[]);
            let mut batch = builder.build();
            stamp(
                &mut batch,
                Offset::saturating(10 + 2 * i64::from(number)),
                LeaderEpoch::saturating(3),
            );
            starts.push(bytes.len());
            bytes.extend_from_slice(&batch);
        }
        (bytes, starts)
    }

    fn check(bytes: &[u8], chunk: usize) -> (Vec<BadBatch>, u64) {
        let mut check = StreamCheck::new(10);
        let mut found = Vec::new();
        for chunk in bytes.chunks(chunk) {
            check.push(chunk, &mut found);
        }
        check.finish(&mut found);
        (found, check.batches())
    }

    #[test]
    fn corrupt_base_offset_of_the_last_batch_is_detected() {
        let (mut bytes, starts) = segment();
        let check = |bytes: &[u8], end| {
            let mut check = StreamCheck::new(10);
            let mut found = Vec::new();
            check.push(bytes, &mut found);
            check.end_at(end, &mut found);
            found
        };
        assert!(check(&bytes, 16).is_empty());
        assert!(
            check(&bytes, 20).is_empty(),
            "an offset gap is not corruption"
        );
        bytes[starts[2] + 7] ^= 0x40;
        let found = check(&bytes, 16);
        let locations: Vec<_> = found.iter().map(|bad| (bad.position, bad.offset)).collect();
        assert_eq!(locations, [(starts[2] as u64, 14)]);
    }

    #[test]
    fn flipped_bits_are_detected_with_any_chunk_size() {
        let (bytes, starts) = segment();
        for chunk in [1, 7, 61, 100, bytes.len()] {
            assert_eq!(check(&bytes, chunk), (vec![], 3), "{chunk}");
        }
        for at in 0..starts[1] {
            let mut bad = bytes.clone();
            bad[at] ^= 0x40;
            let (found, _) = check(&bad, 50);
            // A leader epoch corrupted to a higher value is only detected at the next batch.
            let is_epoch_byte = (12..16).contains(&at);
            let expected = if is_epoch_byte { starts[1] } else { 0 };
            let first = found.first().map(|bad| bad.position);
            let known = [Some(0), Some(expected as u64)];
            assert!(known.contains(&first), "byte {at}: {found:?}");
        }
    }

    #[test]
    fn check_continues_after_a_crc_error_but_not_after_an_invalid_header() {
        let (bytes, starts) = segment();
        let mut bad = bytes.clone();
        bad[starts[1] + 80] ^= 1;
        let (found, batches) = check(&bad, 64);
        assert_eq!((found.len(), batches), (1, 2));
        assert_eq!((found[0].offset, &found[0].error), (12, &BatchError::Crc));
        bad[starts[1] + 16] = 9;
        let (found, batches) = check(&bad, 64);
        assert_eq!((found.len(), batches), (1, 1));
        assert_eq!(found[0].error, BatchError::Magic(9));
        let (found, batches) = check(&bytes[..starts[2] + 5], 64);
        assert_eq!((found.len(), batches), (1, 2));
        assert!(matches!(found[0].error, BatchError::Short { have: 5, .. }));
    }
}
