//! Simulated consumers and ListOffsets requests, checked against what producers had acknowledged.

use ottla_broker::{
    FetchError, FetchPartition, FetchSource, FetchedRecords, Isolation, OffsetQuery,
};
use ottla_invariants::Violation;
use ottla_records::check_crc;
use ottla_types::{LeaderEpoch, Offset, PartitionId};

use crate::{
    event::{ClientMessage, Event, Fetched},
    params::{MS, Micros},
    state::clients::{PendingRequest, Reader},
    world::World,
};

const FETCH_TIMEOUT: Micros = 800 * MS;
/// Consumer lag, in records, above which a consumer polls faster.
const LAG_THRESHOLD: i64 = 1_000;

/// Returns the consumer's process name in the recorded history.
fn name(client: usize) -> String {
    format!("reader {client}")
}

impl World {
    pub(crate) fn start_reader(&mut self, id: PartitionId) {
        let client = self.clients.readers.len();
        self.clients.readers.push(Reader::new(id));
        let journal = &mut self.clients.journal;
        journal.reads_from(self.now, &name(client), &[(id, 0)]);
        self.queue
            .put(self.now, Event::Client(ClientMessage::Read { client }));
    }

    pub(crate) fn reader_tick(&mut self, client: usize) {
        let reader = &self.clients.readers[client];
        // A lagging consumer polls faster, because each fetch may return only one small segment.
        let is_lagging = self.checks.committed.end(reader.id) - reader.position > LAG_THRESHOLD;
        let pause = self.rng.between(2, if is_lagging { 4 } else { 60 }) * MS;
        let wake = ClientMessage::Read { client };
        self.queue.put(self.now + pause, Event::Client(wake));
        if let Some(newer) = self.successor(self.clients.readers[client].id) {
            let operation = self.clients.readers[client].operation.take();
            self.clients.readers[client] = Reader::new(newer);
            let journal = &mut self.clients.journal;
            journal.unknown(self.now, operation);
            journal.reads_from(self.now, &name(client), &[(newer, 0)]);
        }
        let now = self.now;
        let id = self.clients.readers[client].id;
        if self.clients.readers[client]
            .in_flight
            .is_some_and(|(_, in_flight)| now < in_flight + FETCH_TIMEOUT)
        {
            return;
        }
        if self.clients.readers[client].in_flight.take().is_some() {
            let operation = self.clients.readers[client].operation.take();
            self.clients.journal.unknown(now, operation);
            self.refresh(id);
        }
        let Some(node) = self.known(id).leader else {
            self.refresh(id);
            return;
        };
        // Some fetches go to any broker, which may be a follower (guarantee
        // `only-committed-reads`).
        let node = if self.rng.chance(300) {
            self.rng.index(self.nodes.len())
        } else {
            node
        };
        let token = self.new_id();
        let reader = &mut self.clients.readers[client];
        reader.in_flight = Some((token, now));
        reader.operation = self.clients.journal.polls(now, &name(client));
        self.send_client(ClientMessage::Fetch {
            node,
            client,
            token,
        });
    }

    pub(crate) fn fetch_arrives(&mut self, node: usize, client: usize, token: u64) {
        if !self.accepts_clients(node) {
            return;
        }
        let reader = &self.clients.readers[client];
        let partition = FetchPartition {
            id: reader.id,
            offset: Offset::saturating(reader.position),
            max_bytes: 64_000,
            current_leader_epoch: LeaderEpoch::new(self.known(reader.id).epoch),
            last_fetched_epoch: reader.last_epoch.and_then(LeaderEpoch::new),
        };
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let result = broker.fetch(&partition).map(|found| {
            if found.source == FetchSource::Follower && !found.records.is_empty() {
                self.trace.reach("a follower served a consumer");
            }
            let mut batches = Vec::new();
            let mut is_valid = true;
            if let FetchedRecords::Memory(bytes) = &found.records {
                let id = partition.id;
                let from = partition.offset.get();
                is_valid = self
                    .checker()
                    .fetched_facts(node, id, from, bytes, &mut batches)
                    .is_ok()
                    && ottla_records::batches(bytes)
                        .flatten()
                        .all(|(_, batch)| check_crc(batch));
            }
            Fetched {
                is_valid,
                batches,
                high_watermark: found.high_watermark.get(),
                log_start: found.log_start_offset.get(),
                diverging: found.diverging.is_some(),
            }
        });
        self.send_client(ClientMessage::Fetched {
            node,
            client,
            token,
            result,
        });
    }

