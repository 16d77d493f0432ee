//! Marks replicas as offline when their broker's log directories fail or change (ADR 47).

use std::collections::BTreeSet;

use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId};

use crate::{BrokerRecord, DiskFault, PartitionRecord, Registration};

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
                has_outdated |= recorded < former.directory_epoch.recorded;
            } else if recorded.is_none_or(|epoch| epoch > former.epoch) {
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
        if (self.has_absent || self.has_outdated) && !record.is_offline_on(former.broker_id) {
            let is_older = |id: &Uuid| {
                let mut present = registration.directories();
                present.any(|(it, epoch)| it == *id && epoch < former.directory_epoch.recorded)
            };
            let current = former.directory_ids.iter().filter(|id| !is_older(id));
            record.mark_offline(former, current.chain(&self.added));
        }
    }
}

/// Updates a replica's mark for a new registration: the broker reports a full disk again, and an
/// older copy of a directory does not count as that directory.
pub(crate) fn on_registration(record: &mut PartitionRecord, registration: &Registration) {
    match record.disk_faults.get_mut(&registration.broker_id) {
        Some(DiskFault::Offline {
            directories,
            recorded,
        }) => {
            for (id, found) in registration.directories() {
                if found < *recorded {
                    directories.remove(&id);
                }
            }
        }
        Some(DiskFault::Full) => drop(record.disk_faults.remove(&registration.broker_id)),
        None => {}
    }
}
