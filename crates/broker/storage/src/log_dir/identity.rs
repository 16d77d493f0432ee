//! A log directory's identity, clean-shutdown marker and boot id.
//!
//! # Invariants
//! * The clean-shutdown marker is durably removed before any log is written (guarantee
//!   `crash-recovery`).
//! * A reboot is reported at every startup until the controller has accepted a registration
//!   (guarantee `leader-completeness`).
//! * No log is created or opened once the path has stopped leading to the locked directory
//!   (guarantee `unique-node-identity`).

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use ottla_types::{BrokerEpoch, BrokerId};
use uuid::Uuid;

use super::{LogDir, SMALL_BYTES_MAX};
use crate::dir_state::DirState;
use crate::error::{DiskError, LogDirError};
use crate::files::meta::{self, MetaProperties};
use crate::files::read_small_file;

impl LogDir {
    /// Takes the directory offline if it was moved, emptied or unmounted. Open files would keep
    /// working, but new ones would be created where no later startup looks for them.
    pub(super) fn ensure_in_place(&self) -> Result<(), DiskError> {
        if !self.lock.is_displaced() {
            return Ok(());
        }
        let error = io::Error::other("the directory was moved, replaced, emptied or unmounted");
        self.state.check_write("open", self.path(), Err(error))
    }

    /// Permanently binds the directory to a cluster id and to the controller quorum's formation id.
    ///
    /// # Errors
    /// Fails if the directory is bound to different ids (guarantee `unique-node-identity`), or
    /// cannot be written.
    pub fn set_cluster(&self, cluster_id: &str, formation_id: Uuid) -> Result<(), LogDirError> {
        let mut meta = self.meta.lock();
        match &meta.cluster_id {
            Some(found) if found == cluster_id && meta.formation().is_none() => {}
            Some(found) if found == cluster_id && meta.formation_id != formation_id => {
                return Err(LogDirError::Formation);
            }
            Some(found) if found == cluster_id => return Ok(()),
            Some(found) => {
                let expected = cluster_id.to_owned();
                let found = found.clone();
                return Err(LogDirError::ClusterId { expected, found });
            }
            None => {}
        }
        let changed = MetaProperties {
            cluster_id: Some(cluster_id.to_owned()),
            formation_id,
            ..meta.clone()
        };
        self.state
            .replace_file(&self.path().join(meta::META), &changed.encode())?;
        self.state.sync_dir(self.path())?;
        *meta = changed;
        Ok(())
    }

    /// Writes the clean-shutdown marker, so that the next startup skips recovery. Close and
    /// checkpoint all logs first.
    ///
    /// # Errors
    /// Fails if a log is still open or failed to open, or the directory cannot be written.
    pub fn mark_clean_shutdown(
        &self,
        broker_epoch: Option<BrokerEpoch>,
    ) -> Result<(), LogDirError> {
        self.ensure_all_logs_closed()?;
        self.journal.close()?;
        self.state
            .remove_file(&self.path().join(meta::FAILED_SYNC))?;
        let path = self.path().join(meta::CLEAN_SHUTDOWN);
        self.state
            .replace_file(&path, &meta::encode_clean_shutdown(broker_epoch))?;
        Ok(self.state.sync_dir(self.path())?)
    }

    /// Checks that every log is clean: either this process closed it, or it was never opened and is
    /// unwritten or was clean at startup.
    fn ensure_all_logs_closed(&self) -> Result<(), LogDirError> {
        let found = self.find_partitions()?;
        let keys = found.partitions.into_iter();
        let keys = keys.map(|(topic, id)| (topic, id.partition));
        for key in keys.chain(found.unreadable).chain(found.inaccessible) {
            let untouched = || self.clean && !self.checkpoints.lock().opened.contains(&key);
            let is_unwritten =
                || !self.state.is_registered(&key.0, key.1) && self.is_unwritten(&key.0, key.1);
            if !self.state.is_closed(&key.0, key.1) && !untouched() && !is_unwritten() {
                let (topic, partition) = key;
                return Err(LogDirError::NotClosed { topic, partition });
            }
        }
        Ok(())
    }

