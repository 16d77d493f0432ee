//! Consume-transform-produce jobs that commit, abort, crash, stall and compete with zombies.
//!
//! A job's input is a counter. Each transaction writes one batch per input offset and commits the
//! next offset to the job's group, from which a restarted producer resumes (guarantee
//! `atomic-transactions`).

use std::collections::BTreeMap;

use ottla_broker::{AppendCondition, ProduceEntry};
use ottla_coordinator::{
    CommitPartition, CommitRequest, CommitTopic, FetchOffsetsRequest, partition_for_group,
    transaction::{
        AddPartitions, EndTxn, InitProducer, Producer, TxnCoordinator, TxnMetadata, TxnRecord,
        TxnState,
    },
};
use ottla_coordinator_runtime::{Call, groups::OFFSETS_TOPIC, transactions::TRANSACTIONS_TOPIC};
use ottla_invariants::Violation;
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_types::{PartitionId, PartitionIndex, WallClockMs};

use crate::{
    cluster::{
        handlers::{Failure, Handler},
        tasks::{Delivery, Sim},
    },
    models::ledger::{Ledger, Transaction},
    net::Place,
    params::{MS, TransactionParams},
    rng::Rng,
    state::transactions::OUTPUT_TOPIC,
    world::World,
};

/// The settings that all producers with one transactional id share.
#[derive(Clone)]
struct Job {
    params: TransactionParams,
    /// The transactional id, which is also the group id.
    name: String,
    state_partition: PartitionId,
    offsets_partition: PartitionId,
    output: Vec<PartitionId>,
}

/// One producer process. Methods return `None` when the process must initialize again.
struct Client {
    sim: Sim,
    job: Job,
    rng: Rng,
    /// Whether the client uses transaction version 2 (KIP-890).
    is_v2: bool,
    producer: Option<Producer>,
    sequences: BTreeMap<PartitionId, i32>,
}

impl World {
    pub(super) fn start_job(&mut self, params: TransactionParams, name: String) -> Option<()> {
        let partition_in = |topic| {
            let topic = self.controllers.image().topic(topic)?;
            let partition = partition_for_group(&name, topic.partitions.len().try_into().ok()?);
            Some(PartitionId {
                topic_id: topic.topic_id,
                partition,
            })
        };
        let job = Job {
            params,
            state_partition: partition_in(TRANSACTIONS_TOPIC)?,
            offsets_partition: partition_in(OFFSETS_TOPIC)?,
            output: self.transactions.output.clone(),
            name,
        };
        self.start_producer(job, false);
        Some(())
    }

    /// Starts a producer. A rival, which is a second instance with the same transactional id, exits
    /// when it is fenced. The job's main producer restarts instead.
    fn start_producer(&mut self, job: Job, is_rival: bool) {
        self.transactions.running += 1;
        let rng = Rng::new(self.rng.draw());
        self.spawn(Place::Clients, async move |sim| {
            let mut client = Client {
                sim,
                job,
                rng,
                is_v2: false,
                producer: None,
                sequences: BTreeMap::new(),
            };
            if !is_rival && client.rng.chance(400) {
                client.start_near_last_epoch().await;
            }
            while client.run().await.is_none() && !is_rival {
                client.sim.sleep(client.rng.below(300) * MS).await;
            }
            client
                .sim
                .with(|world| world.transactions.running -= 1)
                .await;
        });
    }

    fn client_time(&self) -> WallClockMs {
        WallClockMs(1_700_000_000_000 + (self.now / MS).cast_signed())
    }
}

