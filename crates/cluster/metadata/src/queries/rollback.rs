//! Lookups of how the metadata went back in time, or was cloned.

use ottla_types::PartitionId;

use crate::{CloneCut, Image, Rollback, RollbackCause, SeenHistory};

impl Image {
    /// Returns the latest rollback, whether or not an operator has released its hold.
    pub fn last_rollback(&self) -> Option<Rollback> {
        // A restore starts a new metadata log, so every later rollback has a higher index.
        let restore = self.restored.map(|_| Rollback {
            cause: RollbackCause::Restore,
            index: 0,
        });
        self.rollback.or(restore)
    }

    /// Returns whether a rollback was recorded at `index` or later.
    pub fn has_rollback_since(&self, index: u64) -> bool {
        self.rollback.is_some_and(|last| last.index >= index)
    }

    pub fn seen_history(&self) -> SeenHistory {
        SeenHistory {
            formation_id: self.formation_id,
            history: self.history.clone(),
        }
    }

    /// Returns the index at which this metadata continued without changes that a broker has `seen`,
    /// unless a rollback that was recorded since then accounts for that. The image must be current.
    pub fn unrecorded_rollback(&self, seen: &SeenHistory) -> Option<u64> {
        // A quorum that was formed anew has no configs for the broker's logs, which become strays.
        let is_same_quorum = seen.formation_id == self.formation_id;
        let index = self.history.fork_from(&seen.history)?;
        (is_same_quorum && !self.has_rollback_since(index)).then_some(index)
    }

    /// Returns one cut for each time that the partition was cloned, oldest first.
    pub fn clone_cuts_of(&self, id: PartitionId) -> &[CloneCut] {
        self.clone_cuts.get(&id).map_or(&[], Vec::as_slice)
    }
}
