//! Runs a broker's mirrors, and serves the mirror of another cluster in place of the gateway.

use std::sync::Arc;

use bytes::Bytes;

use ottla_broker::{
    BrokerState, FetchError, FetchPartition, FetchRequest, FetchedRecords, Isolation, OffsetQuery,
    Reader,
};
use ottla_client::{ErrorCode, FetchLimits, FetchedLog, LogPosition, TopicPartition};
use ottla_metadata::Image;
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex};

use super::{
    handlers::{Failure, Handler},
    tasks::{Delivery, Sim},
};
use crate::{
    net::Place,
    params::{MS, Micros, SECOND},
    state::mirrors::{FetchedLogs, SourceCall, SourceLink, Work},
    world::World,
};

/// For how long a mirror's Kafka client retries a request.
const CLIENT_TIMEOUT: Micros = 5 * SECOND;

impl World {
    /// Starts the tasks and calls that a broker's mirrors have queued.
    pub(crate) fn pump_mirrors(&mut self, node: usize) {
        while let Some(work) = self.nodes[node]
            .mirrors
            .as_ref()
            .and_then(|mirrors| mirrors.work.try_recv().ok())
        {
            match work {
                Work::Task(task) => self.spawn(Place::Broker(node), async |_| task.await),
                Work::Source(call) => self.source_calls.push(call),
                Work::Peer(peer, call, reply) => {
                    self.spawn(Place::Broker(node), async move |sim| {
                        let serve = async move |Handler { sim, node }| {
                            let find = move |world: &mut World| {
                                Some(world.nodes[node].mirrors.as_ref()?.mirrors.clone())
                            };
                            sim.with(find).await?.serve(call).await
                        };
                        drop(
                            reply
                                .send(Handler { sim, node }.call_peer(peer, serve).await.flatten()),
                        );
                    })
                }
            }
        }
    }

    /// Serves a request of the cluster that mirrors this one.
    pub(crate) fn serve_mirror(&mut self, call: SourceCall) {
        if self.source_link != SourceLink::Cut {
            self.spawn(Place::Clients, async move |sim| {
                serve(sim, call).await.unwrap_or_default()
            });
        }
    }

    pub(crate) fn partition_id(&self, topic: &str, index: i32) -> Option<PartitionId> {
        Some(PartitionId {
            topic_id: *self.controllers.image().topic_ids.get(topic)?,
            partition: PartitionIndex(index),
        })
    }

    /// Returns the metadata of a random broker that has opened its client listeners.
    fn any_image(&mut self) -> Option<Arc<Image>> {
        let reachable = (0..self.nodes.len())
            .filter(|node| self.accepts_clients(*node) && !self.nodes[*node].paused);
        let brokers = reachable.filter_map(|node| Some(self.nodes[node].broker.as_ref()?.handle()));
        let ready = Vec::from_iter(brokers.filter(|broker| broker.state() == BrokerState::Running));
        Some(ready.get(self.rng.index(ready.len()))?.image())
    }
}

impl Sim {
    /// Repeats a request to a partition's leader until it succeeds, fails fatally, or `limit` has
    /// passed.
    pub(crate) async fn on_leader<T: 'static>(
        &self,
        partition: &TopicPartition,
        limit: Micros,
        handle: impl AsyncFnOnce(Handler, PartitionId) -> Result<T, Failure> + Clone + 'static,
    ) -> Option<T> {
        let deadline = self.now().await.saturating_add(limit);
        while self.now().await < deadline {
            let partition = partition.clone();
            let handle = handle.clone();
            let find = move |world: &mut World| {
                let id = world.partition_id(&partition.topic, partition.partition)?;
                Some((id, world.leader_of(id)?))
            };
            if let Some((id, node)) = self.with(find).await {
                let serve = async move |sim| handle(Handler { sim, node }, id).await;
                match self.request(node, Delivery::WhileAwaited, serve).await {
                    Some(Ok(response)) => return Some(response),
                    Some(Err(Failure::Fatal)) => return None,
                    Some(Err(Failure::Retriable)) | None => {}
                }
            }
            self.sleep(100 * MS).await;
        }
        None
    }

    pub(crate) async fn now(&self) -> Micros {
        self.with(|world| world.now).await
    }

    /// Sends ListOffsets. Returns `None` if no leader responds within a few seconds.
    pub(crate) async fn list_offset(
        &self,
        partition: &TopicPartition,
        query: OffsetQuery,
        isolation: Isolation,
    ) -> Option<i64> {
        let list = async move |handler: Handler, id| {
            let (broker, deadline) = handler.broker().await?;
            let found = broker
                .list_offset(
                    id,
                    None,
                    query,
                    isolation,
                    &ottla_ledger::Tenant::named("client"),
                    deadline,
                )
                .await;
            Ok(found.ok().flatten().ok_or(Failure::Retriable)?.offset.get())
        };
        self.on_leader(partition, CLIENT_TIMEOUT, list).await
    }
}

