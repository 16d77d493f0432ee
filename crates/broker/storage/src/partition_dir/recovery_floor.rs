//! The `recovery-floor` file, which caps the checkpointed offsets from a truncation until the next
//! checkpoint. While it exists, recovery treats corruption above its offset as a torn write.

use ottla_format::RECOVERY_FLOOR;
use ottla_types::Offset;

use super::PartitionDir;
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names;
use crate::files::read_small_file;

/// The state of one partition's `recovery-floor` file.
#[derive(Debug)]
pub(crate) struct RecoveryFloor {
    /// Set while the file exists. The file can be removed once a checkpoint with a higher serial
    /// number than this is durable.
    serial: Option<u64>,
}

impl RecoveryFloor {
    /// Returns the state for a log that is being opened. The next checkpoint that this process
    /// starts supersedes an existing file.
    pub(crate) fn new(state: &DirState, exists: bool) -> RecoveryFloor {
        RecoveryFloor {
            serial: exists.then(|| state.checkpoints_begun()),
        }
    }

    pub(crate) fn exists(&self) -> bool {
        self.serial.is_some()
    }

    /// Returns whether a newer checkpoint has superseded the file.
    #[inline]
    pub(crate) fn is_obsolete(&self, state: &DirState) -> bool {
        let done = state.checkpoints_done();
        self.serial.is_some_and(|serial| done > serial)
    }

    /// Durably writes `offset` to the `recovery-floor` file, unless the file already has a lower
    /// offset.
    pub(crate) fn lower_to(&mut self, dir: &PartitionDir, offset: Offset) -> Result<(), DiskError> {
        let state = dir.state();
        let path = dir.join(names::RECOVERY_FLOOR);
        let lower = if self.exists() {
            let known = read_small_file(&*state.files, &path, 64);
            let known = state.check_read("read", &path, known)?;
            known.map_or(offset, |bytes| decode_floor(&bytes).min(offset))
        } else {
            offset
        };
        let serial = state.checkpoints_begun();
        state.replace_file(&path, &encode_floor(lower))?;
        dir.sync()?;
        self.serial = Some(serial);
        Ok(())
    }

    /// Removes the file. The caller syncs the directory.
    pub(crate) fn remove(&mut self, dir: &PartitionDir) -> Result<(), DiskError> {
        dir.state().remove_file(&dir.join(names::RECOVERY_FLOOR))?;
        self.serial = None;
        Ok(())
    }
}

fn encode_floor(offset: Offset) -> Vec<u8> {
    RECOVERY_FLOOR.seal(&offset.get().to_be_bytes())
}

/// Decodes the `recovery-floor` file. A corrupt file yields offset 0, so the whole log is
/// recovered.
pub(crate) fn decode_floor(bytes: &[u8]) -> Offset {
    let body = RECOVERY_FLOOR.open(bytes).unwrap_or_default();
    Offset::saturating(body.try_into().map_or(0, i64::from_be_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_floor() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            "recovery-floor",
            &encode_floor(Offset::saturating(7)),
        );
    }
}
