//! Turns the metadata into a replica's [`Policy`]: who may append to its log, and what may be removed.
//! Only this file knows why.
//!
//! | feature | policy |
//! |---|---|
//! | a mirror (docs/internals/copies.md#mirrors) | an importer extends the log; it starts where the source's does, and is compacted only below the stable offset |
//! | a promoted mirror | the copied records end at the consistent cut, and the transactions that are open there are ended |
//! | a restore (docs/internals/copies.md#restore-points) | an importer replaces the log |
//! | an undeleted topic (docs/internals/metadata.md#soft-deletion) | the markers that it has missed are appended |
//! | metadata that went back in time | nothing is compacted until an operator releases the hold |
//! | the bucket (docs/internals/copies.md#remote-logs) | the metadata owns the log start offset, and only uploaded records are deleted early |
//!
//! Several can apply at once: a restored cluster can have mirrors, and a promoted topic can be undeleted.
//!
//! # Invariants
//! * A mirrored log has only the source's leader epochs, so all replicas hold prefixes of one log. A
//!   promotion removes only copied records (guarantee `consistent-mirror`).
//! * The local log of an uploaded partition deletes only records that the metadata shows to be in the
//!   bucket, or below the log start offset (guarantee `upload-before-delete`).

use std::{any::Any, sync::Arc};

use ottla_metadata::{Image, MissedMarker, PartitionRecord, RemoteLog};
use ottla_partition::{
    Appender, Deletion, FirstOffset, OwedMarker, OwedMarkers, Partition, Policy, Proposals, View,
};
use ottla_replication::{Cut, LogBounds, tail::Outage};
use ottla_storage::Retention;
use ottla_types::{BrokerId, Offset};

use crate::config::settings::TopicSettings;

/// What the policy of one replica follows from.
pub(crate) struct Facts<'a> {
    pub(crate) image: &'a Image,
    pub(crate) record: &'a PartitionRecord,
    pub(crate) settings: &'a TopicSettings,
    pub(crate) is_internal: bool,
    /// The outage that this replica has missed.
    pub(crate) outage: Option<Outage>,
    pub(crate) local: BrokerId,
    /// The replica, before it has learned of `image`.
    pub(crate) partition: &'a Partition,
}

pub(crate) fn of(facts: &Facts<'_>) -> Policy {
    let record = facts.record;
    let mirror = facts.image.mirror_bounds(facts.partition.handle().id);
    let inherited = record.inherited();
    let promotion = inherited.promotion.as_deref();
    let source = mirror.or(promotion.map(|promotion| promotion.bounds));
    let source_start = source.map_or(Offset::ZERO, |source| source.start);
    let mut policy = Policy {
        bounds: LogBounds {
            cut: promotion.map(|promotion| Cut {
                offset: promotion.bounds.end,
                last_epoch: promotion.last_epoch,
            }),
            leader_end: source_start,
            new_leader_end: Offset::ZERO,
        },
        deletion: Deletion {
            start: source_start,
            compacts: facts.settings.may_compact,
            ..Deletion::default()
        },
        missed_outage: facts.outage,
        last_foreign_epoch: inherited.imported_epoch,
        owed_markers: OwedMarkers {
            decided: Vec::from_iter(inherited.missed_markers.iter().map(owed_marker)),
            committed_at_cut: promotion
                .map(|promotion| promotion.committed.clone())
                .unwrap_or_default(),
        },
        ..Policy::default()
    };
    if let Some(mirror) = mirror {
        policy.appender = Appender::ExtendingImporter;
        policy.compaction_end = Some(mirror.stable);
        // A mirror deletes only what its source has deleted.
        policy.deletion.expires = false;
        // A mirror has acknowledged no records to producers, and its log has the source's leader
        // epochs, which cannot be compared with this cluster's.
        policy.missed_outage = None;
    }
    let has_producers = !facts.is_internal && mirror.is_none();
    if let Some(remote) = remote_state(facts, has_producers) {
        add_bucket(&mut policy, facts, remote);
    }
    if record.restoring().is_some() && record.leader().is_none() {
        policy.appender = Appender::ReplacingImporter;
    }
    policy
}

fn owed_marker(missed: &MissedMarker) -> OwedMarker {
    OwedMarker {
        producer_id: missed.producer_id,
        producer_epoch: missed.producer_epoch,
        commit: missed.commit,
        coordinator_epoch: missed.coordinator_epoch,
        leader_epoch: missed.leader_epoch,
    }
}

