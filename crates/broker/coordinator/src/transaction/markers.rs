//! Routes the markers of one decided transaction to the partition leaders until all are written.

use std::collections::BTreeMap;

use ottla_types::{BrokerId, LeaderEpoch, MonotonicMs, PartitionIndex, TxnState};

use super::{
    api::{Cluster, Marker, MarkerResult, Route, TxnOutbound},
    metadata::TxnMetadata,
};

const BACKOFF_MS_MIN: u64 = 5;
const BACKOFF_MS_MAX: u64 = 500;
/// How long a marker for a soft-deleted partition may take to appear in the metadata before it is
/// sent again.
const MISSED_RETRY_MS: u64 = 2_000;

/// The latest attempt to write the marker of one partition.
#[derive(Default)]
struct Attempt {
    route: Option<Route>,
    /// The time of the retry, once the attempt has failed.
    retry_at: Option<MonotonicMs>,
}

/// The markers of one transaction that are not yet known to be committed.
pub(super) struct PendingMarkers {
    pub(super) sequence: u64,
    coordinator_epoch: LeaderEpoch,
    since: MonotonicMs,
    attempts: BTreeMap<(String, PartitionIndex), Attempt>,
}

impl PendingMarkers {
    pub(super) fn new(
        now: MonotonicMs,
        prepared: &TxnMetadata,
        coordinator_epoch: LeaderEpoch,
        sequence: u64,
    ) -> PendingMarkers {
        let attempts = prepared.partitions.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(|index| ((topic.clone(), *index), Attempt::default()))
        });
        PendingMarkers {
            sequence,
            coordinator_epoch,
            since: now,
            attempts: attempts.collect(),
        }
    }

    pub(super) fn remaining(&self) -> usize {
        self.attempts.len()
    }

    pub(super) fn next_deadline(&self) -> Option<MonotonicMs> {
        self.attempts
            .values()
            .filter_map(|attempt| attempt.retry_at)
            .min()
    }

    /// Returns one request per leader with the markers that are due. A new leader gets its marker
    /// immediately, even if the request to the old leader is still in flight.
    pub(super) fn dispatch(
        &mut self,
        now: MonotonicMs,
        cluster: &dyn Cluster,
        prepared: &TxnMetadata,
    ) -> impl Iterator<Item = TxnOutbound> + use<> {
        let mut by_leader: BTreeMap<BrokerId, Vec<Marker>> = BTreeMap::new();
        let mut missed = Vec::new();
        self.attempts.retain(|(topic, index), attempt| {
            // The marker of a soft-deleted partition goes to the metadata. This route disappears
            // once the marker is stored there.
            let missed_route = cluster.missed_route(topic, *index, prepared.producer.id);
            // A partition without a route was deleted, and needs no marker. Stale metadata cannot
            // be the cause: the coordinator that added the partition knew it, and every later
            // coordinator was elected by a later metadata record.
            let Some(route) = missed_route.or_else(|| cluster.route(topic, *index)) else {
                return false;
            };
            if attempt.route == Some(route) && attempt.retry_at.is_none_or(|at| now < at) {
                return true;
            }
            *attempt = Attempt {
                route: Some(route),
                retry_at: None,
            };
            let marker = Marker {
                partition: route.partition,
                leader_epoch: route.leader_epoch,
                producer: prepared.producer,
                commit: prepared.state == TxnState::PrepareCommit,
                coordinator_epoch: self.coordinator_epoch,
                sequence: self.sequence,
            };
            if missed_route.is_some() {
                attempt.retry_at = Some(now.plus_ms(MISSED_RETRY_MS));
                missed.push(marker);
            } else if let Some(leader) = route.leader {
                by_leader.entry(leader).or_default().push(marker);
            }
            true
        });
        by_leader
            .into_iter()
            .map(|(leader, markers)| TxnOutbound::Markers(leader, markers))
            .chain((!missed.is_empty()).then_some(TxnOutbound::MissedMarkers(missed)))
    }

    pub(super) fn on_result(
        &mut self,
        now: MonotonicMs,
        cluster: &dyn Cluster,
        marker: &Marker,
        result: MarkerResult,
    ) {
        let Some(topic) = cluster.topic_name(marker.partition) else {
            return;
        };
        let key = (topic.to_owned(), marker.partition.partition);
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        // Ignore even a success from an earlier leader. Otherwise the next transaction could start
        // while the marker is in flight to the new leader, which would not recognize it as a
        // duplicate and would end that transaction.
        let sent_to = (marker.partition, marker.leader_epoch);
        let is_latest_attempt = attempt
            .route
            .is_some_and(|route| (route.partition, route.leader_epoch) == sent_to);
        if !is_latest_attempt {
            return;
        }
        match result {
            MarkerResult::Written => drop(self.attempts.remove(&key)),
            MarkerResult::Retry => {
                let backoff_ms =
                    (now.ms_since(self.since) / 4).clamp(BACKOFF_MS_MIN, BACKOFF_MS_MAX);
                attempt.retry_at = Some(now.plus_ms(backoff_ms));
            }
        }
    }
}
