//! Writes with acks=all and without idempotence. A deposed leader may acknowledge these as a
//! follower (docs/internals/replication.md#no-worse-than-kafka), and `acked-records-survive` must
//! hold for them too.

use ottla_broker::{Acks, AppendCondition, ProduceEntry, Produced, ReplicaRole};
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_types::PartitionId;

use super::BROKER_TIMEOUT;
use crate::{
    mix::Feature,
    models::promises::plain_value,
    state::clients::{PendingRequest, PlainBatch},
    world::World,
};

impl World {
    pub(super) fn maybe_send_plain_batch(&mut self, id: PartitionId) {
        if !self.params.mix.has(Feature::NoIdempotence) || !self.rng.chance(300) {
            return;
        }
        let is_running = |node: &usize| self.accepts_clients(*node) && !self.nodes[*node].paused;
        let Some(node) = self.known(id).leader.filter(is_running) else {
            return;
        };
        let timestamp = 1_700_000_000_000 + i64::try_from(self.now / 1_000).unwrap_or(0);
        let mut builder = BatchBuilder::new(timestamp);
        let value = self.new_id().to_be_bytes();
        if let Some(keys) = &mut self.clients.keys {
            keys.push(&mut builder, self.now, timestamp, &value);
        } else {
            builder.push(timestamp, None, Some(&value), &[]);
        }
        let bytes = builder.build();
        let (Ok(header), Some(broker)) = (BatchHeader::parse(&bytes), &self.nodes[node].broker)
        else {
            return;
        };
        let entry = ProduceEntry {
            id,
            batch: bytes[..].into(),
            header,
            condition: AppendCondition::None,
        };
        let deadline = self.nodes[node].deadline(BROKER_TIMEOUT);
        let pending = Box::pin(broker.handle().produce(vec![entry], Acks::All, deadline));
        let batch = PlainBatch {
            id,
            crc: header.crc,
        };
        self.nodes[node]
            .requests
            .push(PendingRequest::PlainProduce { batch, pending });
        self.pump_soon(node);
    }

    pub(super) fn plain_batch_acknowledged(
        &mut self,
        node: usize,
        batch: PlainBatch,
        produced: Produced,
    ) {
        let Some(broker) = self.nodes[node]
            .broker
            .as_ref()
            .filter(|_| !self.nodes[node].is_off())
        else {
            return;
        };
        if broker
            .handle()
            .replica_status(batch.id)
            .is_some_and(|status| status.role == ReplicaRole::Follower)
        {
            self.trace.reach("a deposed leader acknowledged a batch");
        }
        let mut found = Vec::new();
        let offset = produced.base_offset.get();
        self.clients
            .promises
            .acked(batch.id, plain_value(batch.crc, offset), offset, &mut found);
        self.found(found);
    }
}
