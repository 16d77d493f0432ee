//! Checks several log directories against each other, and finds the node's own files among them.

pub(crate) mod journal;
mod layout;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use tracing::{error, warn};

use ottla_broker::{BrokerConfig, BrokerHandle};
use ottla_config::ServerConfig;
use ottla_controller::{STORE_DIRECTORY, has_store};
use ottla_storage::DirOwner;

use self::layout::Layout;
use crate::exit::ExitReason;

/// Points the configuration at the log directory that already holds the controller's store or the
/// history of events, so that the order of `log.dirs` matters only on the first start.
pub(crate) fn locate_node_files(config: &mut ServerConfig) -> Result<(), ExitReason> {
    check_paths(&config.log_dirs)?;
    journal::check_place(config)?;
    let is_default = config
        .statics()
        .value("metadata.log.dir")
        .is_none_or(str::is_empty);
    let layout = Layout::read(&config.log_dirs);
    let is_mounted = |dir: &&PathBuf| layout.missing_mount(dir).is_none();
    let dirs = || config.log_dirs.iter().filter(is_mounted);
    let with_store = dirs().filter(|dir| is_default && has_store(&dir.join(STORE_DIRECTORY)));
    let with_store = Vec::from_iter(with_store);
    if config.roles.controller
        && let [first, second, ..] = &with_store[..]
    {
        return Err(ExitReason::Start(format!(
            "both {} and {} hold a controller's store: set metadata.log.dir to the one that was used \
             last; nothing was changed",
            first.display(),
            second.display()
        )));
    }
    if config.roles.controller && with_store.is_empty() {
        let lost = if is_default {
            layout
                .store
                .as_ref()
                .filter(|store| !dirs().any(|dir| resolve(dir) == **store))
        } else {
            Some(&config.metadata_log_dir)
                .filter(|dir| !is_mounted(dir) && !has_store(&dir.join(STORE_DIRECTORY)))
        };
        if let Some(lost) = lost {
            return Err(ExitReason::Start(format!(
                "the controller's store belongs in {}, which is not mounted or no longer in \
                 log.dirs: restore that. If this node has moved, stop any process that uses that \
                 directory, and copy {STORE_DIRECTORY} from there to a log directory. Only if the \
                 store is lost, set metadata.log.dir to another directory to start with an empty \
                 one; nothing was changed",
                lost.display()
            )));
        }
    }
    let with_events = || dirs().find(|dir| dir.join(ottla_events::FILE_NAME).exists());
    let home = with_store.first().copied().or_else(with_events);
    if let Some(home) = home.or_else(|| dirs().next()).cloned() {
        if is_default {
            config.metadata_log_dir.clone_from(&home);
        }
        config.log_dir = home;
    }
    Ok(())
}

/// Keeps the broker from using the log directories whose disk is not mounted. Its replicas would
/// fill the file system under the mount point, and vanish when the disk is mounted again.
pub(crate) fn leave_out_unmounted(config: &mut BrokerConfig) {
    let layout = Layout::read(&config.server.log_dirs);
    for dir in std::mem::take(&mut config.log_dirs) {
        if let Some(mount) = layout.missing_mount(&dir.path) {
            error!(path = %dir.path.display(), mount_point = %mount.display(),
                "the disk of a log directory is not mounted, starting without it");
            config.unusable_dirs.push(dir.path);
        } else {
            config.log_dirs.push(dir);
        }
    }
}

/// Returns whether `dir` belongs on a disk that is not mounted.
pub(crate) fn is_unmounted(config: &ServerConfig, dir: &Path) -> bool {
    Layout::read(&config.log_dirs).missing_mount(dir).is_some()
}

/// Writes the layout file (mount points and the store's location) that the next start checks, once
/// the broker has the cluster's metadata.
pub(crate) async fn record_layout(config: Arc<ServerConfig>, broker: BrokerHandle) {
    let mut images = broker.image_changes();
    while broker.image().cluster_id.is_none() {
        if images.changed().await.is_err() {
            return;
        }
    }
    let record = move || {
        let store = &config.metadata_log_dir;
        let is_inside = config.roles.controller && config.log_dirs.contains(store);
        let journal_dir = config.journal_dir.as_deref();
        Layout::record(
            &config.log_dirs,
            journal_dir,
            is_inside.then(|| resolve(store)),
        );
        if let Err(error) = journal::label(&config, broker.image().cluster_id.clone()) {
            warn!(%error, "record the cluster id on the journal volume");
        }
    };
    let _ = tokio::task::spawn_blocking(record).await;
}

/// Removes the layout files of a node's copy, because they name the original's paths. The next start
/// records the copy's own.
pub(crate) fn forget_layout(config: &ServerConfig) -> Result<(), ExitReason> {
    config.log_dirs.iter().try_for_each(|dir| {
        Layout::remove(dir).map_err(|error| {
            let dir = dir.display();
            ExitReason::Start(format!("directory {dir} cannot be written: {error}"))
        })
    })
}

/// Rejects a directory that is named twice or lies inside another, also through a symbolic link.
fn check_paths(dirs: &[PathBuf]) -> Result<(), ExitReason> {
    let real = Vec::from_iter(dirs.iter().map(|dir| resolve(dir)));
    for (at, inner) in real.iter().enumerate() {
        let mut others = (0..real.len()).filter(|other| *other != at);
        if let Some(outer) = others.find(|other| inner.starts_with(&real[*other])) {
            let relation = if *inner == real[outer] {
                "is the same directory as"
            } else {
                "is inside"
            };
            let inner = dirs[at].display();
            let outer = dirs[outer].display();
            return Err(ExitReason::Config(format!(
                "log.dirs: {inner} {relation} {outer}"
            )));
        }
    }
    Ok(())
}

/// Returns the absolute path, without symbolic links in the part that exists.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |parent: &Path| {
        let rest = path.strip_prefix(parent).ok()?;
        Some(parent.canonicalize().ok()?.join(rest))
    };
    let found = path.ancestors().find_map(real);
    found.unwrap_or_else(|| path.clone())
}

/// Returns why two log directories of one node and cluster id cannot be used together.
pub(crate) fn conflict(a: &DirOwner, b: &DirOwner) -> Option<&'static str> {
    if a.directory_id == b.directory_id && !a.directory_id.is_nil() {
        return Some("has the same directory.id as, and so is a copy of,");
    }
    let formations = a.formation_id.zip(b.formation_id);
    formations
        .filter(|(a, b)| a != b)
        .map(|_| "belongs to another formation of the controllers than")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_and_nested_directories_are_rejected() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("a")).unwrap();
        std::os::unix::fs::symlink("a", root.path().join("link")).unwrap();
        for (other, problem) in [
            ("ab", ""),
            ("a/", "same directory"),
            ("link", "same directory"),
            ("a/new", "is inside"),
            ("link/new/er", "is inside"),
            ("", "is inside"),
        ] {
            match check_paths(&["a", other].map(|name| root.path().join(name))) {
                Ok(()) => assert_eq!(problem, "", "{other}"),
                Err(reason) => assert!(
                    !problem.is_empty() && reason.to_string().contains(problem),
                    "{other}"
                ),
            }
        }
    }
}
