//! Schedules fetches and applies their responses to the partition states.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use ottla_types::BrokerId;
use ottla_wire::ErrorCode;

use super::{
    Consumer, Event, InFlightFetch,
    decode::decode,
    fetch::{self, Data, Fetched, Wanted, WantedPartitions},
    lookup::reset,
    partition::{PartitionState, Phase},
    record::ConsumerError,
};
use crate::{
    cluster::ConnectionKind,
    error::is_stale_metadata,
    metadata::{Metadata, Node, TopicPartition},
    offsets::IsolationLevel,
};

impl Consumer {
    /// Sends one fetch per broker for the partitions with no buffered records.
    ///
    /// A fetch that may long-poll is delayed while other partitions of that broker have buffered
    /// records. Those partitions will soon need a fetch too, which would wait behind the long poll.
    /// For the same reason, the long poll is short while others wait for a lookup or a retry.
    pub(super) fn start_fetches(&mut self, now: Instant) {
        let metadata = self.cluster.metadata();
        let mut held = self.draining(&metadata, now);
        let mut by_broker: BTreeMap<BrokerId, WantedPartitions> = BTreeMap::new();
        let mut hurried = BTreeSet::new();
        for (partition, state) in &self.partitions {
            let Some(position) = state.fetches_from(now) else {
                if state.is_waiting(now) {
                    hurried.extend(source(partition, state, &metadata, now));
                }
                continue;
            };
            if self.ends.get(partition) == Some(&position.offset) {
                continue;
            }
            let leader_epoch = metadata
                .partition(partition)
                .and_then(|known| known.leader_epoch);
            let Some(broker) = source(partition, state, &metadata, now) else {
                continue;
            };
            if self.fetching.contains_key(&broker) {
                continue;
            }
            if state.has_more(self.config.isolation) {
                held.remove(&broker); // More data is available, so this fetch will not long-poll.
            }
            let wanted = Wanted {
                position,
                generation: state.generation,
                leader_epoch,
            };
            by_broker
                .entry(broker)
                .or_default()
                .insert(partition.clone(), wanted);
        }
        by_broker.retain(|broker, _| !held.contains(broker));
        for (broker, wanted) in by_broker {
            for partition in wanted.keys() {
                if let Some(state) = self.partitions.get_mut(partition) {
                    state.has_request_in_flight = true;
                }
            }
            let in_flight = InFlightFetch {
                since: now,
                probe_at: now + self.config.fetch_wait_max + self.config.client.stall_probe_after,
                address: metadata.brokers.get(&broker).map(Node::address),
                partitions: wanted.keys().cloned().collect(),
            };
            self.fetching.insert(broker, in_flight);
            let cluster = self.cluster.clone();
            let mut config = self.config.clone();
            if hurried.contains(&broker) {
                config.fetch_wait_max = config.fetch_wait_max.min(config.client.retry_backoff);
            }
            self.spawn(|report| async move {
                let fetched = fetch::fetch(&cluster, &config, broker, wanted).await;
                let _ = report.send(Event::Fetched(fetched)).await;
            });
        }
    }

    /// Returns the brokers for which fetched records are still buffered.
    fn draining(&self, metadata: &Metadata, now: Instant) -> BTreeSet<BrokerId> {
        let draining = self.partitions.iter();
        draining
            .filter(|(_, state)| state.is_draining())
            .filter_map(|(partition, state)| source(partition, state, metadata, now))
            .collect()
    }

    /// Refreshes the metadata when a fetch is overdue, and disconnects if its partitions must now
    /// be fetched from another broker.
    pub(super) fn probe_stalled_fetches(&mut self, now: Instant) {
        let metadata = self.cluster.metadata();
        let mut deposed = Vec::new();
        for (broker, in_flight) in &mut self.fetching {
            if now < in_flight.probe_at {
                continue;
            }
            let moved = in_flight.partitions.iter().any(|partition| {
                let source = match self.partitions.get(partition) {
                    Some(state) => source(partition, state, &metadata, now),
                    None => metadata.leader(partition),
                };
                source.is_some_and(|source| source != *broker)
            });
            if moved {
                deposed.extend(in_flight.address.clone());
            }
            tracing::debug!(%broker, waited_ms = now.duration_since(in_flight.since).as_millis(),
                moved, "fetch is overdue");
            in_flight.probe_at = now + self.config.client.stall_probe_after;
            self.cluster.request_refresh();
        }
        for address in deposed {
            self.cluster.disconnect(
                &address,
                ConnectionKind::Data,
                "the partition leader changed",
            );
        }
    }

