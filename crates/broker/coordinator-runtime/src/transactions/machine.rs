//! Adapts the pure transaction coordinator to the runtime's [`StateMachine`] trait.

use std::fmt::Display;

use bytes::Bytes;

use ottla_coordinator::{
    CoordinatorError, Effect, Now, PersistToken, StateBudget,
    transaction::{
        Cluster, Route, TxnCompletion, TxnCoordinator, TxnError, TxnOutbound, TxnRecord, TxnReply,
    },
};
use ottla_ledger::Tenant;
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, MonotonicMs, PartitionId, PartitionIndex, ProducerId};

use crate::{
    config::RuntimeConfig,
    machine::{Context, Entry, StateMachine},
};

use super::config::TransactionsConfig;

/// The gauges of a broker's transaction coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionMetrics {
    pub transactional_ids: usize,
    /// Number of ongoing or prepared transactions.
    pub open: usize,
    /// Age of the oldest ongoing or prepared transaction; zero if there is none.
    pub oldest_open_ms: u64,
    /// Number of markers that are not yet known to be committed.
    pub pending_markers: usize,
}

impl StateMachine for TxnCoordinator {
    const NAME: &'static str = "transactions";
    const CHECKPOINT_FORMAT: ottla_format::Format = ottla_format::TRANSACTION_CHECKPOINT;

    type Config = TransactionsConfig;
    type Record = TxnRecord;
    type Reply = Result<TxnReply, TxnError>;
    type Error = TxnError;
    type Outbound = TxnOutbound;
    type Completion = TxnCompletion;
    type Metrics = TransactionMetrics;

    fn runtime_config(config: &TransactionsConfig) -> RuntimeConfig {
        config.runtime()
    }

    fn new(config: &TransactionsConfig, budget: StateBudget) -> TxnCoordinator {
        TxnCoordinator::new(config.rules, budget)
    }

    fn set_caller(&mut self, caller: Option<Tenant>) {
        TxnCoordinator::set_caller(self, caller);
    }

    fn is_fatal(error: &TxnError) -> bool {
        !error.is_retriable()
    }

    fn encode(record: &TxnRecord) -> Option<(Bytes, Option<Bytes>)> {
        record.encode().ok()
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<TxnRecord>, impl Display> {
        TxnRecord::decode(key, value)
    }

    fn apply(&mut self, _: Now, entry: Entry<TxnRecord>) {
        if let Entry::Record(record) = entry {
            TxnCoordinator::apply(self, record);
        }
    }

    fn snapshot_after(&self, after: Option<&str>) -> Option<(&str, Vec<TxnRecord>)> {
        let (id, txn) = self.committed(after).next()?;
        let record = TxnRecord {
            transactional_id: id.to_owned(),
            value: Some(txn.into_owned()),
        };
        Some((id, vec![record]))
    }

    fn set_batch_bytes_max(&mut self, bytes: usize) {
        TxnCoordinator::set_batch_bytes_max(self, bytes);
    }

    fn activate(&mut self, cx: Context<'_>, epoch: LeaderEpoch) {
        TxnCoordinator::activate(self, cx.now, &cx, epoch);
    }

    fn deactivate(&mut self) {
        TxnCoordinator::deactivate(self);
    }

    fn take_effects(&mut self) -> Vec<Effect<TxnRecord, Self::Reply, TxnOutbound>> {
        TxnCoordinator::take_effects(self)
    }

    fn on_persisted(
        &mut self,
        cx: Context<'_>,
        token: PersistToken,
        result: Result<(), CoordinatorError>,
    ) {
        TxnCoordinator::on_persisted(self, cx.now, &cx, token, result);
    }

    fn on_completed(&mut self, cx: Context<'_>, completion: TxnCompletion) {
        TxnCoordinator::on_completed(self, cx.now, &cx, completion);
    }

    fn next_deadline(&self) -> Option<MonotonicMs> {
        TxnCoordinator::next_deadline(self)
    }

    fn on_time(&mut self, cx: Context<'_>) {
        TxnCoordinator::on_time(self, cx.now, &cx);
    }

    fn expire(&mut self, cx: Context<'_>) {
        TxnCoordinator::expire(self, cx.now, &cx);
    }

    fn is_affected(_: &Image, _: &Image) -> bool {
        true
    }

    fn on_metadata(&mut self, cx: Context<'_>, _: &Image) {
        TxnCoordinator::on_metadata(self, cx.now, &cx);
    }

    fn add_metrics(&self, now: Now, metrics: &mut TransactionMetrics) {
        metrics.transactional_ids += self.id_count();
        for (txn, pending_markers) in self.unfinished() {
            metrics.open += 1;
            metrics.oldest_open_ms = metrics.oldest_open_ms.max(txn.age_ms(now.wall));
            metrics.pending_markers += pending_markers;
        }
    }
}

impl Cluster for Context<'_> {
    fn predates_restore(&self, producer: ProducerId) -> bool {
        self.image.predates_restore(producer)
    }

    fn topic_name(&self, id: PartitionId) -> Option<&str> {
        let topic = self.image.topics.get(&id.topic_id)?;
        topic
            .partitions
            .contains_key(&id.partition)
            .then_some(topic.name.as_str())
    }

    fn route(&self, topic: &str, partition: PartitionIndex) -> Option<Route> {
        let topic = self.image.topic(topic)?;
        let record = topic.partitions.get(&partition)?;
        Some(Route {
            partition: PartitionId {
                topic_id: topic.topic_id,
                partition,
            },
            leader: record.leader(),
            leader_epoch: record.leader_epoch(),
        })
    }

    fn missed_route(
        &self,
        name: &str,
        partition: PartitionIndex,
        producer: ProducerId,
    ) -> Option<Route> {
        self.image
            .soft_deleted_topics
            .iter()
            .find_map(|(&topic_id, topic)| {
                let record = (topic.name == name).then(|| topic.partitions.get(&partition))??;
                (!record.has_missed_marker(producer)).then_some(Route {
                    partition: PartitionId {
                        topic_id,
                        partition,
                    },
                    leader: None,
                    leader_epoch: record.leader_epoch(),
                })
            })
    }
}
