//! A journal volume: a directory on another device for the journal files of a node's log directories
//! (docs/internals/storage.md#journal-volume).
//!
//! Each log directory has a subdirectory that is named after its `directory.id`, and shares no file
//! or lock with the others. Its control file stays with its logs, so a start knows whether it needs
//! the volume.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use ottla_types::TopicId;

use super::control::{self, Control, FileName, Location};
use crate::dir_state::DirState;
use crate::error::{DiskError, LogDirError};
use crate::files::meta;
use crate::files::{Entry, Files, Lock};

/// An open journal volume. It is locked against other processes until it is dropped.
#[derive(Debug)]
pub struct JournalVolume {
    path: PathBuf,
    files: Arc<dyn Files>,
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
        directory_id: Uuid,
        volume: Option<&Path>,
    ) -> Result<(), LogDirError> {
        let entries = files.list(log_dir).unwrap_or_default();
        let share = match volume.map(|volume| volume.join(name_of(directory_id))) {
            None => Vec::new(),
            Some(path) => match files.list(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                // The error for an absent journal would advise to give up one that may be whole.
                listed => listed.map_err(|source| {
                    LogDirError::JournalVolume(DiskError::Io {
                        operation: "list",
                        path,
                        source,
                    })
                })?,
            },
        };
        let found = [&entries, &share].map(|entries| FileName::among(entries));
        ensure_found(log_dir, directory_id, &entries, &found.concat())
    }

    /// Returns the subdirectories that have journal files and belong to none of `directory_ids`.
    pub fn unclaimed(&self, directory_ids: &[Uuid]) -> Vec<PathBuf> {
        let own = Vec::from_iter(directory_ids.iter().map(|id| name_of(*id)));
        let list = |path: &Path| self.files.list(path).unwrap_or_default().into_iter();
        let others = list(&self.path).filter(|entry| !own.contains(&entry.name));
        let paths = others.map(|entry| self.path.join(entry.name));
        paths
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

/// Fails if the control file among the `entries` of `log_dir` says that the journal is on a volume, and
/// none of the journal `files` belongs to that journal.
pub(super) fn ensure_found(
    log_dir: &Path,
    directory_id: Uuid,
    entries: &[Entry],
    files: &[FileName],
) -> Result<(), LogDirError> {
    let is_absent = |control: &Control| {
        control.location == Location::Volume
            && control.files > 0
            && files
                .iter()
                .all(|file| file.journal_id != control.journal_id)
    };
    match Control::latest(entries).filter(is_absent) {
        Some(control) => Err(LogDirError::JournalAbsent {
            control: log_dir.join(control.name()),
            name: name_of(directory_id),
        }),
        None => Ok(()),
    }
}

/// Returns the name of a log directory's subdirectory: its id as in `meta.properties`.
fn name_of(directory_id: Uuid) -> String {
    TopicId::new(directory_id).map_or_else(String::new, |id| format!("journal-{id}"))
}

fn create(dir: &DirState) -> Result<(), DiskError> {
    dir.check_read("create", &dir.path, dir.files.create_dir(&dir.path))?;
    dir.sync_parents();
    Ok(())
}
