//! Takes over a log that was written elsewhere: one that is imported, undeleted, restored, mirrored
//! or continued from the bucket.
//!
//! Every kind takes the same steps. The log is fitted to its bounds before the replica takes a role
//! ([`ottla_replication::LogBounds`]). The leader then adopts the inherited log start offset, and
//! ends the transactions that nobody else will end.
//!
//! # Invariants
//! * A mirrored log has only the source's leader epochs, so all replicas hold prefixes of one log.
//! * No producer appends before the missed markers are in the log (P-39, P-65).

use std::{collections::BTreeMap, sync::Arc};

use tracing::warn;

use ottla_metadata::{Bounds, Image, MissedMarker, PartitionRecord, Promotion};
use ottla_records::end_transaction_marker;
use ottla_replication::{Cut, Fit, LogBounds, lineage};
use ottla_storage::Log;
use ottla_types::{LeaderEpoch, Offset};

use super::{Now, Partition};
use crate::env::Env;

/// What a log has from elsewhere. The kinds add up: a restored cluster can have mirrors, and a
/// promoted topic can be undeleted.
#[derive(Default)]
pub(super) struct Inheritance {
    /// The last leader epoch of the imported or restored records.
    pub(super) imported_epoch: Option<LeaderEpoch>,
    /// Whether the partition waits for a replica to download it from a restore point.
    pub(super) is_restoring: bool,
    /// Set while only a mirror appends to the log.
    pub(super) mirror: Option<Box<Bounds>>,
    promotion: Option<Box<Promotion>>,
    /// The markers that were missed while the topic was deleted, and may still have to be appended.
    pub(super) missed_markers: Vec<MissedMarker>,
    /// Whether this leader has yet to end the open transactions that a mirror copied, if there was one.
    pub(super) has_copied_open: bool,
}

impl Inheritance {
    /// Returns the log start offset of the mirror's source at the last cut.
    fn source_start(&self) -> Option<Offset> {
        let promoted = self.promotion.as_ref().map(|promotion| &promotion.bounds);
        Some(self.mirror.as_deref().or(promoted)?.start)
    }
}

/// The reason for which a replica goes offline instead of taking a role.
#[derive(Debug, thiserror::Error)]
#[error("cannot fit the log to its mirror or to the bucket")]
pub(super) struct UnfitLog;

impl Partition {
    pub(super) fn learn_inheritance(&mut self, image: &Image, record: &PartitionRecord) {
        let (own, inherited) = (&mut self.metadata.inherited, record.inherited());
        own.imported_epoch = inherited.imported_epoch;
        own.is_restoring = record.restoring().is_some();
        own.mirror = image.mirror_bounds(self.id).map(Box::new);
        own.promotion.clone_from(&inherited.promotion);
        own.missed_markers.clone_from(&inherited.missed_markers);
        if let Some(log) = self.log.get_mut() {
            log.set_imported_epoch(inherited.imported_epoch);
        }
    }

    pub(super) fn log_bounds(&self) -> LogBounds {
        let inherited = &self.metadata.inherited;
        // Coordinators cannot read the bucket, and go on with their own log.
        let remote = self.metadata.remote.as_ref().filter(|remote| {
            !self.metadata.is_internal && !self.settings.drops_history(&remote.log)
        });
        LogBounds {
            cut: inherited.promotion.as_ref().map(|promotion| Cut {
                offset: promotion.bounds.end,
                last_epoch: promotion.last_epoch,
            }),
            source_start: inherited.source_start().unwrap_or(Offset::ZERO),
            bucket_end: remote.map_or(Offset::ZERO, |remote| remote.log.end),
        }
    }

