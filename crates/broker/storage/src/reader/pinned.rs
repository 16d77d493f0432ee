//! Reads a log as it was at one moment.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use arc_swap::ArcSwap;

use super::{LogReader, Shared};
use crate::producers::aborted::AbortedIndex;

impl LogReader {
    /// Returns a reader that keeps the current segments, log start offset and compaction marks,
    /// whatever retention and compaction do next. It lists no aborted transactions, and keeps
    /// deleted files on the disk while the file cache has them open. Its data is invalid once the
    /// live log's [`LogReader::generation`] has changed.
    pub fn pin(&self) -> LogReader {
        let live = &*self.shared;
        // Load the segments before the compaction marks, so that the marks cover every gap in these
        // segments.
        let snapshot = live.snapshot.load_full();
        let start = self
            .log_start_offset()
            .max(snapshot.segments[0].base_offset);
        LogReader::new(Arc::new(Shared {
            snapshot: ArcSwap::new(snapshot),
            log_start_offset: AtomicI64::new(start.get()),
            cleaner: ArcSwap::new(live.cleaner.load_full()),
            state: Arc::clone(&live.state),
            dir: live.dir.clone(),
            damage: Arc::clone(&live.damage),
            aborted: AbortedIndex::default(),
            epochs: Arc::clone(&live.epochs),
            origin: Some(self.clone()),
        }))
    }
}