impl Client {
    /// Runs transactions until one commits after the faults have ended.
    async fn run(&mut self) -> Option<()> {
        self.initialize().await?;
        let mut position = self.fetch_offset().await?;
        loop {
            let is_last = self.sim.with(|world| world.clients.stopping).await;
            let next = position + self.rng.between(1, 3).cast_signed();
            let number = self.begin(position, next).await?;
            for _ in position..next {
                self.produce(number).await?;
                self.inject_fault(number).await?;
            }
            self.commit_offset(number, next).await?;
            self.inject_fault(number).await?;
            let commit = is_last || !self.rng.chance(self.job.params.aborts);
            self.end(number, commit).await?;
            if is_last || !commit || self.rng.chance(200) {
                position = self.fetch_offset().await?;
            } else {
                position = next;
            }
            if is_last {
                return self.exit(position).await;
            }
            self.sim
                .sleep(self.rng.below(2) * self.rng.below(self.job.params.pause_ms) * MS)
                .await;
        }
    }

    /// Sometimes leaves a transaction open, which only its timeout can end (guarantee
    /// `transactions-time-out`).
    async fn exit(&mut self, position: i64) -> Option<()> {
        if self.rng.chance(300) {
            let number = self.begin(position, position + 1).await?;
            self.produce(number).await?;
            self.sim.reach("a transaction was left to time out").await;
        }
        Some(())
    }

    async fn inject_fault(&mut self, number: usize) -> Option<()> {
        let params = self.job.params;
        if !self.rng.chance(params.fault_chance) || self.sim.with(|world| world.faults.ended).await
        {
            return Some(());
        }
        match self.rng.below(6) {
            0 => {
                self.producer = None; // The process crashes.
                return None;
            }
            1 => {
                self.sim
                    .sleep(self.rng.below(2 * params.timeout_ms) * MS)
                    .await
            }
            2 => {
                let job = self.job.clone();
                self.sim
                    .with(move |world| world.start_producer(job, true))
                    .await;
                self.sim.sleep(self.rng.below(100) * MS).await;
            }
            _ => {
                // Abort while a write is in flight, which must not reopen the transaction
                // (guarantee `atomic-transactions`).
                let (target, batch) = self.next_batch(number).await?;
                let id = target.partitions[0];
                let produce = async move |broker: Handler| broker.produce(target, batch).await;
                let _ = self
                    .send_once(id, Delivery::MaybeLate(1_000), produce)
                    .await;
                self.sim.sleep(self.rng.below(20) * MS).await;
                self.end(number, false).await?;
                self.sim.sleep(self.rng.below(300) * MS).await;
                return None;
            }
        }
        Some(())
    }

    async fn initialize(&mut self) -> Option<()> {
        // A process that has not crashed first tries to recover with an epoch bump (KIP-360).
        let current = self.producer.take();
        if current.is_none() {
            self.is_v2 = self.rng.chance(500);
        }
        let timeout_ms = self.job.params.timeout_ms.try_into().ok()?;
        let producer = self
            .call(InitProducer {
                transactional_id: self.job.name.clone(),
                timeout_ms,
                current,
            })
            .await?;
        self.check(move |ledger| ledger.on_initialized(producer))
            .await;
        self.producer = Some(producer);
        self.sequences.clear();
        Some(())
    }

    async fn begin(&self, from: i64, to: i64) -> Option<usize> {
        let transaction = Transaction {
            job: self.job.name.clone(),
            producer: self.producer?,
            input: from..to,
            wants_commit: false,
            decision: None,
        };
        let add = |world: &mut World| {
            let all = &mut world.transactions.ledger.transactions;
            all.push(transaction);
            all.len() - 1
        };
        Some(self.sim.with(add).await)
    }

    /// Adds a partition if the protocol version requires it. Returns the request that the
    /// partition's leader sends to the coordinator.
    async fn add_partition(&self, id: PartitionId) -> Option<AddPartitions> {
        let add = AddPartitions {
            transactional_id: self.job.name.clone(),
            producer: self.producer?,
            partitions: vec![id],
            verify_only: false,
        };
        if !self.is_v2 {
            self.call(add.clone()).await?;
        }
        Some(AddPartitions {
            verify_only: !self.is_v2,
            ..add
        })
    }

