//! Assigns operations to transactions.

use crate::format::FormatError;

use super::{
    Transaction,
    builder::{Builder, LineContext},
    fill::to_index,
};

impl Builder {
    pub(super) fn begin_transaction(&mut self, at: LineContext) -> Result<(), FormatError> {
        let index = to_index(at, "op", self.history.transactions.len())?;
        if self.open_transactions.insert(at.process, index).is_some() {
            return Err(at.error("op", "this process already has an open transaction"));
        }
        self.history.transactions.push(Transaction {
            process: at.process,
            line: at.line_number(),
            commit: None,
        });
        Ok(())
    }

    /// Ends the process's open transaction with the given commit operation, or `None` for an abort.
    pub(super) fn end_transaction(
        &mut self,
        at: LineContext,
        commit: Option<u32>,
    ) -> Result<(), FormatError> {
        let index = self.open_transactions.remove(&at.process);
        let index = index.ok_or_else(|| at.error("op", "this process has no open transaction"))?;
        self.history.transactions[index as usize].commit = commit;
        Ok(())
    }
}
