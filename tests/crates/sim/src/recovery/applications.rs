//! The applications that move between clusters. They tell the model of each request and response.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use ottla_broker::{AppendCondition, Isolation, OffsetQuery};
use ottla_client::TopicPartition;
use ottla_coordinator::{
    StateTopic,
    transaction::{AddPartitions, EndTxn, InitProducer, Producer, TxnCoordinator},
};
use ottla_coordinator_runtime::Call;
use ottla_records::BatchBuilder;
use ottla_types::{Offset, PartitionId};

use super::{
    groups::coordinator,
    model::{Commit, Content, Fate, Group, GroupKind, Model, Outcome, Transaction, Write},
};
use crate::{
    cluster::{
        handlers::{Failure, Handler},
        tasks::Sim,
    },
    mix::FaultKind,
    net::Place,
    params::{HUNG, MS, Micros, SECOND, true_time},
    rng::Rng,
    state::{clients::TOPIC, transactions::OUTPUT_TOPIC},
    world::World,
};

/// The compacted topic.
pub(super) const TABLE: &str = "table";
/// The topic that complications such as an offline partition affect. It shares transactions with
/// partition 1 of the output topic.
pub(super) const FRAGILE: &str = "fragile";
/// Each topic with its number of partitions.
pub(super) const TOPICS: [(&str, i32); 4] =
    [(TOPIC, 2), (OUTPUT_TOPIC, 2), (TABLE, 1), (FRAGILE, 1)];
const TRANSACTION_TIMEOUT_MS: i32 = 3_000;

pub(super) type SharedModel = Rc<RefCell<Model>>;

pub(super) fn partitions() -> impl Iterator<Item = TopicPartition> {
    TOPICS
        .into_iter()
        .flat_map(|(topic, count)| (0..count).map(move |index| TopicPartition::new(topic, index)))
}

/// Starts all applications. They run until their tasks are dropped.
pub(super) fn start(world: &mut World, model: &SharedModel) {
    let at = TopicPartition::new;
    for partition in [at(TOPIC, 0), at(TOPIC, 1), at(TABLE, 0)] {
        spawn(world, model, async move |client| {
            client.produce(&partition).await
        });
    }
    let group = |id: &str, kind, partition| Group {
        id: id.to_owned(),
        kind,
        partition,
    };
    for group in [
        group("readers0", GroupKind::Consumer, at(TOPIC, 1)),
        group("queue1", GroupKind::Share, at(TOPIC, 1)),
        group("audit1", GroupKind::Consumer, at(OUTPUT_TOPIC, 1)),
    ] {
        spawn(world, model, async move |client| {
            client.consume(&group).await
        });
    }
    let idle = group("idle0", GroupKind::Consumer, at(TOPIC, 1));
    spawn(world, model, async move |client| {
        client.consume(&idle).await?;
        client.sim.sleep(HUNG).await;
        None
    });
    // With these names, the first job shares no coordinator with any other application.
    let input = group("job0", GroupKind::Consumer, at(TOPIC, 1));
    spawn(world, model, async move |client| {
        client
            .transact("job0", &[at(OUTPUT_TOPIC, 0), at(TABLE, 0)], Some(&input))
            .await
    });
    spawn(world, model, async move |client| {
        client
            .transact("job1", &[at(OUTPUT_TOPIC, 1), at(FRAGILE, 0)], None)
            .await
    });
    if world.params.mix.has(FaultKind::DeleteRecords) {
        spawn(world, model, async move |client| {
            client.delete_records(&at(TOPIC, 1)).await
        });
    }
}

/// Starts groups that read a mirror's topics to their end, and so beyond the last consistent cut.
pub(super) fn start_on_standby(world: &mut World, number: u32, model: &SharedModel) {
    for kind in [GroupKind::Consumer, GroupKind::Share] {
        let group = Group {
            id: format!("standby{number}-{kind:?}"),
            kind,
            partition: TopicPartition::new(OUTPUT_TOPIC, 1),
        };
        spawn(world, model, async move |client| {
            client.consume_copy(&group).await
        });
    }
}

/// Kills all clients. Their last requests may still take effect.
pub(super) fn stop(world: &mut World) {
    world.tasks.retain(|(place, _), _| *place != Place::Clients);
}

