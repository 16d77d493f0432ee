//! The requests of a script. The checks learn of every write and deletion, and of its response.

use bytes::Bytes;
use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};

use ottla_broker::{
    Acks, AppendCondition, DeleteRecordsError, FetchError, FetchPartition, FetchRequest,
    FetchedPartition, FetchedRecords, Isolation, ProduceEntry, ProduceError, Produced, Reader,
};
use ottla_coordinator::Coordinator;
use ottla_coordinator_runtime::{Call, Handle, groups::GroupError};
use ottla_records::{BatchBuilder, BatchHeader, batches, check_crc, decode_records};
use ottla_types::{Offset, PartitionId, ProducerEpoch, ProducerId};

use super::cluster::{Cluster, ScriptProducer, WAIT_LIMIT, node};
use crate::{
    cluster::tasks::until,
    models::promises::plain_value,
    net::Place,
    params::{MS, Micros, SECOND, true_time},
    workloads::clients::may_have_appended,
    world::World,
};

/// The timeout of a script's produce and DeleteRecords requests.
const REQUEST_TIMEOUT: Micros = 10 * SECOND;
/// The producer ids of [`Cluster::produce`] start here, above those that the controller issues in a
/// run and those that scripts choose.
const FIRST_PRODUCER_ID: i64 = 1 << 40;

/// Returns a batch without a producer id. Its one record has `value` as its key too.
pub fn batch(id: PartitionId, value: &str) -> ProduceEntry {
    entry(id, BatchBuilder::new(true_time(0).0), value)
}

/// Like [`batch`], for a producer in epoch 0.
pub fn idempotent_batch(
    id: PartitionId,
    value: &str,
    producer_id: i64,
    sequence: i32,
) -> ProduceEntry {
    let builder = BatchBuilder::new(true_time(0).0).producer(
        ProducerId(producer_id),
        ProducerEpoch::ZERO,
        sequence,
    );
    entry(id, builder, value)
}

fn entry(id: PartitionId, mut builder: BatchBuilder, value: &str) -> ProduceEntry {
    builder.push(
        true_time(0).0,
        Some(value.as_bytes()),
        Some(value.as_bytes()),
        &[],
    );
    built_batch(id, builder)
}

/// Returns the batch of a builder that has its records.
pub fn built_batch(id: PartitionId, builder: BatchBuilder) -> ProduceEntry {
    let batch = builder.build();
    let header = BatchHeader::parse(&batch).expect("a built batch is valid");
    ProduceEntry {
        id,
        batch,
        header,
        condition: AppendCondition::None,
    }
}

fn bytes_of(fetched: &FetchedPartition) -> Bytes {
    match &fetched.records {
        FetchedRecords::Empty => Bytes::new(),
        FetchedRecords::Memory(bytes) => bytes.clone(),
        FetchedRecords::File(slice) => slice.read().expect("the segment is readable"),
    }
}

impl Cluster {
    /// Writes a record as an idempotent producer with acks=all does, and returns its offset.
    #[track_caller]
    pub fn produce(&mut self, id: PartitionId, value: &str) -> i64 {
        let producer = self.producers.entry(id).or_insert_with(|| ScriptProducer {
            producer_id: FIRST_PRODUCER_ID + self.world.new_id().cast_signed(),
            next_sequence: 0,
        });
        let ScriptProducer {
            producer_id,
            next_sequence,
        } = *producer;
        producer.next_sequence += 1;
        let limit = self.now() + WAIT_LIMIT;
        loop {
            let leader = self.wait_for_leader(id);
            match self.try_produce(
                leader,
                idempotent_batch(id, value, producer_id, next_sequence),
                Acks::All,
            ) {
                Ok(offset) => return offset,
                Err(error) => assert!(self.now() < limit, "{value:?} is refused: {error}"),
            }
            self.run_for(20 * MS);
        }
    }

    /// Writes `count` records, of which four fill a segment.
    #[track_caller]
    pub fn produce_many(&mut self, id: PartitionId, count: usize) {
        for _ in 0..count {
            self.produce(id, &format!("{:0200}", self.now()));
        }
    }

