//! What a clone knows of the logs that it took over from its original. They were copied at different
//! times, so a transaction or a committed offset in one log may refer to records that another lacks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ottla_types::{LeaderEpoch, Offset, PartitionId, ProducerId};

/// The state of the transactions that a clone took over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cloned {
    /// All lower producer ids were issued by the original.
    pub first_producer_id: ProducerId,
    /// The partitions of `__transaction_state` whose coordinator may still send markers for the
    /// original's producers. Once there is none, no coordinator ends their open transactions.
    pub busy_coordinators: BTreeSet<PartitionId>,
}

/// Where the original's records end in a partition of a clone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloneCut {
    /// The original's records have leader epochs up to this one, and the clone's have later ones.
    pub last_epoch: LeaderEpoch,
    /// The offset after the original's last record. `None` until a leader has the final log.
    pub end: Option<Offset>,
}

/// The progress of a clone, as one broker reports it. Repeating a report changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CloneReport {
    /// The cuts whose end the partition's leader has found.
    pub cuts: Vec<(PartitionId, CloneCut)>,
    /// The coordinators that have loaded, and have ended the original's transactions that they know.
    pub coordinators: Vec<PartitionId>,
}
