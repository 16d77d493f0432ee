//! Compares what transactional clients requested with what the committed logs contain.

mod cut;
pub(crate) mod partition;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_coordinator::transaction::{Producer, TxnMetadata, TxnRecord, TxnState};
use ottla_invariants::{BatchFacts, Violation};
use ottla_metadata::MissedMarker;
use ottla_records::EndTransaction;
use ottla_types::PartitionId;

use self::partition::{PartitionHistory, Span};

/// One transaction as its client sees it, with the outcome that the coordinator has committed.
#[derive(Debug)]
pub(crate) struct Transaction {
    /// The transactional id.
    pub(crate) job: String,
    pub(crate) producer: Producer,
    /// The input offsets that the transaction processes.
    pub(crate) input: Range<i64>,
    /// Whether the client has sent a commit, which it does only after all writes were acknowledged.
    pub(crate) wants_commit: bool,
    /// True for a commit, false for an abort.
    pub(crate) decision: Option<bool>,
}

/// A committed record of `__transaction_state`.
struct StateRecord {
    id: PartitionId,
    offset: i64,
    is_prepared: bool,
}

/// The reference state of all transactions.
#[derive(Default)]
pub(crate) struct Ledger {
    /// All transactions that clients have begun, by number.
    pub(crate) transactions: Vec<Transaction>,
    /// The transaction of each produced batch, by partition, producer and base sequence.
    pub(crate) batches: BTreeMap<(PartitionId, Producer, i32), usize>,
    pub(crate) partitions: BTreeMap<PartitionId, PartitionHistory>,
    /// The committed coordinator state of each transactional id.
    pub(crate) states: BTreeMap<String, TxnMetadata>,
    /// All records of each transactional id.
    state_log: BTreeMap<String, Vec<StateRecord>>,
    /// For each transaction, the position of its commit or abort decision in `state_log`.
    decided_at: BTreeMap<usize, usize>,
    /// Each job's input offset after its last committed transaction.
    progress: BTreeMap<String, i64>,
    /// The producer ids and epochs that clients have received.
    granted: BTreeSet<Producer>,
    /// The transaction markers that the metadata keeps for each soft-deleted partition (guarantee
    /// `complete-undelete`).
    pub(crate) missed: BTreeMap<PartitionId, Vec<MissedMarker>>,
}

impl Ledger {
    pub(crate) fn progress(&self, job: &str) -> i64 {
        self.progress.get(job).copied().unwrap_or(0)
    }

    /// Handles a committed record of `__transaction_state`.
    pub(crate) fn on_state(
        &mut self,
        id: PartitionId,
        offset: i64,
        record: TxnRecord,
    ) -> Result<(), Violation> {
        let is_prepared = record
            .value
            .as_ref()
            .is_some_and(|txn| txn.state.is_prepared());
        let log = self.state_log.entry(record.transactional_id.clone());
        log.or_default().push(StateRecord {
            id,
            offset,
            is_prepared,
        });
        let before = self.states.remove(&record.transactional_id);
        let is_open = record.value.as_ref().is_some_and(|txn| txn.state.is_open());
        if before.is_some_and(|txn| txn.state == TxnState::Ongoing) && !is_open {
            return Err(Violation::new(
                "atomic-transactions",
                format!("{record:?} ends a transaction without a decision"),
            ));
        }
        self.states
            .extend(record.value.map(|txn| (record.transactional_id, txn)));
        self.check_open_transactions()
    }

    /// Handles a committed marker. Returns the batches that it aborts.
    pub(crate) fn on_marker(
        &mut self,
        id: PartitionId,
        batch: BatchFacts,
        marker: EndTransaction,
    ) -> Result<&[BatchFacts], Violation> {
        let Some(span) = self
            .partitions
            .entry(id)
            .or_default()
            .on_marker(batch, marker)?
        else {
            return Ok(&[]);
        };
        let transaction = &self.transactions[span.transaction];
        if transaction.decision != Some(marker.commit) {
            return Err(Violation::new(
                "atomic-transactions",
                format!("{id}: {marker:?} at {} ends {transaction:?}", batch.base),
            ));
        }
        Ok(if marker.commit { &[] } else { &span.batches })
    }

