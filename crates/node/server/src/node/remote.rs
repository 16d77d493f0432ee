//! Starts the broker's tasks for the bucket.

use std::sync::Arc;

use ottla_broker::BrokerHandle;
use ottla_coordinator_runtime::{PeerStreams, transactions::TransactionsHandle};
use ottla_remote::Remote;

use super::Node;
use crate::remote::RemotePeers;

impl Node {
    pub(super) fn start_remote(
        &self,
        broker: BrokerHandle,
        transactions: TransactionsHandle,
    ) -> Option<Remote> {
        let bucket = self.bucket.as_ref()?.bucket.clone();

        let peers = Box::new(RemotePeers {
            streams: self.bulk_streams(&broker),
            transactions,
        });
        let remote = Remote::new(broker, bucket, Arc::clone(&self.config), peers)?;
        for task in remote.tasks() {
            self.services.spawn_on(task, ottla_bucket::runtime());
        }
        Some(remote)
    }

    /// Returns separate streams to the other brokers for large calls, so that those delay no
    /// transaction markers. The streams close when the node's services stop.
    pub(super) fn bulk_streams(&self, broker: &BrokerHandle) -> Arc<PeerStreams> {
        let streams = Arc::new(PeerStreams::new(broker.clone()));
        let own = Arc::clone(&streams);
        let stopped = self.services.token().clone().cancelled_owned();
        self.services.tracker().spawn(async move {
            stopped.await;
            own.stop().await;
        });
        streams
    }
}