    /// Builds a batch for a random output partition.
    async fn next_batch(&mut self, number: usize) -> Option<(AddPartitions, Vec<u8>)> {
        let id = self.rng.pick(&self.job.output)?;
        let producer = self.producer?;
        let count = self.rng.pick(&[1, 2, 3])?;
        let value = vec![b'v'; self.rng.index(300)];
        let next = self.sequences.entry(id).or_default();
        let sequence = std::mem::replace(next, *next + count);
        let build = move |world: &mut World| {
            world
                .transactions
                .ledger
                .batches
                .insert((id, producer, sequence), number);
            let timestamp = world.client_time().0;
            let mut builder = BatchBuilder::new(timestamp)
                .producer(producer.id, producer.epoch, sequence)
                .transactional();
            for _ in 0..count {
                if let Some(keys) = &mut world.clients.keys {
                    keys.push(&mut builder, world.now, timestamp, &value);
                } else {
                    builder.push(timestamp, None, Some(&value), &[]);
                }
            }
            builder.build().to_vec()
        };
        Some((self.add_partition(id).await?, self.sim.with(build).await))
    }

    async fn produce(&mut self, number: usize) -> Option<()> {
        let (target, batch) = self.next_batch(number).await?;
        self.send(target.partitions[0], async move |broker| {
            broker.produce(target, batch).await.map(drop)
        })
        .await
    }

    async fn commit_offset(&self, number: usize, offset: i64) -> Option<()> {
        let id = self.job.offsets_partition;
        let target = self.add_partition(id).await?;
        let partition = CommitPartition {
            partition: PartitionIndex(0),
            offset,
            leader_epoch: None,
            metadata: number.to_string(),
        };
        let request = CommitRequest {
            group_id: self.job.name.clone(),
            generation: None,
            member_id: None,
            group_instance_id: None,
            member_epoch_supported: true,
            retention_ms: None,
            topics: vec![CommitTopic {
                name: OUTPUT_TOPIC.to_owned(),
                partitions: vec![partition],
            }],
        };
        self.send(id, async move |broker| {
            broker.commit_offset(target, request).await
        })
        .await
    }

    async fn end(&mut self, number: usize, commit: bool) -> Option<()> {
        self.sim
            .with(move |world| world.transactions.ledger.transactions[number].wants_commit = commit)
            .await;
        let request = EndTxn {
            transactional_id: self.job.name.clone(),
            producer: self.producer?,
            commit,
            bump_epoch: self.is_v2,
        };
        let next = self.call(request).await?;
        self.check(move |ledger| ledger.on_ended(number)).await;
        if self.is_v2 {
            self.check(move |ledger| ledger.on_granted(next)).await;
            self.producer = Some(next);
            self.sequences.clear();
        }
        let point = match (commit, self.is_v2) {
            (true, false) => "a version 1 transaction committed",
            (true, true) => "a version 2 transaction committed",
            (false, _) => "a transaction was aborted",
        };
        self.sim.reach(point).await;
        Some(())
    }

    /// Fetches the job's stable offset, which must include every commit decided so far (guarantee
    /// `atomic-transactions`).
    async fn fetch_offset(&self) -> Option<i64> {
        let name = self.job.name.clone();
        let request = FetchOffsetsRequest {
            group_id: name.clone(),
            member: None,
            topics: Some(vec![(OUTPUT_TOPIC.to_owned(), vec![PartitionIndex(0)])]),
            require_stable: true,
        };
        let fetch = async move |broker: Handler| {
            // The offsets of a deleted topic are hidden, and a consumer would not ask for them.
            let epoch = broker.output_epoch().await?;
            let topics = broker.call_groups(request).await?;
            if broker.output_epoch().await? != epoch {
                return Err(Failure::Retriable);
            }
            let fetched = &topics[0].partitions[0];
            if fetched.unstable {
                broker.sim.reach("an offset was unstable").await;
                return Err(Failure::Retriable);
            }
            Ok(fetched
                .committed
                .as_ref()
                .map_or(0, |committed| committed.offset))
        };
        let progress = move |world: &mut World| world.transactions.ledger.progress(&name);
        let before = self.sim.with(progress.clone()).await;
        let offset = self.send(self.job.offsets_partition, fetch).await?;
        let valid = before..=self.sim.with(progress).await;
        if !valid.contains(&offset) {
            let message = format!("{} resumes at {offset}, expected {valid:?}", self.job.name);
            self.sim
                .with(|world| world.violated("atomic-transactions", message))
                .await;
        }
        Some(offset)
    }

