//! The leader's checks of transaction markers, and the transaction state that a
//! replica publishes (KIP-98, KIP-890).
//!
//! # Invariant
//! * A marker with an older producer epoch or coordinator epoch is rejected (T-3).

use std::collections::BTreeMap;

use ottla_metadata::MissedMarker;
use ottla_records::{end_transaction, end_transaction_marker};
use ottla_types::Offset;

use super::{Now, Partition};
use crate::{
    api::ProduceError, append_condition::AppendCondition, env::Env, mailbox::ProduceInput,
    view::TransactionView,
};

/// Maximum number of open transactions listed in a partition view. Writes to the others are
/// verified with the coordinator every time.
const PUBLISHED_OPEN_MAX: usize = 256;

/// The position of a marker among those that coordinators sent for one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MarkerId {
    coordinator_epoch: i32,
    sequence: u64,
}

/// The result of checking a valid marker.
pub(super) enum MarkerVerdict {
    /// The marker must be appended. An operator's abort has no id.
    New(Option<MarkerId>),
    /// The marker, or a later one of the same producer, is already at this offset.
    Duplicate(Offset),
}

/// The transaction state of a replica that is not stored in its log.
#[derive(Default)]
pub(super) struct Transactions {
    /// The id and offset of each producer's last marker in the current leader epoch.
    pub(super) markers: BTreeMap<i64, (MarkerId, Offset)>,
    pub(super) view: TransactionView,
    /// The markers that were missed while the topic was deleted, and may still have to be appended.
    pub(super) missed: Vec<MissedMarker>,
    /// Whether this leader has yet to end the open transactions that a mirror copied, if there was one.
    pub(super) has_copied_open: bool,
}

impl Partition {
    pub(super) fn check_marker(&self, input: &ProduceInput) -> Result<MarkerVerdict, ProduceError> {
        let log = self.log.as_ref().ok_or(ProduceError::Storage)?;
        let header = &input.header;
        let Ok(Some(marker)) = end_transaction(&input.batch) else {
            return Err(ProduceError::Corrupt);
        };
        let coordinator_epoch = marker.coordinator_epoch;
        let id = match input.condition {
            AppendCondition::Marker { sequence, .. } => Some(MarkerId {
                coordinator_epoch,
                sequence,
            }),
            AppendCondition::None
            | AppendCondition::Verified(_)
            | AppendCondition::Added
            | AppendCondition::CoordinatorState(_)
            | AppendCondition::AtOffset(_) => None,
        };
        if let Some((last, offset)) = self.transactions.markers.get(&header.producer_id)
            && last.coordinator_epoch == coordinator_epoch
            && id.is_some_and(|id| id <= *last)
        {
            return Ok(MarkerVerdict::Duplicate(*offset));
        }
        // The epochs of another cluster's coordinators say nothing here.
        match log.producer(header.producer_id) {
            Some(producer) if header.producer_epoch < producer.producer_epoch.get() => {
                Err(ProduceError::InvalidProducerEpoch)
            }
            Some(producer)
                if Some(coordinator_epoch) < producer.coordinator_epoch
                    && !producer
                        .last_marker_offset
                        .is_some_and(|offset| self.was_copied(offset)) =>
            {
                Err(ProduceError::CoordinatorFenced)
            }
            Some(_) | None => Ok(MarkerVerdict::New(id)),
        }
    }

    /// As leader, ends the transactions that are still open because their marker came while the topic
    /// was deleted (P-39), or after the cut of its mirror (P-65). Returns false if that failed: no
    /// producer may append until it succeeds.
    pub(super) fn append_missed_markers(&mut self, env: &Env, now: Now) -> bool {
        let promotion = self.metadata.promotion.as_deref();
        let promotion = promotion.filter(|_| self.transactions.has_copied_open);
        if (self.transactions.missed.is_empty() && promotion.is_none())
            || self.replica.leader().is_none()
        {
            return true;
        }
        let epoch = self.leader_epoch();
        let Some(log) = self.log.as_mut() else {
            // An unwritten log has no open transaction.
            return self.is_unwritten;
        };
        if log.ensure_producer_state().is_err() {
            return false;
        }
        let mut batches = BTreeMap::new();
        let closing = promotion.map(|promotion| super::mirror::closing_markers(log, promotion));
        for marker in closing.iter().flatten().chain(&self.transactions.missed) {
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
        self.transactions.missed.clear();
        self.transactions.has_copied_open = false;
        true
    }

    /// Copies the log's transaction state for the next view, and wakes fetches if they are affected.
    pub(super) fn refresh_transactions(&mut self) {
        let Some(log) = self.log.as_mut() else { return };
        let view = &mut self.transactions.view;
        let current = (
            log.advance_last_stable_offset(self.replica.high_watermark()),
            log.aborted_version(),
        );
        if current != (view.last_stable_offset, view.aborted_version) {
            (view.last_stable_offset, view.aborted_version) = current;
            self.changes.view = true;
            self.changes.readable = true;
        }
        if self.replica.leader().is_none() || log.first_open_transaction().is_none() {
            view.open = None;
            return;
        }
        let open = || log.open_transactions().take(PUBLISHED_OPEN_MAX);
        if self.changes.view && !open().eq(view.open().iter().copied()) {
            view.open = Some(open().collect());
        }
    }
}
