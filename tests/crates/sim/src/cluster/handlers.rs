//! The broker side of transactional requests. These tasks replace the gateway's handlers and the
//! gRPC calls between coordinators and partition leaders.

use tokio::time::Instant;

use ottla_broker::{Acks, AppendCondition, BrokerHandle, ProduceEntry, ProduceError, Produced};
use ottla_coordinator::{
    CommitRequest, Coordinator, GroupError,
    transaction::{
        AddPartitions, Marker, MarkerResult, TxnCompletion, TxnCoordinator, TxnOutbound,
    },
};
use ottla_coordinator_runtime::{
    Call, Event, WriteTransaction,
    groups::TxnCommit,
    transactions::{marker_entry, marker_result},
};
use ottla_records::BatchHeader;
use ottla_types::{BrokerId, LeaderEpoch, PartitionId, ProducerId};

use super::tasks::{Delivery, Sim, until};
use crate::{net::Place, params::SECOND, state::transactions::OUTPUT_TOPIC, world::World};

/// The way a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request may or may not have taken effect, and can be repeated.
    Retriable,
    /// The producer cannot continue with its epoch.
    Fatal,
}

/// A request handler that runs on one broker.
pub(crate) struct Handler {
    pub(crate) sim: Sim,
    pub(crate) node: usize,
}

impl Handler {
    pub(crate) async fn call<C: Call<TxnCoordinator>>(
        &self,
        call: C,
    ) -> Result<C::Response, Failure> {
        let node = self.node;
        let send =
            move |world: &mut World| Some(world.nodes[node].transactions.as_mut()?.call(call));
        let mut pending = self.sim.with(send).await.ok_or(Failure::Retriable)?;
        let response = until(|| pending.take()).await;
        response.map_err(|error| {
            if error.is_retriable() {
                Failure::Retriable
            } else {
                Failure::Fatal
            }
        })
    }

    pub(crate) async fn call_groups<C: Call<Coordinator>>(
        &self,
        call: C,
    ) -> Result<C::Response, Failure> {
        let node = self.node;
        let send = move |world: &mut World| Some(world.nodes[node].groups.as_mut()?.call(call));
        let mut pending = self.sim.with(send).await.ok_or(Failure::Retriable)?;
        until(|| pending.take()).await.map_err(|error| match error {
            GroupError::ProducerFenced | GroupError::TransactionEnded => Failure::Fatal,
            _ => Failure::Retriable,
        })
    }

    /// Returns a leader epoch of the output topic. An undelete raises that epoch. Fails while this
    /// broker does not know the topic.
    pub(crate) async fn output_epoch(&self) -> Result<LeaderEpoch, Failure> {
        let node = self.node;
        let look_up = move |world: &mut World| {
            let image = world.nodes[node].broker.as_ref()?.handle().image();
            let record = image.topic(OUTPUT_TOPIC)?.partitions.values().next()?;
            Some(record.leader_epoch())
        };
        self.sim.with(look_up).await.ok_or(Failure::Retriable)
    }

    /// Handles a Produce request for the only partition of `target`.
    pub(crate) async fn produce(
        &self,
        target: AddPartitions,
        batch: Vec<u8>,
    ) -> Result<Produced, Failure> {
        self.append_batch(target.partitions[0], &batch, self.verify(target).await?)
            .await
    }

    /// Returns the broker, and a deadline that is a second away.
    pub(crate) async fn broker(&self) -> Result<(BrokerHandle, Instant), Failure> {
        let node = self.node;
        let look_up = move |world: &mut World| {
            let at = &world.nodes[node];
            Some((at.broker.as_ref()?.handle(), at.deadline(SECOND)))
        };
        self.sim.with(look_up).await.ok_or(Failure::Retriable)
    }

    pub(crate) async fn append_batch(
        &self,
        id: PartitionId,
        batch: &[u8],
        condition: AppendCondition,
    ) -> Result<Produced, Failure> {
        let entry = ProduceEntry {
            id,
            header: BatchHeader::parse(batch).map_err(|_| Failure::Fatal)?,
            batch: batch.into(),
            condition,
        };
        match self.append(vec![entry]).await.pop() {
            Some(Ok(produced)) => Ok(produced),
            Some(Err(
                ProduceError::InvalidProducerEpoch
                | ProduceError::InvalidTxnState
                | ProduceError::OutOfOrderSequence
                | ProduceError::ProducerForgotten,
            )) => {
                self.sim
                    .reach("a partition rejected a late transactional write")
                    .await;
                Err(Failure::Fatal)
            }
            Some(Err(_)) | None => Err(Failure::Retriable),
        }
    }

    /// Handles a TxnOffsetCommit request with one offset.
    pub(crate) async fn commit_offset(
        &self,
        target: AddPartitions,
        request: CommitRequest,
    ) -> Result<(), Failure> {
        let transaction = WriteTransaction {
            producer_id: target.producer.id,
            producer_epoch: target.producer.epoch,
            check: self.verify(target).await?,
        };
        let topics = self
            .call_groups(TxnCommit {
                request,
                transaction,
            })
            .await?;
        topics[0].partitions[0]
            .1
            .clone()
            .map_err(|_| Failure::Retriable)
    }