    /// Checks that the coordinator's committed state covers every transaction that is open in a
    /// partition, and records the decisions in that state.
    pub(crate) fn check_open_transactions(&mut self) -> Result<(), Violation> {
        let mut decided = Vec::new();
        for (id, history) in &self.partitions {
            for span in history.open.values() {
                if let Some(marker) = self.missed_marker(*id, span) {
                    decided.push((span.transaction, marker.commit));
                    continue;
                }
                let transaction = &self.transactions[span.transaction];
                let state = self.states.get(&transaction.job);
                let covers = |txn: &&TxnMetadata| {
                    let is_current = match txn.state {
                        TxnState::Ongoing => {
                            txn.producer == transaction.producer && transaction.decision.is_none()
                        }
                        other => other.is_prepared() && txn.producer.id == transaction.producer.id,
                    };
                    is_current
                        && txn
                            .partitions
                            .get(&history.topic)
                            .is_some_and(|set| set.contains(&id.partition))
                };
                let Some(txn) = state.filter(covers) else {
                    let message =
                        format!("{id}: {transaction:?} is open, but its coordinator has {state:?}");
                    return Err(Violation::new("atomic-transactions", message));
                };
                decided.extend(
                    txn.state
                        .decision()
                        .map(|commit| (span.transaction, commit)),
                );
            }
        }
        decided
            .into_iter()
            .try_for_each(|(number, commit)| self.decide(number, commit))
    }

    /// Returns the marker that will end an open transaction once its partition is undeleted.
    fn missed_marker(&self, id: PartitionId, span: &Span) -> Option<&MissedMarker> {
        let first = span.batches.first()?;
        self.missed.get(&id)?.iter().find(|marker| {
            marker.producer_id.get() == first.producer_id
                && marker.leader_epoch.get() >= first.leader_epoch
        })
    }

    fn decide(&mut self, number: usize, commit: bool) -> Result<(), Violation> {
        let transaction = &mut self.transactions[number];
        let latest = self.state_log[&transaction.job].len() - 1;
        self.decided_at.entry(number).or_insert(latest);
        let progress = self.progress.entry(transaction.job.clone()).or_default();
        let (rule, problem) = match transaction.decision.replace(commit) {
            Some(earlier) if earlier != commit => (
                "atomic-transactions",
                "had the opposite outcome before".to_owned(),
            ),
            Some(_) => return Ok(()),
            None if !commit => return Ok(()),
            None if !transaction.wants_commit => (
                "transaction-fencing",
                "commits without its client's request".to_owned(),
            ),
            None if transaction.input.start != *progress => (
                "atomic-transactions",
                format!("commits, but input {progress} is next"),
            ),
            None => {
                *progress = transaction.input.end;
                return Ok(());
            }
        };
        Err(Violation::new(rule, format!("{transaction:?} {problem}")))
    }

    /// Checks a successful InitProducerId response.
    pub(crate) fn on_initialized(&mut self, producer: Producer) -> Result<(), Violation> {
        let open = self.partitions.iter().filter_map(|(id, history)| {
            history
                .open
                .get(&producer.id.get())
                .filter(|span| self.missed_marker(*id, span).is_none())
        });
        let mut open = open.map(|span| &self.transactions[span.transaction]);
        if let Some(earlier) = open.find(|transaction| transaction.producer < producer) {
            return Err(Violation::new(
                "transaction-fencing",
                format!("{producer:?} is initialized while {earlier:?} is open"),
            ));
        }
        self.on_granted(producer)
    }

    /// Checks that no client has received this producer id and epoch before.
    pub(crate) fn on_granted(&mut self, producer: Producer) -> Result<(), Violation> {
        if producer.epoch.get() == i16::MAX || !self.granted.insert(producer) {
            return Err(Violation::new(
                "transaction-fencing",
                format!("{producer:?} is reserved or was granted before"),
            ));
        }
        Ok(())
    }

    /// Checks a successful EndTxn response.
    pub(crate) fn on_ended(&self, number: usize) -> Result<(), Violation> {
        let transaction = &self.transactions[number];
        if transaction.wants_commit && transaction.decision != Some(true) {
            return Err(Violation::new(
                "atomic-transactions",
                format!("the commit of {transaction:?} was acknowledged"),
            ));
        }
        Ok(())
    }
}
