//! Marks the logs that may have records which no checkpoint shows yet, with empty files in the log
//! directory. At startup, a marker distinguishes a partition directory that was lost from a
//! directory that a crash kept from being created (docs/internals/replication.md#crash-or-loss).
//!
//! # Invariant
//! From before its first append until its deletion, a log has a marker or is in
//! `ottla-written-logs`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use parking_lot::Mutex;

use ottla_types::{PartitionId, PartitionIndex, TopicId};

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::Access;

/// A marker's name continues with `<topic id>.<partition>`.
const PREFIX: &str = "ottla-new-log.";

/// The logs that have a marker.
#[derive(Debug)]
pub(super) struct NewLogs(Mutex<BTreeSet<PartitionId>>);

impl NewLogs {
    pub(super) fn read(state: &DirState) -> Result<NewLogs, DiskError> {
        let entries = state.check_read("list", &state.path, state.files.list(&state.path))?;
        let marked = entries.iter().filter_map(|entry| parse(&entry.name));
        Ok(NewLogs(Mutex::new(marked.collect())))
    }

    pub(super) fn contains(&self, id: PartitionId) -> bool {
        self.0.lock().contains(&id)
    }

    /// Creates a log's marker, without a sync.
    pub(super) fn mark(&self, state: &DirState, id: PartitionId) -> Result<(), DiskError> {
        let path = path(state, id);
        state.check_read("create", &path, state.files.open(&path, Access::Create))?;
        self.0.lock().insert(id);
        Ok(())
    }

    /// Removes a log's marker, if it has one. A failure is ignored: a leftover marker only means
    /// that the log may have had records.
    pub(super) fn unmark(&self, state: &DirState, id: PartitionId) {
        if self.contains(id) && state.remove_file(&path(state, id)).is_ok() {
            self.0.lock().remove(&id);
        }
    }
}

fn path(state: &DirState, id: PartitionId) -> PathBuf {
    let topic_id = id.topic_id.uuid().simple();
    state
        .path
        .join(format!("{PREFIX}{topic_id}.{}", id.partition))
}

fn parse(name: &str) -> Option<PartitionId> {
    let (topic_id, partition) = name.strip_prefix(PREFIX)?.split_once('.')?;
    Some(PartitionId {
        topic_id: TopicId::new(topic_id.parse().ok()?)?,
        partition: PartitionIndex(partition.parse().ok()?),
    })
}