/// Runs `work` again and again.
fn spawn(
    world: &mut World,
    model: &SharedModel,
    work: impl AsyncFn(&mut Client) -> Option<()> + 'static,
) {
    let model = Rc::clone(model);
    let rng = Rng::new(world.rng.draw());
    world.spawn(Place::Clients, async move |sim| {
        let mut client = Client {
            sim,
            model,
            rng,
            sequences: BTreeMap::new(),
        };
        loop {
            client.pause(800).await;
            client.sequences.clear();
            work(&mut client).await;
        }
    });
}

/// One client process. Its methods return `None` if the process must restart.
struct Client {
    sim: Sim,
    model: SharedModel,
    rng: Rng,
    sequences: BTreeMap<TopicPartition, i32>,
}

/// The transaction that a producer has open.
#[derive(Clone, Copy)]
struct Open {
    id: &'static str,
    producer: Producer,
    number: usize,
}

impl Open {
    fn add(self, partition: PartitionId) -> AddPartitions {
        AddPartitions {
            transactional_id: self.id.to_owned(),
            producer: self.producer,
            partitions: vec![partition],
            verify_only: false,
        }
    }
}

impl Client {
    async fn pause(&mut self, longest_ms: u64) {
        self.sim.sleep(self.rng.below(longest_ms) * MS).await;
    }

    async fn produce(&mut self, partition: &TopicPartition) -> Option<()> {
        let allocate =
            |world: &mut World| world.controllers.active.map(|_| world.new_producer_id());
        let producer = Producer::new(self.sim.with(allocate).await?, 0)?;
        loop {
            self.write(partition, producer, None).await?;
            self.pause(500).await;
        }
    }

    async fn transact(
        &mut self,
        id: &'static str,
        outputs: &[TopicPartition],
        input: Option<&Group>,
    ) -> Option<()> {
        let mut producer = self
            .call(
                id,
                InitProducer {
                    transactional_id: id.to_owned(),
                    timeout_ms: TRANSACTION_TIMEOUT_MS,
                    current: None,
                },
            )
            .await?;
        loop {
            let open = Open {
                id,
                producer,
                number: self.begin(),
            };
            for partition in outputs {
                self.write(partition, producer, Some(open)).await?;
                self.pause(300).await;
            }
            if let Some(group) = input {
                self.send_offset(group, open).await?;
                self.pause(200).await;
            }
            let commit = self.rng.chance(700);
            if commit {
                self.model.borrow_mut().transactions[open.number].outcome = Outcome::CommitSent;
            }
            producer = self
                .call(
                    id,
                    EndTxn {
                        transactional_id: id.to_owned(),
                        producer,
                        commit,
                        bump_epoch: true,
                    },
                )
                .await?;
            let at = self.sim.now().await;
            if commit {
                self.model.borrow_mut().transactions[open.number].outcome =
                    Outcome::Committed { at };
            }
            self.sequences.clear();
            self.pause(600).await;
        }
    }

    /// Adds a transaction that begins with the next record.
    fn begin(&self) -> usize {
        let model = &mut *self.model.borrow_mut();
        model.transactions.push(Transaction {
            first: model.writes.len(),
            outcome: Outcome::NotCommitted,
        });
        model.transactions.len() - 1
    }

    async fn send_offset(&self, group: &Group, open: Open) -> Option<()> {
        let offset = self.model.borrow().end(&group.partition);
        self.note(
            group,
            Commit::InTransaction {
                offset,
                transaction: open.number,
            },
        );
        let request = group.commit_request(offset);
        let send =
            async move |handler: Handler, id| handler.commit_offset(open.add(id), request).await;
        self.sim
            .on_leader(
                &coordinator(StateTopic::Offsets, &group.id),
                Micros::MAX,
                send,
            )
            .await
    }

