//! Frees the page cache behind the end of a log that nobody reads, such as a follower's (ADR 42).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::Advice;

use ottla_types::Offset;

use super::segments::Segments;
use crate::config::LogConfig;
use crate::segment::Segment;

/// The unit that is freed, and the least that stays cached for the consumers of a new leader. The
/// kernel frees no part of a larger page, and its largest is this size on x86.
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

/// How far a log's pages have been handed out to be freed.
#[derive(Debug, Default)]
pub(super) struct PageCursor {
    /// The end of the pages that were last taken: a segment's base offset and a position.
    taken: Option<(Offset, u64)>,
}

impl PageCursor {
    /// Moves up behind the end of the log, and returns the pages that it has passed, unless the log
    /// is compacted.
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
