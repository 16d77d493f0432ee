//! Remembers log directories that hold all committed records of a leaderless partition while their
//! broker runs on another directory, for example because a volume was not mounted.
//!
//! # Invariants
//! * An absent log has every committed record: it was in the ISR or ELR when its directory was
//!   replaced, and the partition has had no leader since.
//! * A broker has at most one absent log per partition, because only a leader adds to the ISR.

use ottla_types::BrokerEpoch;

use super::sort_by_assignment;
use crate::{AbsentLog, BrokerRecord, PartitionRecord, Registration};

impl AbsentLog {
    /// Returns whether the registering broker runs on this directory. The directory id does not
    /// suffice, because an older copy has the same id and may since have recorded a later epoch.
    pub(crate) fn is_back(&self, registration: &Registration) -> bool {
        let found = registration.directory_epoch.recorded;
        self.broker_id == registration.broker_id
            && self.directory_ids == registration.directory_ids
            && (found == self.recorded || found == Some(self.registered))
    }
}

/// Remembers the directory of the `former` registration, if it had all committed records. Call it
/// before the replica leaves the ISR and ELR.
pub(crate) fn remember(record: &mut PartitionRecord, former: &BrokerRecord) {
    let broker_id = former.broker_id;
    let is_complete = record.isr.contains(&broker_id) || record.elr.contains(&broker_id);
    if is_complete && record.leader.is_none_or(|leader| leader == broker_id) {
        record.absent_logs.push(AbsentLog {
            broker_id,
            directory_ids: former.directory_ids.clone(),
            recorded: former.directory_epoch.recorded,
            registered: former.epoch,
        });
    }
}

/// Ties an absent log to the registration with which its directory came back, or forgets the log if
/// it has lost records meanwhile.
pub(crate) fn recognize(
    record: &mut PartitionRecord,
    registration: &Registration,
    broker_epoch: BrokerEpoch,
    lost_records: bool,
) {
    record.absent_logs.retain_mut(|log| {
        if !log.is_back(registration) {
            return true;
        }
        log.recorded = registration.directory_epoch.recorded;
        log.registered = broker_epoch;
        !lost_records
    });
}

/// Returns a recognized log to the ELR when its broker is unfenced. Only then has the directory
/// recorded an epoch that marks the directory used in between as an older copy.
pub(crate) fn reinstate(record: &mut PartitionRecord, broker: &BrokerRecord) {
    let broker_id = broker.broker_id;
    let is_back = |log: &AbsentLog| log.broker_id == broker_id && log.registered == broker.epoch;
    let is_usable = broker.in_service() && broker.directory_epoch.will_record;
    if is_usable && record.absent_logs.iter().any(is_back) {
        record.absent_logs.retain(|log| !is_back(log));
        record.refilling.remove(&broker_id);
        record.elr.push(broker_id);
        sort_by_assignment(&record.replicas, &mut record.elr);
    }
}
