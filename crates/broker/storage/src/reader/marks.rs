//! Shares a log's compaction progress with its readers.

use super::LogReader;
use crate::cleaner_marks::CleanerMarks;

impl LogReader {
    /// Returns how far the log is compacted. The `purged` and `touched` offsets account for every
    /// gap that an earlier read may have seen.
    pub fn cleaner_marks(&self) -> CleanerMarks {
        self.shared.cleaner.load().marks
    }
}
