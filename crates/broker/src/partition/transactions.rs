//! The leader's checks of transactional batches and markers, and the transaction state that a
//! replica publishes (KIP-98, KIP-890).
//!
//! # Invariants
//! * A batch opens a transaction only if the coordinator will send a marker after it (T-6).
//! * A marker with an older producer epoch or coordinator epoch is rejected (T-3).

use std::collections::BTreeMap;

use ottla_records::{BatchHeader, end_transaction};
use ottla_storage::Log;
use ottla_types::Offset;

use super::Partition;
use crate::{
    api::{NotServed, ProduceError},
    mailbox::ProduceInput,
    txn_check::TxnCheck,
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
    /// Rejects a batch that was verified or decided for another leader epoch.
    pub(super) fn check_txn_epoch(&self, txn: TxnCheck) -> Result<(), ProduceError> {
        let epoch = match txn {
            TxnCheck::None | TxnCheck::Added | TxnCheck::AtOffset(_) => return Ok(()),
            TxnCheck::Verified(guard) => guard.leader_epoch,
            TxnCheck::Marker { leader_epoch, .. } | TxnCheck::CoordinatorState(leader_epoch) => {
                Some(leader_epoch)
            }
        };
        if epoch != Some(self.leader_epoch()) {
            return Err(NotServed::NotLeader(self.metadata.leader).into());
        }
        Ok(())
    }

    pub(super) fn check_marker(&self, input: &ProduceInput) -> Result<MarkerVerdict, ProduceError> {
        let log = self.log.as_ref().ok_or(ProduceError::Storage)?;
        let header = &input.header;
        let Ok(Some(marker)) = end_transaction(&input.batch) else {
            return Err(ProduceError::Corrupt);
        };
        let coordinator_epoch = marker.coordinator_epoch;
        let id = match input.txn {
            TxnCheck::Marker { sequence, .. } => Some(MarkerId {
                coordinator_epoch,
                sequence,
            }),
            TxnCheck::None
            | TxnCheck::Verified(_)
            | TxnCheck::Added
            | TxnCheck::CoordinatorState(_)
            | TxnCheck::AtOffset(_) => None,
        };
        if let Some((last, offset)) = self.transactions.markers.get(&header.producer_id)
            && last.coordinator_epoch == coordinator_epoch
            && id.is_some_and(|id| id <= *last)
        {
            return Ok(MarkerVerdict::Duplicate(*offset));
        }
        match log.producer(header.producer_id) {
            Some(producer) if header.producer_epoch < producer.producer_epoch.get() => {
                Err(ProduceError::InvalidProducerEpoch)
            }
            Some(producer) if Some(coordinator_epoch) < producer.coordinator_epoch => {
                Err(ProduceError::CoordinatorFenced)
            }
            Some(_) | None => Ok(MarkerVerdict::New(id)),
        }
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

/// Returns whether a transactional batch continues an open transaction or may open one.
pub(super) fn is_in_transaction(log: &Log, header: &BatchHeader, txn: TxnCheck) -> bool {
    let producer = log.producer(header.producer_id);
    match txn {
        TxnCheck::Added => true,
        TxnCheck::CoordinatorState(_) | TxnCheck::AtOffset(_) => false,
        TxnCheck::Verified(guard) => {
            producer.and_then(|producer| producer.last_marker_offset) < Some(guard.log_end_offset)
        }
        TxnCheck::None | TxnCheck::Marker { .. } => producer.is_some_and(|producer| {
            producer.transaction_start_offset.is_some()
                && producer.producer_epoch.get() == header.producer_epoch
        }),
    }
}
