//! Describes the log directories, and says which one holds a replica.

use std::{path::PathBuf, sync::Arc};

use ottla_types::PartitionId;

use crate::{api::LogDirInfo, disk::Disk, handle::BrokerHandle};

impl BrokerHandle {
    pub fn log_dirs(&self) -> Vec<LogDirInfo> {
        let describe = |disk: &Arc<Disk>| {
            let space = *disk.space.measured.lock();
            LogDirInfo {
                path: disk.log_dir.path().to_owned(),
                failed: disk.log_dir.failed(),
                total_bytes: space.map(|space| space.total_bytes),
                usable_bytes: space.map(|space| space.usable_bytes),
            }
        };
        self.shared.disks().iter().map(describe).collect()
    }

    /// Returns the position in [`BrokerHandle::log_dirs`] of a local replica's log directory.
    pub fn log_dir_of(&self, id: PartitionId) -> Option<usize> {
        Some(self.shared.registry.get(id)?.disk)
    }

    /// Returns the directory of a local replica, or `None` if there is no such replica or its log
    /// directory has failed (S-6).
    pub fn partition_dir(&self, id: PartitionId) -> Option<PathBuf> {
        let handle = self.shared.registry.get(id)?;
        handle.dir(&self.shared.config.log_dirs[handle.disk].path)
    }
}
