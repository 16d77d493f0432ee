//! Checks where `ottla.journal.dir` is, and labels it with the node's identity.

use std::{os::unix::fs::MetadataExt as _, path::Path, sync::Arc};

use tracing::warn;

use ottla_config::ServerConfig;
use ottla_storage::{DirOwner, DiskError, OsFiles};

use super::{layout::Layout, resolve};
use crate::exit::ExitReason;

/// The types of tmpfs and ramfs: see statfs(2).
const MEMORY_FILE_SYSTEMS: [rustix::fs::FsWord; 2] = [0x0102_1994, 0x8584_58f6];

/// Rejects a journal directory that overlaps a log directory, or whose volume is not mounted. The
/// journal would be written under the mount point, and vanish when the volume is mounted again.
///
/// Also rejects a journal in memory for logs on a disk: it holds the only synced copy of the newest
/// acknowledged records.
pub(super) fn check_place(config: &ServerConfig) -> Result<(), ExitReason> {
    let Some(dir) = of_broker(config) else {
        return Ok(());
    };
    let real = resolve(dir);
    let overlaps = |other: &Path| other.starts_with(&real) || real.starts_with(other);
    if let Some(log_dir) = config.log_dirs.iter().find(|dir| overlaps(&resolve(dir))) {
        return Err(ExitReason::Config(format!(
            "ottla.journal.dir: {} overlaps the log directory {}; unset it to keep the journal there",
            dir.display(),
            log_dir.display()
        )));
    }
    match Layout::read(&config.log_dirs).missing_mount(dir) {
        Some(mount) => Err(ExitReason::Start(format!(
            "ottla.journal.dir: nothing is mounted on {}, as it was at the last start: mount the \
             journal volume, or unset the key; nothing was changed",
            mount.display()
        ))),
        None if is_in_memory(dir) && !config.log_dirs.iter().all(|dir| is_in_memory(dir)) => {
            Err(ExitReason::Config(format!(
                "ottla.journal.dir: {} is in memory, so a power loss would lose acknowledged \
                 records: move that directory to a disk and name it there, or, if the node last \
                 stopped cleanly, unset the key; nothing was changed",
                dir.display()
            )))
        }
        None => Ok(()),
    }
}

/// Returns whether `dir`, which need not exist, is on a tmpfs or a ramfs.
fn is_in_memory(dir: &Path) -> bool {
    let real = resolve(dir);
    let found = real
        .ancestors()
        .find_map(|path| rustix::fs::statfs(path).ok());
    found.is_some_and(|found| MEMORY_FILE_SYSTEMS.contains(&found.f_type))
}

/// Labels a new journal directory with the node id, and warns if it is not on a volume of its own.
pub(crate) fn claim(config: &ServerConfig) -> Result<(), ExitReason> {
    let Some(dir) = of_broker(config) else {
        return Ok(());
    };
    label(config, None).map_err(|error| {
        let error = ottla_types::with_causes(&error);
        ExitReason::Start(format!(
            "ottla.journal.dir: {} cannot be written: {error}",
            dir.display()
        ))
    })?;
    let device = |path: &Path| Some(path.ancestors().find_map(|dir| dir.metadata().ok())?.dev());
    if config
        .log_dirs
        .iter()
        .any(|log_dir| device(&resolve(log_dir)) == device(dir))
    {
        warn!(path = %dir.display(),
            "ottla.journal.dir is on the file system of a log directory, so it adds no throughput");
    }
    Ok(())
}

/// Writes the journal directory's `meta.properties`, if that is missing or lacks `cluster_id`.
pub(super) fn label(config: &ServerConfig, cluster_id: Option<String>) -> Result<(), DiskError> {
    let Some(dir) = of_broker(config) else {
        return Ok(());
    };
    match DirOwner::read(&OsFiles, dir) {
        Ok(Some(owner)) if cluster_id.is_none() || owner.cluster_id == cluster_id => Ok(()),
        // A running node must not create the directory again under a lost mount.
        Ok(None) | Err(_) if cluster_id.is_some() => Ok(()),
        Ok(_) | Err(_) => DirOwner::write(Arc::new(OsFiles), dir, config.node_id, cluster_id),
    }
}

fn of_broker(config: &ServerConfig) -> Option<&Path> {
    config
        .journal_dir
        .as_deref()
        .filter(|_| config.roles.broker)
}
