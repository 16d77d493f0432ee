//! A consumer that reads old records, with fetches that wait for the bucket.

use ottla_broker::{FetchPartition, FetchRequest, FetchedRecords, Isolation, Reader};
use ottla_types::{Offset, PartitionId};

use crate::{
    cluster::tasks::{Delivery, Sim},
    net::Place,
    params::MS,
    world::World,
};

impl World {
    pub(crate) fn start_bucket_reader(&mut self) {
        if self.params.bucket.is_some() {
            self.spawn(Place::Clients, run);
        }
    }

    /// Picks a replica, and an offset that is only in the bucket.
    fn pick_old_offset(&mut self) -> Option<(usize, PartitionId, i64)> {
        let rng = &mut self.objects.rng;
        let node = rng.index(self.nodes.len());
        let id = rng.pick(&self.partitions)?;
        let start = self.controllers.image().remote_log(id)?.start.get();
        let count = u64::try_from(self.checks.seen.get(&(node, id))?.log_start - start).ok()?;
        Some((node, id, start + rng.below(count).cast_signed()))
    }
}

async fn run(sim: Sim) {
    while !sim.with(|world| world.clients.stopping).await {
        sim.sleep(100 * MS).await;
        let Some((node, id, mut offset)) = sim.with(World::pick_old_offset).await else {
            continue;
        };
        for _ in 0..8 {
            let serve = async move |sim| fetch(sim, node, id, offset).await;
            match sim.request(node, Delivery::WhileAwaited, serve).await {
                Some(Some(next)) => offset = next,
                _ => break,
            }
        }
    }
}

/// Fetches and checks batches from the bucket. Returns the next offset.
async fn fetch(sim: Sim, node: usize, id: PartitionId, offset: i64) -> Option<i64> {
    let prepare = move |world: &mut World| {
        let at = &world.nodes[node];
        let max_bytes = 200 << world.objects.rng.below(8);
        let partition = FetchPartition {
            id,
            offset: Offset::saturating(offset),
            max_bytes,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        };
        let request = FetchRequest {
            partitions: vec![partition],
            max_bytes,
            min_bytes: 1,
            deadline: at.deadline(300 * MS),
            isolation: Isolation::ReadUncommitted,
            reader: Reader::Consumer { rack: None },
            tenant: None,
        };
        let broker = at.broker.as_ref()?.handle();
        world
            .checker()
            .is_remote(node, id, offset)
            .then_some((broker, request))
    };
    let (broker, request) = sim.with(prepare).await?;
    let FetchedRecords::Memory(bytes) = broker.fetch(request).await.pop()?.result.ok()?.records
    else {
        return None;
    };
    sim.reach("a fetch waited for the bucket").await;
    let check = move |world: &mut World| {
        world
            .checker()
            .check_uploaded("ordered-reads", id, offset, &bytes)
            .0
    };
    Some(sim.with(check).await)
}
