//! Idempotent producers with up to five batches in flight, like Kafka's Java producer.

use ottla_broker::{Acks, ProduceEntry, ProduceError, Produced};
use ottla_invariants::Violation;
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_types::{PartitionId, ProducerEpoch, ProducerId};

use super::{BROKER_TIMEOUT, may_have_appended};
use crate::{
    event::{ClientMessage, Event},
    mix::FaultKind,
    mix::Feature,
    params::{MS, Micros, SECOND},
    state::clients::{Batch, PendingRequest, Producer},
    world::World,
};

const IN_FLIGHT_MAX: usize = 5;
const REQUEST_TIMEOUT: Micros = 1_500 * MS;
const DELIVERY_TIMEOUT: Micros = 25 * SECOND;

impl World {
    pub(crate) fn producer_tick(&mut self, client: usize) {
        if let Some(newer) = self.successor(self.clients.producers[client].id) {
            self.restart_producer_at(client, newer);
        }
        self.expire_requests(client);
        // Some applications use a producer only briefly. Such a producer's state soon exists only
        // in old segments.
        if client + 1 == self.params.producers
            && self.params.mix.has(Feature::LateRetries)
            && !self.clients.stopping
            && self.clients.producers[client].is_idle()
            && self.rng.chance(150)
        {
            self.restart_producer(client);
        }
        let has_capacity = {
            let producer = &self.clients.producers[client];
            !self.clients.stopping && producer.in_flight.len() < IN_FLIGHT_MAX
        };
        if has_capacity {
            self.create_batch(client);
            self.maybe_send_plain_batch(self.clients.producers[client].id);
        }
        self.send_batches(client);
        let pause = self.rng.between(1, self.params.pause_between_sends);
        let wake = ClientMessage::Wake { client };
        self.queue.put(self.now + pause, Event::Client(wake));
    }

    fn create_batch(&mut self, client: usize) {
        let count = self.rng.between(1, 4);
        let size = self.rng.between(5, 400);
        let now = self.now;
        let producer = &mut self.clients.producers[client];
        let id = producer.id;
        let sequence = producer.next_sequence;
        let timestamp = 1_700_000_000_000 + i64::try_from(now / 1_000).unwrap_or(0);
        let mut builder = BatchBuilder::new(timestamp).producer(
            ProducerId(producer.producer_id),
            ProducerEpoch::saturating(0),
            sequence,
        );
        let value = vec![b'v'; usize::try_from(size).unwrap_or(5)];
        if let Some(keys) = &mut self.clients.keys {
            builder = builder.codec(keys.codec());
        }
        for _ in 0..count {
            if let Some(keys) = &mut self.clients.keys {
                keys.push(&mut builder, now, timestamp, &value);
            } else {
                builder.push(timestamp, None, Some(&value), &[]);
            }
        }
        let value = (producer.producer_id, 0, sequence);
        let count = i64::try_from(count).unwrap_or(1);
        producer.next_sequence += i32::try_from(count).unwrap_or(1);
        producer.in_flight.push_back(Batch {
            sequence,
            count,
            operation: self.clients.journal.sends(now, id, value, count),
            bytes: builder.build().to_vec(),
            created_at: now,
            sent: None,
            retry_at: now,
            acked: false,
        });
    }

    /// Applies the request and delivery timeouts. A request timeout closes the connection, and all
    /// its in-flight batches are resent.
    fn expire_requests(&mut self, client: usize) {
        let now = self.now;
        let producer = &mut self.clients.producers[client];
        let late = producer.in_flight.iter().any(|batch| {
            batch
                .sent
                .is_some_and(|(_, sent)| now > sent + REQUEST_TIMEOUT)
        });
        if late {
            self.trace.reach("a produce request timed out");
            let silent = producer.connection.take().map(|(node, _)| node);
            let id = producer.id;
            for batch in &mut producer.in_flight {
                batch.sent = None;
            }
            self.refresh_avoiding(id, silent);
        }
        let producer = &self.clients.producers[client];
        let old = producer.in_flight.front().map(|batch| batch.created_at);
        if old.is_some_and(|created_at| now > created_at + DELIVERY_TIMEOUT) {
            self.trace.reach("a producer hit its delivery timeout");
            self.restart_producer(client);
        }
    }

