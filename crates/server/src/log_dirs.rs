//! Checks several log directories against each other, and finds the node's own files among them.

use std::path::{Path, PathBuf};

use ottla_config::ServerConfig;
use ottla_controller::{STORE_DIRECTORY, has_store};
use ottla_storage::DirOwner;

use crate::exit::ExitReason;

/// Points the configuration at the log directory that already holds the controller's store or the
/// history of events, so that the order of `log.dirs` matters only on the first start.
pub(crate) fn locate_node_files(config: &mut ServerConfig) -> Result<(), ExitReason> {
    check_paths(&config.log_dirs)?;
    let is_default = config
        .statics()
        .value("metadata.log.dir")
        .is_none_or(str::is_empty);
    let dirs = || config.log_dirs.iter();
    let with_store = dirs().filter(|dir| is_default && has_store(&dir.join(STORE_DIRECTORY)));
    let with_store = Vec::from_iter(with_store);
    if let ([first, second, ..], true) = (&with_store[..], config.roles.controller) {
        return Err(ExitReason::Start(format!(
            "both {} and {} hold a controller's store: set metadata.log.dir to the one that was used \
             last; nothing was changed",
            first.display(),
            second.display()
        )));
    }
    let with_events = || dirs().find(|dir| dir.join(ottla_events::FILE_NAME).exists());
    if let Some(home) = with_store.first().copied().or_else(with_events).cloned() {
        if is_default {
            config.metadata_log_dir.clone_from(&home);
        }
        config.log_dir = home;
    }
    Ok(())
}

/// Rejects a directory that is named twice or lies inside another, also through a symbolic link.
fn check_paths(dirs: &[PathBuf]) -> Result<(), ExitReason> {
    let resolve = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let real = |parent: &Path| {
            Some(
                parent
                    .canonicalize()
                    .ok()?
                    .join(path.strip_prefix(parent).ok()?),
            )
        };
        path.ancestors()
            .find_map(real)
            .unwrap_or_else(|| path.clone())
    };
    let real = Vec::from_iter(dirs.iter().map(|dir| resolve(dir)));
    for (at, inner) in real.iter().enumerate() {
        let mut others = (0..real.len()).filter(|other| *other != at);
        if let Some(outer) = others.find(|other| inner.starts_with(&real[*other])) {
            let relation = if *inner == real[outer] {
                "is the same directory as"
            } else {
                "is inside"
            };
            let (inner, outer) = (dirs[at].display(), dirs[outer].display());
            return Err(ExitReason::Config(format!(
                "log.dirs: {inner} {relation} {outer}"
            )));
        }
    }
    Ok(())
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
