//! The simulated object store, which delays, fails, loses and reorders requests.
//!
//! In runs with a bucket, the clients' topic is tiered, and some of those runs also make backups.
//! The uploads, the backups, the garbage collection and the read cache are production code.

use std::collections::BTreeMap;

use futures::FutureExt as _;

use ottla_bucket::{names, testing::Fault};

use super::tasks::Delivery;
use crate::{
    net::Place,
    params::{MS, SECOND},
    state::bucket::{Request, Work},
    world::World,
};

impl World {
    /// Returns the configs that tier a topic, in a run with a bucket.
    pub(crate) fn tiering_configs(&self) -> BTreeMap<String, String> {
        let configs = self.params.bucket.iter().flat_map(|params| {
            let local = params.local_retention_bytes.to_string();
            [
                ("remote.storage.enable".to_owned(), "true".to_owned()),
                ("local.retention.bytes".to_owned(), local),
            ]
        });
        configs.collect()
    }

    /// Starts the tasks, requests and calls that a broker has queued.
    pub(crate) fn pump_bucket(&mut self, node: usize) {
        while let Some(remote) = &mut self.nodes[node].remote
            && let Ok(work) = remote.work.try_recv()
        {
            match work {
                Work::Task(task) => self.spawn(Place::Broker(node), async |_| task.await),
                Work::Pause(deadline, guard) => remote.pause = Some((deadline, guard)),
                Work::Request(request) => drop(self.send_to_store(node, request)),
                Work::Call(peer, call, reply) => {
                    let Some(peer) = self.nodes.iter().position(|candidate| candidate.id == peer)
                    else {
                        continue;
                    };
                    let find = move |world: &mut World| {
                        Some(world.nodes[peer].remote.as_ref()?.remote.clone())
                    };
                    self.spawn(Place::Broker(node), async move |sim| {
                        let served = sim.request(peer, Delivery::MaybeLate(5), async move |sim| {
                            sim.with(find).await?.serve(call).await
                        });
                        drop(reply.send(served.await.flatten()));
                    });
                }
            }
        }
    }

    /// Deletes the lost controllers' heartbeat objects from the bucket, as the health check tells
    /// the operator to after a quorum recovery.
    fn accept_recovered_quorum(&mut self) {
        let image = self.controllers.image();
        if image.quorum.recoveries.is_empty() {
            return;
        }
        self.objects
            .store
            .contents
            .lock()
            .objects
            .retain(|name, _| {
                !name.starts_with(names::HEARTBEATS)
                    || names::parse_heartbeat(name)
                        .is_none_or(|(_, position)| image.history.contains(position, image.index))
            });
    }

    /// Schedules the effect of an object store request, and its response. The request takes effect
    /// even if its broker has crashed meanwhile.
    fn send_to_store(&mut self, node: usize, request: Request) -> Option<()> {
        if self.faults.ended {
            self.accept_recovered_quorum();
        }
        let params = self.params.bucket?;
        let rng = &mut self.objects.rng;
        let [there, back] = [(); 2].map(|()| rng.between(100, params.delay));
        let longest = (100 * MS) << rng.below(6);
        let long = rng.below(longest);
        let is_cut = !self.net.can_send(Place::Broker(node), Place::Bucket);
        let is_faulty = !self.faults.ended && rng.chance(params.faults);
        let operation = request.operation;
        let name = request.name;
        let mut effect_after = Some(there);
        let mut reply_after = there + back;
        let mut is_replied = !is_cut && !is_faulty;
        let mut fault = Fault::None;
        let point = match is_faulty.then(|| rng.below(5)) {
            _ if is_cut => {
                effect_after = None;
                reply_after = long.min(SECOND);
                "the store was unreachable"
            }
            None => "the store served a request",
            Some(0) => {
                effect_after = Some(there + long / 2);
                reply_after = there + long + back;
                is_replied = true;
                "the store was slow"
            }
            Some(1) if matches!(operation, "put" | "delete") => "the reply to a write was lost",
            Some(2) if matches!(operation, "put" | "delete") => {
                effect_after = Some(reply_after + long);
                "a write took effect after its error"
            }
            Some(3) if operation == "put" => {
                is_replied = true;
                fault = Fault::DropsWrites;
                "the store dropped a write that it had accepted"
            }
            Some(_) => {
                effect_after = None;
                "the store returned an error"
            }
        };
        self.trace.reach(point);
        self.trace.mix(&[22, node as u64, reply_after]);
        if let Some(delay) = effect_after {
            self.after(Place::Bucket, delay, move |world| {
                world.trace.line(world.now, || {
                    format!("broker {} {operation} {name}: {point}", node + 1)
                });
                world.objects.store.contents.lock().fault = fault;
                request.effect.now_or_never();
                world.objects.store.contents.lock().fault = Fault::None;
                match operation {
                    // In runs with several clusters, the restores check the objects instead.
                    _ if world.params.mix.has_recovery() => {}
                    "put" => drop(world.checker().check_point(&name)),
                    "delete" => world.checker().check_deletion(),
                    _ => {}
                }
            });
        }
        self.after(Place::Broker(node), reply_after, move |world| {
            if request.reply.send(is_replied).is_ok() {
                world.pump_soon(node);
            }
        });
        Some(())
    }
}
