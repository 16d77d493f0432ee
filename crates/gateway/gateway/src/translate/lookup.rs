//! Resolves the topics, partitions and leaders of a request in the metadata image.

use std::sync::Arc;

use uuid::Uuid;

use ottla_config::ServerConfig;
use ottla_coordinator_runtime::{
    groups::GroupType,
    transactions::{Producer, TxnError},
};
use ottla_metadata::{Image, PartitionRecord, TopicImage};
use ottla_types::{BrokerId, PartitionId, PartitionIndex, TopicId};
use ottla_wire::{ErrorCode, TopicKey, messages};

use crate::translate::{
    endpoints::endpoint,
    rejection::{Rejection, reject},
};

type TopicResult<'a> = Result<&'a Arc<TopicImage>, ErrorCode>;

/// Returns the topic with this name or id, or the error code for an unknown topic.
pub fn topic<'a>(image: &'a Image, key: &TopicKey) -> TopicResult<'a> {
    match key {
        TopicKey::Name(name) => topic_by_name(image, name),
        TopicKey::Id(id) => topic_by_id(image, *id),
    }
}

/// Looks up a topic by name, without authorizing it.
///
/// # Errors
/// Returns UNKNOWN_TOPIC_OR_PARTITION if the topic does not exist.
pub fn topic_by_name<'a>(image: &'a Image, name: &str) -> TopicResult<'a> {
    image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Looks up a topic by the id in a request, without authorizing it.
///
/// # Errors
/// Returns UNKNOWN_TOPIC_ID if the id is not valid or no topic has it.
pub fn topic_by_id(image: &Image, id: Uuid) -> TopicResult<'_> {
    let topic = TopicId::new(id).and_then(|id| image.topics.get(&id));
    topic.ok_or(ErrorCode::UnknownTopicId)
}

/// Returns a topic's id for a response: the zero UUID if the topic does not exist.
pub fn topic_id(image: &Image, name: &str) -> Uuid {
    image
        .topic(name)
        .map_or(Uuid::nil(), |topic| topic.topic_id.uuid())
}

/// Returns the id of a topic's partition.
///
/// # Errors
/// Returns UNKNOWN_TOPIC_OR_PARTITION if the topic has no partition with this index.
pub fn partition(topic: &TopicImage, index: i32) -> Result<PartitionId, ErrorCode> {
    let partition = PartitionIndex::new(index)
        .filter(|partition| topic.partitions.contains_key(partition))
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(PartitionId {
        topic_id: topic.topic_id,
        partition,
    })
}

/// Returns the id of the partition that a request names by topic and index, without authorizing it.
///
/// # Errors
/// Returns UNKNOWN_TOPIC_OR_PARTITION if the topic or the partition does not exist.
pub fn partition_by_name(image: &Image, topic: &str, index: i32) -> Result<PartitionId, ErrorCode> {
    partition(topic_by_name(image, topic)?, index)
}

/// Returns the leader id and the partition error code to report to a client on `listener`.
/// The id is -1 if the leader is absent, fenced or has no endpoint on that listener.
pub fn leader(
    image: &Image,
    leader: Option<BrokerId>,
    listener: &str,
) -> (messages::BrokerId, ErrorCode) {
    let broker = leader.and_then(|leader| image.broker(leader));
    let (id, code) = match broker.filter(|broker| !broker.fenced) {
        None => (-1, ErrorCode::LeaderNotAvailable),
        Some(broker) if endpoint(broker, listener).is_none() => (-1, ErrorCode::ListenerNotFound),
        Some(broker) => (broker.broker_id.get(), ErrorCode::None),
    };
    (id.into(), code)
}

/// Returns whether a replica is in the ISR as clients see it. The metadata keeps the last member of an
/// ISR even if it is down. Kafka moves it to the eligible leader replicas (KIP-966), and consoles take
/// a partition whose replicas are all in sync for healthy.
pub fn is_in_sync(image: &Image, state: &PartitionRecord, broker: BrokerId) -> bool {
    state.isr().contains(&broker) && (state.leader().is_some() || !is_offline(image, state, broker))
}

fn is_offline(image: &Image, state: &PartitionRecord, broker: BrokerId) -> bool {
    image.is_replica_offline(broker) || state.is_offline_on(broker)
}

pub fn offline_replicas(image: &Image, state: &PartitionRecord) -> Vec<messages::BrokerId> {
    let replicas = state.replicas().iter();
    wire_ids(replicas.filter(|broker| is_offline(image, state, **broker)))
}

/// Converts broker ids to the type used in Kafka messages.
pub fn wire_ids<'a>(ids: impl IntoIterator<Item = &'a BrokerId>) -> Vec<messages::BrokerId> {
    ids.into_iter().map(|id| id.get().into()).collect()
}

/// Returns the producer of a transactional request. A negative id or epoch gets the error that the
/// coordinator returns for a wrong id or epoch.
pub fn producer(id: i64, epoch: i16) -> Result<Producer, TxnError> {
    if id < 0 {
        return Err(TxnError::InvalidProducerIdMapping);
    }
    Producer::new(id, epoch).ok_or(TxnError::ProducerFenced)
}

/// Fails with UNSUPPORTED_VERSION if a feature level or the broker's config disables the protocol.
pub fn group_protocol(
    image: &Image,
    server: &ServerConfig,
    group_type: GroupType,
) -> Result<(), Rejection> {
    const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
    let feature = match group_type {
        GroupType::Classic | GroupType::Consumer => "group.version",
        GroupType::Share => "share.version",
        GroupType::Streams => "streams.version",
    };
    let name = group_type.name();
    let protocols = server.statics().value(PROTOCOLS).unwrap_or_default();
    let disabled_by = if image.features.get(feature).is_none_or(|level| *level < 1) {
        feature
    } else if group_type != GroupType::Share && !protocols.contains(name) {
        PROTOCOLS
    } else {
        return Ok(());
    };
    reject(
        ErrorCode::UnsupportedVersion,
        format!("{name} groups are disabled by {disabled_by}"),
    )
}

/// Returns a random topic id that is neither zero nor Kafka's reserved metadata topic id.
pub fn fresh_topic_id() -> TopicId {
    loop {
        let uuid = Uuid::new_v4();
        // Skip ids whose base64 form starts with a dash, which Kafka's tools parse as an option.
        if uuid.as_u128() >> 122 != 62
            && let Some(id) = TopicId::new(uuid)
        {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_topic_ids_never_start_with_a_dash() {
        for _ in 0..1000 {
            assert!(!fresh_topic_id().to_string().starts_with('-'));
        }
    }
}
