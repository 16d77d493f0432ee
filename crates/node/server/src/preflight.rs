//! Validates a node's data directories before anything is written to them (guarantee
//! `no-unrequested-deletion`).
//!
//! Opening RocksDB rewrites its files, so the controller's store has its own `meta.properties`,
//! which is read instead. The broker and controller repeat these checks once they hold the
//! directory locks.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_broker::{BrokerConfig, check_cluster};
use ottla_config::{QuorumConfig, ServerConfig};
use ottla_controller::{ControllerHandle, OldStore, STORE_DIRECTORY, has_store};
use ottla_metadata::CommandError;
use ottla_storage::{DirOwner, JournalVolume, LogDirError, MetaError, OsFiles, check_formats};
use ottla_types::{BrokerId, Levels, with_causes};
use rustix::{
    fs::{Access, FlockOperation, Mode},
    io::Errno,
};
use tracing::{info, warn};

use crate::exit::ExitReason;

/// Why a directory of Kafka's is refused, and what to do.
pub(crate) const KAFKA_DATA: &str = "holds data of Apache Kafka, whose metadata Ottla cannot read \
    from KRaft or ZooKeeper: use an empty directory or volume, and copy the topics from a running \
    Kafka with `ottla mirror` (docs/guide/migration.md)";

/// What it means that another process has locked a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Locks {
    Refused,
    /// The node itself may be running. Its locks are not even tested, which could make its start fail.
    Ignored,
}

/// Node and cluster identity read from data directories that passed the startup checks.
#[derive(Clone)]
pub(crate) struct Preflight {
    /// Cluster id from `cluster.id`, or else from a `meta.properties`, such as one written by
    /// `kafka-storage.sh format`.
    pub(crate) cluster_id: Option<String>,
    node_id: BrokerId,
    locks: Locks,
    supported_levels: Levels,
    log_owner: Option<DirOwner>,
    store: PathBuf,
    store_owner: Option<DirOwner>,
}

impl Preflight {
    /// Checks the directories against the configuration and each other. Writes nothing.
    pub(crate) fn check(config: &ServerConfig) -> Result<Preflight, ExitReason> {
        Preflight::check_with(config, Locks::Refused)
    }

    /// Like [`Preflight::check`], for directories that may be in use.
    pub(crate) fn check_with(config: &ServerConfig, locks: Locks) -> Result<Preflight, ExitReason> {
        let store = config.metadata_log_dir.join(STORE_DIRECTORY);
        let mut found = Preflight {
            cluster_id: config.cluster_id.clone(),
            node_id: config.node_id,
            locks,
            supported_levels: config.cluster.supported_levels,
            log_owner: None,
            store: store.clone(),
            store_owner: None,
        };
        if config.roles.broker {
            found.check_log_dirs(&config.log_dirs)?;
            if let Some(dir) = &config.journal_dir {
                found.check_journal_dir(dir)?;
            }
            check_journals_present(config)?;
        }
        if !config.roles.controller {
            return Ok(found);
        }
        found.store_owner = found.check_dir(&store, "LOCK")?;
        // The `meta.properties` in `metadata.log.dir` matters only until the controller's store has
        // its own cluster id.
        let is_new = !has_store(&store);
        let unformed = found
            .store_owner
            .as_ref()
            .is_some_and(|owner| owner.cluster_id.is_none());
        if is_new {
            // The label of an emptied store is written again, at first without a cluster id.
            found.store_owner = None;
        }
        if is_new || unformed {
            found.check_dir(&config.metadata_log_dir, ".lock")?;
        }
        let joined = found
            .log_owner
            .as_ref()
            .is_some_and(|owner| owner.formation_id.is_some());
        let voters = match &config.quorum {
            QuorumConfig::BootstrapServers(servers) => servers.len(),
            quorum => quorum.voters().len(),
        };
        if joined && is_new && voters == 1 {
            // The only controller would form a new quorum and then reject its own broker.
            return Err(rejected(&CommandError::ForgottenByControllers));
        }
        Ok(found)
    }