    pub(super) fn on_fetched(&mut self, fetched: Fetched) {
        self.fetching.remove(&fetched.broker);
        let mut received = match fetched.result {
            Ok(received) => received.into_iter().collect::<BTreeMap<_, _>>(),
            Err(error) => {
                tracing::debug!(broker = %fetched.broker, %error, "fetch failed");
                self.cluster.request_refresh();
                if !error.is_retriable() {
                    self.errors.push(error.into());
                }
                BTreeMap::new()
            }
        };
        let has_failed = received.is_empty();
        let now = Instant::now();
        for (partition, wanted) in fetched.wanted {
            let Some(state) = self.partitions.get_mut(&partition) else {
                continue;
            };
            if state.generation != wanted.generation {
                continue;
            }
            state.has_request_in_flight = false;
            match received.remove(&partition) {
                Some(data) => self.on_data(&partition, wanted, data, fetched.broker, now),
                None if has_failed => {
                    state.preferred = None;
                    state.not_before = Some(now + self.config.client.retry_backoff);
                }
                None => {}
            }
        }
    }

    fn on_data(
        &mut self,
        partition: &TopicPartition,
        wanted: Wanted,
        data: Data,
        broker: BrokerId,
        now: Instant,
    ) {
        let config = &self.config;
        let Some(state) = self.partitions.get_mut(partition) else {
            return;
        };
        let was_preferred = state
            .preferred
            .is_some_and(|(replica, _)| replica == broker);
        state.fetch_error = None;
        if data.error == ErrorCode::None {
            state.high_watermark = data.high_watermark.or(state.high_watermark);
            state.last_stable_offset = data.last_stable_offset.or(state.last_stable_offset);
            state.log_start_offset = data.log_start_offset.or(state.log_start_offset);
            if let Some(preferred) = data.preferred {
                state.preferred = Some((preferred, now + config.client.metadata_max_age));
                // Back off while the preferred replica's address is unknown. Otherwise the consumer
                // would ask the leader, and be redirected, in a busy loop.
                if !self.cluster.metadata().brokers.contains_key(&preferred) {
                    state.not_before = Some(now + config.client.retry_backoff);
                    self.cluster.request_refresh();
                }
                return;
            }
            let read_committed = config.isolation == IsolationLevel::ReadCommitted;
            let aborted = read_committed.then_some(data.aborted.as_slice());
            let from = wanted.position.offset;
            let end = self.ends.get(partition).filter(|end| from <= **end);
            match decode(
                partition,
                &data.records,
                from..end.copied().unwrap_or(i64::MAX),
                aborted,
                config.batch_bytes_max,
            ) {
                Ok(decoded) if was_preferred => state.buffer(decoded, None),
                Ok(decoded) => state.buffer(decoded, wanted.leader_epoch),
                Err(corrupt) => {
                    // Retry later, because another replica may have an intact copy.
                    state.not_before = Some(now + config.client.retry_backoff_max);
                    self.errors.push(ConsumerError::Corrupt {
                        partition: partition.clone(),
                        reason: corrupt.to_string(),
                    });
                }
            }
            return;
        }
        state.preferred = None;
        match data.error {
            // A follower may lag, so retry on the leader before resetting the offset.
            ErrorCode::OffsetOutOfRange if was_preferred => {}
            ErrorCode::OffsetOutOfRange => match reset(config.offset_reset) {
                Some(spec) => {
                    tracing::info!(%partition, offset = wanted.position.offset, "offset is out of range");
                    state.restart(Phase::NeedsOffset(spec), self.generations.next());
                }
                None => {
                    state.has_request_in_flight = true; // Block fetches until the application seeks.
                    self.errors.push(ConsumerError::OutOfRange {
                        partition: partition.clone(),
                        offset: wanted.position.offset,
                    });
                }
            },
            error if error.is_retriable() || is_stale_metadata(error) => {
                state.fetch_error = Some(error);
                if !data.learned_leader {
                    state.not_before = Some(now + config.client.retry_backoff);
                    self.cluster.request_refresh();
                }
            }
            code => {
                state.not_before = Some(now + config.client.retry_backoff_max);
                self.errors.push(ConsumerError::Rejected {
                    partition: partition.clone(),
                    code,
                });
            }
        }
    }
}

/// Returns the broker to fetch from: the preferred read replica if there is one, or the leader.
fn source(
    partition: &TopicPartition,
    state: &PartitionState,
    metadata: &Metadata,
    now: Instant,
) -> Option<BrokerId> {
    let preferred = state
        .preferred
        .filter(|(broker, until)| now < *until && metadata.brokers.contains_key(broker));
    preferred
        .map(|(broker, _)| broker)
        .or_else(|| metadata.leader(partition))
}
