//! Records that the metadata went back in time. Its configs may then be outdated, so brokers hold
//! retention and compaction until an operator releases them (guarantee `no-unrequested-deletion`).

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{History, Image};

/// The latest event by which the metadata lost changes, or may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    pub cause: RollbackCause,
    /// The metadata from before this log index may be outdated.
    pub index: u64,
}

/// How the metadata went back in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RollbackCause {
    /// The cluster was restored from the bucket.
    Restore,
    Clone,
    QuorumRecovery,
    /// A majority of the controllers runs on older copies of their stores.
    RestoredControllers,
}

/// How far a broker has followed the metadata. The broker keeps this on its disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeenHistory {
    formation_id: Uuid,
    history: History,
}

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
}
