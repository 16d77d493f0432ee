//! Simulated clients: idempotent producers, consumers, ListOffsets and DeleteRecords.

mod deletions;
mod final_read;
mod late_retries;
mod plain_batches;
mod producer_ids;
mod producers;
mod readers;

use futures::FutureExt as _;

use ottla_broker::ProduceError;
use ottla_metadata::Image;
use ottla_types::{Offset, PartitionId};

use crate::{
    event::{ClientMessage, Event},
    net::Place,
    params::{Micros, SECOND},
    state::clients::{CachedLeader, PendingRequest},
    world::World,
};

/// Broker-side timeout of produce and DeleteRecords requests.
const BROKER_TIMEOUT: Micros = 30 * SECOND;

impl World {
    /// Resets the clients of a partition after a power failure lost its records from offset `end`
    /// on.
    pub(crate) fn reset_clients_after_loss(&mut self, id: PartitionId, end: i64) {
        self.clients.first_batches.remove(&id);
        for client in 0..self.clients.producers.len() {
            if self.clients.producers[client].id == id {
                self.restart_producer(client);
            }
        }
        let readers = self.clients.readers.iter_mut();
        for reader in readers.filter(|reader| reader.id == id) {
            reader.fall_back_to(end);
        }
    }

    /// Refreshes the cached leader of a partition from a random reachable broker. Ignores older
    /// leader epochs.
    pub(crate) fn refresh(&mut self, id: PartitionId) {
        self.refresh_avoiding(id, None);
    }

    /// Refreshes the cached leader of a partition, but not from the broker whose connection has
    /// just timed out, because a client backs off from it.
    fn refresh_avoiding(&mut self, id: PartitionId, silent: Option<usize>) {
        let reachable: Vec<usize> = (0..self.nodes.len())
            .filter(|node| {
                Some(*node) != silent
                    && self.nodes[*node].broker.is_some()
                    && !self.nodes[*node].paused
                    && self.net.is_connected(Place::Clients, Place::Broker(*node))
            })
            .collect();
        let Some(node) = self.rng.pick(&reachable) else {
            return;
        };
        let Some(broker) = &self.nodes[node].broker else {
            return;
        };
        let image = broker.handle().image();
        let Some((leader, epoch)) = leader_in(&image, id) else {
            return;
        };
        let at = self.nodes.iter().position(|node| Some(node.id) == leader);
        let known = self.clients.known.entry(id).or_default();
        if epoch >= known.epoch {
            *known = CachedLeader { leader: at, epoch };
        }
    }

    pub(crate) fn known(&self, id: PartitionId) -> CachedLeader {
        self.clients.known.get(&id).copied().unwrap_or_default()
    }

    /// Delivers the responses that a node's broker has completed.
    pub(crate) fn collect_responses(&mut self, node: usize) {
        let mut requests = std::mem::take(&mut self.nodes[node].requests);
        requests.retain_mut(|request| self.poll_request(node, request).is_none());
        self.nodes[node].requests = requests;
    }

    /// Delivers the response to a client request, or returns `None` while it is pending.
    fn poll_request(&mut self, node: usize, request: &mut PendingRequest) -> Option<()> {
        match request {
            PendingRequest::Produce {
                client,
                token,
                pending,
            } => {
                for result in pending.now_or_never()? {
                    self.send_client(ClientMessage::Produced {
                        node,
                        client: *client,
                        token: *token,
                        result,
                    });
                }
            }
            PendingRequest::PlainProduce { batch, pending } => {
                for produced in pending.now_or_never()?.into_iter().flatten() {
                    self.plain_batch_acknowledged(node, *batch, produced);
                }
            }
            PendingRequest::End {
                id,
                operation,
                before,
                pending,
            } => {
                if let Some(end) = pending.now_or_never()?.map(Offset::get) {
                    let mut found = Vec::new();
                    self.trace
                        .reach("a latest offset was confirmed and returned");
                    self.clients
                        .journal
                        .end_offset_returned(self.now, operation.take(), *id, end);
                    self.clients
                        .promises
                        .end_offset_returned(*id, end, *before, &mut found);
                    self.found(found);
                }
            }
            PendingRequest::Delete { id, pending } => {
                self.on_deletion_response(*id, pending.now_or_never()?)
            }
        }
        Some(())
    }

    pub(crate) fn send_client(&mut self, message: ClientMessage) {
        let delay = self.net.delay(&mut self.rng, &self.params);
        self.queue.put(self.now + delay, Event::Client(message));
    }

    /// Handles a client timer or message.
    pub(crate) fn client_event(&mut self, message: ClientMessage) {
        match message {
            ClientMessage::Wake { client } => self.producer_tick(client),
            ClientMessage::Produce {
                node,
                client,
                connection,
                token,
                batch,
                id,
                all,
            } => self.produce_arrives(node, client, connection, token, &batch, id, all),
            ClientMessage::Produced {
                node,
                client,
                token,
                result,
            } => {
                if self.net.can_send(Place::Broker(node), Place::Clients) {
                    let producer = &self.clients.producers[client];
                    if producer.all && result.is_ok() {
                        let id = producer.id;
                        self.checker().note_acknowledgement(id);
                    }
                    self.produced(client, token, result);
                }
            }
            ClientMessage::Read { client } => self.reader_tick(client),
            ClientMessage::Fetch {
                node,
                client,
                token,
            } => self.fetch_arrives(node, client, token),
            ClientMessage::Fetched {
                node,
                client,
                token,
                result,
            } => {
                if self.net.can_send(Place::Broker(node), Place::Clients) {
                    self.fetched(client, token, result);
                }
            }
            ClientMessage::ListOffsets { id } => self.list_offsets(id),
        }
    }

    /// Returns whether the node's broker is running and reachable by clients.
    pub(crate) fn accepts_clients(&self, node: usize) -> bool {
        self.nodes[node].broker.is_some() && self.net.can_send(Place::Clients, Place::Broker(node))
    }
}

/// Returns whether a batch can be in the log in spite of this error (guarantee
/// `rejected-means-not-written`).
pub(crate) fn may_have_appended(error: &ProduceError) -> bool {
    matches!(
        error,
        ProduceError::NotEnoughReplicasAfterAppend
            | ProduceError::TimedOut
            | ProduceError::Storage
            | ProduceError::DeletedAfterAppend
            | ProduceError::OutcomeUnknown
    )
}

fn leader_in(image: &Image, id: PartitionId) -> Option<(Option<ottla_types::BrokerId>, i32)> {
    let record = image.partition(id)?;
    Some((record.leader(), record.leader_epoch().get()))
}
