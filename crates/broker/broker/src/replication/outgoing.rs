//! Collects what a shard's partitions send in one round, so that each peer gets one message
//! (docs/internals/replication.md#blocks).

use std::{cell::RefCell, sync::Arc};

use ottla_partition::Stream;
use ottla_replication::BrokerMap;
use ottla_rpc::block::Progress;
use ottla_types::BrokerId;

use crate::replication::replica_fetcher::Fetchers;

/// The replication messages of one shard round. Each shard has its own buffer, so that a blocked
/// shard does not delay the messages of other shards.
#[derive(Default)]
pub(crate) struct Outgoing {
    streams: RefCell<Vec<Arc<dyn Stream>>>,
    acks_by_leader: RefCell<BrokerMap<Vec<Progress>>>,
}

impl Outgoing {
    /// Records that `stream` has queued messages, so that [`Outgoing::send`] wakes its task.
    pub(crate) fn add_stream(&self, stream: &Arc<dyn Stream>) {
        let mut streams = self.streams.borrow_mut();
        if !streams.iter().any(|known| Arc::ptr_eq(known, stream)) {
            streams.push(Arc::clone(stream));
        }
    }

    pub(crate) fn add_ack(&self, leader: BrokerId, ack: Progress) {
        let mut by_leader = self.acks_by_leader.borrow_mut();
        by_leader.get_or_default(leader).push(ack);
    }

    /// Wakes the streams that have data for followers, and queues the acknowledgements for leaders.
    pub(crate) fn send(&self, fetchers: &Fetchers) {
        for stream in self.streams.borrow_mut().drain(..) {
            stream.wake();
        }
        for (leader, acks) in self.acks_by_leader.take().iter() {
            fetchers.acknowledge(*leader, acks);
        }
    }
}
