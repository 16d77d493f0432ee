//! Who leads a partition, and what the controller collects for an election while nobody does.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

use crate::{LogComparison, RestoreSource};

/// Whether a partition has a leader. An election discards the data of the other variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Leadership {
    Led(BrokerId),
    Vacant(Box<Vacancy>),
    /// No replica has downloaded the records of a restored partition yet (guarantee
    /// `consistent-restore`).
    Restoring(Box<RestoreSource>),
    /// A soft-deleted partition with an absent log. Its record still names the last leader,
    /// although nothing is appended. A soft-deleted partition without absent logs is `Led`.
    SoftDeleted {
        last_leader: BrokerId,
        /// Never empty.
        absent_logs: Vec<AbsentLog>,
    },
}

/// What is known about a partition without a leader. Several causes can apply at once: a quorum
/// recovery may follow a stale leader or a log comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Vacancy {
    /// The reported log ends, ordered by broker id. For a topic without fsync, the longest log is
    /// elected once the whole last known ELR has reported (guarantee `leader-completeness`).
    pub(super) reported_logs: Vec<ReportedLog>,
    /// The complete logs in directories that their brokers no longer run on, oldest first.
    pub(super) absent_logs: Vec<AbsentLog>,
    /// After a quorum recovery, the former ISR members and then the former ELR members that still
    /// have their log. While this list is not empty, all replicas are in the last known ELR
    /// (guarantee `safe-quorum-recovery`).
    pub(super) recovered_isr: Vec<BrokerId>,
    /// Whether the last leader lacked committed records. A newer leader epoch then does not imply a
    /// more complete log (guarantees `safe-truncation`, `stale-disks-detected`).
    pub(super) leader_was_stale: bool,
    /// See [`super::PartitionRecord::was_found_unwritten`].
    pub(super) was_found_unwritten: bool,
    pub(super) log_comparison: Option<LogComparison>,
}

impl Default for Leadership {
    fn default() -> Leadership {
        Leadership::Vacant(Box::default())
    }
}

impl Leadership {
    #[inline]
    pub(super) fn leader(&self) -> Option<BrokerId> {
        match self {
            Leadership::Led(leader)
            | Leadership::SoftDeleted {
                last_leader: leader,
                ..
            } => Some(*leader),
            Leadership::Vacant(_) | Leadership::Restoring(_) => None,
        }
    }

    pub(super) fn vacancy(&self) -> Option<&Vacancy> {
        match self {
            Leadership::Vacant(vacancy) => Some(vacancy),
            Leadership::Led(_) | Leadership::Restoring(_) | Leadership::SoftDeleted { .. } => None,
        }
    }

    pub(super) fn restore_source(&self) -> Option<&RestoreSource> {
        match self {
            Leadership::Restoring(source) => Some(source),
            Leadership::Led(_) | Leadership::Vacant(_) | Leadership::SoftDeleted { .. } => None,
        }
    }

    pub(super) fn absent_logs(&self) -> &[AbsentLog] {
        match self {
            Leadership::Vacant(vacancy) => &vacancy.absent_logs,
            Leadership::SoftDeleted { absent_logs, .. } => absent_logs,
            Leadership::Led(_) | Leadership::Restoring(_) => &[],
        }
    }

    /// Ends the leadership, if there is one.
    pub(super) fn vacate(&mut self) {
        if self.leader().is_some() {
            *self = Leadership::Vacant(Box::new(Vacancy {
                absent_logs: self.absent_logs().to_vec(),
                ..Vacancy::default()
            }));
        }
    }

    /// Makes the partition leaderless if this broker is its leader.
    pub(super) fn depose(&mut self, broker_id: BrokerId) {
        if self.leader() == Some(broker_id) {
            self.vacate();
        }
    }

    /// Applies `change` if the partition is waiting for an election.
    pub(super) fn update_vacancy(&mut self, change: impl FnOnce(&mut Vacancy)) {
        if let Leadership::Vacant(vacancy) = self {
            change(vacancy);
        }
    }

    pub(super) fn update_absent_logs(&mut self, change: impl FnOnce(&mut Vec<AbsentLog>)) {
        let Some(last_leader) = self.leader() else {
            return self.update_vacancy(|vacancy| change(&mut vacancy.absent_logs));
        };
        let mut absent_logs = self.absent_logs().to_vec();
        change(&mut absent_logs);
        *self = if absent_logs.is_empty() {
            Leadership::Led(last_leader)
        } else {
            Leadership::SoftDeleted {
                last_leader,
                absent_logs,
            }
        };
    }

    /// Discards the log end that a broker reported earlier.
    pub(super) fn forget_report(&mut self, broker_id: BrokerId) {
        self.update_vacancy(|vacancy| {
            vacancy
                .reported_logs
                .retain(|log| log.broker_id != broker_id);
        });
    }
}

/// The log end that a replica reported while its partition had no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportedLog {
    pub broker_id: BrokerId,
    /// The broker epoch in which the report was sent.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch of the log's last record; `None` for an empty log.
    pub last_epoch: Option<LeaderEpoch>,
    pub log_end_offset: Offset,
    /// The ends, as reported by other replicas, of the logs that are a prefix of this log
    /// (guarantee `leader-completeness`).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub contains: BTreeSet<LogEnd>,
    /// The replica's log start offset. `None` below feature level 2, if the offset is zero, or if
    /// older records are in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_start_offset: Option<Offset>,
    /// What the replica knows to be committed. `None` below feature level 2, or if the log has
    /// never had a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commits: Option<KnownCommits>,
}

/// What a replica knows about which of its records are committed. After a crash it knows only what
/// its last checkpoint says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownCommits {
    /// The end of the records that the replica refuses to truncate (guarantee `safe-truncation`).
    pub protected: LogEnd,
    /// The start offsets of the first few epochs of which no record is known to be committed.
    pub uncommitted_epochs: BTreeMap<LeaderEpoch, Offset>,
}

/// The leader epoch of a log's last record and its end offset, which identify its contents
/// (guarantee `log-matching`).
pub type LogEnd = (Option<LeaderEpoch>, Offset);

impl ReportedLog {
    pub fn end(&self) -> LogEnd {
        (self.last_epoch, self.log_end_offset)
    }
}

/// A former ISR or ELR member's log, in a directory that its broker no longer runs on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AbsentLog {
    pub broker_id: BrokerId,
    /// The directory ids in the broker's last registration that had this log.
    pub directory_ids: Vec<Uuid>,
    /// The broker epoch that the directory held at its last registration. The directory holds
    /// either this epoch or `registered`, because the broker may have crashed before storing that.
    pub recorded: Option<BrokerEpoch>,
    /// The broker epoch of the last registration on the directory.
    pub registered: BrokerEpoch,
    /// Whether the replica was in the ISR or ELR only according to the possibly outdated metadata
    /// of a quorum recovery (guarantee `safe-quorum-recovery`).
    pub is_recovered: bool,
}
