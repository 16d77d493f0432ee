//! Encodes a Produce request and interprets its response.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use ottla_records::Codec;
use ottla_types::BrokerId;
use ottla_wire::{
    ErrorCode, ProduceRequestData, ProduceTopicData, StrBytes, TopicKey, decode_response,
    messages::{
        ProduceRequest,
        produce_response::{PartitionProduceResponse, ProduceResponse},
    },
};

use super::{batch::Batch, config::Acks, queue::Outcome, record::DeliveryError};
use crate::{
    cluster::Cluster,
    connection::{Connection, PendingResponse},
    error::{RequestError, code},
    metadata::{Metadata, Node, TopicPartition},
};

/// The last Produce version that identifies topics by name.
pub(super) const LAST_BY_NAME: i16 = 12;

/// An in-flight Produce request.
pub(super) struct Sent {
    pub(super) response: PendingResponse,
    pub(super) version: i16,
    /// The name or id sent for each topic, used to match the response.
    pub(super) keys: BTreeMap<std::sync::Arc<str>, TopicKey>,
}

/// Encodes the batches and hands them to the connection.
pub(super) fn send(
    connection: &Connection,
    metadata: &Metadata,
    batches: &mut [Batch],
    acks: Acks,
    codec: Codec,
    request_timeout: Duration,
) -> Result<Sent, RequestError> {
    let id_of = |batch: &Batch| metadata.topic(&batch.partition.topic)?.id;
    let all_have_ids = batches.iter().all(|batch| id_of(batch).is_some());
    let cap = if all_have_ids { i16::MAX } else { LAST_BY_NAME };
    let transaction = batches.first().and_then(|batch| batch.transaction.as_ref());
    let cap = transaction.map_or(cap, |transaction| cap.min(transaction.produce_version_max));
    let transactional_id = transaction.map(|transaction| transaction.id.clone());
    let version = connection.version_of::<ProduceRequest>(cap)?;
    let mut keys = BTreeMap::new();
    let mut topics: BTreeMap<std::sync::Arc<str>, Vec<(i32, Bytes)>> = BTreeMap::new();
    for batch in batches {
        let name = batch.partition.topic.clone();
        let key = match id_of(batch) {
            Some(id) if version > LAST_BY_NAME => TopicKey::Id(id.uuid()),
            Some(_) | None => TopicKey::Name(StrBytes::from_string(name.to_string())),
        };
        keys.insert(name.clone(), key);
        let records = batch.encoded(codec);
        topics
            .entry(name.clone())
            .or_default()
            .push((batch.partition.partition, records));
    }
    let topics = topics.into_iter().filter_map(|(name, partitions)| {
        let topic = keys.get(&name)?.clone();
        Some(ProduceTopicData { topic, partitions })
    });
    let data = ProduceRequestData {
        transactional_id,
        acks: acks.to_wire(),
        timeout_ms: i32::try_from(request_timeout.as_millis()).unwrap_or(i32::MAX),
        topics: topics.collect(),
    };
    let frame = data.encode(version, connection.client_id())?;
    let response = connection.start(frame, acks != Acks::None, Instant::now() + request_timeout)?;
    Ok(Sent {
        response,
        version,
        keys,
    })
}

/// The outcome of a Produce request for each partition.
pub(super) struct PartitionOutcomes {
    outcomes: BTreeMap<TopicPartition, Outcome>,
    missing: Outcome,
    /// Whether an error calls for a metadata refresh.
    pub(super) is_metadata_stale: bool,
    /// Whether the producer has exceeded a quota.
    pub(super) is_throttled: bool,
}

impl PartitionOutcomes {
    /// Uses the same outcome for every partition.
    pub(super) fn all(outcome: Outcome, is_metadata_stale: bool) -> PartitionOutcomes {
        PartitionOutcomes {
            outcomes: BTreeMap::new(),
            missing: outcome,
            is_metadata_stale,
            is_throttled: false,
        }
    }

