//! Cached summaries of broker and controller states, which the search reads in every state.

use ottla_types::{BrokerId, LeaderEpoch, PartitionEpoch};

use crate::{
    cluster::BROKERS,
    controller::Controller,
    node::{Node, index},
};

/// A set of brokers, one bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Members(u8);

impl Members {
    fn of<'a>(brokers: impl IntoIterator<Item = &'a BrokerId>) -> Members {
        let places = brokers.into_iter().filter_map(index_of);
        Members(places.fold(0, |bits, place| bits | 1 << place))
    }

    pub(crate) fn contains(self, at: usize) -> bool {
        self.0 & (1 << at) != 0
    }

    pub(crate) fn contains_all(self, others: Members) -> bool {
        others.0 & !self.0 == 0
    }
}

fn index_of(broker: &BrokerId) -> Option<usize> {
    BROKERS.iter().position(|id| id == broker)
}

/// Cached summary of one broker's state.
pub(crate) struct NodeFacts {
    pub(crate) is_up: bool,
    pub(crate) is_unopened: bool,
    pub(crate) leads: Option<Leading>,
    pub(crate) follows: Option<(usize, LeaderEpoch)>,
    /// Leader epoch and partition epoch of the broker's pending ISR proposal.
    pub(crate) proposal: Option<(LeaderEpoch, PartitionEpoch)>,
}

/// State of a broker that considers itself the leader.
pub(crate) struct Leading {
    pub(crate) epoch: LeaderEpoch,
    /// The leader's high watermark, as a record count.
    pub(crate) committed: usize,
    /// The replicas that the high watermark waits for (KIP-497).
    pub(crate) maximal_isr: Members,
}

impl From<&Node> for NodeFacts {
    fn from(node: &Node) -> NodeFacts {
        let leader = node.replica.as_ref().and_then(|replica| replica.leader());
        let follows = node.follows();
        let proposal = node.proposal.as_ref();
        NodeFacts {
            is_up: node.replica.is_some(),
            is_unopened: node.is_unopened,
            leads: leader.map(|leader| Leading {
                epoch: leader.leader_epoch(),
                committed: index(leader.high_watermark()),
                maximal_isr: Members::of(&leader.maximal_isr()),
            }),
            follows: follows.and_then(|(leader, epoch)| Some((index_of(&leader)?, epoch))),
            proposal: proposal.map(|proposal| (proposal.leader_epoch, proposal.partition_epoch)),
        }
    }
}

/// Cached summary of the partition's metadata at the controller.
pub(crate) struct RecordFacts {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) leader: Option<usize>,
    pub(crate) isr: Members,
    pub(crate) elr: Members,
    pub(crate) fenced: Members,
    pub(crate) live: Members,
    pub(crate) demoted: Members,
    pub(crate) offline: Members,
}

impl From<&Controller> for RecordFacts {
    fn from(controller: &Controller) -> RecordFacts {
        let record = controller.record();
        let fenced = BROKERS.iter().filter(|id| controller.is_fenced(**id));
        let demoted = BROKERS.iter().filter(|id| controller.is_demoted(**id));
        let live = BROKERS.iter().filter(|id| controller.is_live(**id));
        let offline = BROKERS.iter().filter(|id| record.is_offline_on(**id));
        RecordFacts {
            leader_epoch: record.leader_epoch(),
            partition_epoch: record.partition_epoch(),
            leader: record.leader().as_ref().and_then(index_of),
            isr: Members::of(record.isr().iter()),
            elr: Members::of(record.elr().iter()),
            fenced: Members::of(fenced),
            live: Members::of(live),
            demoted: Members::of(demoted),
            offline: Members::of(offline),
        }
    }
}
