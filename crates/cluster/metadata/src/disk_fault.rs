//! The state of replicas on brokers with several log directories
//! (docs/internals/storage.md#several-disks).
//!
//! The metadata does not say which directory holds a replica. It marks only the replicas whose disk
//! is full, and those whose log may be on a disk that the broker no longer runs on.
//!
//! # Invariants
//! * An offline replica does not lead or join the ISR, and its broker creates no log for it
//!   (guarantee `disk-failure-isolation`).
//! * A replica stops being offline only if its log is found in one of the expected directories, a
//!   live leader has the records, or an operator requests an unclean election (guarantee
//!   `stale-disks-detected`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerEpoch, PartitionEpoch, PartitionIndex, TopicId};

/// The fault of one replica whose disk is full, or whose log is unavailable to its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DiskFault {
    /// The replica's disk is full or stalled, so it leads only as a last resort (guarantees
    /// `full-disk-tolerance`, `slow-nodes-demoted`).
    Full,
    /// The broker has not shown that it still has the replica's log.
    Offline {
        /// The directories that may hold the replica's log. A copy in any other directory is
        /// outdated.
        directories: BTreeSet<Uuid>,
        /// The broker epoch that all of `directories` stored. A directory with a lower epoch is an
        /// older copy.
        recorded: Option<BrokerEpoch>,
        /// The directories in whose place the broker ran on an older copy, each with the two broker
        /// epochs that the original may store. The copy has since stored later epochs, so
        /// `recorded` can no longer tell the copy from the original.
        displaced: BTreeMap<Uuid, [Option<BrokerEpoch>; 2]>,
    },
}

/// What a broker reports about some of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ReplicaCondition {
    /// This directory has failed, and no other directory is known to hold the replicas' logs.
    Failed(Uuid),
    /// The offline replicas' logs are open in this directory.
    Found(Uuid),
    /// The broker lacks the offline replicas' logs, and asks to copy them from their leaders.
    Lost,
    /// The replicas' disk is full or stalled.
    Full,
    /// The replicas' disk accepts writes again.
    Writable,
}

/// Partitions by topic, each with the partition epoch that the reporting broker saw.
pub type ReportedReplicas = BTreeMap<TopicId, Vec<(PartitionIndex, PartitionEpoch)>>;