    /// Checks the log directories. A directory with an I/O error is tolerated as long as another
    /// directory is usable.
    fn check_log_dirs(&mut self, dirs: &[PathBuf]) -> Result<(), ExitReason> {
        let has_usable = dirs.iter().any(|dir| is_usable(dir));
        let mut owners: Vec<(&PathBuf, DirOwner)> = Vec::new();
        for dir in dirs.iter().filter(|dir| !has_usable || is_usable(dir)) {
            let Some(owner) = self.check_dir(dir, ".lock")? else {
                continue;
            };
            for (other, theirs) in &owners {
                if let Some(conflict) = crate::log_dirs::conflict(&owner, theirs) {
                    let dir = dir.display();
                    let other = other.display();
                    return Err(ExitReason::Start(format!(
                        "directory {dir} {conflict} {other}; nothing was changed"
                    )));
                }
            }
            owners.push((dir, owner));
        }
        let owners = owners.into_iter().map(|(_, owner)| owner);
        self.log_owner = owners.max_by_key(|owner| owner.formation_id);
        Ok(())
    }

    /// Checks that `ottla.journal.dir` is new or this node's. It does not decide which cluster the node
    /// belongs to, so that emptying the log directories is enough to start afresh.
    fn check_journal_dir(&self, dir: &Path) -> Result<(), ExitReason> {
        let refuse = |reason| ExitReason::Start(format!("ottla.journal.dir: {reason}"));
        match self.clone().check_dir(dir, ".lock") {
            Ok(Some(owner)) if !owner.directory_id.is_nil() => Err(refuse(format!(
                "{} is a log directory, so the volumes may be swapped; nothing was changed",
                dir.display()
            ))),
            Ok(_) => Ok(()),
            Err(ExitReason::Start(reason)) => Err(refuse(reason)),
            Err(other) => Err(other),
        }
    }

    fn check_dir(&mut self, dir: &Path, lock: &str) -> Result<Option<DirOwner>, ExitReason> {
        let reject = |reason: String| {
            ExitReason::Start(format!(
                "directory {} {reason}; nothing was changed",
                dir.display()
            ))
        };
        let failed =
            |error: LogDirError| reject(format!("cannot be used: {}", with_causes(&error)));
        if self.locks == Locks::Refused && is_locked(&dir.join(lock)) {
            return Err(reject("is locked by another process".to_owned()));
        }
        if holds_kafka_data(dir) {
            return Err(reject(KAFKA_DATA.to_owned()));
        }
        check_writable(dir)
            .map_err(|error| reject(format!("is not writable: {error}{}", owner_advice(dir))))?;
        check_formats(&OsFiles, dir, self.supported_levels)
            .map_err(|error| reject(format!("cannot be used: {error}")))?;
        let Some(owner) = DirOwner::read(&OsFiles, dir).map_err(failed)? else {
            return Ok(None);
        };
        if owner.node_id != self.node_id {
            return Err(reject(format!(
                "belongs to node {}, this is node {}",
                owner.node_id, self.node_id
            )));
        }
        if let Some(found) = &owner.cluster_id {
            let expected = self.cluster_id.get_or_insert_with(|| found.clone());
            if expected != found {
                return Err(reject(format!(
                    "belongs to cluster {found:?}, but cluster.id or another directory of this node names \
                     {expected:?} (\"meta.properties\" in docs/operations/recovery.md)"
                )));
            }
        }
        Ok(Some(owner))
    }

    /// Waits until the controllers confirm that the broker belongs to their cluster.
    pub(crate) async fn check_controllers(&self, config: &BrokerConfig) -> Result<(), ExitReason> {
        let Some(cluster_id) = &self.cluster_id else {
            return Ok(());
        };
        info!(
            cluster_id,
            "waiting for a controller to confirm the cluster"
        );
        let formation_id = self.log_owner.as_ref().and_then(|owner| owner.formation_id);
        let checked = check_cluster(
            &config.connectors.controller,
            &config.controllers,
            cluster_id,
            formation_id,
            self.supported_levels,
        )
        .await;
        checked.map_err(|error| rejected(&error))
    }

    /// Reads the controller's store if it must be migrated.
    pub(crate) fn old_store(&self) -> Option<OldStore> {
        OldStore::read(&self.store, self.supported_levels)
    }

    /// Writes the node id to the `meta.properties` of a new controller store, before the store is
    /// opened.
    pub(crate) async fn label_new_store(&self) {
        if !has_store(&self.store) {
            self.label_store(None).await;
        }
    }

