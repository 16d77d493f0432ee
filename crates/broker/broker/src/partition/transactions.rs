//! The leader's checks of transaction markers, and the transaction state that a
//! replica publishes (KIP-98, KIP-890).
//!
//! # Invariant
//! * A marker with an older producer epoch or coordinator epoch is rejected (T-3).

use std::collections::BTreeMap;

use ottla_records::end_transaction;
use ottla_types::Offset;

use super::Partition;
use crate::{
    api::ProduceError, append_condition::AppendCondition, mailbox::ProduceInput,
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
}

impl Partition {
    pub(super) fn check_marker(&self, input: &ProduceInput) -> Result<MarkerVerdict, ProduceError> {
        let log = self.log.get().ok_or(ProduceError::Storage)?;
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

    /// Copies the log's transaction state for the next view, and wakes fetches if they are affected.
    pub(super) fn refresh_transactions(&mut self) {
        let Some(log) = self.log.get_mut() else {
            return;
        };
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
