//! A journal volume: a directory on another device for the journal files of a node's log directories
//! (docs/internals/storage.md#journal-volume).
//!
//! Each log directory has a subdirectory that is named after its `directory.id`, and shares no file
//! or lock with the others. Its control file stays with its logs, so a start knows whether it needs
//! the volume. That file's journal id identifies the journal, in whichever subdirectory it is: the
//! `directory.id` changes if `meta.properties` is removed or damaged.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_types::TopicId;

use super::control::{self, Control, FileName, Location};
use crate::dir_state::DirState;
use crate::error::{DiskError, LogDirError};
use crate::files::meta;
use crate::files::{Entry, Files, Lock};

/// The name of a log directory's subdirectory continues with its `directory.id`.
const SHARE_PREFIX: &str = "journal-";

/// An open journal volume. It is locked against other processes until it is dropped.
#[derive(Debug)]
pub struct JournalVolume {
    path: PathBuf,
    files: Arc<dyn Files>,
    /// The subdirectories in which a log directory with another id has found its journal.
    adopted: Mutex<Vec<PathBuf>>,
    _lock: Box<dyn Lock>,
}

/// Why a log directory cannot use its journal volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalVolumeProblem {
    /// An I/O error has occurred, or a file was removed. The journal is in the log directory until
    /// the next start.
    Failed,
    /// The volume has space for less than half of the journal.
    Full,
}

impl JournalVolume {
    /// Opens and locks the directory `path`, creating it if missing.
    ///
    /// # Errors
    /// Fails if another process uses the directory, or it cannot be written.
    pub fn open(path: &Path, files: Arc<dyn Files>) -> Result<Arc<JournalVolume>, LogDirError> {
        let state = DirState::new(Arc::clone(&files), path.to_owned());
        create(&state).map_err(LogDirError::JournalVolume)?;
        let lock_path = path.join(meta::LOCK);
        let lock = match files.lock(&lock_path) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(LogDirError::Locked { path: lock_path });
            }
            result => state.check_read("lock", &lock_path, result),
        };
        Ok(Arc::new(JournalVolume {
            path: path.to_owned(),
            files,
            adopted: Mutex::default(),
            _lock: lock.map_err(LogDirError::JournalVolume)?,
        }))
    }

    /// Checks, without changing anything, what opening `log_dir` checks: that it needs no journal that
    /// is absent. `volume` is the path of the journal volume, if there is one.
    ///
    /// # Errors
    /// Fails with [`LogDirError::JournalAbsent`], or if the volume cannot be read.
    pub fn ensure_present(
        files: &dyn Files,
        log_dir: &Path,
        volume: Option<&Path>,
    ) -> Result<(), LogDirError> {
        let entries = files.list(log_dir).unwrap_or_default();
        search(files, log_dir, &entries, &FileName::among(&entries), volume).map(drop)
    }

    /// Returns the subdirectories that have journal files and belong to none of `directory_ids`.
    pub fn unclaimed(&self, directory_ids: &[Uuid]) -> Vec<PathBuf> {
        let own = Vec::from_iter(directory_ids.iter().map(|id| name_of(*id)));
        let list = |path: &Path| self.files.list(path).unwrap_or_default().into_iter();
        let others = list(&self.path).filter(|entry| !own.contains(&entry.name));
        let paths = others.map(|entry| self.path.join(entry.name));
        paths
            .filter(|path| !self.adopted.lock().contains(path))
            .filter(|path| list(path).any(|file| FileName::parse(&file.name).is_some()))
            .collect()
    }

    /// Creates the subdirectory of one of `count` log directories, and lists its journal files.
    pub(super) fn open_share(
        self: &Arc<Self>,
        directory_id: Uuid,
        count: usize,
    ) -> Result<(Share, Vec<FileName>), DiskError> {
        let path = self.path.join(name_of(directory_id));
        let dir = DirState::one_of(count, Arc::clone(&self.files), path).of_journal_volume();
        create(&dir)?;
        let files = FileName::among(&control::list(&dir)?);
        let share = Share {
            dir: Arc::new(dir),
            count,
            volume: Arc::clone(self),
        };
        Ok((share, files))
    }
}

/// One log directory's part of a journal volume.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) dir: Arc<DirState>,
    /// How many log directories the volume serves.
    count: usize,
    volume: Arc<JournalVolume>,
}

