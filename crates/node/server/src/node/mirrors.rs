//! Starts the broker's mirror tasks.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::{
    PeerStreams, groups::GroupsHandle, transactions::TransactionsHandle,
};
use ottla_metadata::MirrorOptions;
use ottla_mirror::{Host, MirrorError, Mirrors, SourceClient, connect_to_source};
use ottla_rpc::peer::{MirrorCall, MirrorReply, call::Body, reply};
use ottla_tasks::{Task, TaskGroup};
use ottla_types::BrokerId;

use super::Node;

impl Node {
    pub(super) fn start_mirrors(
        &self,
        broker: BrokerHandle,
        groups: GroupsHandle,
        transactions: TransactionsHandle,
    ) -> Mirrors {
        let host = Box::new(NodeHost {
            streams: self.bulk_streams(&broker),
            tasks: self.services.clone(),
        });
        let config = Arc::clone(&self.config);
        let transactions = transactions.coordinator().clone();
        let mirrors = Mirrors::new(broker, config, groups, transactions, host);
        let own = mirrors.clone();
        self.services.spawn(Task::restarted("mirrors", move || {
            let own = own.clone();
            async move { own.run().await }
        }));
        mirrors
    }
}

struct NodeHost {
    streams: Arc<PeerStreams>,
    tasks: TaskGroup,
}

impl Host for NodeHost {
    fn connect(&self, options: &MirrorOptions) -> Result<Box<dyn SourceClient>, MirrorError> {
        Ok(Box::new(connect_to_source(options)?))
    }

    fn call(&self, broker: BrokerId, call: MirrorCall) -> BoxFuture<'static, Option<MirrorReply>> {
        let reply = self.streams.call_message(broker, Body::Mirror(call));
        async {
            let reply::Body::Mirror(reply) = reply.await? else {
                return None;
            };
            Some(reply)
        }
        .boxed()
    }

    fn spawn(&self, task: Task) {
        self.tasks.spawn_on(task, ottla_bucket::runtime());
    }
}
