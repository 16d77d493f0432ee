//! Assigns operations to transactions, and applies each transaction's outcome to its writes.
//!
//! A write in an aborted transaction becomes a failed write, and a write in a transaction with an
//! unknown outcome becomes an unknown write. Most rules therefore need no transaction logic.

use crate::format::{FormatError, Op};

use super::{
    History, Outcome, Transaction,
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

/// Limits the outcome of each transactional write to the outcome of its transaction.
pub(super) fn apply_outcomes(history: &mut History) {
    let aborted = history.texts.intern("its transaction did not commit");
    history.transaction_of.retain(|index, transaction| {
        let commit = history.transactions[*transaction as usize].commit;
        let commit = commit.map(|commit| history.operations[commit as usize]);
        let operation = &mut history.operations[*index as usize];
        if operation.outcome == Outcome::Fail {
            return false;
        }
        if !matches!(operation.op, Op::Send | Op::CommitOffset) {
            return true;
        }
        if let Some(commit) = commit.filter(|commit| commit.outcome != Outcome::Fail) {
            operation.completed_at = operation.completed_at.max(commit.completed_at);
            if commit.outcome == Outcome::Info {
                operation.outcome = Outcome::Info;
            }
        } else {
            operation.outcome = Outcome::Fail;
            history.errors.extend(aborted.map(|text| (*index, text)));
        }
        true
    });
}
