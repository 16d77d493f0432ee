//! The producer's background task, which sends batches, handles responses and retries.
//!
//! It never blocks on one broker: connections, responses and the producer id arrive as events.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use ottla_types::BrokerId;

use super::{
    Shared,
    batch::{Batch, Identity},
    identity,
    queue::Outcome,
    record::DeliveryError,
    request::{self, PartitionOutcomes},
};
use crate::{
    cluster::{Cluster, ConnectionKind},
    connection::Connection,
    error::RequestError,
    metadata::{Metadata, TopicPartition},
};

/// The result of a task spawned by the sender.
pub(super) enum Event {
    Connected {
        broker: BrokerId,
        result: Result<Connection, RequestError>,
    },
    Response {
        request: u64,
        result: Result<Bytes, RequestError>,
    },
    ProducerId(Result<Identity, identity::IdentityError>),
}

struct Request {
    broker: BrokerId,
    connection: Connection,
    started: Instant,
    version: i16,
    keys: BTreeMap<Arc<str>, ottla_wire::TopicKey>,
    batches: Vec<Batch>,
    /// Time of the next metadata refresh if the request still has no response.
    probe_at: Instant,
}

enum BrokerConnection {
    Connecting,
    Open(Connection),
}

enum ProducerIdState {
    NotNeeded,
    Wanted,
    InFlight,
    Known(Identity),
}

pub(super) struct Sender {
    shared: Arc<Shared>,
    cluster: Cluster,
    metadata: watch::Receiver<Arc<Metadata>>,
    events: mpsc::Receiver<Event>,
    report: mpsc::Sender<Event>,
    connections: BTreeMap<BrokerId, BrokerConnection>,
    requests: BTreeMap<u64, Request>,
    next_request: u64,
    /// The last partition sent to each broker. The next request starts after it, for fairness.
    served_last: BTreeMap<BrokerId, TopicPartition>,
    producer_id: ProducerIdState,
    /// Time of the next check for idle topics.
    forget_at: Instant,
}

impl Sender {
    pub(super) fn new(shared: Arc<Shared>, cluster: Cluster, needs_producer_id: bool) -> Sender {
        // The channel capacity is not critical, because the spawned tasks can wait when it is full.
        let (report, events) = mpsc::channel(256);
        let producer_id = if needs_producer_id {
            ProducerIdState::Wanted
        } else {
            ProducerIdState::NotNeeded
        };
        Sender {
            metadata: cluster.watch_metadata(),
            forget_at: Instant::now() + cluster.config().metadata_max_age,
            shared,
            cluster,
            events,
            report,
            connections: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_request: 0,
            served_last: BTreeMap::new(),
            producer_id,
        }
    }

