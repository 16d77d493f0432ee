//! Feeds committed batches to the ledger, and compares each replica with it.

use std::collections::BTreeSet;

use ottla_broker::driven::ReplicaSnapshot;
use ottla_coordinator::{
    OffsetsRecord,
    transaction::{Producer, TxnRecord},
};
use ottla_invariants::{BatchFacts, Violation};
use ottla_records::{BatchHeader, batches, decode_records, end_transaction};
use ottla_storage::AbortedTransaction;
use ottla_types::{Offset, PartitionId};

use super::Checker;
use crate::{
    models::ledger::partition::PartitionHistory,
    params::{MS, Micros, SECOND},
};

/// How long a transaction may stay open after its timeout in a healthy cluster (guarantee
/// `transactions-time-out`).
const ABORT_LIMIT: Micros = 15 * SECOND;

impl Checker<'_> {
    /// Reports the violation in `result`, if there is one.
    pub(crate) fn report(&mut self, result: Result<(), Violation>) {
        self.found(result.err().into_iter().collect());
    }

    /// Adds a replica's newly committed batches to the ledger.
    pub(super) fn fold_transactions(&mut self, replica: &ReplicaSnapshot) -> Option<()> {
        let id = replica.id;
        loop {
            let from = Offset::saturating(*self.transactions.folded.get(&id)?);
            let reader = replica
                .reader
                .as_ref()
                .filter(|_| from < replica.high_watermark)?;
            let (bytes, _) = reader
                .read(from, replica.high_watermark, 1 << 20, true)
                .ok()?;
            let mut next = None;
            for (header, batch) in batches(&bytes).map_while(Result::ok) {
                next = Some(header.next_offset().get());
                let result = self.fold_batch(id, &header, batch);
                self.report(result);
            }
            self.transactions.folded.insert(id, next?);
        }
    }

    fn fold_batch(
        &mut self,
        id: PartitionId,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), Violation> {
        if self.transactions.state.contains(&id) {
            return self.fold_states(id, header.base_offset, batch);
        }
        let Some(producer) = Producer::new(header.producer_id, header.producer_epoch) else {
            return Ok(());
        };
        let facts = BatchFacts::of(header);
        let topic = self.controllers.topic_name(id).unwrap_or_default();
        let ledger = &mut self.transactions.ledger;
        let marker = end_transaction(batch).ok().flatten();
        self.trace.line(self.now, || {
            format!(
                "{topic}-{} commits {} of {producer:?}, {marker:?}",
                id.partition, facts.base
            )
        });
        if let Some(marker) = marker {
            let aborted = ledger.on_marker(id, facts, marker)?;
            if let Some(compaction) = &mut self.checks.compaction {
                compaction.originals.abort(id, aborted);
            }
            return Ok(());
        }
        let sent = ledger.batches.get(&(id, producer, facts.sequence)).copied();
        let Some(number) = sent.or_else(|| transaction_of_offsets(batch)) else {
            return Err(Violation::new(
                "acked-records-survive",
                format!("{id}: no client sent {facts:?}"),
            ));
        };
        let history = ledger.partitions.entry(id).or_default();
        history.topic = topic;
        history.on_data(number, facts)?;
        ledger.check_open_transactions()
    }

    fn fold_states(&mut self, id: PartitionId, offset: i64, batch: &[u8]) -> Result<(), Violation> {
        for record in decode_records(batch, 1 << 20).unwrap_or_default() {
            let decoded = TxnRecord::decode(
                record.key.as_deref().unwrap_or_default(),
                record.value.as_deref(),
            );
            let Ok(Some(record)) = decoded else {
                return Err(Violation::new(
                    "atomic-transactions",
                    format!("a state record decodes to {decoded:?}"),
                ));
            };
            self.trace.line(self.now, || format!("{record:?}"));
            match &record.value {
                None => self.trace.reach("a transactional id expired"),
                Some(txn) if txn.next_producer_id.is_some() => {
                    self.trace.reach("a producer epoch was exhausted")
                }
                Some(_) => {}
            }
            self.transactions.ledger.on_state(id, offset, record)?;
        }
        Ok(())
    }

    /// Checks a replica's last stable offset. Also checks its aborted transaction index whenever
    /// the log was recovered, truncated or compacted, or the replica has become the leader
    /// (guarantee `read-committed-isolation`).
    pub(super) fn check_transactions(
        &mut self,
        node: usize,
        replica: &ReplicaSnapshot,
        was_leader: bool,
    ) -> Option<()> {
        let id = replica.id;
        let at = &self.nodes[node];
        let seen = self
            .checks
            .seen
            .get(&(node, id))
            .filter(|seen| seen.is_from(at.incarnation))?;
        let history = self.transactions.history(id, seen.high_watermark)?;
        let compacted = seen.stored.marks.touched.get();
        let complete_from = seen.log_start.max(compacted);
        let valid =
            history.last_stable(seen.log_start, compacted, seen.high_watermark, seen.log_end);
        let last_stable = replica.last_stable_offset.get();
        // A replica that could not read its transactions treats no record as stable.
        if last_stable <= seen.log_start && replica.reader.as_ref()?.damage().is_some() {
            return None;
        }
        // A follower that is copying a compacted range may not have reached the markers yet.
        if complete_from <= seen.high_watermark && !valid.contains(&last_stable) {
            self.violated(
                "read-committed-isolation",
                format!(
                    "broker {} {id}: last stable offset {last_stable}, expected {valid:?}",
                    at.id
                ),
            );
        } else if seen.was_reset || seen.stored.is_rewritten || seen.leads != was_leader {
            self.check_aborted_index(node, replica);
        }
        Some(())
    }

    /// Checks what a consumer would get from this replica's whole log if the replica led (guarantee
    /// `read-committed-isolation`).
    pub(crate) fn check_aborted_index(
        &mut self,
        node: usize,
        replica: &ReplicaSnapshot,
    ) -> Option<()> {
        let reader = replica.reader.as_ref()?;
        let mut from = replica.log_start_offset;
        let end = replica.last_stable_offset;
        let history = self
            .transactions
            .history(replica.id, replica.high_watermark.get())?;
        while from < end {
            let (bytes, _) = reader.read(from, end, 1 << 20, true).ok()?;
            let next = batches(&bytes)
                .map_while(Result::ok)
                .last()?
                .0
                .next_offset();
            let aborted = reader
                .aborted_transactions(reader.aborted_version(), from..next)
                .ok()?;
            if let Err(Violation { id, what }) = check_visibility(history, &aborted, &bytes) {
                self.violated(id, format!("broker {} {}: {what}", node + 1, replica.id));
                break;
            }
            from = next;
        }
        Some(())
    }

    /// Describes a producer or a transaction that has not finished after the faults.
    pub(crate) fn unfinished_transaction(&mut self) -> Option<String> {
        let limit = self.params.transactions?.timeout_ms * MS + ABORT_LIMIT;
        let transactions = &mut self.transactions;
        if transactions.running > 0 {
            return Some("a transactional producer cannot commit".to_owned());
        }
        let open = transactions
            .ledger
            .states
            .iter()
            .find(|(_, txn)| txn.state.is_open())?;
        let message = format!("{open:?} is still open");
        if self.now > *transactions.draining_since.get_or_insert(self.now) + limit {
            self.violated("transactions-time-out", message.clone());
        }
        Some(message)
    }
}

