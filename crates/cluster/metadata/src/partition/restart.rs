//! Decides whether a replica can still be elected cleanly after its broker has restarted, or after
//! the controller quorum was recovered from one survivor.

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, Level};

use super::context::Context;
use super::leadership::Leadership;
use super::membership::{Departure, leave};
use super::offline::{self, DirectoryChange};
use super::replicas::{Replica, ReplicaState};
use super::{PartitionRecord, absent, comparison};
use crate::decision::Decision;
use crate::{BrokerRecord, Registration};

/// The state in which a restarted broker found its data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DataState {
    /// All previously stored data is intact.
    Clean,
    /// Some previously stored data may be lost.
    Unclean,
    /// The previous log directories are missing or were replaced by an older copy (guarantee
    /// `stale-disks-detected`).
    Replaced,
}

/// What a new registration says about all of a broker's replicas.
pub(crate) struct Restart<'a> {
    /// The broker's previous registration. `None` if it was not registered, in which case it has
    /// replicas only in soft-deleted topics.
    pub(crate) former: Option<&'a BrokerRecord>,
    pub(crate) registration: &'a Registration,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) data: DataState,
    /// Set if the broker has or had several log directories, so that data loss is decided per
    /// replica (docs/internals/storage.md#several-disks).
    pub(crate) change: Option<DirectoryChange>,
    pub(crate) level: Level,
}

/// What a new registration says about one log.
#[derive(Clone, Copy)]
pub(crate) struct FoundLog<'a> {
    pub(crate) is_damaged: bool,
    pub(crate) is_unopened: bool,
    pub(crate) is_missing: bool,
    pub(crate) is_unwritten: bool,
    /// Looks up the log's flush mode, given the broker's default.
    pub(crate) flush_mode: &'a dyn Fn(FlushMode) -> FlushMode,
}

impl FoundLog<'_> {
    fn has_lost_records(&self, registration: &Registration) -> bool {
        let lost_its_tail = |unset| (self.flush_mode)(unset) == FlushMode::PageCache;
        self.is_damaged || registration.power_cut.is_some_and(lost_its_tail)
    }
}

/// Updates the replica of a restarted broker, depending on whether it may have lost data.
pub(super) fn on_restart(
    record: &mut PartitionRecord,
    restart: &Restart<'_>,
    log: FoundLog<'_>,
    cx: Context<'_>,
) {
    let registration = restart.registration;
    let broker_epoch = restart.broker_epoch;
    let broker_id = registration.broker_id;
    record.leadership.depose(broker_id);
    record.leadership.forget_report(broker_id);
    if let Some(former) = restart.former {
        offline::on_registration(record, former, registration, broker_epoch);
        if let Some(change) = &restart.change {
            change.mark(record, former, registration);
        }
    }
    // An offline replica's log is in a directory that is not in use, so a replaced or unclean
    // directory does not affect it.
    let is_offline = record.is_offline_on(broker_id);
    if let Some(former) = restart.former.filter(|_| log.is_unopened && !is_offline) {
        offline::on_unopened(record, former, registration);
    }
    let is_replaced = restart.data == DataState::Replaced && !is_offline;
    let lost_records = (registration.unclean && !is_offline) || log.has_lost_records(registration);
    let is_unclean = lost_records || (restart.data != DataState::Clean && !is_offline);
    let is_incomplete = lost_records || log.is_missing;
    absent::recognize(record, registration, broker_epoch, is_incomplete);
    let distrusts = !active(Mutant::UncleanStaysEligible);
    if let Some(former) = restart.former
        && is_replaced
        && record.leader().is_none()
        && distrusts
    {
        absent::remember(record, former);
    }
    if record.restore_may_have_ended() {
        // Outdated metadata may be from before the broker's first start, and so list no directory
        // to compare with.
        let is_other_disk = match restart.former {
            Some(former) if !former.directory_ids.is_empty() => is_replaced,
            Some(_) | None => registration.directory_epoch.recorded.is_none(),
        };
        if is_other_disk || log.is_damaged {
            record
                .replicas
                .set_state(broker_id, ReplicaState::Rereplicating);
        }
        return;
    }
    if record.awaits_all_logs() {
        // The replica stays an election candidate, because its log report will show which records
        // it has.
        if is_replaced {
            record
                .replicas
                .set_state(broker_id, ReplicaState::Rereplicating);
        }
        if is_replaced || log.is_damaged {
            lose_recovered_replica(record, broker_id);
        }
        return;
    }
    let mode = || (log.flush_mode)(registration.default_flush_mode);
    let departure = if is_replaced && distrusts {
        Departure::Replaced
    } else if log.is_damaged && distrusts {
        Departure::Damaged(mode())
    } else if is_unclean && distrusts {
        Departure::Unclean
    } else if !registration.offline_directories.is_empty() {
        Departure::DiskFailed(mode())
    } else if log.is_unwritten {
        Departure::Unwritten
    } else if log.is_missing {
        let compares_logs = comparison::is_enabled(restart.level);
        Departure::Missing { compares_logs }
    } else {
        Departure::Stopped
    };
    leave(record, broker_id, departure, cx);
}

