//! Appends a coordinator's markers to the partitions that this broker leads.

use std::time::Duration;

use tokio::time::Instant;

use ottla_broker::{Acks, AppendCondition, BrokerHandle, ProduceEntry, ProduceError, Produced};
use ottla_coordinator::transaction::{Marker, MarkerResult};
use ottla_metadata::{Command, MissedMarker};
use ottla_records::EndTransaction;
use ottla_types::WallClockMs;

use super::config::WRITE_TIMEOUT_MS;

/// Builds the control batch of a marker, to be produced with acks=all.
pub fn marker_entry(marker: &Marker, now: WallClockMs) -> ProduceEntry {
    let end = EndTransaction {
        commit: marker.commit,
        coordinator_epoch: marker.coordinator_epoch.get(),
    };
    let check = AppendCondition::Marker {
        leader_epoch: marker.leader_epoch,
        sequence: marker.sequence,
    };
    let producer = marker.producer;
    ProduceEntry::marker(
        marker.partition,
        producer.id,
        producer.epoch,
        end,
        now,
        check,
    )
}

/// Builds the controller command that stores transaction markers for soft-deleted partitions, so
/// that their transactions can be ended if the topic is undeleted (guarantee `complete-undelete`).
pub fn missed_markers_command(markers: &[Marker]) -> Command {
    let missed = |marker: &Marker| MissedMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        commit: marker.commit,
        coordinator_epoch: marker.coordinator_epoch,
        leader_epoch: marker.leader_epoch,
    };
    Command::RecordMissedMarkers(
        markers
            .iter()
            .map(|marker| (marker.partition, missed(marker)))
            .collect(),
    )
}

/// Decides from the outcome of a marker's append whether the marker must be sent again. An error
/// that shows that the partition has no such open transaction counts as success.
pub fn marker_result(result: &Result<Produced, ProduceError>) -> MarkerResult {
    match result {
        // A partition accepts a newer producer epoch only when the older transaction has ended.
        Ok(_) | Err(ProduceError::InvalidProducerEpoch) => MarkerResult::Written,
        // The partition is a read-only mirror, so no transaction of this cluster has records in it.
        Err(ProduceError::ReadOnly) => MarkerResult::Written,
        // A coordinator that was fenced also retries, until the metadata tells it that it has been
        // replaced.
        Err(_) => MarkerResult::Retry,
    }
}

pub(super) async fn append_markers(broker: &BrokerHandle, markers: &[Marker]) -> Vec<MarkerResult> {
    let now = broker.time().timestamp;
    let entries = markers
        .iter()
        .map(|marker| marker_entry(marker, now))
        .collect();
    let deadline = Instant::now() + Duration::from_millis(WRITE_TIMEOUT_MS);
    let results = broker.produce(entries, Acks::All, deadline).await;
    results.iter().map(marker_result).collect()
}