/// Returns the transaction number that a client stored as the metadata of its offset commit.
fn transaction_of_offsets(batch: &[u8]) -> Option<usize> {
    let record = decode_records(batch, 1 << 20).ok()?.pop()?;
    match OffsetsRecord::decode(record.key.as_deref()?, record.value.as_deref()).ok()?? {
        OffsetsRecord::Offset { value, .. } => value?.metadata.parse().ok(),
        _ => None,
    }
}

/// Checks that a consumer delivers exactly the committed batches of a fetch response.
pub(crate) fn check_visibility(
    history: &PartitionHistory,
    aborted: &[AbortedTransaction],
    bytes: &[u8],
) -> Result<(), Violation> {
    let mut upcoming = aborted.to_vec();
    let mut aborting = BTreeSet::new();
    for (header, batch) in batches(bytes).map_while(Result::ok) {
        let started =
            upcoming.extract_if(.., |aborted| aborted.first_offset < header.next_offset());
        aborting.extend(started.map(|aborted| aborted.producer_id.get()));
        let (rule, problem) = if header.attributes.is_control() {
            if let Ok(Some(marker)) = end_transaction(batch) {
                aborting.retain(|producer| marker.commit || *producer != header.producer_id);
                continue;
            }
            (
                "compaction-keeps-latest",
                "is a control batch without a marker",
            )
        } else if header.record_count == 0 || header.producer_id < 0 {
            continue;
        } else {
            let is_skipped =
                header.attributes.is_transactional() && aborting.contains(&header.producer_id);
            match (history.is_committed.get(&header.base_offset), is_skipped) {
                (None, _) => ("read-committed-isolation", "belongs to an open transaction"),
                (Some(false), false) => {
                    ("read-committed-isolation", "was aborted but is delivered")
                }
                (Some(true), true) => ("read-committed-isolation", "was committed but is skipped"),
                (Some(_), _) => continue,
            }
        };
        let message = format!("the batch at {} {problem}; {aborted:?}", header.base_offset);
        return Err(Violation::new(rule, message));
    }
    Ok(())
}