    /// Restarts a producer with a new producer id, abandoning its in-flight batches.
    pub(crate) fn restart_producer(&mut self, client: usize) {
        let id = self.clients.producers[client].id;
        self.restart_producer_at(client, id);
    }

    fn restart_producer_at(&mut self, client: usize, id: PartitionId) {
        let next = self.new_producer_id();
        let producer = &mut self.clients.producers[client];
        for batch in producer.in_flight.iter_mut().filter(|batch| !batch.acked) {
            let value = (producer.producer_id, 0, batch.sequence);
            let definitely_failed = self.clients.promises.is_rejected(producer.id, value);
            let operation = batch.operation.take();
            let journal = &mut self.clients.journal;
            if definitely_failed {
                journal.rejected(self.now, operation);
            } else {
                journal.unknown(self.now, operation);
            }
        }
        *producer = Producer::new(id, next, producer.all);
    }

    fn send_batches(&mut self, client: usize) {
        let id = self.clients.producers[client].id;
        let Some(leader) = self.known(id).leader else {
            self.refresh(id);
            return;
        };
        if self.clients.producers[client]
            .connection
            .is_none_or(|(node, _)| node != leader)
        {
            // Wait for requests in flight to the old leader before sending to the new one.
            if self.clients.producers[client]
                .in_flight
                .iter()
                .any(|batch| batch.sent.is_some())
            {
                return;
            }
            let connection = self.new_id();
            self.clients.producers[client].connection = Some((leader, connection));
            self.clients.producers[client].last_arrival = 0;
        }
        for at in 0..self.clients.producers[client].in_flight.len() {
            let token = self.new_id();
            let delay = self.net.delay(&mut self.rng, &self.params);
            let now = self.now;
            let producer = &mut self.clients.producers[client];
            let batch = &mut producer.in_flight[at];
            if batch.sent.is_some() || batch.acked {
                continue;
            }
            if now < batch.retry_at {
                return;
            }
            batch.sent = Some((token, now));
            let value = (producer.producer_id, 0, batch.sequence);
            self.clients.promises.sent(id, value);
            let Some((node, connection)) = producer.connection else {
                return;
            };
            let arrives = (now + delay).max(producer.last_arrival);
            producer.last_arrival = arrives;
            let message = ClientMessage::Produce {
                node,
                client,
                connection,
                token,
                batch: batch.bytes.clone(),
                id,
                all: producer.all,
            };
            self.queue.put(arrives, Event::Client(message));
        }
    }