    /// Persists the current boot id after the controller has accepted the broker's registration.
    /// Later process crashes in this boot then do not count as a possible loss of unsynced data
    /// (guarantee `leader-completeness`).
    ///
    /// # Errors
    /// Fails if the directory cannot be written. It then holds this boot id or the previous one,
    /// and the call can be repeated.
    pub fn confirm_boot(&self) -> Result<(), LogDirError> {
        if !self.boot_recorded.load(Ordering::SeqCst) {
            write_boot(&self.state)?;
            self.state.sync_dir(self.path())?;
            self.boot_recorded.store(true, Ordering::SeqCst);
        }
        Ok(())
    }
}

pub(super) fn open_meta(
    state: &DirState,
    node_id: BrokerId,
) -> Result<(MetaProperties, bool), LogDirError> {
    let path: PathBuf = state.path.join(meta::META);
    let bytes = read_small_file(&*state.files, &path, SMALL_BYTES_MAX);
    let new_id = state.files.new_id();
    let Some(bytes) = state.check_read("read", &path, bytes)? else {
        let meta = MetaProperties {
            cluster_id: None,
            formation_id: Uuid::nil(),
            node_id: node_id.get(),
            directory_id: new_id,
        };
        state.replace_file(&path, &meta.encode())?;
        return Ok((meta, true));
    };
    let mut meta = MetaProperties::decode(&bytes, new_id).map_err(|reason| LogDirError::Meta {
        path: path.clone(),
        reason,
    })?;
    if meta.node_id != node_id.get() {
        return Err(LogDirError::NodeId {
            expected: node_id.get(),
            found: meta.node_id,
        });
    }
    let only_formatted =
        meta.written_by_kafka() && !super::owner::holds_logs(&*state.files, &state.path)?;
    if only_formatted {
        meta.formation_id = meta::NOT_JOINED;
    }
    if only_formatted || meta.directory_id == new_id {
        state.replace_file(&path, &meta.encode())?;
    }
    Ok((meta, only_formatted))
}

/// Removes the clean-shutdown marker and returns its broker epoch. The outer `Option` is `None` if
/// there was no valid marker.
pub(super) fn take_clean_shutdown(
    state: &DirState,
) -> Result<Option<Option<BrokerEpoch>>, DiskError> {
    let path = state.path.join(meta::CLEAN_SHUTDOWN);
    let bytes = state.check_read(
        "read",
        &path,
        read_small_file(&*state.files, &path, SMALL_BYTES_MAX),
    )?;
    state.remove_file(&path)?;
    state.sync_dir(&state.path)?;
    Ok(bytes.as_deref().and_then(meta::decode_clean_shutdown))
}

/// Returns whether the stored boot id is missing or differs from the current one.
pub(super) fn boot_changed(state: &DirState) -> Result<bool, DiskError> {
    let path = state.path.join(meta::BOOT);
    let bytes = state.check_read(
        "read",
        &path,
        read_small_file(&*state.files, &path, SMALL_BYTES_MAX),
    )?;
    let before = bytes.as_deref().and_then(meta::decode_boot);
    Ok(before.is_none() || before != state.files.boot_id())
}

/// Persists the current boot id. Returns `false` on a full disk, which must not prevent startup
/// (guarantee `full-disk-tolerance`); the next startup then assumes a power loss.
pub(super) fn record_boot(state: &DirState) -> Result<bool, DiskError> {
    if !boot_changed(state)? {
        return Ok(true);
    }
    match write_boot(state) {
        Err(error) if error.is_transient() => Ok(false),
        written => written.map(|()| true),
    }
}

fn write_boot(state: &DirState) -> Result<(), DiskError> {
    match state.files.boot_id() {
        Some(boot_id) => {
            state.replace_file(&state.path.join(meta::BOOT), &meta::encode_boot(&boot_id))
        }
        None => state.remove_file(&state.path.join(meta::BOOT)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::OsFiles;

    #[test]
    fn a_directory_that_is_emptied_while_in_use_fails() {
        let root = tempfile::tempdir().unwrap();
        let (dir, _) = LogDir::open(root.path(), BrokerId(1), Arc::new(OsFiles)).unwrap();
        dir.space().unwrap();
        std::fs::remove_file(root.path().join(meta::META)).unwrap();
        assert!(dir.space().is_err() && dir.failed());
    }
}
