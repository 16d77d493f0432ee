//! Drops the older pages of a log that nobody reads, such as a follower's, from the page cache
//! (docs/internals/storage.md#page-cache).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::Advice;

use ottla_types::Offset;

use super::segments::Segments;
use crate::config::LogConfig;
use crate::segment::Segment;

/// Pages are dropped in steps of this size, and at least this much of the log's end stays cached
/// for the consumers of a new leader. The kernel frees only whole pages, and 2 MiB is the largest
/// page that it uses for the page cache on x86.
const STEP_BYTES: u64 = 2 << 20;

/// Byte ranges of segments that can be removed from the page cache.
#[derive(Debug)]
pub struct OldPages(pub(crate) Vec<(Arc<Segment>, Range<u64>)>);

impl OldPages {
    /// Frees the pages that are already on the disk. It may block.
    pub fn free(self) {
        for (segment, range) in self.0 {
            segment.evicted_end.fetch_max(range.end, Ordering::Release);
            segment.file.advise(range, Advice::DontNeed);
        }
    }
}

/// The position up to which a log's pages have been handed out for removal from the page cache.
#[derive(Debug, Default)]
pub(super) struct PageCursor {
    /// The end of the pages that were last taken: a segment's base offset and a position.
    taken: Option<(Offset, u64)>,
}

impl PageCursor {
    /// Advances the cursor to between one and two [`STEP_BYTES`] before the log end, and returns
    /// the byte ranges that it passed. Returns `None` for a compacted log.
    pub(super) fn advance(&mut self, segments: &Segments, config: &LogConfig) -> Option<OldPages> {
        let end = (segments.active().end().position / STEP_BYTES).checked_sub(1)? * STEP_BYTES;
        let next = (segments.active().base_offset(), end);
        let (base_offset, start) = self.taken.replace(next)?;
        if (base_offset, start) == next || config.compaction.is_some() {
            return None;
        }
        let active = Arc::clone(&segments.active().segment);
        if base_offset == next.0 {
            return Some(OldPages(vec![(active, start..end)]));
        }
        let previous = segments.sealed().last().map(|segment| {
            let start = if segment.base_offset == base_offset {
                start
            } else {
                0
            };
            (Arc::clone(segment), start..segment.size_bytes())
        });
        Some(OldPages(
            previous.into_iter().chain([(active, 0..end)]).collect(),
        ))
    }
}