    #[allow(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn produce_arrives(
        &mut self,
        node: usize,
        client: usize,
        connection: u64,
        token: u64,
        batch: &[u8],
        id: PartitionId,
        all: bool,
    ) {
        if !self.accepts_clients(node) || self.clients.broken.contains_key(&connection) {
            // As with TCP, later requests on this connection are lost too.
            self.clients.broken.insert(connection, true);
            return;
        }
        let Ok(header) = BatchHeader::parse(batch) else {
            return;
        };
        let entry = ProduceEntry {
            id,
            batch: batch.into(),
            header,
            condition: ottla_broker::AppendCondition::None,
        };
        let acks = if all { Acks::All } else { Acks::Leader };
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let deadline = self.nodes[node].deadline(BROKER_TIMEOUT);
        let pending = Box::pin(broker.handle().produce(vec![entry], acks, deadline));
        self.nodes[node].requests.push(PendingRequest::Produce {
            client,
            token,
            pending,
        });
        self.pump_soon(node);
    }

    /// Handles a produce response at the producer.
    pub(crate) fn produced(
        &mut self,
        client: usize,
        token: u64,
        result: Result<Produced, ProduceError>,
    ) {
        let now = self.now;
        let producer = &mut self.clients.producers[client];
        let has_token = |batch: &Batch| batch.sent.is_some_and(|(sent, _)| sent == token);
        let Some(at) = producer.in_flight.iter().position(has_token) else {
            return;
        };
        let id = producer.id;
        // With fsync, acks=1 promises as much as acks=all.
        let is_promised = producer.all || !self.params.page;
        let sequence = producer.in_flight[at].sequence;
        let value = (producer.producer_id, 0, sequence);
        self.trace.mix(&[
            3,
            client as u64,
            u64::from(sequence.unsigned_abs()),
            u64::from(result.is_ok()),
        ]);
        match result {
            Ok(produced) => {
                let batch = &mut producer.in_flight[at];
                batch.acked = true;
                let bytes = std::mem::take(&mut batch.bytes);
                batch.sent = None;
                let operation = batch.operation.take();
                let count = batch.count;
                let created_at = batch.created_at;
                while producer.in_flight.front().is_some_and(|batch| batch.acked) {
                    producer.in_flight.pop_front();
                }
                let offset = produced.base_offset.get();
                let stored = self.checks.committed.batches(id);
                let at = stored.partition_point(|stored| stored.base < offset);
                let known = self.clients.known.get(&id).map_or(0, |known| known.epoch);
                if stored
                    .get(at)
                    .is_some_and(|stored| stored.leader_epoch < known)
                {
                    self.trace
                        .reach("a retry was deduplicated across a leader change");
                }
                self.trace.line(now, || {
                    format!("client {client}: {value:?} acknowledged at {offset}")
                });
                if !is_promised {
                    self.clients.journal.unknown(now, operation);
                } else {
                    let journal = &mut self.clients.journal;
                    journal.acked(now, operation, id, value, count, offset);
                    let mut found = Vec::new();
                    let promises = &mut self.clients.promises;
                    promises.acked(id, value, offset, &mut found);
                    self.found(found);
                    self.checker().note_latency(id, created_at);
                    self.keep_for_retry(id, sequence, bytes);
                }
                self.send_batches(client);
            }
            Err(error) => {
                let batch = &mut producer.in_flight[at];
                batch.sent = None;
                batch.retry_at = now + self.rng.between(5, 60) * MS;
                self.trace.line(now, || {
                    format!("client {client}: {value:?} rejected: {error}")
                });
                self.rejected(client, at, id, value, &error);
            }
        }
    }

    fn rejected(
        &mut self,
        client: usize,
        at: usize,
        id: PartitionId,
        value: (i64, i16, i32),
        error: &ProduceError,
    ) {
        match error {
            _ if may_have_appended(error) => {
                self.trace.reach("a produce had an unknown outcome");
                self.refresh(id);
                return;
            }
            ProduceError::ProducerForgotten => {
                self.trace.reach("a forgotten producer was refused");
                // An emptied replica forgets a producer whose five known batches are all uncommitted.
                let is_window_full = self.clients.producers[client].in_flight.len() >= 5;
                let is_emptied = self.params.retention_bytes.is_some()
                    || self.params.has_bucket()
                    || self.params.mix.has(FaultKind::DeleteRecords);
                if !(self.params.may_forget_producers() || (is_window_full && is_emptied)) {
                    self.violated(
                        "idempotent-writes",
                        format!("{id}: {value:?} was forgotten without a cause"),
                    );
                }
                return self.restart_producer(client);
            }
            ProduceError::OutOfOrderSequence if at == 0 => {
                // All earlier batches were acknowledged, so this one is next in sequence or a
                // duplicate.
                if self.clients.producers[client].all && !self.params.page {
                    self.found(vec![Violation::new(
                        "idempotent-writes",
                        format!(
                            "{id}: {value:?} is next in sequence but was rejected as out of order"
                        ),
                    )]);
                }
                self.restart_producer(client);
                return;
            }
            ProduceError::OutOfOrderSequence | ProduceError::EarlierBatchRejected => {
                self.trace
                    .reach("a batch was rejected because of an earlier rejection");
            }
            ProduceError::NotServed(_)
            | ProduceError::NotEnoughReplicas { .. }
            | ProduceError::NoSpace
            | ProduceError::Throttled
            | ProduceError::ShuttingDown => {}
            _ => self.violated(
                "rejected-means-not-written",
                format!("{id}: {value:?}: {error}"),
            ),
        }
        let mut found = Vec::new();
        self.clients.promises.refused(id, value, &mut found);
        self.found(found);
        self.refresh(id);
    }
}
