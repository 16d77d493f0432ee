//! Takes over a log that was written elsewhere: one that is imported, undeleted, restored, mirrored
//! or continued from the bucket.
//!
//! The steps are the same for all of these logs. Before the replica takes a role, its log is
//! truncated or emptied to satisfy [`ottla_replication::LogBounds`]. The leader then adopts the
//! inherited log start offset, and ends the open transactions that no coordinator will end.
//!
//! # Invariants
//! * A mirrored log has only the source's leader epochs, so all replicas hold prefixes of one log.
//! * No producer appends before the missed markers are in the log (guarantees `complete-undelete`,
//!   `consistent-mirror`).

use std::collections::BTreeMap;

use bytes::BytesMut;

use ottla_metadata::{Bounds, Inherited, MissedMarker, PartitionRecord, Promotion};
use ottla_records::end_transaction_marker;
use ottla_replication::{
    Cut, LogBounds,
    lineage::{self, EpochStart},
};
use ottla_storage::Log;
use ottla_types::{LeaderEpoch, Offset, WallClockMs};

/// The state of a log whose records were imported, undeleted, restored or mirrored. Several of
/// these can apply at once: a restored cluster can have mirrors, and a promoted topic can be
/// undeleted.
#[derive(Default)]
pub(super) struct Inheritance {
    /// The log's origin according to the latest metadata, without the missed transaction markers
    /// that this leader has appended since. It is `None` before the first metadata.
    inherited: Option<Inherited>,
    /// Whether the partition waits for a replica to download it from a restore point.
    is_restoring: bool,
    /// Set while only a mirror appends to the log.
    mirror: Option<Box<Bounds>>,
    /// Whether this leader has yet to end the open transactions that were copied from a mirror's
    /// source. It matters only for a promoted partition.
    has_copied_open: bool,
}

/// The reason for which a replica goes offline instead of taking a role.
#[derive(Debug, thiserror::Error)]
#[error("cannot truncate the log as its next role requires")]
pub(super) struct UnfitLog;

impl Inheritance {
    pub(super) fn update(&mut self, record: &PartitionRecord, mirror: Option<Bounds>) {
        self.inherited = Some(record.inherited().clone());
        self.is_restoring = record.restoring().is_some();
        self.mirror = mirror.map(Box::new);
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    /// Returns the offsets of the mirror's source, or `None` if the partition is not a read-only
    /// mirror.
    pub(super) fn mirror(&self) -> Option<&Bounds> {
        self.mirror.as_deref()
    }

    pub(super) fn is_mirror(&self) -> bool {
        self.mirror.is_some()
    }

    /// Returns the last leader epoch of the imported or restored records.
    pub(super) fn imported_epoch(&self) -> Option<LeaderEpoch> {
        self.inherited.as_ref()?.imported_epoch
    }

    /// Returns the markers that were missed while the topic was deleted, and may still have to be
    /// appended.
    pub(super) fn missed_markers(&self) -> &[MissedMarker] {
        let inherited = self.inherited.as_ref();
        inherited.map_or(&[], |inherited| &inherited.missed_markers)
    }

    fn promotion(&self) -> Option<&Promotion> {
        self.inherited.as_ref()?.promotion.as_deref()
    }

    /// Returns the log start offset of the mirror's source at the last consistent cut, or zero if
    /// the partition was never mirrored.
    pub(super) fn source_start(&self) -> Offset {
        let promoted = self.promotion().map(|promotion| &promotion.bounds);
        let bounds = self.mirror().or(promoted);
        bounds.map_or(Offset::ZERO, |bounds| bounds.start)
    }

    /// Returns the conditions that the log must meet before the replica takes a role. `bucket_end`
    /// is the end offset of the partition's records in the bucket.
    pub(super) fn log_bounds(&self, bucket_end: Offset) -> LogBounds {
        LogBounds {
            cut: self.promotion().map(|promotion| Cut {
                offset: promotion.bounds.end,
                last_epoch: promotion.last_epoch,
            }),
            source_start: self.source_start(),
            bucket_end,
        }
    }

    /// Returns whether the record at `offset` was copied from a mirror's source before its
    /// promotion.
    pub(super) fn was_copied(&self, epochs: &[EpochStart], offset: Offset) -> bool {
        let epoch = lineage::epoch_at(epochs, offset);
        self.promotion().is_some_and(|promotion| {
            offset < promotion.bounds.end && epoch <= Some(promotion.last_epoch)
        })
    }

    /// Records that this replica begins a leader epoch, and so must check its log for open
    /// transactions that were copied from a mirror's source.
    pub(super) fn begin_epoch(&mut self) {
        self.has_copied_open = true;
    }

    /// Returns whether the log may have open transactions that only its leader can end.
    pub(super) fn may_lack_markers(&self) -> bool {
        !self.missed_markers().is_empty() || (self.has_copied_open && self.promotion().is_some())
    }

    /// Returns a marker batch for each open transaction in `log` that no coordinator will end.
    pub(super) fn marker_batches(
        &self,
        log: &Log,
        epochs: &[EpochStart],
        now: WallClockMs,
    ) -> Vec<BytesMut> {
        let promotion = self.promotion().filter(|_| self.has_copied_open);
        let mut batches = BTreeMap::new();
        let closing = promotion.map(|promotion| closing_markers(log, promotion));
        for marker in closing.iter().flatten().chain(self.missed_markers()) {
            let began_in = log.producer(marker.producer_id.get()).and_then(|producer| {
                let start = producer
                    .transaction_start_offset?
                    .max(log.log_start_offset());
                epochs.iter().rfind(|(_, first)| *first <= start)
            });
            if began_in.is_some_and(|(epoch, _)| *epoch <= marker.leader_epoch) {
                // Several missed markers may apply to one producer. The oldest of them is the
                // marker that ended this transaction.
                batches.entry(marker.producer_id).or_insert_with(|| {
                    let id = marker.producer_id;
                    let coordinator = marker.coordinator_epoch.get();
                    end_transaction_marker(
                        now.0,
                        id,
                        marker.producer_epoch,
                        marker.commit,
                        coordinator,
                    )
                });
            }
        }
        batches.into_values().collect()
    }

    /// Notes that the log has all of [`Inheritance::marker_batches`].
    pub(super) fn on_markers_appended(&mut self) {
        if let Some(inherited) = &mut self.inherited {
            inherited.missed_markers.clear();
        }
        self.has_copied_open = false;
    }
}

/// Returns a commit or abort marker, as the promotion decided, for each open transaction in `log`.
/// The markers carry the source's last leader epoch, so they end only transactions that began
/// there.
fn closing_markers(log: &Log, promotion: &Promotion) -> Vec<MissedMarker> {
    let marker = |(producer_id, producer_epoch)| MissedMarker {
        producer_id,
        producer_epoch,
        commit: promotion.committed.contains(&producer_id),
        coordinator_epoch: LeaderEpoch::ZERO,
        leader_epoch: promotion.last_epoch,
    };
    log.open_transactions().map(marker).collect()
}