    pub(super) async fn run(mut self) {
        let shutdown = self.cluster.shutdown().clone();
        // Request the producer id while the first record waits for its topic's metadata.
        self.has_identity();
        loop {
            let now = Instant::now();
            self.expire(now);
            self.forget_topics(now);
            self.dispatch(now);
            let wakeup = self.next_wakeup(now);
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                event = self.events.recv() => if let Some(event) = event { self.on_event(event) },
                changed = self.metadata.changed() => {
                    if changed.is_ok() { self.disconnect_stale_leaders(); }
                }
                () = self.shared.wake.notified() => {}
                () = sleep_until(wakeup) => {}
            }
        }
        self.end();
    }

    /// Fails all remaining batches on shutdown, marking those that may have been written.
    fn end(mut self) {
        let now = Instant::now();
        // Hold the lock throughout, so that no record is queued before the accumulator closes.
        let mut accumulator = self.shared.accumulator.lock();
        let closed = Outcome::Failed(DeliveryError::Closed {
            may_have_happened: true,
        });
        let requests = std::mem::take(&mut self.requests).into_values();
        let in_flight = requests.flat_map(|request| request.batches);
        accumulator.complete(in_flight.map(|batch| (batch, closed.clone())), now);
        accumulator.close(|batch| DeliveryError::Closed {
            may_have_happened: batch.may_have_happened,
        });
    }

    fn expire(&mut self, now: Instant) {
        let mut is_probing = false;
        for request in self.requests.values_mut() {
            if now >= request.probe_at {
                is_probing = true;
                request.probe_at = now + self.cluster.config().stall_probe_after;
                self.cluster.request_refresh();
            }
            for batch in &mut request.batches {
                if now >= batch.deadline && !batch.is_expired {
                    batch.expire(true);
                }
            }
        }
        self.shared.accumulator.lock().expire(now);
        if is_probing {
            // The new leader may already have been in the metadata before this request became
            // overdue.
            self.disconnect_stale_leaders();
        }
    }

    /// Drops idle topics from metadata requests, which could otherwise auto-create a deleted topic.
    fn forget_topics(&mut self, now: Instant) {
        if now < self.forget_at {
            return;
        }
        let max_age = self.cluster.config().metadata_max_age;
        self.forget_at = now + max_age;
        let in_use = self.shared.accumulator.lock().topics_in_use(now, max_age);
        self.cluster.keep_topics(in_use);
    }

    fn next_wakeup(&self, now: Instant) -> Instant {
        let requests = self.requests.values().flat_map(|request| {
            let probe = Some(request.probe_at);
            let deadlines = request.batches.iter().filter(|batch| !batch.is_expired);
            deadlines.map(|batch| batch.deadline).chain(probe)
        });
        let queues = self.shared.accumulator.lock().next_wakeup(now);
        let next = requests.chain(queues).min();
        next.map_or(self.forget_at, |next| next.min(self.forget_at))
    }

    /// Sends all ready batches to their leaders.
    fn dispatch(&mut self, now: Instant) {
        let ready = self.shared.accumulator.lock().ready(now);
        if ready.is_empty() {
            return;
        }
        let has_identity = self.has_identity();
        let metadata = self.cluster.metadata();
        let mut by_leader: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for partition in ready {
            match metadata.leader(&partition) {
                Some(leader) => by_leader.entry(leader).or_default().push(partition),
                None => {
                    // The topic may have been dropped as idle while the record waited for buffer
                    // space.
                    self.cluster.want(|wanted| {
                        wanted.topics.insert(Arc::clone(&partition.topic));
                    });
                    self.cluster.request_refresh();
                    self.shared.accumulator.lock().pause(&partition, now);
                }
            }
        }
        for (broker, partitions) in by_leader {
            match self.connections.get(&broker) {
                Some(BrokerConnection::Connecting) => {}
                Some(BrokerConnection::Open(connection)) if connection.is_open() => {
                    if has_identity {
                        let connection = connection.clone();
                        self.fill(broker, &connection, &metadata, &partitions, now);
                    }
                }
                Some(BrokerConnection::Open(_)) | None => self.connect(broker),
            }
        }
    }

    fn has_identity(&mut self) -> bool {
        let exhausted = match &self.producer_id {
            ProducerIdState::Known(identity) => {
                self.shared.accumulator.lock().has_exhausted(*identity)
            }
            ProducerIdState::NotNeeded | ProducerIdState::Wanted | ProducerIdState::InFlight => {
                false
            }
        };
        if exhausted {
            self.producer_id = ProducerIdState::Wanted;
        }
        match self.producer_id {
            ProducerIdState::NotNeeded | ProducerIdState::Known(_) => true,
            ProducerIdState::InFlight => false,
            ProducerIdState::Wanted => {
                self.producer_id = ProducerIdState::InFlight;
                let cluster = self.cluster.clone();
                let report = self.report.clone();
                self.cluster.tasks().spawn(async move {
                    let identity = identity::init_producer_id(&cluster).await;
                    let _ = report.send(Event::ProducerId(identity)).await;
                });
                false
            }
        }
    }

    fn connect(&mut self, broker: BrokerId) {
        self.connections
            .insert(broker, BrokerConnection::Connecting);
        let cluster = self.cluster.clone();
        let report = self.report.clone();
        let deadline = Instant::now() + self.cluster.config().connect_timeout;
        self.cluster.tasks().spawn(async move {
            let result = cluster
                .connect(broker, ConnectionKind::Data, deadline)
                .await;
            let _ = report.send(Event::Connected { broker, result }).await;
        });
    }

    /// Sends Produce requests to one broker, up to the in-flight limit.
    fn fill(
        &mut self,
        broker: BrokerId,
        connection: &Connection,
        metadata: &Metadata,
        partitions: &[TopicPartition],
        now: Instant,
    ) {
        let config = &self.shared.config;
        let in_flight_max = config.in_flight_max;
        while self
            .requests
            .values()
            .filter(|request| request.broker == broker)
            .count()
            < in_flight_max
        {
            let identity = match &self.producer_id {
                ProducerIdState::Known(identity) => Some(*identity),
                ProducerIdState::NotNeeded
                | ProducerIdState::Wanted
                | ProducerIdState::InFlight => None,
            };
            let batches = self.take(broker, partitions, identity, now);
            let Some(last) = batches.last() else {
                break;
            };
            self.served_last.insert(broker, last.partition.clone());
            self.send(broker, connection, metadata, batches, now);
        }
    }

    /// Takes one batch per partition until the request is full. The starting partition rotates, so
    /// that busy partitions cannot starve the others.
    fn take(
        &self,
        broker: BrokerId,
        partitions: &[TopicPartition],
        identity: Option<Identity>,
        now: Instant,
    ) -> Vec<Batch> {
        let mut accumulator = self.shared.accumulator.lock();
        let mut batches = Vec::new();
        let mut bytes = 0;
        let served = self.served_last.get(&broker);
        let first = served.map_or(0, |last| partitions.partition_point(|p| p <= last));
        let (before, from) = partitions.split_at(first);
        for partition in from.iter().chain(before) {
            if bytes >= self.shared.config.request_bytes_max {
                break;
            }
            if !accumulator.is_ready(partition, now) {
                continue;
            }
            if let Some(batch) = accumulator.take(partition, identity, now) {
                bytes += batch.size_bytes();
                batches.push(batch);
            }
        }
        batches
    }

    fn send(
        &mut self,
        broker: BrokerId,
        connection: &Connection,
        metadata: &Metadata,
        mut batches: Vec<Batch>,
        now: Instant,
    ) {
        let config = &self.shared.config;
        let timeout = config.client.request_timeout;
        let sent = request::send(
            connection,
            metadata,
            &mut batches,
            config.acks,
            config.compression,
            timeout,
        );
        let sent = match sent {
            Ok(sent) => sent,
            Err(error) => return self.settle(batches, PartitionOutcomes::failed(&error)),
        };
        let id = self.next_request;
        self.next_request += 1;
        let report = self.report.clone();
        let response = sent.response;
        self.cluster.tasks().spawn(async move {
            let result = response.wait().await;
            let _ = report
                .send(Event::Response {
                    request: id,
                    result,
                })
                .await;
        });
        self.requests.insert(
            id,
            Request {
                broker,
                connection: connection.clone(),
                started: now,
                version: sent.version,
                keys: sent.keys,
                batches,
                probe_at: now + config.client.stall_probe_after,
            },
        );
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Connected { broker, result } => match result {
                Ok(connection) => {
                    self.connections
                        .insert(broker, BrokerConnection::Open(connection));
                }
                Err(error) => {
                    tracing::debug!(%broker, %error, "no connection for producing");
                    self.connections.remove(&broker);
                    self.cluster.request_refresh();
                    self.pause_partitions_of(broker);
                }
            },
            Event::Response { request, result } => self.on_response(request, result),
            Event::ProducerId(Ok(identity)) => self.producer_id = ProducerIdState::Known(identity),
            Event::ProducerId(Err(error)) => {
                // Fail the queued batches. The next record requests a producer id again.
                self.producer_id = ProducerIdState::Wanted;
                let error = error.into_delivery_error();
                self.shared.accumulator.lock().fail_all(|_| error.clone());
            }
        }
    }

    fn pause_partitions_of(&self, broker: BrokerId) {
        let now = Instant::now();
        let metadata = self.cluster.metadata();
        let mut accumulator = self.shared.accumulator.lock();
        for partition in accumulator.ready(now) {
            if metadata.leader(&partition) == Some(broker) {
                accumulator.pause(&partition, now);
            }
        }
    }

    fn on_response(&mut self, id: u64, result: Result<Bytes, RequestError>) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        let outcomes = match result {
            Ok(_) if self.shared.config.acks == super::Acks::None => PartitionOutcomes::all(
                Outcome::Written {
                    base_offset: None,
                    log_append_time: None,
                },
                false,
            ),
            Ok(bytes) => {
                request::parse_response(&self.cluster, request.version, &request.keys, bytes)
            }
            Err(error) => {
                tracing::debug!(broker = %request.broker, %error, "produce request failed");
                PartitionOutcomes::failed(&error)
            }
        };
        self.settle(request.batches, outcomes);
    }

    fn settle(&mut self, batches: Vec<Batch>, mut outcomes: PartitionOutcomes) {
        if outcomes.is_metadata_stale {
            self.cluster.request_refresh();
        }
        let now = Instant::now();
        let mut accumulator = self.shared.accumulator.lock();
        let completed = batches.into_iter().map(|batch| {
            let outcome = outcomes.take(&batch.partition);
            (batch, outcome)
        });
        accumulator.complete(completed, now);
        if outcomes.is_throttled {
            accumulator.shrink();
        }
    }

    /// Closes connections with overdue requests to a former leader, which may never respond. The
    /// batches are retried on the new leader, which deduplicates them.
    fn disconnect_stale_leaders(&mut self) {
        let metadata = self.cluster.metadata();
        let timeout = self.cluster.config().stall_probe_after;
        let now = Instant::now();
        for request in self.requests.values() {
            let is_deposed = request.batches.iter().any(|batch| {
                let leader = metadata.leader(&batch.partition);
                leader.is_some_and(|leader| leader != request.broker)
            });
            if is_deposed && now >= request.started + timeout {
                request.connection.close("the partition leader changed");
            }
        }
    }
}