    /// Sends one batch until it is acknowledged.
    async fn write(
        &mut self,
        partition: &TopicPartition,
        producer: Producer,
        open: Option<Open>,
    ) -> Option<()> {
        let now = self.sim.now().await;
        let count = self.rng.pick(&[1, 1, 2])?;
        let timestamp = true_time(now).0;
        let first = self.model.borrow().writes.len();
        let sequence = self.sequences.entry(partition.clone()).or_default();
        let mut builder = BatchBuilder::new(timestamp).producer(
            producer.id,
            producer.epoch,
            std::mem::replace(sequence, *sequence + count),
        );
        if open.is_some() {
            builder = builder.transactional();
        }
        for (serial, _) in (first..).zip(0..count) {
            let content = self.draw_content(partition, now);
            let key = content.key().map(u64::to_be_bytes);
            let value = vec![b'v'; self.rng.index(800)];
            let value = (!matches!(content, Content::Tombstone(_))).then_some(&value[..]);
            builder.push(
                timestamp,
                key.as_ref().map(|key| &key[..]),
                value,
                &[("serial", Some(&serial.to_be_bytes()))],
            );
            self.model.borrow_mut().writes.push(Write {
                partition: partition.clone(),
                content,
                transaction: open.map(|open| open.number),
                fate: Fate::Unknown,
            });
        }
        let batch = builder.build().to_vec();
        let send = async move |handler: Handler, id| match open {
            Some(open) => handler.produce(open.add(id), batch).await,
            None => {
                handler
                    .append_batch(id, &batch, AppendCondition::None)
                    .await
            }
        };
        let base = self
            .sim
            .on_leader(partition, Micros::MAX, send)
            .await?
            .base_offset
            .get();
        let at = self.sim.now().await;
        for (write, offset) in self.model.borrow_mut().writes[first..]
            .iter_mut()
            .zip(base..base + i64::from(count))
        {
            write.fate = Fate::Acknowledged { offset, at };
        }
        Some(())
    }

    /// Keys go out of use, so that no later record hides a lost value or a missed tombstone.
    fn draw_content(&mut self, partition: &TopicPartition, now: Micros) -> Content {
        let key = now / (SECOND / 2) + self.rng.below(6);
        match (&*partition.topic == TABLE, self.rng.chance(300)) {
            (false, _) => Content::Event,
            (true, false) => Content::Value(key),
            (true, true) => Content::Tombstone(key),
        }
    }

    async fn consume(&self, group: &Group) -> Option<()> {
        let offset = self.model.borrow().end(&group.partition);
        self.note(group, Commit::Sent(offset));
        group.commit(&self.sim, offset).await?;
        self.note(
            group,
            Commit::Acknowledged {
                offset,
                at: self.sim.now().await,
            },
        );
        Some(())
    }

    /// Consumes a mirrored topic. The model expects nothing of this group's commits, because the
    /// operator may delete the mirrored topic.
    async fn consume_copy(&mut self, group: &Group) -> Option<()> {
        let offset = self
            .sim
            .list_offset(
                &group.partition,
                OffsetQuery::Latest,
                Isolation::ReadCommitted,
            )
            .await?;
        self.note(group, Commit::Sent(offset));
        group.commit(&self.sim, offset).await?;
        if self.rng.chance(500) {
            group.position(&self.sim).await?;
        }
        Some(())
    }

    async fn delete_records(&mut self, partition: &TopicPartition) -> Option<()> {
        self.pause(8_000).await;
        let before = (self.model.borrow().end(partition) - self.rng.below(40).cast_signed()).max(0);
        self.model
            .borrow_mut()
            .deleted
            .entry(partition.clone())
            .and_modify(|known| *known = before.max(*known))
            .or_insert(before);
        let delete = async move |handler: Handler, id| {
            let (broker, deadline) = handler.broker().await?;
            broker
                .delete_records(id, Offset::new(before), deadline)
                .await
                .map(drop)
                .map_err(|_| Failure::Retriable)
        };
        self.sim.on_leader(partition, SECOND, delete).await
    }

    fn note(&self, group: &Group, commit: Commit) {
        self.model
            .borrow_mut()
            .commits
            .entry(group.clone())
            .or_default()
            .push(commit);
    }

    async fn call<C: Call<TxnCoordinator> + Clone>(
        &self,
        id: &str,
        call: C,
    ) -> Option<C::Response> {
        self.sim
            .on_leader(
                &coordinator(StateTopic::Transactions, id),
                Micros::MAX,
                async move |handler, _| handler.call(call).await,
            )
            .await
    }
}
