//! Background lookups of starting offsets, and position validation after a leader change (KIP-320).

use std::collections::BTreeMap;

use tokio::{sync::mpsc, time::Instant};

use super::{
    Consumer, Event,
    config::OffsetReset,
    partition::{Phase, Position},
    record::ConsumerError,
};
use crate::{
    error::RequestError,
    group::{self, CommittedOffset, GroupError},
    leaders::{Attempts, PartitionError},
    metadata::TopicPartition,
    offsets::{self, EpochEnd, ListedOffset, OffsetSpec},
};

/// The partitions in a lookup, each with its local state generation for detecting stale results.
pub(super) type Requested = BTreeMap<TopicPartition, u64>;

/// A position to validate against the current leader's log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    generation: u64,
    position: Position,
    leader_epoch: i32,
}

/// The result of an offset lookup or a position validation.
pub(super) enum LookupResult {
    Committed {
        requested: Requested,
        result: Result<BTreeMap<TopicPartition, CommittedOffset>, GroupError>,
    },
    Listed {
        requested: Requested,
        results: BTreeMap<TopicPartition, Result<ListedOffset, PartitionError>>,
    },
    Checked {
        requested: BTreeMap<TopicPartition, Check>,
        results: BTreeMap<TopicPartition, Result<EpochEnd, PartitionError>>,
    },
}

impl Consumer {
    /// Starts the offset lookups and validations that partitions need before they can be fetched.
    pub(super) fn look_up(&mut self, now: Instant) {
        let mut committed = Requested::new();
        // Each leader gets its own lookup, so that one that does not respond delays no other.
        let mut listed = BTreeMap::<_, BTreeMap<_, _>>::new();
        let mut checked = BTreeMap::<_, BTreeMap<_, _>>::new();
        let mut is_leaderless = false;
        let metadata = self.cluster.metadata();
        for (partition, state) in &mut self.partitions {
            if state.is_waiting(now) || state.is_revoking {
                continue;
            }
            match state.phase {
                Phase::NeedsCommitted if self.coordinator.is_some() => {
                    committed.insert(partition.clone(), state.generation);
                    state.has_request_in_flight = true;
                }
                Phase::NeedsCommitted => match reset(self.config.offset_reset) {
                    Some(spec) => state.phase = Phase::NeedsOffset(spec),
                    None => {
                        state.has_request_in_flight = true;
                        self.errors.push(ConsumerError::NoOffset(partition.clone()));
                        continue;
                    }
                },
                Phase::NeedsOffset(_) | Phase::Ready(_) => {}
            }
            let Some(leader) = metadata.leader(partition) else {
                is_leaderless = true;
                continue;
            };
            match state.phase {
                Phase::NeedsOffset(spec) => {
                    let wanted = listed.entry(leader).or_default();
                    wanted.insert(partition.clone(), (spec, state.generation));
                    state.has_request_in_flight = true;
                }
                Phase::Ready(position) => {
                    let leader_epoch = metadata
                        .partition(partition)
                        .and_then(|known| known.leader_epoch);
                    let (Some(leader_epoch), Some(_)) = (leader_epoch, position.offset_epoch)
                    else {
                        continue;
                    };
                    // Validate only once buffered records are consumed, even if the partition is
                    // paused. A reset to the truncation point would discard the buffered records,
                    // and so could skip records that are still valid.
                    if position.validated_in != Some(leader_epoch) && !state.has_buffered() {
                        let check = Check {
                            generation: state.generation,
                            position,
                            leader_epoch,
                        };
                        checked
                            .entry(leader)
                            .or_default()
                            .insert(partition.clone(), check);
                        state.has_request_in_flight = true;
                    }
                }
                Phase::NeedsCommitted => {}
            }
        }
        if is_leaderless {
            self.find_leaders(now);
        }
        self.spawn_committed(committed, now);
        let attempts = Attempts::Once(now + self.config.client.request_timeout);
        for wanted in listed.into_values() {
            self.spawn_listed(&wanted, attempts);
        }
        for requested in checked.into_values() {
            self.spawn_checked(requested, attempts);
        }
    }

