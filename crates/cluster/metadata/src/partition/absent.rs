//! Remembers log directories that hold all committed records of a leaderless partition while their
//! broker runs on another directory, for example because a volume was not mounted (guarantee
//! `leader-completeness`).
//!
//! # Invariants
//! * An absent log has every committed record: its replica was in the ISR or ELR when the directory
//!   was replaced, and the partition has had no leader since.
//! * A broker has at most one absent log per partition, because only a leader adds to the ISR.

use ottla_types::{BrokerEpoch, BrokerId};

use super::PartitionRecord;
use super::leadership::AbsentLog;
use super::replicas::{Replica, ReplicaState};
use crate::{BrokerRecord, Registration};

impl AbsentLog {
    /// Returns whether the registering broker runs on the directory of this absent log again. The
    /// directory id does not suffice, because an older copy has the same id and may since have
    /// stored a later broker epoch.
    pub(crate) fn is_back(&self, registration: &Registration) -> bool {
        self.epoch_in(registration)
            .is_some_and(|found| found == self.recorded || found == Some(self.registered))
    }

    /// Returns the broker epoch stored in the absent log's directory, or `None` if the registration
    /// does not include that directory.
    fn epoch_in(&self, registration: &Registration) -> Option<Option<BrokerEpoch>> {
        if self.broker_id != registration.broker_id {
            None
        } else if registration.directory_epochs.is_empty() {
            (self.directory_ids == registration.directory_ids)
                .then_some(registration.directory_epoch.recorded)
        } else {
            // Only a broker that ran on a single directory leaves an absent log.
            let mut present = registration.directories();
            present.find_map(|(id, found)| (self.directory_ids == [id]).then_some(found))
        }
    }
}

/// Remembers the directory of the `former` registration, if it had all committed records. Call it
/// before the replica leaves the ISR and ELR, and only if no other replica can append.
pub(super) fn remember(record: &mut PartitionRecord, former: &BrokerRecord) {
    let broker_id = former.broker_id;
    let is_recovered = record.recovered_isr().contains(&broker_id);
    if record.is_complete_on(broker_id) || is_recovered {
        let log = AbsentLog {
            broker_id,
            directory_ids: former.directory_ids.clone(),
            recorded: former.directory_epoch.recorded,
            registered: former.epoch,
            is_recovered,
        };
        record.leadership.update_absent_logs(|logs| logs.push(log));
    }
}

/// If the directory of an absent log is back in this registration, notes the new broker epoch in
/// the absent log. Forgets the absent log instead if `lost_records` is set.
pub(super) fn recognize(
    record: &mut PartitionRecord,
    registration: &Registration,
    broker_epoch: BrokerEpoch,
    lost_records: bool,
) {
    let is_kept = |log: &mut AbsentLog| {
        if !log.is_back(registration) {
            return true;
        }
        log.recorded = log.epoch_in(registration).flatten();
        log.registered = broker_epoch;
        !lost_records
    };
    record
        .leadership
        .update_absent_logs(|logs| logs.retain_mut(is_kept));
}

/// Puts a replica whose absent directory is back into the ELR, when its broker is unfenced. Only
/// then has the directory stored a new broker epoch, by which the directory used in between is
/// recognized as outdated (guarantee `stale-disks-detected`).
pub(super) fn reinstate(record: &mut PartitionRecord, broker: &BrokerRecord) {
    if broker.in_service() && broker.directory_epoch.will_record {
        restore(record, broker.broker_id, broker.epoch);
    }
}

/// Restores the replica state of an absent log whose directory came back in this broker epoch: an
/// ELR member, or an election candidate after a quorum recovery.
pub(super) fn restore(record: &mut PartitionRecord, broker_id: BrokerId, epoch: BrokerEpoch) {
    let is_back = |log: &AbsentLog| log.broker_id == broker_id && log.registered == epoch;
    let Some(at) = record.absent_logs().iter().position(is_back) else {
        return;
    };
    if record.absent_logs()[at].is_recovered {
        record
            .leadership
            .update_vacancy(|vacancy| vacancy.recovered_isr.push(broker_id));
        record
            .replicas
            .update(broker_id, Replica::end_rereplication);
        record.replicas.set_all_last_known();
    } else {
        record.replicas.set_state(broker_id, ReplicaState::Eligible);
    }
    record
        .leadership
        .update_absent_logs(|logs| drop(logs.remove(at)));
}
