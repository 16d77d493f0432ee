//! Decides how a log must change before its replica takes a role.
//!
//! A log that was copied from elsewhere, or whose older part is stored elsewhere, can disagree with
//! the metadata. [`Replica`](crate::Replica) takes no role until the log satisfies its
//! [`LogBounds`].
//!
//! # Invariants
//! * Truncating to a cut removes only copied records, never records that this cluster's own leaders
//!   wrote.
//! * Apart from a cut, a log is emptied only to continue at a later offset, so no offset is used
//!   twice (guarantee `upload-before-delete`).

use std::ops::Range;

use ottla_types::{LeaderEpoch, Offset};

use crate::lineage::{self, EpochStart};

/// The conditions that the metadata sets for a partition's logs. The default sets none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogBounds {
    /// Where the records that were copied from another cluster end. It applies to every replica.
    pub cut: Option<Cut>,
    /// A leader's log must not end below this offset.
    pub leader_end: Offset,
    /// A new leader's log must not end below this offset, because earlier leaders have used the
    /// offsets before it.
    pub new_leader_end: Offset,
}

/// The end of the records that a log keeps of those copied from another cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Cut {
    pub offset: Offset,
    /// Copied batches have this leader epoch or a lower one, and all later batches a higher one.
    pub last_epoch: LeaderEpoch,
}

/// A change that brings a log closer to its [`LogBounds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fit {
    /// Remove the records from offset `to` on. It may be below the log start offset.
    Truncate { to: Offset },
    /// Remove all records, and continue at this offset, which is beyond the log end offset.
    RestartAt { offset: Offset },
}

/// The role that an assignment gives a replica, as far as the bounds depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextRole {
    Follower,
    /// Another broker may have led since this replica last did.
    NewLeader,
    /// This replica has led without interruption, so no other has used its offsets.
    SameLeader,
}

impl LogBounds {
    /// Returns the next change that a log with these offsets and epochs needs, if any.
    pub(crate) fn fit(
        &self,
        role: NextRole,
        log: Range<Offset>,
        epochs: &[EpochStart],
    ) -> Option<Fit> {
        if let Some(cut) = self.cut {
            let first = cut.offset.max(log.start);
            let is_copied = |epoch| epoch <= cut.last_epoch;
            if first < log.end && lineage::epoch_at(epochs, first).is_some_and(is_copied) {
                return Some(Fit::Truncate { to: cut.offset });
            }
        }
        let offset = match role {
            NextRole::Follower => return None,
            NextRole::NewLeader => self.leader_end.max(self.new_leader_end),
            NextRole::SameLeader => self.leader_end,
        };
        (log.end < offset).then_some(Fit::RestartAt { offset })
    }
}
