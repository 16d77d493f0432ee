//! A file in each of several log directories that records the mount points of all of them and
//! of the journal volume, and the location of the controller's store, at the last start.
//!
//! An unmounted disk looks like a new directory, and a directory that is dropped from `log.dirs`
//! may hold the controller's store. Only the remaining directories can reveal either mistake. A
//! missing or corrupt file is ignored.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tracing::warn;

use ottla_format::LAYOUT;

use super::resolve;
use crate::members::replace_file;

const FILE: &str = "ottla-layout";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Layout {
    /// The mount points of the log directories.
    mounts: BTreeSet<PathBuf>,
    /// The log directory with the controller's store.
    pub(super) store: Option<PathBuf>,
}

impl Layout {
    /// Combines what the directories have recorded.
    pub(super) fn read(dirs: &[PathBuf]) -> Layout {
        let mut layout = Layout::default();
        for dir in dirs.iter().filter(|dir| is_used(dir)) {
            let bytes = fs::read(dir.join(FILE)).unwrap_or_default();
            for line in LAYOUT.open_text(&bytes).unwrap_or_default().lines() {
                match line.split_once(' ') {
                    Some(("mount", path)) => drop(layout.mounts.insert(path.into())),
                    Some(("store", path)) => layout.store = Some(path.into()),
                    _ => {}
                }
            }
        }
        layout
    }

    /// Returns the mount point on which `dir` was at the last start, if nothing is mounted there
    /// now and `dir` has no `meta.properties`.
    pub(super) fn missing_mount(&self, dir: &Path) -> Option<&Path> {
        let real = resolve(dir);
        let mut earlier = self.mounts.iter().rev().map(PathBuf::as_path);
        let earlier = earlier.find(|mount| real.starts_with(mount))?;
        let is_mounted = mount_point(&real).is_some_and(|now| now.starts_with(earlier));
        (!is_mounted && !is_used(dir)).then_some(earlier)
    }

    /// Writes the present layout to the directories that are in use.
    pub(super) fn record(dirs: &[PathBuf], journal_dir: Option<&Path>, store: Option<PathBuf>) {
        let before = Layout::read(dirs);
        if dirs.len() == 1 && journal_dir.is_none() && before == Layout::default() {
            return;
        }
        let mount = |dir: &Path| {
            let missing = before.missing_mount(dir).map(Path::to_owned);
            missing.or_else(|| mount_point(&resolve(dir)).map(Path::to_owned))
        };
        let all = dirs.iter().map(PathBuf::as_path).chain(journal_dir);
        let mounts = all.filter_map(mount).collect();
        let bytes = Layout { mounts, store }.encode();
        for dir in dirs.iter().filter(|dir| is_used(dir)) {
            if fs::read(dir.join(FILE)).ok().as_ref() != Some(&bytes)
                && let Err(error) = replace_file(dir, FILE, &bytes)
            {
                warn!(%error, path = %dir.display(), "record the layout of the log directories");
            }
        }
    }

    /// Durably removes what `dir` has recorded.
    pub(super) fn remove(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(FILE)) {
            Ok(()) => fs::File::open(dir)?.sync_all(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mounts = self.mounts.iter().map(|path| ("mount", path));
        let lines = mounts.chain(self.store.iter().map(|path| ("store", path)));
        let lines = lines.map(|(kind, path)| format!("{kind} {}\n", path.display()));
        LAYOUT.seal(String::from_iter(lines).as_bytes())
    }
}

fn is_used(dir: &Path) -> bool {
    dir.join("meta.properties").exists()
}

/// Returns the mount point of the file system that contains `path`, or `None` for the root file
/// system. `path` need not exist.
fn mount_point(path: &Path) -> Option<&Path> {
    let device = |path: &Path| Some(fs::metadata(path).ok()?.dev());
    path.ancestors().find(|ancestor| {
        let devices = device(ancestor).zip(ancestor.parent().and_then(device));
        devices.is_some_and(|(own, outer)| own != outer)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_mount_is_remembered_while_its_directory_is_in_log_dirs() {
        let root = tempfile::tempdir().unwrap();
        let [a, disk, new] = ["a", "disk", "new"].map(|name| resolve(&root.path().join(name)));
        let dirs = [a.clone(), disk.join("ottla"), new.clone()];
        let mounts = [disk.clone()].into();
        let store = None;
        replace_file(&a, "meta.properties", b"").unwrap();
        replace_file(&a, FILE, &Layout { mounts, store }.encode()).unwrap();
        for _ in 0..2 {
            let layout = Layout::read(&dirs);
            let missing = dirs.each_ref().map(|dir| layout.missing_mount(dir));
            assert_eq!(missing, [None, Some(&*disk), None]);
            Layout::record(&dirs, None, None);
        }
        Layout::record(&dirs[..1], None, None);
        assert_eq!(Layout::read(&dirs).missing_mount(&dirs[1]), None);
    }

    #[test]
    fn golden_layout_file() {
        let layout = Layout {
            mounts: ["/disk1".into(), "/disk2".into()].into(),
            store: Some("/disk1/ottla".into()),
        };
        ottla_golden::check_bytes(ottla_types::Level::V2, FILE, &layout.encode());
    }
}