fn add_bucket(policy: &mut Policy, facts: &Facts<'_>, remote: RemoteState) {
    let settings = facts.settings;
    let log = remote.log;
    if remote.blocks_clients() {
        policy.appender = Appender::Nobody;
        policy.deletion.expires = false;
    }
    // An internal topic's leader continues its local log even if the bucket has more, because
    // coordinators cannot read from the bucket.
    if !facts.is_internal && !settings.drops_history(&log) {
        policy.bounds.new_leader_end = log.end;
    }
    policy.first_offset = remote.first_offset_rule();
    policy.tombstones_from = Some(log.clean);
    policy.keep_from = log.is_tiered.then_some(log.start);
    let is_stored = log.is_tiered && remote.is_verified();
    policy.deletion.proposals = Some(Box::new(Proposals {
        start_min: policy.deletion.start,
        local_retention: settings.is_tiered.then_some(Retention {
            ms: settings.config.local_retention_ms,
            bytes: settings.config.local_retention_bytes,
            is_local: true,
        }),
        stored_end: if is_stored { log.end } else { Offset::ZERO },
    }));
    policy.deletion.start = log.start;
    // An unchanged state keeps its identity, so that the replica wakes no fetch for it.
    let previous = facts.partition.metadata().policy.origin.clone();
    let previous = previous.filter(|origin| origin.downcast_ref() == Some(&remote));
    policy.origin = previous.or_else(|| Some(Arc::new(remote) as Arc<dyn Any + Send + Sync>));
}

/// Returns the state of the partition's log in the bucket, unless it has no records there and uploads
/// none. Only a leader that `has_producers` blocks clients while it compares its log with the bucket.
fn remote_state(facts: &Facts<'_>, has_producers: bool) -> Option<RemoteState> {
    let replica = facts.partition.replica();
    let offsets = replica.offsets();
    let log = facts
        .image
        .remote_log(facts.partition.handle().id)
        .unwrap_or_default();
    let may_block = has_producers && facts.settings.has_bucket;
    // Track a possibly outdated remote log even if the topic does not upload, because a quorum
    // recovery may also have lost the config that enabled tiering.
    let is_needed = facts.settings.is_uploaded
        || (may_block && log.may_be_outdated)
        || log.manifest.is_some()
        || log.start > offsets.log_start_offset;
    if !is_needed {
        return None;
    }
    // A leader that already blocks clients may have appended the transaction markers that the
    // bucket lacks. Its log then ends beyond the bucket's, but that must not unblock clients
    // before the markers are committed.
    let continues = facts.record.leader() == Some(facts.local) && replica.leader().is_some();
    let was_blocking = facts.partition.metadata().policy.appender == Appender::Nobody;
    let goes_further = !(continues && was_blocking)
        && offsets.log_start_offset < log.end
        && log.end < offsets.log_end_offset;
    let verification = if log.is_verified(facts.record) {
        Verification::Done
    } else if may_block && (log.may_be_outdated || !goes_further) {
        Verification::Blocking
    } else {
        Verification::Pending
    };
    let expired = Offset::ZERO;
    Some(RemoteState {
        log,
        verification,
        expired,
    })
}

/// A replica's knowledge of its partition's remote log (docs/internals/copies.md#remote-logs).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoteState {
    pub log: RemoteLog,
    pub verification: Verification,
    /// The log start offset that the leader requests for retention, based on its local log. It
    /// takes effect once the controller commits it.
    pub expired: Offset,
}

/// Whether a leader has compared its log with the bucket; see [`RemoteLog::is_verified`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verification {
    #[default]
    Done,
    /// The comparison is not done yet. The leader serves clients meanwhile, because its own log
    /// ends beyond the bucket's.
    Pending,
    /// The comparison is not done yet, and the leader serves no clients, because the bucket may
    /// have later records or open transactions that must be ended (guarantee
    /// `upload-before-delete`).
    Blocking,
}

impl RemoteState {
    pub fn is_verified(&self) -> bool {
        self.verification == Verification::Done
    }

    /// Returns the state that `view` was published with, or `None` if the partition has no records in
    /// the bucket and does not upload any.
    pub(crate) fn of(view: &View) -> Option<RemoteState> {
        let state: &RemoteState = view.policy_origin.as_ref()?.downcast_ref()?;
        Some(RemoteState {
            expired: view.proposed_start,
            ..*state
        })
    }

    pub(crate) fn blocks_clients(&self) -> bool {
        self.verification == Verification::Blocking
    }

    /// Returns the log start offset that clients see, given that of the local log.
    pub fn first_offset(&self, local_start: Offset) -> Offset {
        self.first_offset_rule().given(local_start)
    }

    fn first_offset_rule(&self) -> FirstOffset {
        if self.log.start < self.log.end {
            FirstOffset::Exactly(self.log.start)
        } else {
            FirstOffset::AtLeast(self.log.start)
        }
    }
}