    pub(crate) fn fetched(
        &mut self,
        client: usize,
        token: u64,
        result: Result<Fetched, FetchError>,
    ) {
        let reader = &mut self.clients.readers[client];
        if reader
            .in_flight
            .is_none_or(|(in_flight, _)| in_flight != token)
        {
            return;
        }
        reader.in_flight = None;
        let now = self.now;
        let operation = reader.operation.take();
        let id = reader.id;
        let position = reader.position;
        let journal = &mut self.clients.journal;
        match &result {
            Ok(fetched) => journal.polled(now, operation, id, position, &fetched.batches),
            Err(_) => journal.unknown(now, operation),
        }
        match result {
            Ok(fetched) => self.take_records(client, &fetched),
            Err(FetchError::OffsetOutOfRange { log_start, end }) => {
                let deleted = self.clients.promises.deleted(id);
                if position < log_start.get() && log_start.get() <= deleted {
                    let reader = &mut self.clients.readers[client];
                    reader.position = log_start.get();
                    reader.last_epoch = None;
                    let places = [(id, log_start.get())];
                    self.clients.journal.reads_from(now, &name(client), &places);
                    self.trace.reach("a reader fell behind deleted records");
                } else {
                    self.found(vec![Violation::new(
                        "ordered-reads",
                        format!("{id}: {position} is outside {log_start}..={end} for its reader"),
                    )]);
                }
            }
            Err(_) => self.refresh(id),
        }
    }

    fn take_records(&mut self, client: usize, fetched: &Fetched) {
        let mut found = Vec::new();
        let reader = &mut self.clients.readers[client];
        let id = reader.id;
        if !fetched.is_valid {
            let message = format!(
                "{id}: corrupt records were served from offset {}",
                reader.position
            );
            found.push(Violation::new("corruption-detected", message));
        }
        if fetched.diverging {
            let position = reader.position;
            let epoch = reader.last_epoch;
            found.push(Violation::new(
                "ordered-reads",
                format!("{id}: records consumed up to {position} in epoch {epoch:?} were lost"),
            ));
        }
        for batch in &fetched.batches {
            if batch.next <= reader.position {
                continue;
            }
            let first = reader.position.max(fetched.log_start);
            if batch.base > first {
                found.push(Violation::new(
                    "ordered-reads",
                    format!("{id}: a gap from {} to {batch:?}", reader.position),
                ));
            }
            if batch.next > fetched.high_watermark {
                let high_watermark = fetched.high_watermark;
                found.push(Violation::new(
                    "only-committed-reads",
                    format!("{id}: {batch:?} above the high watermark {high_watermark}"),
                ));
            }
            reader.position = batch.next;
            reader.last_epoch = Some(batch.leader_epoch);
            self.clients.promises.read(id, batch, &mut found);
        }
        self.trace.mix(&[
            4,
            client as u64,
            self.clients.readers[client].position.unsigned_abs(),
        ]);
        self.found(found);
    }

    /// Requests the latest offset from a random broker, which may be a deposed leader (guarantee
    /// `monotonic-offsets`).
    pub(crate) fn list_offsets(&mut self, id: PartitionId) {
        if !self.partitions.contains(&id) {
            return;
        }
        let again = self.now + self.rng.between(50, 400) * MS;
        self.queue
            .put(again, Event::Client(ClientMessage::ListOffsets { id }));
        let node = self.rng.index(self.nodes.len());
        if !self.accepts_clients(node) || self.nodes[node].paused {
            return;
        }
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let broker = broker.handle();
        let deadline = self.nodes[node].deadline(5_000 * MS);
        if !broker.leads(id) {
            return;
        }
        let pending = Box::pin(async move {
            let tenant = ottla_ledger::Tenant::named("client");
            let latest = broker.list_offset(
                id,
                None,
                OffsetQuery::Latest,
                Isolation::ReadUncommitted,
                &tenant,
                deadline,
            );
            Some(latest.await.ok()??.offset)
        });
        let before = self.clients.promises.end(id);
        let operation = self.clients.journal.lists_offsets(self.now, id);
        self.nodes[node].requests.push(PendingRequest::End {
            id,
            operation,
            before,
            pending,
        });
        self.pump_soon(node);
    }
}