    /// Returns the outcomes for a request that received no usable response.
    pub(super) fn failed(error: &RequestError) -> PartitionOutcomes {
        let is_temporary = error.is_retriable() || matches!(error, RequestError::NotSentInTime);
        let outcome = if is_temporary || error.may_have_happened() {
            Outcome::Retry {
                reason: error.to_string(),
                may_have_happened: error.may_have_happened(),
                immediately: false,
            }
        } else {
            Outcome::Failed(DeliveryError::Unsupported(error.to_string()))
        };
        PartitionOutcomes::all(outcome, true)
    }

    pub(super) fn take(&mut self, partition: &TopicPartition) -> Outcome {
        self.outcomes
            .remove(partition)
            .unwrap_or_else(|| self.missing.clone())
    }
}

/// Decodes a Produce response and applies its leader hints to the metadata (KIP-951).
pub(super) fn parse_response(
    cluster: &Cluster,
    version: i16,
    keys: &BTreeMap<std::sync::Arc<str>, TopicKey>,
    bytes: Bytes,
) -> PartitionOutcomes {
    let response = match decode_response::<ProduceRequest>(version, bytes) {
        Ok(response) => response,
        Err(error) => return PartitionOutcomes::failed(&RequestError::Codec(error)),
    };
    let mut outcomes = PartitionOutcomes::all(
        Outcome::Retry {
            reason: "the response does not include the partition".to_owned(),
            may_have_happened: true,
            immediately: false,
        },
        false,
    );
    outcomes.is_throttled = response.throttle_time_ms > 0;
    for (name, key) in keys {
        let found = response.responses.iter().find(|topic| match key {
            TopicKey::Id(id) => topic.topic_id == *id,
            TopicKey::Name(name) => topic.name.0 == *name,
        });
        for row in found.iter().flat_map(|topic| &topic.partition_responses) {
            let partition = TopicPartition::new(name.clone(), row.index);
            let learned_leader = learn_leader(cluster, &partition, row, &response);
            let error = code(row.error_code);
            outcomes.is_metadata_stale |= crate::error::is_stale_metadata(error) && !learned_leader;
            let outcome = outcome(error, row, learned_leader);
            outcomes.outcomes.insert(partition, outcome);
        }
    }
    outcomes
}

fn learn_leader(
    cluster: &Cluster,
    partition: &TopicPartition,
    row: &PartitionProduceResponse,
    response: &ProduceResponse,
) -> bool {
    let hint = &row.current_leader;
    let Some(leader) = BrokerId::new(hint.leader_id.0) else {
        return false;
    };
    let endpoint = response
        .node_endpoints
        .iter()
        .find(|node| node.node_id == hint.leader_id);
    let endpoint = endpoint.map(|node| Node {
        id: leader,
        host: node.host.to_string(),
        port: node.port,
        rack: node.rack.as_ref().map(ToString::to_string),
    });
    cluster.learn_leader(partition, leader, hint.leader_epoch, endpoint)
}

fn outcome(error: ErrorCode, row: &PartitionProduceResponse, learned_leader: bool) -> Outcome {
    match error {
        ErrorCode::None => Outcome::Written {
            base_offset: (row.base_offset >= 0).then_some(row.base_offset),
            log_append_time: (row.log_append_time_ms >= 0).then_some(row.log_append_time_ms),
        },
        // An earlier attempt wrote the batch, but the broker no longer knows its offset.
        ErrorCode::DuplicateSequenceNumber => Outcome::Written {
            base_offset: None,
            log_append_time: None,
        },
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId => {
            Outcome::OutOfOrder { code: error }
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            Outcome::TooLarge { code: error }
        }
        _ if error.is_retriable() => Outcome::Retry {
            reason: error.to_string(),
            may_have_happened: may_be_written(error),
            immediately: learned_leader,
        },
        _ => Outcome::Failed(DeliveryError::Rejected {
            code: error,
            message: row.error_message.as_ref().map(ToString::to_string),
            may_have_happened: may_be_written(error),
        }),
    }
}

/// Returns whether a broker can return this error after it has appended the batch.
const fn may_be_written(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
            | ErrorCode::NetworkException
            | ErrorCode::UnknownServerError
    )
}