    fn spawn_committed(&self, requested: Requested, now: Instant) {
        let Some(coordinator) = self.coordinator.clone().filter(|_| !requested.is_empty()) else {
            return;
        };
        let deadline = now + self.config.client.request_timeout;
        self.spawn(|report| async move {
            let partitions: Vec<TopicPartition> = requested.keys().cloned().collect();
            let result = group::committed(&coordinator, Some(&partitions), deadline).await;
            send_result(report, LookupResult::Committed { requested, result }).await;
        });
    }

    fn spawn_listed(
        &self,
        wanted: &BTreeMap<TopicPartition, (OffsetSpec, u64)>,
        attempts: Attempts,
    ) {
        let (specs, requested) = wanted
            .iter()
            .map(|(key, (spec, generation))| ((key.clone(), *spec), (key.clone(), *generation)))
            .unzip();
        let cluster = self.cluster.clone();
        let isolation = self.config.isolation;
        self.spawn(|report| async move {
            let results = offsets::find_beginnings(&cluster, specs, isolation, attempts).await;
            send_result(report, LookupResult::Listed { requested, results }).await;
        });
    }

    fn spawn_checked(&self, requested: BTreeMap<TopicPartition, Check>, attempts: Attempts) {
        let epochs = requested.iter().filter_map(|(partition, check)| {
            Some((partition.clone(), check.position.offset_epoch?))
        });
        let epochs = epochs.collect();
        let cluster = self.cluster.clone();
        self.spawn(|report| async move {
            let results = offsets::epoch_ends(&cluster, epochs, attempts).await;
            send_result(report, LookupResult::Checked { requested, results }).await;
        });
    }

    pub(super) fn on_lookup(&mut self, found: LookupResult) {
        match found {
            LookupResult::Committed { requested, result } => self.on_committed(&requested, result),
            LookupResult::Listed { requested, results } => {
                for (partition, result) in results {
                    self.on_listed(&requested, &partition, result);
                }
            }
            LookupResult::Checked { requested, results } => {
                for (partition, result) in results {
                    if let Some(check) = requested.get(&partition) {
                        self.on_checked(&partition, *check, result);
                    }
                }
            }
        }
    }

    fn on_committed(
        &mut self,
        requested: &Requested,
        result: Result<BTreeMap<TopicPartition, CommittedOffset>, GroupError>,
    ) {
        let committed = match result {
            Ok(committed) => committed,
            Err(error) => {
                let retry_at = Instant::now() + self.config.client.retry_backoff_max;
                for (partition, generation) in requested {
                    if let Some(state) = self.partitions.get_mut(partition)
                        && state.generation == *generation
                    {
                        state.has_request_in_flight = false;
                        state.not_before = Some(retry_at);
                    }
                }
                if let GroupError::TimedOut(last) = &error {
                    tracing::debug!(?last, "committed offsets are not known yet");
                } else {
                    self.errors.push(error.into());
                }
                return;
            }
        };
        for (partition, generation) in requested {
            let Some(state) = self.partitions.get_mut(partition) else {
                continue;
            };
            if state.generation != *generation {
                continue;
            }
            state.has_request_in_flight = false;
            match (committed.get(partition), reset(self.config.offset_reset)) {
                (Some(found), _) => state.begin_at(Position::at(found.offset, found.leader_epoch)),
                (None, Some(spec)) => state.phase = Phase::NeedsOffset(spec),
                (None, None) => {
                    state.has_request_in_flight = true; // Block fetches until the application seeks.
                    self.errors.push(ConsumerError::NoOffset(partition.clone()));
                }
            }
        }
    }

