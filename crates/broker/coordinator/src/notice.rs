//! The group changes that the coordinator reports for the cluster's event history. No coordinator
//! state depends on them.

use ottla_ledger::Tenant;
use ottla_types::PartitionIndex;

/// A change of a group, reported for the event history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub group_id: String,
    /// The owner of a group that rebalances, or the client that reset its offsets.
    pub tenant: Tenant,
    pub change: GroupChange,
}

/// What has happened to the group of a [`Notice`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupChange {
    Rebalance(Rebalance),
    /// A client outside the group has set `count` offsets. `old` has the first few of them.
    OffsetsReset {
        count: usize,
        old: Vec<OldOffset>,
    },
    /// A member has committed this many offsets that are lower than the stored offsets.
    OffsetsRewound(usize),
}

/// A partition's committed offset before a reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldOffset {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Option<i64>,
}

/// A change that starts a rebalance, or that removes members during a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    pub cause: RebalanceCause,
    /// The first member that the cause applies to; empty if it applies to the group.
    pub member_id: String,
    /// The number of other members that the cause applies to.
    pub others: usize,
}

/// Why a group began a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceCause {
    Joined,
    Left,
    SessionTimeout,
    /// The member did not rejoin, sync or revoke its partitions within its rebalance timeout.
    RebalanceTimeout,
    SubscriptionChanged,
    /// A classic member joined again with the same topics.
    Rejoined,
    /// The assignor's result changed although the members did not.
    TopicsChanged,
    WriteFailed,
}

impl RebalanceCause {
    pub(crate) fn of(self, members: impl IntoIterator<Item = impl AsRef<str>>) -> Rebalance {
        let mut members = members.into_iter();
        Rebalance {
            cause: self,
            member_id: members
                .next()
                .map_or_else(String::new, |id| id.as_ref().to_owned()),
            others: members.count(),
        }
    }

    pub(crate) fn of_group(self) -> Rebalance {
        self.of(None::<&str>)
    }
}