    /// Stores an initial state for the transactional id whose epoch is soon exhausted (guarantee
    /// `transaction-fencing`).
    async fn start_near_last_epoch(&mut self) -> Option<()> {
        self.sim.sleep(100 * MS).await;
        let (producer_id, now) = self
            .sim
            .with(|world| (world.new_producer_id(), world.client_time()))
            .await;
        let state = TxnMetadata {
            producer: Producer::new(producer_id, i16::MAX - self.rng.pick(&[2, 3, 5, 10, 20])?)?,
            previous: None,
            next_producer_id: None,
            timeout_ms: 1,
            state: TxnState::Empty,
            partitions: BTreeMap::new(),
            started_at: None,
            updated_at: now,
            client_version: 0,
            tenant: None,
        };
        let record = TxnRecord {
            transactional_id: self.job.name.clone(),
            value: Some(state),
        };
        let (key, value) = record.encode().ok()?;
        let mut builder = BatchBuilder::new(now.0);
        builder.push(now.0, Some(&key), value.as_deref(), &[]);
        let id = self.job.state_partition;
        let batch = builder.build();
        let entry = ProduceEntry {
            id,
            header: BatchHeader::parse(&batch).ok()?,
            batch,
            condition: AppendCondition::None,
        };
        self.sim.with(move |world| world.refresh(id)).await;
        self.send_once(id, Delivery::WhileAwaited, async move |broker| {
            Ok(broker.append(vec![entry]).await)
        })
        .await
        .ok()?;
        // The coordinator polls its log for records that it did not write itself.
        self.sim.sleep(300 * MS).await;
        Some(())
    }

    async fn check(&self, check: impl FnOnce(&mut Ledger) -> Result<(), Violation> + 'static) {
        let run = |world: &mut World| {
            let result = check(&mut world.transactions.ledger);
            world.checker().report(result);
        };
        self.sim.with(run).await;
    }

    async fn call<C: Call<TxnCoordinator> + Clone>(&self, call: C) -> Option<C::Response> {
        self.send(self.job.state_partition, async move |broker| {
            broker.call(call).await
        })
        .await
    }

    /// Sends a request to a partition's leader until it succeeds or fails fatally.
    async fn send<T: 'static>(
        &self,
        id: PartitionId,
        handle: impl AsyncFnOnce(Handler) -> Result<T, Failure> + Clone + 'static,
    ) -> Option<T> {
        // In version 1 a late request is indistinguishable from one of the next transaction
        // (guarantee `transaction-fencing`).
        let delivery = if self.is_v2 {
            Delivery::MaybeLate(self.job.params.late_requests)
        } else {
            Delivery::WhileAwaited
        };
        let mut backoff = 2 * MS;
        loop {
            match self.send_once(id, delivery, handle.clone()).await {
                Ok(response) => return Some(response),
                Err(Failure::Fatal) => {
                    self.sim.reach("a transactional producer was fenced").await;
                    return None;
                }
                Err(Failure::Retriable) => self.sim.sleep(backoff).await,
            }
            backoff = (2 * backoff).min(100 * MS);
            self.sim.with(move |world| world.refresh(id)).await;
        }
    }

    async fn send_once<T: 'static>(
        &self,
        id: PartitionId,
        delivery: Delivery,
        handle: impl AsyncFnOnce(Handler) -> Result<T, Failure> + 'static,
    ) -> Result<T, Failure> {
        let node = self
            .sim
            .with(move |world| world.known(id).leader)
            .await
            .ok_or(Failure::Retriable)?;
        let handle = async move |sim| handle(Handler { sim, node }).await;
        self.sim
            .request(node, delivery, handle)
            .await
            .ok_or(Failure::Retriable)?
    }
}
