//! The coordinator requests of a transactional producer.
//!
//! Brokers infer the transaction protocol version from each request's API version, so version 1
//! must cap the API versions.

use tokio::time::Instant;

use ottla_types::{ProducerEpoch, ProducerId};
use ottla_wire::{
    ErrorCode, Request,
    messages::{
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest,
        EndTxnRequest, GroupId, InitProducerIdRequest, TransactionalId, TxnOffsetCommitRequest,
        add_partitions_to_txn_request::AddPartitionsToTxnTopic,
        txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
    },
};

use super::TransactionConfig;
use crate::{
    cluster::{Cluster, ConnectionKind},
    connection::api_versions_request,
    error::code,
    group::{Coordinator, GroupError, GroupOffsets},
    leaders::{by_topic, text, wire_name},
    metadata::TopicPartition,
    producer::batch::Identity,
};

pub(super) const PRODUCE_V1_MAX: i16 = 11;
const TXN_OFFSET_COMMIT_V1_MAX: i16 = 4;
const END_TXN_V1_MAX: i16 = 4;
/// Later versions of AddPartitionsToTxn are reserved for brokers.
const ADD_PARTITIONS_MAX: i16 = 3;

/// The version of the transaction protocol (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The client adds each partition to the transaction, and keeps its epoch after a commit.
    V1,
    /// Brokers add the partitions, and every transaction has its own producer epoch.
    V2,
}

impl TransactionVersion {
    /// Returns the API version cap, given the last API version that implies protocol version 1.
    pub(super) const fn api_version_max(self, v1_max: i16) -> i16 {
        match self {
            TransactionVersion::V1 => v1_max,
            TransactionVersion::V2 => i16::MAX,
        }
    }
}

/// A transactional id with its coordinator and its current producer id and epoch.
pub(super) struct Session {
    pub(super) id: TransactionalId,
    pub(super) identity: Identity,
    pub(super) version: TransactionVersion,
    timeout_ms: i32,
    coordinator: Coordinator,
    /// The coordinator of the group whose offsets were sent last.
    group: Option<Coordinator>,
}

impl Session {
    /// Negotiates the protocol version and obtains a producer id.
    pub(super) async fn open(
        cluster: &Cluster,
        config: &TransactionConfig,
        deadline: Instant,
    ) -> Result<Session, GroupError> {
        let coordinator = Coordinator::for_transaction(cluster.clone(), &config.transactional_id);
        let versions = coordinator.call(
            ConnectionKind::Control,
            deadline,
            api_versions_request,
            |response| code(response.error_code),
        );
        let has_v2 = versions.await?.finalized_features.iter().any(|feature| {
            feature.name.as_str() == "transaction.version" && feature.max_version_level >= 2
        });
        let timeout_ms = i32::try_from(config.timeout.as_millis()).unwrap_or(i32::MAX);
        Ok(Session {
            id: TransactionalId(text(&config.transactional_id)),
            identity: init_producer_id(&coordinator, timeout_ms, None, deadline).await?,
            version: if has_v2 {
                config.version_max
            } else {
                TransactionVersion::V1
            },
            timeout_ms,
            coordinator,
            group: None,
        })
    }

    /// Obtains the next producer epoch, unless another producer has taken over the id (KIP-360).
    pub(super) async fn bump_epoch(&mut self, deadline: Instant) -> Result<(), GroupError> {
        let current = Some(self.identity);
        self.identity =
            init_producer_id(&self.coordinator, self.timeout_ms, current, deadline).await?;
        Ok(())
    }