    /// Closes the controller store, which holds SCRAM credentials, to all but its owner and group.
    pub(crate) fn restrict_store(&self) {
        let restricted = rustix::fs::stat(&self.store).and_then(|stat| {
            rustix::fs::chmod(&self.store, Mode::from_raw_mode(stat.st_mode) - Mode::RWXO)
        });
        if let Err(error) = restricted {
            warn!(%error, "failed to restrict the permissions of the controller's store");
        }
    }

    /// Adds the cluster id to the `meta.properties` of the controller store once the quorum has
    /// formed.
    pub(crate) async fn label_formed_store(self, controller: ControllerHandle) {
        if self
            .store_owner
            .as_ref()
            .is_none_or(|owner| owner.cluster_id.is_none())
            && let Some(cluster_id) = controller.wait_formed().await
        {
            self.label_store(Some(cluster_id)).await;
        }
    }

    async fn label_store(&self, cluster_id: Option<String>) {
        let store = self.store.clone();
        let node_id = self.node_id;
        let write = move || DirOwner::write(Arc::new(OsFiles), &store, node_id, cluster_id);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(%error, "failed to write meta.properties of the controller's store");
        }
    }
}

/// Returns whether a directory can be written, and its identity read without an I/O error.
pub(crate) fn is_usable(dir: &Path) -> bool {
    is_writable(dir) && !matches!(DirOwner::read(&OsFiles, dir), Err(LogDirError::Disk(_)))
}

/// Returns whether this user may write a directory, or create it.
pub(crate) fn is_writable(dir: &Path) -> bool {
    check_writable(dir).is_ok()
}

/// Returns whether Kafka has stored logs in the directory, rather than only formatted it.
pub(crate) fn holds_kafka_data(dir: &Path) -> bool {
    match DirOwner::read(&OsFiles, dir) {
        Ok(owner) => owner.is_some_and(|owner| owner.used_by_kafka),
        Err(error) => matches!(
            error,
            LogDirError::Meta {
                reason: MetaError::ZooKeeper,
                ..
            }
        ),
    }
}

/// Returns advice for an error message if the directory, or its nearest existing parent, belongs to
/// another user.
fn owner_advice(dir: &Path) -> String {
    let own = rustix::process::geteuid().as_raw();
    let stat = dir.ancestors().find_map(|path| rustix::fs::stat(path).ok());
    let owner = stat.map(|stat| stat.st_uid).filter(|owner| *owner != own);
    owner.map_or_else(String::new, |owner| {
        format!(
            ". It belongs to uid {owner}, and this node runs as uid {own}: `chown -R {own}` it, or \
             run the node as its owner (in a compose file, `user: \"{owner}\"`)"
        )
    })
}

/// Checks the directory, or the parent in which it would be created.
fn check_writable(dir: &Path) -> Result<(), Errno> {
    let existing = dir.ancestors().find(|path| path.exists());
    existing.map_or(Ok(()), |ancestor| {
        rustix::fs::access(ancestor, Access::WRITE_OK)
    })
}

fn rejected(error: &dyn std::fmt::Display) -> ExitReason {
    ExitReason::Fatal(format!("the quorum rejected this broker: {error}"))
}

/// Refuses a start if a log directory needs a journal that is not on the journal volume.
fn check_journals_present(config: &ServerConfig) -> Result<(), ExitReason> {
    for dir in &config.log_dirs {
        JournalVolume::ensure_present(&OsFiles, dir, config.journal_dir.as_deref()).map_err(
            |error| ExitReason::Start(format!("{}; nothing was changed", with_causes(&error))),
        )?;
    }
    Ok(())
}

/// Returns whether another process has locked `path`. Checks both `flock` (Ottla's log directory)
/// and `fcntl` (RocksDB and Kafka), which do not exclude each other.
pub(crate) fn is_locked(path: &Path) -> bool {
    let operation = FlockOperation::NonBlockingLockShared;
    File::open(path).is_ok_and(|file| {
        rustix::fs::flock(&file, operation) == Err(Errno::WOULDBLOCK)
            || matches!(
                rustix::fs::fcntl_lock(&file, operation),
                Err(Errno::AGAIN | Errno::ACCESS)
            )
    })
}

#[cfg(test)]
mod tests;