    /// Mirrors `TransactionsHandle::verify` over the simulated network.
    async fn verify(&self, request: AddPartitions) -> Result<AppendCondition, Failure> {
        let node = self.node;
        let id = request.partitions[0];
        let producer = request.producer;
        let key = request.transactional_id.clone();
        let look_up = move |world: &mut World| {
            let at = &world.nodes[node];
            let guard =
                at.broker
                    .as_ref()?
                    .handle()
                    .verification_guard(id, producer.id, producer.epoch);
            Some((guard, at.transactions.as_ref()?.find_coordinator(&key)))
        };
        let (Some(guard), coordinator) = self.sim.with(look_up).await.ok_or(Failure::Retriable)?
        else {
            return Ok(AppendCondition::None);
        };
        let check = if request.verify_only {
            AppendCondition::Verified(guard)
        } else {
            AppendCondition::Added
        };
        let call = async move |peer: Handler| peer.call(request).await;
        let missing = self
            .call_peer(coordinator.ok_or(Failure::Retriable)?, call)
            .await;
        if !missing.ok_or(Failure::Retriable)??.is_empty() {
            self.sim.reach("a write failed its verification").await;
            return Err(Failure::Fatal);
        }
        // Sometimes delay the append, so that a marker can overtake it.
        let stall = |world: &mut World| world.rng.chance(100).then(|| world.rng.below(SECOND / 10));
        if let Some(duration) = self.sim.with(stall).await {
            self.sim.sleep(duration).await;
        }
        Ok(check)
    }

    pub(crate) async fn call_peer<T: 'static>(
        &self,
        peer: BrokerId,
        handle: impl AsyncFnOnce(Handler) -> T + 'static,
    ) -> Option<T> {
        let look_up = move |world: &mut World| {
            let node = world.nodes.iter().position(|node| node.id == peer)?;
            Some((
                node,
                Delivery::MaybeLate(world.params.transactions?.late_requests),
            ))
        };
        let (node, delivery) = self.sim.with(look_up).await?;
        self.sim
            .request(node, delivery, async move |sim| {
                handle(Handler { sim, node }).await
            })
            .await
    }

    pub(crate) async fn append(
        &self,
        entries: Vec<ProduceEntry>,
    ) -> Vec<Result<Produced, ProduceError>> {
        match self.broker().await {
            Ok((broker, deadline)) => broker.produce(entries, Acks::All, deadline).await,
            Err(_) => Vec::new(),
        }
    }

    async fn append_markers(self, markers: Vec<Marker>) -> Vec<MarkerResult> {
        let node = self.node;
        let now = self
            .sim
            .with(move |world| world.nodes[node].clock.wall())
            .await;
        let results = self
            .append(
                markers
                    .iter()
                    .map(|marker| marker_entry(marker, now))
                    .collect(),
            )
            .await;
        if results
            .iter()
            .any(|result| matches!(result, Err(ProduceError::CoordinatorFenced)))
        {
            self.sim
                .reach("a deposed coordinator's marker was rejected")
                .await;
        }
        results.iter().map(marker_result).collect()
    }

    async fn perform(&self, outbound: TxnOutbound) -> TxnCompletion {
        match outbound {
            TxnOutbound::Markers(leader, markers) => {
                let sent = markers.clone();
                let results = self
                    .call_peer(leader, move |peer: Handler| peer.append_markers(sent))
                    .await;
                let results = results.unwrap_or_else(|| vec![MarkerResult::Retry; markers.len()]);
                TxnCompletion::Markers(markers.into_iter().zip(results).collect())
            }
            TxnOutbound::MissedMarkers(markers) => {
                let command =
                    ottla_coordinator_runtime::transactions::missed_markers_command(&markers);
                let record = move |world: &mut World| {
                    if world.controllers.active.is_some() {
                        world.commit(command);
                    }
                };
                self.sim.with(record).await;
                TxnCompletion::Markers(Vec::new())
            }
            TxnOutbound::ProducerId => {
                let allocate = |world: &mut World| {
                    world
                        .controllers
                        .active
                        .is_some()
                        .then(|| ProducerId(world.new_producer_id()))
                };
                TxnCompletion::ProducerId(self.sim.with(allocate).await)
            }
        }
    }
}

impl World {
    /// Runs one step of a node's transaction coordinator and starts its outbound requests.
    pub(crate) fn step_transactions(&mut self, node: usize) {
        let Some(coordinator) = self.nodes[node].running_transactions() else {
            return;
        };
        coordinator.step();
        for (ticket, outbound) in std::mem::take(&mut coordinator.outbound) {
            self.spawn(Place::Broker(node), async move |sim| {
                let handler = Handler { sim, node };
                let event = Event::Completed(ticket, handler.perform(outbound).await);
                let complete = move |world: &mut World| {
                    if let Some(coordinator) = &mut world.nodes[node].transactions {
                        coordinator.events.push_back(event);
                    }
                };
                handler.sim.with(complete).await;
            });
        }
    }
}
