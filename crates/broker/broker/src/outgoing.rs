//! Collects what a shard's partitions send in one round, so that each peer gets one message (ADR
//! 67).

use std::{cell::RefCell, sync::Arc};

use ottla_replication::BrokerMap;
use ottla_rpc::block::Progress;
use ottla_types::BrokerId;

use crate::{lane::Lane, replica_fetcher::Fetchers};

/// The replication messages of one shard round. Each shard has its own buffer, so that a blocked
/// shard does not delay the messages of other shards.
#[derive(Default)]
pub(crate) struct Outgoing {
    lanes: RefCell<Vec<Arc<Lane>>>,
    acks_by_leader: RefCell<BrokerMap<Vec<Progress>>>,
}

impl Outgoing {
    /// Records that `lane` has queued messages, so that [`Outgoing::send`] wakes its task.
    pub(crate) fn add_lane(&self, lane: &Arc<Lane>) {
        let mut lanes = self.lanes.borrow_mut();
        if !lanes.iter().any(|known| Arc::ptr_eq(known, lane)) {
            lanes.push(Arc::clone(lane));
        }
    }

    pub(crate) fn add_ack(&self, leader: BrokerId, ack: Progress) {
        let mut by_leader = self.acks_by_leader.borrow_mut();
        by_leader.get_or_default(leader).push(ack);
    }

    /// Wakes the streams that have data for followers, and queues the acknowledgements for leaders.
    pub(crate) fn send(&self, fetchers: &Fetchers) {
        for lane in self.lanes.borrow_mut().drain(..) {
            lane.wake();
        }
        for (leader, acks) in self.acks_by_leader.take().iter() {
            fetchers.acknowledge(*leader, acks);
        }
    }
}