async fn serve(sim: Sim, call: SourceCall) -> Option<()> {
    match call {
        SourceCall::Image(reply) => reply.send(sim.with(World::any_image).await?).ok(),
        SourceCall::Offset(partition, query, isolation, reply) => reply
            .send(sim.list_offset(&partition, query, isolation).await?)
            .ok(),
        SourceCall::Fetch(broker, positions, limits, reply) => {
            let node = sim
                .with(move |world| world.nodes.iter().position(|node| node.id == broker))
                .await?;
            let serve = async move |sim| fetch(Handler { sim, node }, positions, limits).await;
            reply
                .send(sim.request(node, Delivery::WhileAwaited, serve).await??)
                .ok()
        }
    }
}

async fn fetch(
    handler: Handler,
    positions: Vec<LogPosition>,
    limits: FetchLimits,
) -> Option<FetchedLogs> {
    let (broker, _) = handler.broker().await.ok()?;
    // Small fetch responses make the mirror lag for longer, and let partitions advance at different
    // rates.
    let (max_bytes, link) = handler
        .sim
        .with(|world| (256 << world.rng.below(7), world.source_link))
        .await;
    let partition = |position: &LogPosition| {
        Some(FetchPartition {
            id: PartitionId {
                topic_id: position.topic_id?,
                partition: PartitionIndex(position.partition.partition),
            },
            offset: Offset::saturating(position.offset),
            max_bytes,
            current_leader_epoch: None,
            last_fetched_epoch: position.last_epoch.map(LeaderEpoch::saturating),
        })
    };
    let request = FetchRequest {
        partitions: positions.iter().map(partition).collect::<Option<_>>()?,
        max_bytes: 4 * max_bytes,
        min_bytes: 1,
        deadline: broker.clock().instant() + limits.wait,
        isolation: Isolation::ReadUncommitted,
        reader: Reader::Consumer { rack: None },
        tenant: None,
    };
    let responses = positions.iter().zip(broker.fetch(request).await);
    let corrupt = handler.corrupt_batches().await;
    let results = responses.map(|(position, response)| {
        if matches!(link, SourceLink::Denies(topic) if *topic == *position.partition.topic) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        let fetched = response.result.map_err(|error| match error {
            FetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            FetchError::NotServed(_) => ErrorCode::NotLeaderOrFollower,
            FetchError::Storage | FetchError::Lost | FetchError::ShuttingDown => {
                ErrorCode::KafkaStorageError
            }
        })?;
        Ok(FetchedLog {
            high_watermark: fetched.high_watermark.get(),
            diverges_at: fetched.diverging.map(|(_, end)| end.get()),
            batches: bytes_of(fetched.records, &corrupt).ok_or(ErrorCode::KafkaStorageError)?,
        })
    });
    Some(results.collect())
}

impl Handler {
    /// Returns the batches on the node's disks in which a bit was flipped.
    pub(crate) async fn corrupt_batches(&self) -> Vec<Vec<u8>> {
        let node = self.node;
        let list = move |world: &mut World| {
            let injected = world.nodes[node].corrupt.iter();
            injected.map(|bad| bad.corrupt.clone()).collect()
        };
        self.sim.with(list).await
    }
}

/// Returns the bytes of fetched records, or `None` if they cannot be read or include a `corrupt`
/// batch. A real broker does not verify the cached part of its active segment, but the simulator
/// has no page cache that would hide a bit flip on the disk.
pub(crate) fn bytes_of(records: FetchedRecords, corrupt: &[Vec<u8>]) -> Option<Bytes> {
    let bytes = match records {
        FetchedRecords::Empty => Bytes::new(),
        FetchedRecords::Memory(bytes) => bytes,
        FetchedRecords::File(slice) => slice.read().ok()?,
    };
    let is_intact = ottla_records::batches(&bytes).all(|batch| {
        batch.is_ok_and(|(_, batch)| {
            ottla_records::check_crc(batch) && corrupt.iter().all(|bad| bad != batch)
        })
    });
    is_intact.then_some(bytes)
}