/// Removes a restarted broker from the ISR and ELR of a soft-deleted partition, if it may have lost
/// records. If the broker now runs on another log directory, the previous directory is remembered
/// in case it returns (guarantee `leader-completeness`).
pub(super) fn on_restart_while_soft_deleted(
    record: &mut PartitionRecord,
    restart: &Restart<'_>,
    log: FoundLog<'_>,
) {
    let registration = restart.registration;
    let broker_epoch = restart.broker_epoch;
    let broker_id = registration.broker_id;
    if let Some(former) = restart.former
        && restart.data == DataState::Replaced
    {
        absent::remember(record, former);
    }
    let lost_records = log.has_lost_records(registration);
    let has_outdated = restart
        .change
        .as_ref()
        .is_some_and(|change| change.may_be_outdated(record));
    // A log that could not be opened was set aside without its end offset, so an undelete could not
    // check it.
    if lost_records || log.is_unopened || has_outdated || restart.data != DataState::Clean {
        record.replicas.update(broker_id, Replica::mark_behind);
        lose_recovered_replica(record, broker_id);
    }
    absent::recognize(record, registration, broker_epoch, lost_records);
    absent::restore(record, broker_id, broker_epoch);
}

/// Trusts no ISR after a quorum recovery: the partition waits for the log ends of all its replicas
/// (guarantee `safe-quorum-recovery`).
pub(super) fn on_quorum_recovery(record: &mut PartitionRecord, level: Level) {
    doubt_restore(record);
    let members = [record.isr().to_vec(), record.elr().to_vec()].concat();
    record.replicas.update_known(Replica::mark_behind);
    record.leadership.vacate();
    record.leadership.update_vacancy(|vacancy| {
        vacancy.reported_logs.clear();
        vacancy.recovered_isr.extend(members);
        if !vacancy.recovered_isr.is_empty() {
            vacancy.absent_logs.clear();
        } else if Decision::DoubtAbsentLogsAfterRecovery.applies_at(level) {
            // The surviving controller may have missed that these absent logs came back, and that
            // more records were committed since.
            for log in &mut vacancy.absent_logs {
                log.is_recovered = true;
            }
        }
    });
    if let Some(&first) = record.recovered_isr().first() {
        record.replicas.set_all_last_known();
        if active(Mutant::RecoveryTrustsIsr) {
            record.replicas.set_last_known(&[first]);
        }
    }
}

/// Notes that the metadata may be outdated, so that a restore which it shows as running may have
/// completed.
pub(super) fn doubt_restore(record: &mut PartitionRecord) {
    if let Leadership::Restoring(source) = &mut record.leadership
        && !std::mem::replace(&mut source.may_have_ended, true)
    {
        // Clear the re-replicating marks. From now on the mark means that the replica may have lost
        // records that were written after the restore.
        record.replicas.update_known(Replica::end_rereplication);
    }
}

/// Ends a restore that may already have completed according to lost metadata, now that `broker_id`
/// has downloaded the restore point. The longest log will lead, or an operator must elect if every
/// replica has lost its log (guarantee `safe-quorum-recovery`). Returns `None` while a replica that
/// has kept its log can still report.
pub(super) fn end_doubted_restore(record: &mut PartitionRecord, broker_id: BrokerId) -> Option<()> {
    let lost = record.rereplicating().to_vec();
    if lost.contains(&broker_id) && lost.len() < record.replicas().len() {
        return None;
    }
    record.leadership = Leadership::Vacant(Box::default());
    if !lost.contains(&broker_id) {
        record
            .leadership
            .update_vacancy(|vacancy| vacancy.recovered_isr.push(broker_id));
        record.replicas.set_all_last_known();
    }
    Some(())
}

/// Notes that a replica lost its log after a quorum recovery. Once that is true of every replica
/// that was known to be in sync, only an unclean election remains.
fn lose_recovered_replica(record: &mut PartitionRecord, broker_id: BrokerId) {
    if record.recovered_isr().contains(&broker_id) {
        record.leadership.update_vacancy(|vacancy| {
            vacancy.recovered_isr.retain(|member| *member != broker_id);
        });
        if !record.awaits_all_logs() {
            record.replicas.set_last_known(&[]);
        }
    }
}
