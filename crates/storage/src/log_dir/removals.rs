//! Whether a reassignment's removal of this broker applies to the log that is on disk (S-20).
//!
//! A partition can move away and back. Controllers restored to the time in between report a removal
//! that predates the present log, so the log records the last removal that it outlived.

use std::path::PathBuf;

use ottla_types::{LeaderEpoch, PartitionIndex};

use super::LogDir;
use crate::error::DiskError;
use crate::{meta, names};

/// Exists only in the directory of a partition that moved away and back.
pub(super) const READDED: &str = "ottla-readded";
const READDED_MAGIC: &str = "ottla-readded-1";

/// What happens to the log of a partition that is not assigned to this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// There is evidence that its topic was deleted or its replica was moved away.
    Delete,
    /// There is no such evidence: the directory is renamed and kept.
    KeepAsStray,
}

impl LogDir {
    /// Records durably that an open log was assigned again after the removal in `removal`.
    ///
    /// # Errors
    /// The partition's directory cannot be written.
    pub fn record_readded(
        &self,
        topic: &str,
        partition: PartitionIndex,
        removal: LeaderEpoch,
    ) -> Result<(), DiskError> {
        let dir = self.partition_path(topic, partition);
        let (path, line) = (
            dir.join(READDED),
            meta::encode_line(READDED_MAGIC, &removal.to_string()),
        );
        if self.read_partition_file(&path)?.as_ref() != Some(&line) {
            self.state.replace_file(&path, &line)?;
            self.state.sync_dir(&dir)?;
        }
        Ok(())
    }

    /// What the removal of this broker in leader epoch `removal` means for the log on disk.
    ///
    /// # Errors
    /// Transient ones only: no file can be opened now.
    pub fn disposal_after(
        &self,
        topic: &str,
        partition: PartitionIndex,
        removal: LeaderEpoch,
    ) -> Result<Disposal, DiskError> {
        let path = self.partition_path(topic, partition).join(READDED);
        let applies = self.read_partition_file(&path)?.is_none_or(|bytes| {
            let outlived =
                meta::decode_line(READDED_MAGIC, &bytes).and_then(|text| text.parse().ok());
            outlived.is_some_and(|outlived: i32| outlived < removal.get())
        });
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
