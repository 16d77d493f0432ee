//! Runs a broker's share tasks on the simulator's executor, and its calls on the simulated network.

use std::sync::{Arc, mpsc};

use futures::{FutureExt as _, channel::oneshot, future::BoxFuture};

use ottla_broker::{BrokerHandle, Isolation};
use ottla_coordinator_runtime::{
    TopicSpec,
    share::{OffsetReset, PeerReply, PeerRequest, ShareConfig, ShareHandle, ShareHost, ShareRules},
};
use ottla_metadata::Image;
use ottla_records::{OwnedRecord, decode_records};
use ottla_types::BrokerId;

use super::{DEAD_LETTER_TOPIC, DELIVERY_LIMIT, LOCK_MS};
use crate::{
    net::Place,
    transactions::{OUTPUT_TOPIC, handlers::Handler},
    world::World,
};

enum Work {
    Task(BoxFuture<'static, ()>),
    Call(BrokerId, PeerRequest, oneshot::Sender<Option<PeerReply>>),
}

struct Host(mpsc::Sender<Work>);

impl ShareHost for Host {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(self.0.send(Work::Task(task)));
    }

    fn call(&self, broker: BrokerId, request: PeerRequest) -> BoxFuture<'_, Option<PeerReply>> {
        let (sender, reply) = oneshot::channel();
        drop(self.0.send(Work::Call(broker, request, sender)));
        reply.map(Result::unwrap_or_default).boxed()
    }
}

/// The share groups of one broker process.
pub(crate) struct SimShares {
    pub(super) handle: ShareHandle,
    work: mpsc::Receiver<Work>,
}

impl SimShares {
    pub(crate) fn new(broker: BrokerHandle, offsets_topic: TopicSpec) -> SimShares {
        let (sender, work) = mpsc::channel();
        SimShares {
            handle: ShareHandle::new(
                broker,
                Arc::new(Host(sender)),
                offsets_topic,
                10,
                Box::new(config),
            ),
            work,
        }
    }
}

fn config(image: &Image, _group_id: &str) -> ShareConfig {
    let route = image
        .topic(OUTPUT_TOPIC)
        .map(|topic| (topic.topic_id, DEAD_LETTER_TOPIC.to_owned()));
    ShareConfig {
        rules: ShareRules {
            lock_duration_ms: LOCK_MS,
            delivery_limit: DELIVERY_LIMIT,
            record_locks_max: 100,
            renew_enabled: true,
            has_dead_letter_topic: false,
        },
        isolation: Isolation::ReadCommitted,
        offset_reset: OffsetReset::Earliest,
        dead_letter_topics: (route
            .into_iter()
            .map(|(source, target)| (source, Some(target))))
        .collect(),
    }
}

impl World {
    /// Starts the tasks and calls that a broker's share groups have requested.
    pub(crate) fn pump_shares(&mut self, node: usize) {
        if self.nodes[node].shares.is_none() {
            return;
        }
        for id in &self.transactions.output {
            let start = self.transactions.queue.log_starts.entry(*id).or_default();
            *start = self
                .seen
                .get(&(node, *id))
                .map_or(0, |seen| seen.log_start)
                .max(*start);
        }
        self.poll_tasks(node); // A task may have notified one that was polled before it.
        while let Some(work) = self.nodes[node]
            .shares
            .as_ref()
            .and_then(|shares| shares.work.try_recv().ok())
        {
            self.spawn(Place::Broker(node), async move |sim| match work {
                Work::Task(task) => task.await,
                Work::Call(peer, request, sender) => {
                    let reply = Handler { sim, node }
                        .call_peer(peer, move |peer: Handler| serve(peer, request))
                        .await;
                    drop(sender.send(reply.flatten()));
                }
            });
        }
    }

    fn on_dead_letter(&mut self, copy: &OwnedRecord) -> Option<()> {
        let number = |key: &str| {
            let header = copy.headers.iter().rfind(|header| header.key == key)?;
            std::str::from_utf8(header.value.as_ref()?)
                .ok()?
                .parse::<u32>()
                .ok()
        };
        let id = *self
            .transactions
            .output
            .get(number("__dlq.errors.partition")? as usize)?;
        self.transactions
            .queue
            .dead_letters
            .insert((id, number("__dlq.errors.offset")?.into()));
        self.trace.reach("a dead letter was written");
        Some(())
    }
}

async fn serve(handler: Handler, request: PeerRequest) -> Option<PeerReply> {
    let node = handler.node;
    let broker = handler
        .sim
        .with(move |world| Some(world.nodes[node].broker.as_ref()?.handle()))
        .await?;
    let reply = request
        .clone()
        .serve(&broker, |call| handler.call_groups(call).map(Result::ok))
        .await?;
    if let PeerRequest::Append(_, batch) = request {
        for copy in decode_records(&batch, 1 << 20).ok()? {
            handler
                .sim
                .with(move |world| world.on_dead_letter(&copy))
                .await;
        }
    }
    Some(reply)
}
