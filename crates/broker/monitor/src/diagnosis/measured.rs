//! A group and its partitions as one measurement has found them.

use std::{collections::BTreeSet, fmt, sync::Arc};

use ottla_coordinator::MemberState;
use ottla_ledger::Tenant;
use ottla_stats::RecordLocation;
use ottla_types::{GroupState, GroupType, LeaderEpoch, PartitionId};

use crate::protocol::Backlog;

/// A group as its coordinator has it.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) kind: GroupType,
    pub(crate) state: GroupState,
    pub(crate) owner: Tenant,
    /// `None` if there are too many to copy.
    pub(crate) members: Option<Vec<MemberState>>,
    /// The topics that the members subscribe to, or `None` if they are too many to parse.
    pub(crate) subscribed: Option<BTreeSet<Arc<str>>>,
    /// The share partitions in which no record has ever been acquired.
    pub(crate) untouched: BTreeSet<PartitionId>,
}

impl Group {
    pub(crate) fn members(&self) -> &[MemberState] {
        self.members.as_deref().unwrap_or_default()
    }

    /// Returns whether the group has members that read partitions, unlike those of Kafka Connect.
    pub(super) fn has_consumers(&self) -> bool {
        self.members()
            .iter()
            .any(|member| member.partitions.is_some())
    }
}

/// A partition that a group subscribes to, or for which a group without members has an offset.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) id: PartitionId,
    pub(crate) topic: Arc<str>,
    /// The committed offset, or the start offset of a share group.
    pub(crate) committed: Option<i64>,
    /// `None` if no leader has responded.
    pub(crate) backlog: Option<Backlog>,
    pub(crate) has_leader: bool,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Returns whether there is known to be no record at or after the committed offset.
    pub(super) fn is_caught_up(&self) -> bool {
        self.backlog
            .is_some_and(|backlog| backlog.timestamp.is_none())
    }

    pub(super) fn has_records(&self) -> bool {
        self.backlog
            .is_some_and(|backlog| backlog.timestamp.is_some())
    }

    pub(super) fn end(&self) -> Option<i64> {
        Some(self.backlog?.high_watermark.get())
    }

    /// Returns the first offset that the group has not committed and that is still in the log.
    pub(super) fn next_offset(&self) -> i64 {
        let start = self
            .backlog
            .map_or(0, |backlog| backlog.log_start_offset.get());
        self.committed.unwrap_or(0).max(start)
    }

    /// Returns the number of offsets from [`Partition::next_offset`] to the end, or 0 if unknown.
    pub(super) fn lag(&self) -> u64 {
        let end = self.end().filter(|_| self.has_records());
        end.map_or(0, |end| {
            end.saturating_sub(self.next_offset()).max(0).unsigned_abs()
        })
    }

    pub(super) fn at(&self, offset: i64) -> RecordLocation {
        RecordLocation {
            topic: Arc::clone(&self.topic),
            partition: self.id.partition.get(),
            offset,
        }
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.id.partition.get())
    }
}
