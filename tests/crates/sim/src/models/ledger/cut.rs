//! Checks that a restore point has each transaction whole or not at all (guarantee
//! `consistent-restore`).

use std::collections::BTreeMap;

use ottla_types::PartitionId;

use super::Ledger;

impl Ledger {
    /// Checks that the logs, truncated to `ends`, form a consistent cut: recovery would finish
    /// every transaction as its coordinator decided. Returns whether any transaction is unfinished
    /// at `ends`.
    pub(crate) fn check_cut(&self, ends: &BTreeMap<PartitionId, i64>) -> Result<bool, String> {
        let has = |id: &PartitionId, offset: i64| ends.get(id).is_some_and(|end| offset < *end);
        let mut is_unfinished = false;
        for (id, history) in &self.partitions {
            for (marker, span) in history.spans() {
                let transaction = &self.transactions[span.transaction];
                // The job's transaction state records below `ends`, from this transaction's
                // decision on.
                let states = self
                    .decided_at
                    .get(&span.transaction)
                    .map_or(&[][..], |at| &self.state_log[&transaction.job][*at..]);
                let mut states = states
                    .iter()
                    .take_while(|state| has(&state.id, state.offset));
                let is_decided = states.next().is_some();
                let is_completed = states.any(|state| !state.is_prepared);
                let has_marker = marker.is_some_and(|offset| has(id, offset));
                let records = span
                    .batches
                    .iter()
                    .filter(|batch| has(id, batch.base))
                    .count();
                let commits = is_decided && transaction.decision == Some(true);
                is_unfinished |= records > 0 && !has_marker;
                let problem = if commits && records < span.batches.len() {
                    "is committed, but lacks records"
                } else if has_marker && !is_decided {
                    "has no decision, but a marker"
                } else if is_completed && records > 0 && !has_marker {
                    "is complete, but lacks its marker"
                } else {
                    continue;
                };
                return Err(format!("{transaction:?} {problem} in {id}"));
            }
        }
        Ok(is_unfinished)
    }
}