    fn on_listed(
        &mut self,
        requested: &Requested,
        partition: &TopicPartition,
        result: Result<ListedOffset, PartitionError>,
    ) {
        let leader_epoch = self
            .cluster
            .metadata()
            .partition(partition)
            .and_then(|known| known.leader_epoch);
        let Some(state) = self.partitions.get_mut(partition) else {
            return;
        };
        if requested.get(partition) != Some(&state.generation) {
            return;
        }
        state.has_request_in_flight = false;
        match result {
            Ok(ListedOffset {
                offset: Some(offset),
                leader_epoch: epoch,
                ..
            }) => {
                state.begin_at(Position {
                    offset,
                    offset_epoch: epoch,
                    validated_in: leader_epoch,
                });
            }
            // Every log has a start and an end offset, so retry if the leader returned none.
            Ok(ListedOffset { offset: None, .. }) => {
                state.not_before = Some(Instant::now() + self.config.client.retry_backoff_max);
            }
            Err(PartitionError::TimedOut(last)) => {
                tracing::debug!(%partition, ?last, "offset is not known yet");
                state.not_before = Some(Instant::now() + self.config.client.retry_backoff);
                self.cluster.request_refresh();
            }
            Err(error) => {
                state.not_before = Some(Instant::now() + self.config.client.retry_backoff_max);
                self.errors.push(ConsumerError::Partition {
                    partition: partition.clone(),
                    error,
                });
            }
        }
    }

    fn on_checked(
        &mut self,
        partition: &TopicPartition,
        check: Check,
        result: Result<EpochEnd, PartitionError>,
    ) {
        let Some(state) = self.partitions.get_mut(partition) else {
            return;
        };
        if state.generation != check.generation {
            return;
        }
        state.has_request_in_flight = false;
        let position = check.position;
        let validated = Position {
            validated_in: Some(check.leader_epoch),
            ..position
        };
        match result {
            Ok(end) if end.epoch >= 0 && end.end_offset >= position.offset => {
                state.phase = Phase::Ready(validated);
            }
            Ok(end) => {
                tracing::warn!(%partition, offset = position.offset, end_offset = end.end_offset,
                    "log truncation detected below the position");
                match reset(self.config.offset_reset) {
                    // Resume at the divergence offset if it is known, or else apply
                    // `auto.offset.reset`.
                    Some(_) if end.epoch >= 0 && end.end_offset >= 0 => {
                        let diverged = Position {
                            offset: end.end_offset,
                            offset_epoch: Some(end.epoch),
                            validated_in: Some(check.leader_epoch),
                        };
                        state.restart(Phase::Ready(diverged), self.generations.next());
                    }
                    Some(spec) => {
                        state.restart(Phase::NeedsOffset(spec), self.generations.next());
                    }
                    None => {
                        state.has_request_in_flight = true;
                        self.errors.push(ConsumerError::Truncated {
                            partition: partition.clone(),
                            offset: position.offset,
                            end_offset: end.end_offset,
                        });
                    }
                }
            }
            // Skip validation if the broker does not support OffsetForLeaderEpoch.
            Err(PartitionError::Request(RequestError::UnsupportedVersion { .. })) => {
                state.phase = Phase::Ready(validated);
            }
            Err(error) => {
                tracing::debug!(%partition, %error, "position is not checked yet");
                state.not_before = Some(Instant::now() + self.config.client.retry_backoff);
                self.cluster.request_refresh();
            }
        }
    }
}

/// Returns the offset to look up for an `auto.offset.reset` policy.
pub(super) const fn reset(policy: OffsetReset) -> Option<OffsetSpec> {
    match policy {
        OffsetReset::Earliest => Some(OffsetSpec::Earliest),
        OffsetReset::Latest => Some(OffsetSpec::Latest),
        OffsetReset::None => None,
    }
}

async fn send_result(report: mpsc::Sender<Event>, found: LookupResult) {
    // The consumer may already be closed.
    let _ = report.send(Event::LookupResult(found)).await;
}
