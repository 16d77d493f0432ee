//! How much the batches of one request decompress to, all together.
//!
//! # Invariant
//! * Together they decompress to no more than one of them may alone: a small request can hold many
//!   bombs, each of which takes a core for a second.

use crate::validate::{DECOMPRESSED_BYTES_MAX, InvalidBatch};

/// What one request may decompress to on a thread that serves sockets.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Against that budget a batch counts at least this much for setting up its decoder, plus
/// [`INLINE_RATIO`] times its compressed size. So a large batch is not started and then abandoned.
const INLINE_SETUP_BYTES: usize = 2 << 10;
const INLINE_RATIO: usize = 4;

/// What the batches that were looked at so far held.
#[derive(Debug, Default)]
pub struct Unpacked {
    /// Those before the one at hand.
    earlier_bytes: usize,
    /// The one at hand. It may be walked more than once, and counts once.
    batch_bytes: usize,
    is_inline: bool,
}

impl Unpacked {
    /// A small budget for a thread that must not be held up. A batch that exceeds it, or has to be
    /// recompressed, fails with [`InvalidBatch::Crowded`] and is left unchanged.
    #[must_use]
    pub fn inline() -> Unpacked {
        Unpacked {
            is_inline: true,
            ..Unpacked::default()
        }
    }

    /// Whether this is the budget of [`Unpacked::inline`].
    #[must_use]
    pub fn is_inline(&self) -> bool {
        self.is_inline
    }

    pub(crate) fn begin_decoding(&mut self, compressed_bytes: usize) -> Result<(), InvalidBatch> {
        if self.is_inline {
            self.note(INLINE_SETUP_BYTES + INLINE_RATIO * compressed_bytes);
            if self.batch_bytes > self.left_bytes() {
                return Err(InvalidBatch::Crowded);
            }
        }
        Ok(())
    }

    /// A decoder may have run far ahead of a walk that failed, so that uses up the inline budget.
    pub(crate) fn note_failure(&mut self) {
        self.note(INLINE_BYTES_MAX);
    }

    pub(crate) fn begin_batch(&mut self) {
        self.earlier_bytes = self.earlier_bytes.saturating_add(self.batch_bytes);
        self.batch_bytes = 0;
    }

    /// A walk through the batch at hand came so far.
    pub(crate) fn note(&mut self, bytes: usize) {
        self.batch_bytes = self.batch_bytes.max(bytes);
    }

    /// What the batch at hand may hold.
    pub(crate) fn left_bytes(&self) -> usize {
        let budget = if self.is_inline {
            INLINE_BYTES_MAX
        } else {
            DECOMPRESSED_BYTES_MAX
        };
        budget.saturating_sub(self.earlier_bytes)
    }

    /// Whether the batch at hand could hold more if it came alone, with the full budget.
    pub(crate) fn is_shared(&self) -> bool {
        self.is_inline || self.earlier_bytes > 0
    }
}

#[cfg(test)]
mod tests {
    use ottla_types::WallClockMs;

    use super::*;
    use crate::{
        BatchBuilder, Codec, Compression, InvalidBatch, ProduceRules, TimestampType,
        admit_client_batch_of_many,
    };

    #[test]
    fn x5_what_does_not_fit_beside_others_is_asked_for_again() {
        let rules = ProduceRules {
            max_message_bytes: 1 << 20,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: None,
            timestamp_after_max_ms: None,
            now: WallClockMs(5),
            zstd_allowed: true,
            compacted: true,
            allow_control: false,
        };
        let mut builder = BatchBuilder::new(5).codec(Codec::Zstd);
        builder.push(5, Some(b"key"), Some(&[0; 100_000]), &[]);
        let batch = builder.build();
        let admit = |unpacked: &mut Unpacked| {
            let mut batch = batch.clone();
            admit_client_batch_of_many(&mut batch, &rules, Compression::Producer, unpacked)
        };
        let mut unpacked = Unpacked::default();
        assert!(admit(&mut unpacked).is_ok());
        assert!((100_000..101_000).contains(&unpacked.batch_bytes));
        unpacked.earlier_bytes = DECOMPRESSED_BYTES_MAX - 150_000;
        assert_eq!(admit(&mut unpacked), Err(InvalidBatch::Crowded));
        assert!(admit(&mut Unpacked::default()).is_ok());
    }
}
