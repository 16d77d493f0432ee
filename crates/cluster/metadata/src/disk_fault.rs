//! The state of replicas on brokers with several log directories (ADR 47).
//!
//! The metadata does not say which directory holds a replica. It marks only the replicas whose disk
//! is full, and those whose log may be on a disk that the broker no longer runs on.
//!
//! # Invariants
//! * An offline replica does not lead or join the ISR, and its broker creates no log for it
//!   (guarantee `disk-failure-isolation`).
//! * The mark ends only with a log from a directory that it names, with a live leader that has the
//!   records, or with an operator's unclean election (guarantee `stale-disks-detected`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerEpoch, PartitionEpoch, PartitionIndex, TopicId};

/// A mark on one replica whose disk is full, or whose log is unavailable to its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DiskFault {
    /// The replica's disk is full or stalled, so it leads only as a last resort (guarantees
    /// `full-disk-tolerance`, `slow-nodes-demoted`).
    Full,
    /// The broker has not shown that it still has the replica's log.
    Offline {
        /// The directories that may hold the log. A copy in any other is outdated.
        directories: BTreeSet<Uuid>,
        /// The broker epoch that they all held. With a lower one, a directory is an older copy.
        recorded: Option<BrokerEpoch>,
        /// The directories of which an older copy was used, each with the two broker epochs that the
        /// original may hold. The copy has recorded later epochs, so `recorded` no longer tells.
        displaced: BTreeMap<Uuid, [Option<BrokerEpoch>; 2]>,
    },
}

/// What a broker reports about some of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ReplicaCondition {
    /// This directory has failed, and no other is known to hold the logs.
    Failed(Uuid),
    /// The offline replicas' logs are open in this directory.
    Found(Uuid),
    /// The broker lacks the offline replicas' logs, and asks to copy them from their leaders.
    Lost,
    /// Their disk is full or stalled.
    Full,
    /// Their disk accepts writes again.
    Writable,
}

impl ReplicaCondition {
    /// Returns whether a report still applies after the partition epoch that the broker saw.
    pub(crate) fn outlasts_partition_epoch(self) -> bool {
        match self {
            // A failure is a fact, whichever state of the partition the broker has seen.
            ReplicaCondition::Failed(_) => true,
            ReplicaCondition::Found(_)
            | ReplicaCondition::Lost
            | ReplicaCondition::Full
            | ReplicaCondition::Writable => false,
        }
    }
}

/// Partitions by topic, each with the partition epoch that the reporting broker saw.
pub type ReportedReplicas = BTreeMap<TopicId, Vec<(PartitionIndex, PartitionEpoch)>>;