    /// Sends a batch to a broker once, and returns its base offset or the broker's error.
    #[track_caller]
    pub fn try_produce(
        &mut self,
        broker: i32,
        entry: ProduceEntry,
        acks: Acks,
    ) -> Result<i64, ProduceError> {
        let response = self.send(broker, entry, acks);
        Ok(self.wait(response)?.base_offset.get())
    }

    /// Like [`Cluster::try_produce`] without waiting. The outcome is unknown if the broker ends
    /// first.
    pub fn send(
        &mut self,
        broker: i32,
        entry: ProduceEntry,
        acks: Acks,
    ) -> BoxFuture<'static, Result<Produced, ProduceError>> {
        let ProduceEntry { id, header, .. } = entry;
        let value = (
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        );
        self.trace(format_args!(
            "sends broker {broker} the batch with producer id, epoch and sequence {value:?}"
        ));
        self.world.clients.promises.sent(id, value);
        let pending =
            self.broker(broker)
                .produce(vec![entry], acks, self.deadline(broker, REQUEST_TIMEOUT));
        let response = self.observe(
            broker,
            pending.map(|mut results| results.remove(0)),
            move |world, result| {
                world.trace.line(world.now, || {
                    format!("SCRIPT gets {result:?} for {value:?}")
                });
                if header.base_sequence >= 0
                    && result
                        .as_ref()
                        .is_err_and(|error| !may_have_appended(error))
                {
                    world
                        .clients
                        .promises
                        .refused(id, value, &mut world.violations);
                }
                let is_promised = match acks {
                    Acks::None => false,
                    Acks::Leader => !world.params.page,
                    Acks::All => true,
                };
                let (true, Ok(produced)) = (is_promised, result) else {
                    return;
                };
                let offset = produced.base_offset.get();
                if header.producer_id < 0 {
                    world.clients.promises.acked(
                        id,
                        plain_value(header.crc, offset),
                        offset,
                        &mut world.violations,
                    );
                } else if header.base_sequence >= 0 {
                    world
                        .clients
                        .promises
                        .acked(id, value, offset, &mut world.violations);
                }
            },
        );
        response
            .map(|result| result.unwrap_or(Err(ProduceError::OutcomeUnknown)))
            .boxed()
    }

    /// Asks a broker to delete the records before an offset, or all. Returns the new log start
    /// offset.
    #[track_caller]
    pub fn delete_records(
        &mut self,
        broker: i32,
        id: PartitionId,
        before: Option<i64>,
    ) -> Result<i64, DeleteRecordsError> {
        let end = self.world.checks.committed.end(id);
        // Only a leader may delete, and only committed records. Any other request must be refused
        // and delete nothing.
        if self.broker(broker).leads(id) && before <= Some(end) {
            self.world
                .clients
                .promises
                .deleting(id, before.unwrap_or(end));
        }
        let deadline = self.deadline(broker, REQUEST_TIMEOUT);
        let response = self.wait(self.broker(broker).delete_records(
            id,
            before.map(Offset::saturating),
            deadline,
        ));
        self.world.on_deletion_response(id, response.clone());
        response.map(Offset::get)
    }

    /// Returns a consumer's fetch of one partition from this broker, which waits for no records.
    pub fn fetch_request(&self, broker: i32, id: PartitionId, offset: i64) -> FetchRequest {
        FetchRequest {
            partitions: vec![FetchPartition {
                id,
                offset: Offset::saturating(offset),
                max_bytes: 1 << 20,
                current_leader_epoch: None,
                last_fetched_epoch: None,
            }],
            max_bytes: 1 << 20,
            min_bytes: 0,
            deadline: self.deadline(broker, REQUEST_TIMEOUT),
            isolation: Isolation::ReadUncommitted,
            reader: Reader::Consumer { rack: None },
            tenant: None,
        }
    }

    /// Fetches from a broker once, without waiting for new records.
    #[track_caller]
    pub fn fetch(
        &mut self,
        broker: i32,
        id: PartitionId,
        offset: i64,
    ) -> Result<FetchedPartition, FetchError> {
        self.fetch_with(broker, self.fetch_request(broker, id, offset))
    }

    /// Sends a fetch of one partition, and waits for the response.
    #[track_caller]
    pub fn fetch_with(
        &mut self,
        broker: i32,
        request: FetchRequest,
    ) -> Result<FetchedPartition, FetchError> {
        let fetched = self
            .wait(self.broker(broker).fetch(request))
            .remove(0)
            .result?;
        for batch in batches(&bytes_of(&fetched)) {
            assert!(
                batch.is_ok_and(|(_, batch)| check_crc(batch)),
                "a corrupt batch was served"
            );
        }
        Ok(fetched)
    }

    /// Sends a fetch of one partition that never times out, and returns once it waits for records.
    #[track_caller]
    pub fn long_poll(
        &mut self,
        broker: i32,
        mut request: FetchRequest,
    ) -> BoxFuture<'static, Result<FetchedPartition, FetchError>> {
        request.min_bytes = request.min_bytes.max(1);
        request.deadline = self.deadline(broker, 100 * WAIT_LIMIT);
        let handle = self.broker(broker);
        let response = self.observe(
            broker,
            async move { handle.fetch(request).await.remove(0).result },
            |_, _| {},
        );
        self.wait_until("the fetch to wait", |cluster| {
            cluster
                .broker(broker)
                .metrics_snapshot()
                .fetch_purgatory_size
                > 0
        });
        response
            .map(|result| result.expect("the broker is running"))
            .boxed()
    }

    /// Returns the values that a consumer gets from the leader, from its log start offset on.
    #[track_caller]
    pub fn consume(&mut self, id: PartitionId) -> Vec<String> {
        let leader = self.wait_for_leader(id);
        let local_start = self.replica(leader, id).log_start_offset.get();
        let mut offset = self.world.checker().first_offset(id, local_start);
        let mut values = Vec::new();
        loop {
            let mut request = self.fetch_request(leader, id, offset);
            // Wait for the download of records that are only in the bucket.
            request.min_bytes = (offset < local_start).into();
            let fetched = self.fetch_with(leader, request);
            let bytes = bytes_of(&fetched.expect("the leader serves its log"));
            if bytes.is_empty() {
                return values;
            }
            for (header, batch) in batches(&bytes).flatten() {
                for record in decode_records(batch, 1 << 20).expect("the batch is valid") {
                    values.push(
                        String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned(),
                    );
                }
                offset = header.next_offset().get();
            }
        }
    }

    /// Returns the handle through which a broker's gateway would reach its group coordinator.
    pub fn groups(&mut self, broker: i32) -> Handle<Coordinator> {
        let groups = self.world.nodes[node(broker)].groups.as_mut();
        groups.expect("the broker is running with groups").handle()
    }

    /// Sends a request to the group coordinator of a broker, and waits for the response.
    #[track_caller]
    pub fn call_groups<C: Call<Coordinator>>(
        &mut self,
        broker: i32,
        call: C,
    ) -> Result<C::Response, GroupError> {
        let response = self.send_to_groups(broker, call);
        self.wait(response)
    }

    /// Like [`Cluster::call_groups`] without waiting.
    pub fn send_to_groups<C: Call<Coordinator>>(
        &mut self,
        broker: i32,
        call: C,
    ) -> BoxFuture<'static, Result<C::Response, GroupError>> {
        self.world.pump_soon(node(broker));
        let groups = self.world.nodes[node(broker)].groups.as_mut();
        let mut response = groups
            .expect("the broker is running with groups")
            .call(call);
        until(move || response.take()).boxed()
    }

    /// Polls a request whenever its broker runs, and shows the response to `check` at once.
    fn observe<T: 'static>(
        &mut self,
        broker: i32,
        request: impl Future<Output = T> + 'static,
        check: impl FnOnce(&mut World, &T) + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.world
            .spawn(Place::Broker(node(broker)), async move |sim| {
                let response = request.await;
                let deliver = move |world: &mut World| {
                    check(world, &response);
                    let _ = sender.send(response);
                };
                sim.with(deliver).await;
            });
        receiver
    }
}
