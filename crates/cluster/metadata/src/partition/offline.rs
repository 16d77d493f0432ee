//! Marks replicas as offline when their broker's log directories fail or change
//! (docs/internals/storage.md#several-disks), or their logs cannot be opened
//! (docs/internals/replication.md#unknown-logs).
//!
//! # Invariant (guarantee `leader-completeness`)
//! The mark says that a replica's log is unknown, not that it is lost. The replica keeps its state,
//! but is not elected until its broker has opened the log in one of the awaited directories. A broker
//! reports any damage that it found in that log first.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, Level};

use super::PartitionRecord;
use super::context::Context;
use super::membership::{Departure, leave};
use crate::decision::Decision;
use crate::{BrokerRecord, DiskFault, Registration, ReplicaCondition};

impl PartitionRecord {
    /// Returns the directories that may hold the replica's log, or `None` unless it is offline.
    pub fn awaited_directories(&self, broker_id: BrokerId) -> Option<&BTreeSet<Uuid>> {
        match self.disk_fault(broker_id)? {
            DiskFault::Offline { directories, .. } => Some(directories),
            DiskFault::Full => None,
        }
    }

    /// Returns whether the replica's log cannot be opened, or its log directory has failed or is
    /// absent while others work.
    pub fn is_offline_on(&self, broker_id: BrokerId) -> bool {
        match self.disk_fault(broker_id) {
            Some(DiskFault::Offline { .. }) => true,
            Some(DiskFault::Full) | None => false,
        }
    }

    /// Returns whether the replica is offline, and its broker may bring it online by reporting
    /// [`ReplicaCondition::Lost`] and copying the log from the leader.
    pub fn may_rebuild_on(&self, broker_id: BrokerId) -> bool {
        match self.disk_fault(broker_id) {
            Some(DiskFault::Offline { .. }) => true,
            Some(DiskFault::Full) | None => false,
        }
    }

    /// Returns whether the replica is offline, and an operator's unclean election may make it the
    /// leader anyway, with whatever log it has.
    pub(super) fn may_give_up_disk_on(&self, broker_id: BrokerId) -> bool {
        match self.disk_fault(broker_id) {
            Some(DiskFault::Offline { .. }) => true,
            Some(DiskFault::Full) | None => false,
        }
    }

    /// Returns whether an undelete may start from the replica if its broker finds the log intact.
    /// The undelete then clears the replica's disk fault.
    pub(crate) fn may_undelete_on(&self, broker_id: BrokerId) -> bool {
        match self.disk_fault(broker_id) {
            Some(DiskFault::Offline { .. } | DiskFault::Full) | None => true,
        }
    }

    /// Returns whether the replica's disk is full or stalled, regardless of the broker's other
    /// disks.
    pub(crate) fn is_full_on(&self, broker_id: BrokerId) -> bool {
        self.disk_fault(broker_id) == Some(&DiskFault::Full)
    }
}

/// Applies a broker's report about the disk of its replica. Returns `None` if the report no longer
/// applies.
pub(super) fn on_report(
    record: &mut PartitionRecord,
    broker: &BrokerRecord,
    condition: ReplicaCondition,
    mode: FlushMode,
    cx: Context<'_>,
) -> Option<()> {
    let broker_id = broker.broker_id;
    let is_offline = record.is_offline_on(broker_id);
    let may_end_mark = match condition {
        ReplicaCondition::Found(_) | ReplicaCondition::Lost => true,
        ReplicaCondition::Failed(_) | ReplicaCondition::Full | ReplicaCondition::Writable => false,
    };
    if is_offline && !may_end_mark {
        // Keep the existing offline fault: the replica has had no current log since that fault was
        // recorded.
        return None;
    }
    let fault = match condition {
        ReplicaCondition::Failed(directory) => {
            leave(record, broker_id, Departure::DiskFailed(mode), cx);
            // The log may have been moved between disks, so any of the broker's directories may
            // hold it.
            let directories = broker.directory_ids.iter().copied().chain([directory]);
            Some(DiskFault::Offline {
                directories: directories.collect(),
                recorded: broker.directory_epoch.recorded,
                displaced: BTreeMap::new(),
            })
        }
        ReplicaCondition::Full => Some(DiskFault::Full),
        ReplicaCondition::Writable => None,
        ReplicaCondition::Found(directory) => {
            let awaited = record.awaited_directories(broker_id)?;
            if !awaited.contains(&directory) || !broker.directory_ids.contains(&directory) {
                return None;
            }
            None
        }
        ReplicaCondition::Lost => {
            // Require a live leader: one that just died may have held the only other copy.
            if !record.may_rebuild_on(broker_id)
                || !cx.electable.brokers.contains(&record.leader()?)
            {
                return None;
            }
            leave(record, broker_id, Departure::Replaced, cx);
            // The new leader epoch voids the replica's acknowledgements (guarantee
            // `safe-reassignment`).
            record.leader_epoch = record.leader_epoch.next();
            None
        }
    };
    record.replicas.set_disk_fault(broker_id, fault);
    Some(())
}

/// Takes a replica offline whose log is in one of the registered directories, but cannot be opened.
pub(super) fn on_unopened(
    record: &mut PartitionRecord,
    former: &BrokerRecord,
    registration: &Registration,
) {
    let fault = DiskFault::Offline {
        directories: registration.directory_ids.iter().copied().collect(),
        recorded: former.directory_epoch.recorded,
        displaced: BTreeMap::new(),
    };
    record
        .replicas
        .set_disk_fault(former.broker_id, Some(fault));
}

