//! Marks replicas as offline when their broker's log directories fail or change (ADR 47).

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId};

use crate::{BrokerRecord, DiskFault, PartitionRecord, Registration};

/// The number of former directories that a broker's record keeps.
const FORMER_DIRECTORIES_MAX: usize = 64;

impl BrokerRecord {
    /// Returns the ids of the former directories, oldest first, and then of the present ones.
    pub(crate) fn known_directories(&self) -> Vec<Uuid> {
        [&self.former_directory_ids[..], &self.directory_ids].concat()
    }

    /// Returns the former directories for when the broker runs on `present`.
    pub(crate) fn directories_except(&self, present: &[Uuid]) -> Vec<Uuid> {
        let mut former = self.known_directories();
        former.retain(|id| !present.contains(id));
        former.split_off(former.len().saturating_sub(FORMER_DIRECTORIES_MAX))
    }
}

impl PartitionRecord {
    /// Returns the directories that may hold the replica's log, or `None` unless it is offline.
    pub fn awaited_directories(&self, broker_id: BrokerId) -> Option<&BTreeSet<Uuid>> {
        match self.disk_faults.get(&broker_id)? {
            DiskFault::Offline { directories, .. } => Some(directories),
            DiskFault::Full => None,
        }
    }

    /// Returns whether the replica's log directory has failed or is absent, while others work.
    pub fn is_offline_on(&self, broker_id: BrokerId) -> bool {
        self.awaited_directories(broker_id).is_some()
    }

    /// Returns whether the replica's disk is full or stalled, whatever the broker's others are.
    pub(crate) fn is_full_on(&self, broker_id: BrokerId) -> bool {
        self.disk_faults.get(&broker_id) == Some(&DiskFault::Full)
    }

    /// Takes a replica offline. An earlier mark stays, because no log has been current since.
    pub(crate) fn mark_offline<'a>(
        &mut self,
        broker: &BrokerRecord,
        directories: impl Iterator<Item = &'a Uuid>,
    ) {
        if !self.is_offline_on(broker.broker_id) {
            let fault = DiskFault::Offline {
                directories: directories.copied().collect(),
                recorded: broker.directory_epoch.recorded,
                displaced: BTreeMap::new(),
            };
            self.disk_faults.insert(broker.broker_id, fault);
        }
    }
}

impl Registration {
    /// Returns each directory's id, with the broker epoch that it holds.
    pub(crate) fn directories(&self) -> impl Iterator<Item = (Uuid, Option<BrokerEpoch>)> {
        let epochs = self.directory_epochs.iter().copied();
        let epochs = epochs.chain(std::iter::repeat(self.directory_epoch.recorded));
        self.directory_ids.iter().copied().zip(epochs)
    }
}

/// How the directories of a registration differ from those of the previous one.
pub(crate) struct DirectoryChange {
    /// Directories that the controllers have never known. An operator may have moved logs there.
    added: Vec<Uuid>,
    has_absent: bool,
    /// Whether a directory is back after an absence, or is an older copy.
    pub(crate) has_outdated: bool,
}

impl DirectoryChange {
    pub(crate) fn between(former: &BrokerRecord, registration: &Registration) -> DirectoryChange {
        let (mut added, mut has_outdated) = (Vec::new(), false);
        for (id, recorded) in registration.directories() {
            if former.directory_ids.contains(&id) {
                has_outdated |= recorded < former.directory_epoch.recorded
                    && !active(Mutant::OutdatedDiskTrusted);
            } else if recorded.is_none_or(|epoch| epoch > former.epoch)
                && !former.former_directory_ids.contains(&id)
            {
                added.push(id);
            } else {
                has_outdated = true;
            }
        }
        let is_present = |id| registration.directory_ids.contains(id);
        DirectoryChange {
            added,
            has_absent: !former.directory_ids.iter().all(is_present),
            has_outdated,
        }
    }

    /// Takes a replica offline if its log may be absent or outdated.
    pub(crate) fn mark(
        &self,
        record: &mut PartitionRecord,
        former: &BrokerRecord,
        registration: &Registration,
    ) {
        let (broker_id, recorded) = (former.broker_id, former.directory_epoch.recorded);
        let is_marked = record.is_offline_on(broker_id);
        if !(self.has_absent || self.has_outdated || is_marked) {
            return;
        }
        let added = self.added.iter().copied();
        let mut logs = record.absent_logs.iter();
        let fault = if let Some(log) = logs.find(|log| log.is_back(registration)) {
            // The partition has had no leader since, so the directories used meanwhile got nothing.
            DiskFault::Offline {
                directories: log.directory_ids.iter().copied().chain(added).collect(),
                recorded: log.recorded,
                displaced: BTreeMap::new(),
            }
        } else if let Some(DiskFault::Offline { directories, .. }) =
            record.disk_faults.get_mut(&broker_id)
        {
            return directories.extend(added);
        } else {
            let older = (registration.directories())
                .filter(|(id, found)| former.directory_ids.contains(id) && *found < recorded);
            let displaced =
                BTreeMap::from_iter(older.map(|(id, _)| (id, [recorded, Some(former.epoch)])));
            let current = (former.directory_ids.iter()).filter(|id| !displaced.contains_key(id));
            DiskFault::Offline {
                directories: current.copied().chain(added).collect(),
                recorded,
                displaced,
            }
        };
        record.disk_faults.insert(broker_id, fault);
    }
}

/// Updates a replica's mark for a new registration: the broker reports a full disk again, and an
/// older copy of a directory does not count as that directory, while the original does again.
pub(crate) fn on_registration(
    record: &mut PartitionRecord,
    former: &BrokerRecord,
    registration: &Registration,
    broker_epoch: BrokerEpoch,
) {
    match record.disk_faults.get_mut(&registration.broker_id) {
        Some(DiskFault::Offline {
            directories,
            recorded,
            displaced,
        }) => {
            for (id, found) in registration.directories() {
                if found < *recorded && directories.contains(&id) {
                    (displaced.entry(id)).or_insert([*recorded, Some(former.epoch)]);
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
        Some(DiskFault::Full) => drop(record.disk_faults.remove(&registration.broker_id)),
        None => {}
    }
}
