//! Conversions to and from the messages of `proto/peer.proto`.

use std::collections::BTreeSet;

use ottla_coordinator::{
    CoordinatorError,
    transaction::{AddPartitions, Marker, Producer, TxnError},
};
use ottla_rpc::{
    convert,
    peer::{self as proto, Outcome, call::Body},
};
use ottla_types::{LeaderEpoch, PartitionId};

/// The coordinator errors that a partition leader passes on to the producer. The leader retries
/// after any other error.
const ERRORS: [(Outcome, TxnError); 6] = [
    (Outcome::Concurrent, TxnError::Concurrent),
    (Outcome::ProducerFenced, TxnError::ProducerFenced),
    (
        Outcome::InvalidProducerIdMapping,
        TxnError::InvalidProducerIdMapping,
    ),
    (Outcome::OverLimit, TxnError::OverLimit),
    (Outcome::NotInTransaction, TxnError::Abortable),
    (
        Outcome::TransactionTooLarge,
        TxnError::Coordinator(CoordinatorError::RecordTooLarge),
    ),
];

/// Converts the coordinator's response to an [`AddPartitions`] into one outcome per partition.
pub(super) fn add_outcomes(
    partitions: &[PartitionId],
    missing: Result<Vec<PartitionId>, TxnError>,
) -> Vec<Outcome> {
    let missing = missing.map(BTreeSet::from_iter);
    let outcome = |id| match &missing {
        Ok(missing) if missing.contains(id) => Outcome::NotInTransaction,
        Ok(_) => Outcome::Ok,
        Err(error) => {
            let known = ERRORS.iter().find(|(_, known)| known == error);
            known.map_or(Outcome::Retry, |(outcome, _)| *outcome)
        }
    };
    partitions.iter().map(outcome).collect()
}

pub(super) fn add_result(outcome: Outcome) -> Result<(), TxnError> {
    match ERRORS.iter().find(|(known, _)| *known == outcome) {
        Some((_, error)) => Err(*error),
        None if outcome == Outcome::Ok => Ok(()),
        None => Err(CoordinatorError::NotAvailable.into()),
    }
}

pub(super) fn encode_add(request: &AddPartitions) -> Body {
    Body::AddPartitions(proto::AddPartitions {
        transactional_id: request.transactional_id.clone(),
        producer_id: request.producer.id.get(),
        producer_epoch: request.producer.epoch.get().into(),
        partitions: request.partitions.iter().map(|&id| id.into()).collect(),
        verify_only: request.verify_only,
    })
}

pub(super) fn decode_add(message: proto::AddPartitions) -> Option<AddPartitions> {
    Some(AddPartitions {
        transactional_id: message.transactional_id,
        producer: Producer::new(message.producer_id, message.producer_epoch.try_into().ok()?)?,
        partitions: message
            .partitions
            .iter()
            .map(decode_partition)
            .collect::<Option<_>>()?,
        verify_only: message.verify_only,
    })
}

pub(super) fn encode_markers(markers: &[Marker]) -> Body {
    let markers = markers.iter().map(|marker| proto::Marker {
        partition: Some(marker.partition.into()),
        leader_epoch: marker.leader_epoch.get(),
        producer_id: marker.producer.id.get(),
        producer_epoch: marker.producer.epoch.get().into(),
        commit: marker.commit,
        coordinator_epoch: marker.coordinator_epoch.get(),
        sequence: marker.sequence,
    });
    Body::WriteMarkers(proto::WriteMarkers {
        markers: markers.collect(),
    })
}

pub(super) fn decode_markers(message: &proto::WriteMarkers) -> Option<Vec<Marker>> {
    let markers = message.markers.iter().map(|marker| {
        Some(Marker {
            partition: decode_partition(marker.partition.as_ref()?)?,
            leader_epoch: LeaderEpoch::new(marker.leader_epoch)?,
            producer: Producer::new(marker.producer_id, marker.producer_epoch.try_into().ok()?)?,
            commit: marker.commit,
            coordinator_epoch: LeaderEpoch::new(marker.coordinator_epoch)?,
            sequence: marker.sequence,
        })
    });
    markers.collect()
}

fn decode_partition(partition: &proto::Partition) -> Option<PartitionId> {
    convert::partition_id(&partition.topic_id, partition.index).ok()
}
