//! Decides whether a reassignment or a topic deletion applies to the log on disk (guarantee
//! `no-unrequested-deletion`).
//!
//! A partition can move away and back, or be deleted and undeleted. Controllers that are restored
//! from a backup taken in between report that removal again, so the log records the last removal
//! that no longer applies to it.

use std::path::PathBuf;

use ottla_types::{LeaderEpoch, Offset, PartitionIndex};

use super::LogDir;
use crate::error::DiskError;
use crate::files::names;

/// Marker file in the directory of a partition that was removed from this broker and came back.
pub(super) const READDED: &str = "ottla-readded";
/// The suffix after the leader epoch in the [`READDED`] file of an undeleted log.
pub(super) const UNDELETED: &str = " undeleted";

/// What happens to the log of a partition that is not assigned to this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// Delete the log: the metadata shows that its topic was deleted or the replica was moved away.
    Delete,
    /// Soft-delete the log: rename and keep the directory, because its topic may be undeleted.
    /// `None` means that the log could not be opened, so it does not count as intact.
    SoftDelete(Option<FinalState>),
    /// Rename and keep the directory, because nothing shows that a deletion was requested.
    KeepAsStray,
}

/// The state of an open log when its topic was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalState {
    pub high_watermark: Offset,
    /// How long the soft-deleted log may be kept: the milliseconds until `max.compaction.lag.ms`
    /// would have required erasing a record. `u64::MAX` without such a deadline.
    pub keep_ms_max: u64,
}

impl LogDir {
    /// Durably records that this replica was assigned again after its removal in leader epoch
    /// `removal`.
    ///
    /// # Errors
    /// Fails if the partition's directory cannot be read or written. It then holds this record or
    /// the previous one.
    pub fn record_readded(
        &self,
        topic: &str,
        partition: PartitionIndex,
        removal: LeaderEpoch,
    ) -> Result<(), DiskError> {
        self.record_return(topic, partition, removal, "")
    }

    /// Returns whether the log was restored by an undelete. Also returns true if its marker file
    /// cannot be read.
    pub fn was_undeleted(&self, topic: &str, partition: PartitionIndex) -> bool {
        let marker = self.read_partition_file(&self.partition_path(topic, partition).join(READDED));
        let is_undelete = |bytes: Vec<u8>| {
            ottla_format::READDED
                .open_text(&bytes)
                .is_ok_and(|text| text.ends_with(UNDELETED))
        };
        !marker.is_ok_and(|bytes| !bytes.is_some_and(is_undelete))
    }

    pub(super) fn record_return(
        &self,
        topic: &str,
        partition: PartitionIndex,
        removal: LeaderEpoch,
        suffix: &str,
    ) -> Result<(), DiskError> {
        let dir = self.partition_path(topic, partition);
        let path = dir.join(READDED);
        let known = self.read_partition_file(&path)?;
        if known.as_deref().and_then(decode) < Some(removal.get()) {
            self.state.replace_file(&path, &encode(removal, suffix))?;
            self.state.sync_dir(&dir)?;
        }
        Ok(())
    }

    /// Decides whether to delete the local log, given that this replica was removed in leader epoch
    /// `removal`. A log that was assigned after that removal is kept.
    ///
    /// # Errors
    /// Only transient errors, such as a lack of file descriptors.
    pub fn disposal_after(
        &self,
        topic: &str,
        partition: PartitionIndex,
        removal: LeaderEpoch,
    ) -> Result<Disposal, DiskError> {
        let path = self.partition_path(topic, partition).join(READDED);
        let applies = self
            .read_partition_file(&path)?
            .is_none_or(|bytes| decode(&bytes).is_some_and(|outlived| outlived < removal.get()));
        Ok(if applies {
            Disposal::Delete
        } else {
            Disposal::KeepAsStray
        })
    }

    pub(super) fn partition_path(&self, topic: &str, partition: PartitionIndex) -> PathBuf {
        self.path().join(names::partition_dir(topic, partition))
    }
}

fn encode(removal: LeaderEpoch, suffix: &str) -> Vec<u8> {
    ottla_format::READDED.seal(format!("{removal}{suffix}").as_bytes())
}

fn decode(bytes: &[u8]) -> Option<i32> {
    let text = ottla_format::READDED.open_text(bytes).ok()?;
    text.trim_end_matches(UNDELETED).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "ottla-readded",
            &encode(LeaderEpoch::saturating(4), UNDELETED),
        );
    }
}
