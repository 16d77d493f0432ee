//! Runs share groups on tokio, with their calls on the streams between brokers.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};

use ottla_broker::BrokerHandle;
use ottla_rpc::peer::{ShareCall, ShareReply, call::Body, reply};
use ottla_tasks::Task;
use ottla_types::BrokerId;

use super::{
    handle::ShareHandle,
    host::{PeerReply, PeerRequest, ShareConfigOf, ShareHost},
};
use crate::{groups::GroupsHandle, peers::PeerStreams};

struct TokioHost {
    peers: Arc<PeerStreams>,
    groups: GroupsHandle,
}

impl ShareHandle {
    /// Serves share consumers on the current tokio runtime until [`PeerStreams::stop`].
    #[must_use]
    pub fn start(
        peers: Arc<PeerStreams>,
        groups: GroupsHandle,
        sessions_max: usize,
        config_of: ShareConfigOf,
    ) -> ShareHandle {
        let broker = peers.broker.clone();
        let offsets_topic = groups.topic().clone();
        ShareHandle::new(
            broker,
            Arc::new(TokioHost { peers, groups }),
            offsets_topic,
            sessions_max,
            config_of,
        )
    }
}

impl ShareHost for TokioHost {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let PeerStreams {
            broker,
            tasks,
            stop,
            ..
        } = &*self.peers;
        let task = Task::vital_until_done("share_group", task);
        tasks.spawn(broker.supervisor().run(task, stop.clone()));
    }

    fn call(&self, broker: BrokerId, request: PeerRequest) -> BoxFuture<'_, Option<PeerReply>> {
        if broker == self.peers.broker.broker_id() {
            return serve(&self.peers.broker, &self.groups, request).boxed();
        }
        let reply = self
            .peers
            .call_message(broker, Body::ShareCall(request.into()));
        async {
            let reply::Body::Share(reply) = reply.await? else {
                return None;
            };
            reply.try_into().ok()
        }
        .boxed()
    }
}

/// Serves a share group call from another broker. Returns `None` if the call is malformed or fails.
pub(crate) async fn serve_message(
    broker: &BrokerHandle,
    groups: &GroupsHandle,
    call: ShareCall,
) -> Option<ShareReply> {
    let reply = serve(broker, groups, call.try_into().ok()?).await?;
    Some(reply.into())
}

async fn serve(
    broker: &BrokerHandle,
    groups: &GroupsHandle,
    request: PeerRequest,
) -> Option<PeerReply> {
    request
        .serve(broker, |call| groups.call(call).map(Result::ok))
        .await
}
