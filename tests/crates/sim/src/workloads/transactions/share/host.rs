//! Runs a broker's share tasks on the simulator's executor, and its calls on the simulated network.

use futures::FutureExt as _;

use ottla_coordinator_runtime::share::{PeerReply, PeerRequest};
use ottla_records::{OwnedRecord, decode_records};

use crate::{cluster::handlers::Handler, net::Place, state::transactions::Work, world::World};

impl World {
    /// Starts the tasks and calls that a broker's share groups have requested.
    pub(crate) fn pump_shares(&mut self, node: usize) {
        if self.nodes[node].shares.is_none() {
            return;
        }
        for id in &self.transactions.output {
            let start = self.transactions.queue.log_starts.entry(*id).or_default();
            *start = self
                .checks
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
