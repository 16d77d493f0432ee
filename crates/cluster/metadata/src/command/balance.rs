//! The commands that store what an operator wants of the balancer, and that start its moves.

use serde::{Deserialize, Serialize};

use ottla_types::{BrokerId, PartitionEpoch, PartitionId, TopicId};

use crate::BrokerFlag;

/// An operator's request to the balancer, or a step of the balancer. Each command is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum BalanceCommand {
    SetFlag {
        broker_id: BrokerId,
        flag: BrokerFlag,
        is_set: bool,
    },
    /// Begins a decommission, and lowers the replication factor of the partitions for which too few
    /// brokers would remain ([`crate::Image::stranded_without`]).
    ForceDecommission(BrokerId),
    /// Stores the replication factor that the balancer then gives to each partition of a topic.
    SetReplicationFactor {
        topic_id: TopicId,
        factor: u16,
        validate_only: bool,
    },
    /// Lets the balancer move the partitions of these topics, even if a client assigned their
    /// replicas.
    Adopt(Vec<TopicId>),
    /// Starts or cancels reassignments. A move that is outdated or unsafe is skipped.
    Move(Vec<PlannedMove>),
    /// Removes a decommissioning broker if it has stopped and holds no replicas.
    Remove(BrokerId),
}

/// A change of one partition's replicas that the balancer proposes. It is skipped if the partition
/// has changed since it was planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedMove {
    pub id: PartitionId,
    /// The epoch of the record for which the move was planned.
    pub partition_epoch: PartitionEpoch,
    /// The target replicas; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}
