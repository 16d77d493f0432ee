//! Lists the aborted transactions among the records of a `read_committed` fetch.

use std::ops::Range;

use ottla_types::Offset;

use super::LogReader;
use crate::error::ReadError;
use crate::producers::aborted::AbortedTransaction;

impl LogReader {
    /// Returns a number that changes whenever the log is truncated or forgets an aborted
    /// transaction.
    pub fn aborted_version(&self) -> u64 {
        self.shared.aborted.version()
    }

    /// Returns the aborted transactions that overlap `offsets`, in marker order. Take `version`
    /// from [`LogReader::aborted_version`] together with the last stable offset, before reading
    /// records.
    ///
    /// # Errors
    /// [`ReadError::Truncated`] if the version has changed. The records must not be served, because
    /// the list may no longer cover them.
    pub fn aborted_transactions(
        &self,
        version: u64,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let found = self.shared.aborted.overlapping(offsets);
        (self.aborted_version() == version)
            .then_some(found)
            .ok_or(ReadError::Truncated)
    }
}
