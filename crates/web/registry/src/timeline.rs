//! Detects that the registry's topic may have lost its newest records, for example in a restore, so
//! that no schema id is assigned twice (guarantee `consistent-restore`).
//!
//! Clients may still use the ids of the lost schemas. So after such a loss, which starts a new
//! *timeline*, the first new id of each context is far beyond the highest known id, and a record
//! notes that the ids were skipped.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use ottla_client::ConsumerRecord;

/// A restore, a mirror and a quorum recovery each skip at least this many leader epochs.
const SKIPPED_EPOCHS: i32 = 1_000_000;
const SKIPPED_IDS_MIN: i32 = 100_000;

/// A period of the topic's history in which it has lost no records. The default value is the
/// topic's first timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// Identifies the restore that the cluster came from. It is needed because leader epochs do not
    /// reveal a restore to a point before the topic was created.
    restore_id: Option<i64>,
    epoch_skips: i32,
}

impl Timeline {
    pub(crate) fn new(restore_id: Option<i64>, leader_epoch: Option<i32>) -> Timeline {
        Timeline {
            restore_id,
            epoch_skips: leader_epoch.unwrap_or(0) / SKIPPED_EPOCHS,
        }
    }
}

/// Returns how many ids a new timeline skips. The number is random, so that two restores of the
/// same restore point assign different ids.
pub(crate) fn skipped_ids() -> i32 {
    SKIPPED_IDS_MIN + 16 * i32::from(Uuid::new_v4().as_fields().1)
}

/// An offset with its leader epoch, which together identify a record (KIP-320).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: Option<i32>,
}

impl Position {
    pub(crate) fn of(record: &ConsumerRecord) -> Position {
        Position {
            offset: record.offset,
            leader_epoch: record.leader_epoch,
        }
    }
}
