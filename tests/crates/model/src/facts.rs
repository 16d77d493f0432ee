//! What of a broker and of the controller is asked for in every state, read off once.

use ottla_types::{BrokerId, LeaderEpoch, PartitionEpoch};

use crate::{controller::Controller, node::Node, node::index, world::BROKERS};

/// A set of brokers, one bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Members(u8);

impl Members {
    fn of<'a>(brokers: impl IntoIterator<Item = &'a BrokerId>) -> Members {
        let places = brokers.into_iter().filter_map(place_of);
        Members(places.fold(0, |bits, place| bits | 1 << place))
    }

    pub(crate) fn contains(self, at: usize) -> bool {
        self.0 & (1 << at) != 0
    }

    pub(crate) fn contains_all(self, others: Members) -> bool {
        others.0 & !self.0 == 0
    }
}

fn place_of(broker: &BrokerId) -> Option<usize> {
    BROKERS.iter().position(|id| id == broker)
}

/// One broker.
pub(crate) struct NodeFacts {
    pub(crate) is_up: bool,
    pub(crate) leads: Option<Leading>,
    /// The leader that it is subscribed to, and in which epoch.
    pub(crate) follows: Option<(usize, LeaderEpoch)>,
    /// The version that its proposal builds on.
    pub(crate) proposal: Option<(LeaderEpoch, PartitionEpoch)>,
}

/// One that believes to lead.
pub(crate) struct Leading {
    pub(crate) epoch: LeaderEpoch,
    /// So many records it calls committed.
    pub(crate) committed: usize,
    /// It waits for all of these.
    pub(crate) maximal_isr: Members,
}

impl From<&Node> for NodeFacts {
    fn from(node: &Node) -> NodeFacts {
        let leader = node.replica.as_ref().and_then(|replica| replica.leader());
        let follows = node.follows();
        let proposal = node.proposal.as_ref();
        NodeFacts {
            is_up: node.replica.is_some(),
            leads: leader.map(|leader| Leading {
                epoch: leader.leader_epoch(),
                committed: index(leader.high_watermark()),
                maximal_isr: Members::of(&leader.maximal_isr()),
            }),
            follows: follows.and_then(|(leader, epoch)| Some((place_of(&leader)?, epoch))),
            proposal: proposal.map(|it| (it.leader_epoch, it.partition_epoch)),
        }
    }
}

/// The partition as the controller has it.
pub(crate) struct RecordFacts {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) leader: Option<usize>,
    pub(crate) isr: Members,
    pub(crate) elr: Members,
    /// Brokers out of service.
    pub(crate) fenced: Members,
}

impl From<&Controller> for RecordFacts {
    fn from(controller: &Controller) -> RecordFacts {
        let record = controller.record();
        let fenced = BROKERS.iter().filter(|id| controller.is_fenced(**id));
        RecordFacts {
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            leader: record.leader.as_ref().and_then(place_of),
            isr: Members::of(&record.isr),
            elr: Members::of(&record.elr),
            fenced: Members::of(fenced),
        }
    }
}