    /// Changes the log as the state machine demands. On a stalled disk the replica goes on waiting
    /// without a role, because the syncs would hold up the other disks' replicas (P-60).
    pub(super) fn fit_log(&mut self, env: &Env, now: Now, fit: Fit) {
        self.changes.view = true;
        if self.disk.space.stalled() {
            return;
        }
        match fit {
            Fit::Truncate { to } => self.truncate(env, now, to),
            Fit::RestartAt { offset } => {
                if offset == self.log_bounds().bucket_end {
                    warn!(topic = %self.handle.topic, partition = %self.id.partition, end = %offset,
                        "the new leader has less than the bucket, and continues at the bucket's end");
                }
                self.restart_at(env, now, offset);
            }
        }
        self.replica
            .on_fitted(now.at, &self.epochs, &mut self.effects);
    }

    /// As leader, deletes the records below the log start offsets of the bucket and of the mirror's
    /// source, and appends the missed markers.
    pub(super) fn complete_inheritance(&mut self, env: &Env, now: Now) {
        if self.replica.leader().is_none() {
            return;
        }
        let source_start = self
            .metadata
            .inherited
            .source_start()
            .unwrap_or(Offset::ZERO);
        let start = match &mut self.metadata.remote {
            Some(remote) => {
                // The start of an uploaded log moves only through the metadata.
                if remote.expired < source_start {
                    Arc::make_mut(remote).expired = source_start;
                    self.changes.view = true;
                }
                remote.log.start
            }
            None => source_start,
        };
        self.move_log_start(env, now, start);
        self.append_missed_markers(env, now);
    }

    /// As leader, ends the transactions that are still open because their marker came while the topic
    /// was deleted (P-39), or after the cut of its mirror (P-65). Returns false if that failed: no
    /// producer may append until it succeeds.
    pub(super) fn append_missed_markers(&mut self, env: &Env, now: Now) -> bool {
        let inherited = &self.metadata.inherited;
        let promotion = inherited.promotion.as_deref();
        let promotion = promotion.filter(|_| inherited.has_copied_open);
        if (inherited.missed_markers.is_empty() && promotion.is_none())
            || self.replica.leader().is_none()
        {
            return true;
        }
        let epoch = self.leader_epoch();
        let Some(log) = self.log.get_mut() else {
            // An unwritten log has no open transaction.
            return self.is_unwritten();
        };
        if log.ensure_producer_state().is_err() {
            return false;
        }
        let mut batches = BTreeMap::new();
        let closing = promotion.map(|promotion| closing_markers(log, promotion));
        for marker in closing.iter().flatten().chain(&inherited.missed_markers) {
            let began_in = log.producer(marker.producer_id.get()).and_then(|producer| {
                let start = producer
                    .transaction_start_offset?
                    .max(log.log_start_offset());
                self.epochs.iter().rfind(|(_, first)| *first <= start)
            });
            if began_in.is_some_and(|(epoch, _)| *epoch <= marker.leader_epoch) {
                // The oldest marker that applies is the transaction's own.
                batches.entry(marker.producer_id).or_insert_with(|| {
                    let (id, coordinator) = (marker.producer_id, marker.coordinator_epoch.get());
                    end_transaction_marker(
                        now.wall.0,
                        id,
                        marker.producer_epoch,
                        marker.commit,
                        coordinator,
                    )
                });
            }
        }
        if !batches.is_empty() {
            let outcome =
                log.append_many_as_leader(batches.into_values().collect(), epoch, now.wall);
            let is_appended = outcome.is_ok();
            self.on_appended(env, now, Vec::new(), outcome);
            if !is_appended {
                return false;
            }
        }
        self.metadata.inherited.missed_markers.clear();
        self.metadata.inherited.has_copied_open = false;
        true
    }

    /// Returns whether a promoted partition has the record from its source.
    pub(super) fn was_copied(&self, offset: Offset) -> bool {
        let epoch = lineage::epoch_at(&self.epochs, offset);
        (self.metadata.inherited.promotion.as_ref()).is_some_and(|promotion| {
            offset < promotion.bounds.end && epoch <= Some(promotion.last_epoch)
        })
    }
}

/// Returns markers for the open transactions, which apply to those that were copied.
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