/// How the log directories in a broker's registration differ from those in its previous
/// registration.
pub(crate) struct DirectoryChange {
    /// Directories that the controllers have never known. An operator may have moved logs there, or
    /// removed the `meta.properties` with their former id.
    added: Vec<Uuid>,
    /// Unknown directories that were in use before the previous registration, and are no older than
    /// the known directories. Their logs are outdated, unless a quorum recovery lost the
    /// registration that added them.
    unrecorded: Vec<Uuid>,
    has_absent: bool,
    /// Whether a known directory is back after an absence, or is an older copy (guarantee
    /// `stale-disks-detected`).
    has_outdated: bool,
}

impl DirectoryChange {
    pub(crate) fn between(
        former: &BrokerRecord,
        registration: &Registration,
        level: Level,
    ) -> DirectoryChange {
        let is_present = |id| registration.directory_ids.contains(id);
        let has_absent = !former.directory_ids.iter().all(is_present);
        // Only the directories of the previous registration hold its epoch. So an unknown directory that
        // holds it is an absent one under a new id, and as current as that would be.
        let is_relabelled = |recorded| {
            has_absent
                && recorded == Some(former.epoch)
                && Decision::RecognizeRelabelledDisk.applies_at(level)
        };
        let mut added = Vec::new();
        let mut unrecorded = Vec::new();
        let mut has_outdated = false;
        for (id, recorded) in registration.directories() {
            if former.directory_ids.contains(&id) {
                has_outdated |= recorded < former.directory_epoch.recorded
                    && !active(Mutant::OutdatedDiskTrusted);
            } else if former.former_directory_ids.contains(&id) {
                has_outdated = true;
            } else if recorded.is_none_or(|epoch| epoch > former.epoch) || is_relabelled(recorded) {
                added.push(id);
            } else if recorded >= former.directory_epoch.recorded {
                unrecorded.push(id);
            } else {
                has_outdated = true;
            }
        }
        DirectoryChange {
            added,
            unrecorded,
            has_absent,
            has_outdated,
        }
    }

    /// Returns whether a directory may hold an outdated log of this partition.
    pub(super) fn may_be_outdated(&self, record: &PartitionRecord) -> bool {
        self.has_outdated || !(self.unrecorded.is_empty() || elects_by_length(record))
    }

    /// Takes a replica offline if its log may be absent or outdated.
    pub(super) fn mark(
        &self,
        record: &mut PartitionRecord,
        former: &BrokerRecord,
        registration: &Registration,
    ) {
        let broker_id = former.broker_id;
        let recorded = former.directory_epoch.recorded;
        let is_marked = record.is_offline_on(broker_id);
        if !(self.has_absent || self.may_be_outdated(record) || is_marked) {
            return;
        }
        let missed = self.unrecorded.iter().filter(|_| elects_by_length(record));
        let added = self.added.iter().chain(missed).copied();
        let returned = record
            .absent_logs()
            .iter()
            .find(|log| log.is_back(registration));
        let fault = match (record.disk_fault(broker_id), returned) {
            // The partition has had no leader since the absent log left, so the directories used
            // meanwhile received no records.
            (Some(DiskFault::Offline { .. } | DiskFault::Full) | None, Some(log)) => {
                DiskFault::Offline {
                    directories: log.directory_ids.iter().copied().chain(added).collect(),
                    recorded: log.recorded,
                    displaced: BTreeMap::new(),
                }
            }
            (
                Some(DiskFault::Offline {
                    directories,
                    recorded,
                    displaced,
                }),
                None,
            ) => DiskFault::Offline {
                directories: directories.iter().copied().chain(added).collect(),
                recorded: *recorded,
                displaced: displaced.clone(),
            },
            (Some(DiskFault::Full) | None, None) => {
                let older = registration
                    .directories()
                    .filter(|(id, found)| former.directory_ids.contains(id) && *found < recorded);
                let displaced =
                    BTreeMap::from_iter(older.map(|(id, _)| (id, [recorded, Some(former.epoch)])));
                let current = former
                    .directory_ids
                    .iter()
                    .filter(|id| !displaced.contains_key(id));
                DiskFault::Offline {
                    directories: current.copied().chain(added).collect(),
                    recorded,
                    displaced,
                }
            }
        };
        record.replicas.set_disk_fault(broker_id, Some(fault));
    }
}

/// Returns whether the partition has had no leader since a quorum recovery or controller restore,
/// and will elect the longest of all its logs (guarantee `safe-quorum-recovery`).
fn elects_by_length(record: &PartitionRecord) -> bool {
    record.awaits_all_logs() || record.restore_may_have_ended()
}

/// Updates a replica's disk fault when its broker registers again. `Full` is cleared, because the
/// broker reports it again. For `Offline`, an older copy of an expected directory stops being
/// expected, and the original is expected again when it returns.
pub(super) fn on_registration(
    record: &mut PartitionRecord,
    former: &BrokerRecord,
    registration: &Registration,
    broker_epoch: BrokerEpoch,
) {
    let mut fault = record.disk_fault(registration.broker_id).cloned();
    match &mut fault {
        Some(DiskFault::Offline {
            directories,
            recorded,
            displaced,
        }) => {
            for (id, found) in registration.directories() {
                if found < *recorded && directories.contains(&id) {
                    displaced
                        .entry(id)
                        .or_insert([*recorded, Some(former.epoch)]);
                }
                match displaced.get_mut(&id) {
                    Some(original) if original.contains(&found) => {
                        *original = [found, Some(broker_epoch)];
                        directories.insert(id);
                    }
                    Some(_) => drop(directories.remove(&id)),
                    None => {}
                }
            }
        }
        Some(DiskFault::Full) => fault = None,
        None => return,
    }
    record
        .replicas
        .set_disk_fault(registration.broker_id, fault);
}
