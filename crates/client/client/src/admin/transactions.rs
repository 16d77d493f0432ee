//! Admin calls that inspect and abort transactions (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;

use ottla_types::{BrokerId, ProducerId, Reported, TxnState};
use ottla_wire::{
    ErrorCode,
    messages::{
        DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
        TransactionalId, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};

use super::{Admin, AdminError, ProducerState, route::missing_in_response};
use crate::{
    cluster::ConnectionKind,
    error::{check, code},
    group::Coordinator,
    leaders::{PartitionQuery, query_leaders, text, wire_name},
    metadata::TopicPartition,
};

/// A transactional id in a ListTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// The broker that coordinates the transactional id.
    pub coordinator: BrokerId,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The state of the transactional id.
    pub state: Reported<TxnState>,
}

/// The coordinator's state for one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The broker that coordinates the transactional id.
    pub coordinator: BrokerId,
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The current producer epoch.
    pub producer_epoch: i16,
    /// The state of the transactional id.
    pub state: Reported<TxnState>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// Start of the current or most recent transaction, in Unix milliseconds.
    pub start_time_ms: Option<i64>,
    /// The partitions of the current transaction that still need a marker.
    pub partitions: BTreeSet<TopicPartition>,
}

impl Admin {
    /// Lists the transactional ids of all brokers.
    ///
    /// # Errors
    /// The request to any broker failed.
    pub async fn list_transactions(
        &self,
    ) -> Result<BTreeMap<String, TransactionListing>, AdminError> {
        let brokers = self.brokers(self.deadline()).await?.into_iter();
        let calls = brokers.map(|broker| self.list_transactions_on(broker));
        Ok(try_join_all(calls).await?.into_iter().flatten().collect())
    }

    /// Lists the transactional ids that one broker coordinates.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn list_transactions_on(
        &self,
        broker: BrokerId,
    ) -> Result<Vec<(String, TransactionListing)>, AdminError> {
        let build = |_version: i16| ListTransactionsRequest::default();
        let listed = self.send_to_coordinators(broker, build, |response| response.error_code);
        let response = listed.await?;
        let rows = response.transaction_states.iter().map(|row| {
            let listing = TransactionListing {
                coordinator: broker,
                producer_id: ProducerId(row.producer_id.0),
                state: Reported::from_name(&row.transaction_state),
            };
            (row.transactional_id.0.to_string(), listing)
        });
        Ok(rows.collect())
    }

    /// Describes a transactional id.
    ///
    /// # Errors
    /// The request failed, or the id is unknown (TRANSACTIONAL_ID_NOT_FOUND).
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<TransactionDescription, AdminError> {
        let deadline = self.deadline();
        let coordinator = Coordinator::for_transaction(self.cluster.clone(), id);
        let build = |_version: i16| {
            DescribeTransactionsRequest::default()
                .with_transactional_ids(vec![TransactionalId(text(id))])
        };
        let described = coordinator.call(ConnectionKind::Control, deadline, build, |response| {
            let row = response.transaction_states.first();
            row.map_or(ErrorCode::None, |row| code(row.error_code))
        });
        let row = described.await?.transaction_states.pop();
        let row = row.ok_or_else(|| missing_in_response(id))?;
        let coordinator = coordinator.find(deadline).await?;
        let partitions = row.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(|index| TopicPartition::new(&*topic.topic.0, *index))
        });
        Ok(TransactionDescription {
            coordinator,
            producer_id: ProducerId(row.producer_id.0),
            producer_epoch: row.producer_epoch,
            state: Reported::from_name(&row.transaction_state),
            timeout_ms: row.transaction_timeout_ms,
            start_time_ms: Some(row.transaction_start_time_ms).filter(|time| *time >= 0),
            partitions: partitions.collect(),
        })
    }

    /// Fences the producer of a transactional id, which aborts its open transaction.
    ///
    /// # Errors
    /// The request failed, or the id is unknown.
    pub async fn fence_producer(&self, id: &str) -> Result<(), AdminError> {
        let timeout_ms = self.describe_transaction(id).await?.timeout_ms;
        let build = |_version: i16| {
            InitProducerIdRequest::default()
                .with_transactional_id(Some(TransactionalId(text(id))))
                .with_transaction_timeout_ms(timeout_ms)
        };
        Coordinator::for_transaction(self.cluster.clone(), id)
            .call(
                ConnectionKind::Control,
                self.deadline(),
                build,
                |response| code(response.error_code),
            )
            .await?;
        Ok(())
    }

    /// Writes an abort marker for `producer` to one partition, bypassing the coordinator. Use this
    /// only for a hanging transaction: any other transaction could still commit on its other
    /// partitions.
    ///
    /// # Errors
    /// The request failed, or the partition has seen a later producer or coordinator epoch.
    pub async fn abort_transaction(
        &self,
        partition: &TopicPartition,
        producer: &ProducerState,
    ) -> Result<(), AdminError> {
        let build = |_: &[PartitionQuery<()>], _version: i16| {
            let topic = WritableTxnMarkerTopic::default()
                .with_name(wire_name(&partition.topic))
                .with_partition_indexes(vec![partition.partition]);
            let marker = WritableTxnMarker::default()
                .with_producer_id(producer.producer_id.0.into())
                .with_producer_epoch(i16::try_from(producer.producer_epoch).unwrap_or(-1))
                .with_coordinator_epoch(producer.coordinator_epoch.unwrap_or(0))
                .with_transaction_result(false)
                .with_topics(vec![topic]);
            WriteTxnMarkersRequest::default().with_markers(vec![marker])
        };
        let read = |response: WriteTxnMarkersResponse| {
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let rows = topics.flat_map(|topic| &topic.partitions);
            rows.map(|row| (partition.clone(), check(row.error_code)))
                .collect()
        };
        let wanted = BTreeMap::from([(partition.clone(), ())]);
        let results = query_leaders(&self.cluster, wanted, self.deadline(), build, read).await;
        Ok(results.into_values().collect::<Result<(), _>>()?)
    }
}
