//! The logs that this process cannot use, although nothing shows that they are damaged. Their replicas are
//! offline, and not reported as lost (docs/internals/replication.md#unknown-logs).

use std::collections::BTreeMap;

use parking_lot::Mutex;

use ottla_types::PartitionId;

/// The number of each such log's disk. A log is added before the controller learns of it.
#[derive(Debug, Default)]
pub(crate) struct UnopenedLogs(Mutex<BTreeMap<PartitionId, usize>>);

impl UnopenedLogs {
    pub(crate) fn insert(&self, id: PartitionId, disk: usize) {
        self.0.lock().insert(id, disk);
    }

    /// Forgets a log that has been opened, or whose replica has left this broker.
    pub(crate) fn remove(&self, id: PartitionId) {
        self.0.lock().remove(&id);
    }

    /// Returns the number of the disk on which the log could not be used.
    pub(crate) fn disk_of(&self, id: PartitionId) -> Option<usize> {
        self.0.lock().get(&id).copied()
    }
}