impl Share {
    /// Returns the space that this journal may take: all journals together leave a quarter of the
    /// volume free.
    pub(super) fn bytes_max(&self) -> u64 {
        self.dir.volume_bytes() / 4 * 3 / self.count as u64
    }

    /// Returns the file system without the cache of descriptors.
    pub(super) fn files(&self) -> Arc<dyn Files> {
        Arc::clone(&self.volume.files)
    }
}

/// The files of a log directory's journal in the subdirectory of an earlier `directory.id`.
#[derive(Debug)]
pub(super) struct Adopted {
    pub(super) dir: DirState,
    pub(super) files: Vec<FileName>,
}

impl Adopted {
    /// Finds the journal that `log_dir`, which has the files `entries`, needs, unless it is among the
    /// files that were `found` there and in its own subdirectory.
    pub(super) fn find(
        log_dir: &DirState,
        entries: &[Entry],
        found: &[FileName],
        volume: Option<&Arc<JournalVolume>>,
    ) -> Result<Option<Adopted>, LogDirError> {
        let files = volume.map_or(&*log_dir.files as &dyn Files, |volume| &*volume.files);
        let path = volume.map(|volume| volume.path.as_path());
        let located = search(files, &log_dir.path, entries, found, path)?;
        Ok(located.zip(volume).map(|((path, files), volume)| {
            tracing::warn!(dir = %log_dir.path.display(), journal = %path.display(),
                "the directory.id has changed, replaying the journal of the earlier one");
            volume.adopted.lock().push(path.clone());
            let dir = DirState::new(Arc::clone(&volume.files), path).of_journal_volume();
            Adopted { dir, files }
        }))
    }

    /// Removes the files, once their journal is superseded. Any that remain are reported as unclaimed
    /// at the next start.
    pub(super) fn remove(&self) {
        let dir = &self.dir;
        let mut paths = self.files.iter().map(|name| name.path(dir));
        let removed = paths.try_for_each(|path| dir.remove_file(&path));
        if let Err(error) = removed.and_then(|()| dir.sync_dir(&dir.path)) {
            tracing::warn!(path = %dir.path.display(), %error, "remove a replayed journal");
        }
    }
}

/// Searches all subdirectories of `volume` for the journal that the control file among the `entries` of
/// `log_dir` names. Returns `None` if that needs no volume, or is among the files already `found`.
fn search(
    files: &dyn Files,
    log_dir: &Path,
    entries: &[Entry],
    found: &[FileName],
    volume: Option<&Path>,
) -> Result<Option<(PathBuf, Vec<FileName>)>, LogDirError> {
    let is_elsewhere = |control: &Control| {
        control.location == Location::Volume
            && control.files > 0
            && !found.iter().any(|file| file.is_of(*control))
    };
    let Some(control) = Control::latest(entries).filter(is_elsewhere) else {
        return Ok(None);
    };
    // The error for an absent journal would advise to give up one that may only be unreadable.
    let mut failure = None;
    let mut list = |path: &Path| {
        files.list(path).unwrap_or_else(|source| {
            if source.kind() != ErrorKind::NotFound {
                failure = Some(DiskError::Io {
                    operation: "list",
                    path: path.to_owned(),
                    source,
                });
            }
            Vec::new()
        })
    };
    if let Some(volume) = volume {
        let is_share = |entry: &Entry| entry.is_directory && entry.name.starts_with(SHARE_PREFIX);
        for share in list(volume).into_iter().filter(is_share) {
            let path = volume.join(share.name);
            let mut names = FileName::among(&list(&path));
            names.retain(|file| file.is_of(control));
            if !names.is_empty() {
                return Ok(Some((path, names)));
            }
        }
    }
    let absent = || LogDirError::JournalAbsent {
        control: log_dir.join(control.name()),
        files: control.file_pattern(),
    };
    Err(failure.map_or_else(absent, LogDirError::JournalVolume))
}

/// Returns the name of a log directory's subdirectory: its id as in `meta.properties`.
fn name_of(directory_id: Uuid) -> String {
    TopicId::new(directory_id).map_or_else(String::new, |id| format!("{SHARE_PREFIX}{id}"))
}

fn create(dir: &DirState) -> Result<(), DiskError> {
    dir.check_read("create", &dir.path, dir.files.create_dir(&dir.path))?;
    dir.sync_parents();
    Ok(())
}
