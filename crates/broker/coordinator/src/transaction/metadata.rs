//! The persistent state of one transactional id.

use std::collections::{BTreeMap, BTreeSet};

use ottla_ledger::Tenant;
use ottla_types::{PartitionIndex, ProducerEpoch, ProducerId, TxnState, WallClockMs};

use crate::memory::{Cost, entry, heap};

/// A producer id and epoch. A higher epoch fences the lower epochs of the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// Converts wire values. Returns `None` if either is negative.
    pub fn new(id: i64, epoch: i16) -> Option<Producer> {
        Some(Producer {
            id: ProducerId::new(id)?,
            epoch: ProducerEpoch::new(epoch)?,
        })
    }

    pub(super) fn first(id: ProducerId) -> Producer {
        Producer {
            id,
            epoch: ProducerEpoch::ZERO,
        }
    }

    pub(super) fn bumped(self) -> Producer {
        Producer {
            epoch: self.epoch.next(),
            ..self
        }
    }

    /// Returns whether this is the last epoch that a client may use. The highest epoch is reserved
    /// for the markers that fence this one (guarantee `transaction-fencing`).
    pub(super) fn is_exhausted(self) -> bool {
        self.epoch.get() >= i16::MAX - 1
    }
}

/// The complete state of a transactional id, as stored in each of its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnMetadata {
    /// The current producer. In a prepared state, the id and epoch that the markers carry.
    pub producer: Producer,
    /// The producer before the last epoch bump, if it may still retry or recover (KIP-360). `None`
    /// after another instance fenced it, and once the next transaction has started.
    pub previous: Option<Producer>,
    /// The id that replaces an exhausted producer id once the markers are written.
    pub next_producer_id: Option<ProducerId>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    pub state: TxnState,
    /// The partitions of the open transaction, by topic name.
    pub partitions: BTreeMap<String, BTreeSet<PartitionIndex>>,
    pub started_at: Option<WallClockMs>,
    /// The time of the last change, from which the transactional id's expiry is computed.
    pub updated_at: WallClockMs,
    /// 2 if the producer's last EndTxn used transaction version 2, else 0. Informational.
    pub client_version: i16,
    /// The tenant that is charged for the transactional id (guarantee `tenant-fairness`); `None` in
    /// a record written by an older version.
    pub tenant: Option<Tenant>,
}

impl TxnMetadata {
    /// Returns the topic and the index of each partition of the open transaction.
    pub fn partition_names(&self) -> impl Iterator<Item = (&str, PartitionIndex)> {
        self.partitions
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(|index| (topic.as_str(), *index)))
    }

    /// Returns the memory to charge for this state. It counts the unpacked size, because listings
    /// and checkpoints copy the state. An open transaction also has several copies on the leader,
    /// and later a marker for each partition.
    pub(super) fn cost(&self, transactional_id: &str) -> Cost {
        let id = heap(transactional_id.len());
        let topics = self.partitions.iter();
        let topics = topics.map(|(name, set)| 3 * (192 + heap(name.len())) + 256 * set.len());
        Cost {
            stored: entry::<(String, TxnMetadata)>() + id,
            active: if self.partitions.is_empty() {
                0
            } else {
                (4 << 10) + 5 * id + topics.sum::<usize>()
            },
        }
    }

    /// Returns the id and epoch that the client's next request must carry.
    pub(super) fn owner(&self) -> Producer {
        self.next_producer_id.map_or(self.producer, Producer::first)
    }

    /// Returns whether a transaction is ongoing and includes the partition.
    pub(super) fn includes(&self, topic: &str, partition: PartitionIndex) -> bool {
        let partitions = self.partitions.get(topic);
        self.state == TxnState::Ongoing && partitions.is_some_and(|set| set.contains(&partition))
    }

    /// Returns the state that follows a prepared state once all markers are written.
    pub(super) fn completed(&self) -> TxnMetadata {
        TxnMetadata {
            producer: self.owner(),
            next_producer_id: None,
            state: if self.state == TxnState::PrepareCommit {
                TxnState::CompleteCommit
            } else {
                TxnState::CompleteAbort
            },
            partitions: BTreeMap::new(),
            tenant: self.tenant.clone(),
            ..*self
        }
    }

    /// Returns the milliseconds since the latest transaction started, or zero if there is none.
    pub fn age_ms(&self, now: WallClockMs) -> u64 {
        let started_at = self.started_at.unwrap_or(now);
        u64::try_from(now.0.saturating_sub(started_at.0)).unwrap_or(0)
    }
}