    pub(super) async fn add_partition(
        &self,
        partition: &TopicPartition,
        deadline: Instant,
    ) -> Result<(), GroupError> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(wire_name(&partition.topic))
            .with_partitions(vec![partition.partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.identity.id.0.into())
            .with_v3_and_below_producer_epoch(self.identity.epoch.get())
            .with_v3_and_below_topics(vec![topic]);
        let coordinator = self.coordinator.capped(ADD_PARTITIONS_MAX);
        let added = call(&coordinator, request, deadline, |response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let rows = topics.flat_map(|topic| &topic.results_by_partition);
            first_error(rows.map(|row| row.partition_error_code))
        });
        added.await.map(drop)
    }

    pub(super) async fn send_offsets(
        &mut self,
        offsets: &GroupOffsets,
        deadline: Instant,
    ) -> Result<(), GroupError> {
        if self.version == TransactionVersion::V1 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id.clone())
                .with_producer_id(self.identity.id.0.into())
                .with_producer_epoch(self.identity.epoch.get())
                .with_group_id(GroupId(text(&offsets.group_id)));
            call(&self.coordinator, request, deadline, |response| {
                code(response.error_code)
            })
            .await?;
        }
        let request = self.offset_commit_request(offsets);
        self.group.take_if(|group| group.key() != offsets.group_id);
        let group = self.group.get_or_insert_with(|| {
            let version = self.version.api_version_max(TXN_OFFSET_COMMIT_V1_MAX);
            // Stop at TxnOffsetCommit v5, because v6 needs topic ids instead of names.
            Coordinator::new(self.coordinator.cluster().clone(), &offsets.group_id)
                .capped(version.min(5))
        });
        let committed = call(group, request, deadline, |response| {
            let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
            first_error(rows.map(|row| row.error_code))
        });
        committed.await.map(drop)
    }

    fn offset_commit_request(&self, offsets: &GroupOffsets) -> TxnOffsetCommitRequest {
        let topics = by_topic(offsets.offsets.clone()).into_iter();
        let topics = topics.map(|(name, partitions)| {
            let partitions = partitions.into_iter().map(|(index, offset)| {
                TxnOffsetCommitRequestPartition::default()
                    .with_partition_index(index)
                    .with_committed_offset(offset.offset)
                    .with_committed_leader_epoch(offset.leader_epoch.unwrap_or(-1))
                    .with_committed_metadata(Some(text(&offset.metadata)))
            });
            TxnOffsetCommitRequestTopic::default()
                .with_name(wire_name(&name))
                .with_partitions(partitions.collect())
        });
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.get())
            .with_group_id(GroupId(text(&offsets.group_id)))
            .with_generation_id_or_member_epoch(offsets.committer.generation_id)
            .with_member_id(text(&offsets.committer.member_id))
            .with_group_instance_id(offsets.committer.instance_id.as_deref().map(text))
            .with_topics(topics.collect())
    }

    pub(super) async fn wait_for_markers(&self, deadline: Instant) -> Result<(), GroupError> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![self.id.clone()]);
        let described = call(
            &self.coordinator,
            request,
            deadline,
            |response| match response.transaction_states.first() {
                Some(row) if row.transaction_state.starts_with("Prepare") => {
                    ErrorCode::ConcurrentTransactions
                }
                row => row.map_or(ErrorCode::None, |row| code(row.error_code)),
            },
        );
        described.await.map(drop)
    }

    /// Commits or aborts, and adopts the producer id and epoch that EndTxn v5 returns.
    pub(super) async fn end(&mut self, commit: bool, deadline: Instant) -> Result<(), GroupError> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.identity.id.0.into())
            .with_producer_epoch(self.identity.epoch.get())
            .with_committed(commit);
        let coordinator = self
            .coordinator
            .capped(self.version.api_version_max(END_TXN_V1_MAX));
        let ended = call(&coordinator, request, deadline, |response| {
            code(response.error_code)
        })
        .await?;
        if ended.producer_id.0 >= 0 {
            self.identity = identity(ended.producer_id.0, ended.producer_epoch);
        }
        Ok(())
    }
}

async fn init_producer_id(
    coordinator: &Coordinator,
    timeout_ms: i32,
    current: Option<Identity>,
    deadline: Instant,
) -> Result<Identity, GroupError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text(coordinator.key()))))
        .with_transaction_timeout_ms(timeout_ms)
        .with_producer_id(current.map_or(-1, |current| current.id.0).into())
        .with_producer_epoch(current.map_or(-1, |current| current.epoch.get()));
    let response = call(coordinator, request, deadline, |response| {
        code(response.error_code)
    })
    .await?;
    Ok(identity(response.producer_id.0, response.producer_epoch))
}

async fn call<R: Request + Clone>(
    coordinator: &Coordinator,
    request: R,
    deadline: Instant,
    error_of: fn(&R::Response) -> ErrorCode,
) -> Result<R::Response, GroupError> {
    coordinator
        .call(
            ConnectionKind::Control,
            deadline,
            |_| request.clone(),
            error_of,
        )
        .await
}

fn identity(id: i64, epoch: i16) -> Identity {
    Identity {
        id: ProducerId(id),
        epoch: ProducerEpoch::saturating(epoch),
    }
}

fn first_error(mut codes: impl Iterator<Item = i16>) -> ErrorCode {
    code(codes.find(|number| *number != 0).unwrap_or(0))
}
