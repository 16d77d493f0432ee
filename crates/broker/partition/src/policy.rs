//! What a replica may do with its log: who appends to it, and which records may be removed.
//!
//! The broker derives the policy from the metadata, in its own `policy.rs`. The replica obeys it, and
//! does not know why it is so. The default is the policy of an ordinary topic.

use std::{any::Any, sync::Arc};

use ottla_replication::{LogBounds, tail::Outage};
use ottla_storage::Retention;
use ottla_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// The rules for one replica's log.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub appender: Appender,
    /// What the log must satisfy before the replica takes a role.
    pub bounds: LogBounds,
    pub first_offset: FirstOffset,
    pub deletion: Deletion,
    /// Compaction leaves the records from this offset on as they are.
    pub compaction_end: Option<Offset>,
    /// Compaction keeps the tombstones from this offset on, because older values of their keys may
    /// exist outside this log.
    pub tombstones_from: Option<Offset>,
    /// The outage after which this follower may have acknowledged records that its leader lacks.
    pub missed_outage: Option<Outage>,
    /// After such an outage, a follower that must empty its log keeps the records from this offset
    /// on as a stray, because clients can still read their offsets.
    pub keep_from: Option<Offset>,
    /// The last leader epoch of the records whose producers may be another cluster's.
    pub last_foreign_epoch: Option<LeaderEpoch>,
    pub owed_markers: OwedMarkers,
    /// The broker's own state behind this policy. The replica only publishes it with its view, so that
    /// readers get both from one instant.
    pub origin: Option<Arc<dyn Any + Send + Sync>>,
}

/// Who may append to the log, apart from a follower that replicates its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Appender {
    /// Producers and coordinators, on the leader.
    #[default]
    Clients,
    /// The leader serves no clients yet, because its next offsets may already be taken. It accepts
    /// only [`crate::Import::Markers`].
    Nobody,
    /// An importer extends the leader's log with another log's batches. The log has only the leader
    /// epochs of those batches.
    ExtendingImporter,
    /// The partition has no leader, and an importer replaces the log.
    ReplacingImporter,
}

/// The log start offset that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstOffset {
    /// The start of the local log, unless that is below this offset.
    AtLeast(Offset),
    /// This offset. Records below the local log are read from elsewhere.
    Exactly(Offset),
}

impl Default for FirstOffset {
    fn default() -> FirstOffset {
        FirstOffset::AtLeast(Offset::ZERO)
    }
}

impl FirstOffset {
    /// Returns the offset for a local log that starts at `local_start`.
    #[inline]
    pub fn given(self, local_start: Offset) -> Offset {
        match self {
            FirstOffset::AtLeast(first) => first.max(local_start),
            FirstOffset::Exactly(first) => first,
        }
    }
}

/// Which of the oldest records may be deleted.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// Whether `retention.ms` and `retention.bytes` apply.
    pub expires: bool,
    /// Whether a log whose `cleanup.policy` includes `compact` is compacted.
    pub compacts: bool,
    /// The leader deletes the records below this offset. Their deletion is already committed elsewhere,
    /// so the high watermark does not limit it.
    pub start: Offset,
    /// Set if only the metadata moves the log start offset that clients see.
    pub proposals: Option<Box<Proposals>>,
}

impl Default for Deletion {
    fn default() -> Deletion {
        Deletion {
            expires: true,
            compacts: true,
            start: Offset::ZERO,
            proposals: None,
        }
    }
}

/// The rules for a log whose leader only proposes a new log start offset, which comes back as
/// [`Deletion::start`]. Its followers expire nothing, and adopt the start of the leader's local log
/// (guarantee `upload-before-delete`).
#[derive(Clone, Copy, Debug)]
pub struct Proposals {
    /// The leader proposes at least this offset.
    pub start_min: Offset,
    /// The retention of records that are also stored elsewhere, and stay readable from there.
    pub local_retention: Option<Retention>,
    /// The end of those records.
    pub stored_end: Offset,
}

/// The markers that a leader must append before any producer may, because no coordinator will end
/// their transactions. With a cut in [`Policy::bounds`], that also applies to every transaction that
/// is open at the cut.
#[derive(Clone, Debug, Default)]
pub struct OwedMarkers {
    /// The markers that were decided elsewhere, oldest first.
    pub decided: Vec<OwedMarker>,
    /// The producers whose transaction at the cut is committed. The others are aborted.
    pub committed_at_cut: Vec<ProducerId>,
}

/// The end of one producer's transaction, if that is still open in the log.
#[derive(Clone, Copy, Debug)]
pub struct OwedMarker {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub commit: bool,
    pub coordinator_epoch: LeaderEpoch,
    /// The marker does not apply to a transaction that began in a later leader epoch.
    pub leader_epoch: LeaderEpoch,
}
