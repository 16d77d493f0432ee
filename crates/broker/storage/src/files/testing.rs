//! An in-memory file system that simulates full disks, I/O errors and power loss.
//!
//! The file system promises no more than POSIX (docs/internals/storage.md#directory-changes). On
//! power loss, each unsynced page and each unsynced directory change is kept or lost on its own.
//! Only changes to the same name keep their order, and a rename is atomic. All choices are derived
//! from a seed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::files::{Access, Files as _};

mod calls;
mod damage;
mod disk;
mod seeded;

pub use damage::{FileDamage, JournalBlock, journal_blocks, last_journal_writes};
pub use seeded::Seeded;

use disk::{Bytes, Inner, Node, survive};

/// The faults to inject into [`MemFiles`].
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Remaining disk space in bytes; `None` is unlimited.
    pub space_left: Option<u64>,
    /// Every sync fails.
    pub fail_syncs: bool,
    /// Blocks file syncs until cleared. A blocked sync also covers writes made while it waits.
    pub hold_syncs: bool,
    /// Blocks file writes until cleared, like a frozen file system.
    pub hold_writes: bool,
    /// Every write fails with `EIO`.
    pub fail_writes: bool,
    /// Some files cannot be read.
    pub fail_reads: Option<FailedReads>,
    /// Opening or listing this path, or anything below it, fails with `EACCES`.
    pub forbidden: Option<PathBuf>,
    /// The files below this path are not in the page cache.
    pub uncached: Option<PathBuf>,
    /// Every rename fails with `ENOSPC`.
    pub fail_renames: bool,
    /// Without space left, renames, removals, truncations and overwrites fail with `ENOSPC` too, as
    /// they can on a copy-on-write file system.
    pub copy_on_write: bool,
    /// Every change of a file's size fails with `ENOSPC`.
    pub fail_truncations: bool,
    /// Opening a file or syncing a directory fails with `EMFILE`.
    pub fail_opens: bool,
    /// Capacity of the file cache; `None` is unlimited.
    pub open_files_max: Option<usize>,
    /// Each write call writes only about half of its input.
    pub short_writes: bool,
    /// Simulates a power loss after this many mutating calls.
    pub calls_left: Option<u64>,
    /// Another disk of the same machine. This disk loses power when that one does.
    pub loses_power_with: Option<MemFiles>,
}

/// Files that cannot be read.
#[derive(Clone, Debug)]
pub struct FailedReads {
    /// The path that an affected file was opened with, or a parent directory.
    pub path: PathBuf,
    /// The Linux errno that reads fail with.
    pub errno: i32,
}

impl Faults {
    /// Returns whether the simulated disk refuses even changes that free space or overwrite in
    /// place.
    fn refuses_all_changes(&self) -> bool {
        self.copy_on_write && self.space_left == Some(0)
    }

    fn of_access(&self, path: &Path) -> io::Result<()> {
        match &self.forbidden {
            Some(forbidden) if path.starts_with(forbidden) => {
                Err(io::ErrorKind::PermissionDenied.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    fn of_read(&self, path: &Path) -> io::Result<()> {
        match &self.fail_reads {
            Some(failed) if path.starts_with(&failed.path) => {
                Err(io::Error::from_raw_os_error(failed.errno))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// An in-memory file system. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct MemFiles {
    inner: Arc<Mutex<Inner>>,
    faults_changed: Arc<Condvar>,
}

impl MemFiles {
    /// Creates an empty file system.
    #[must_use]
    pub fn new() -> MemFiles {
        MemFiles::default()
    }

    /// Creates an empty file system that generates UUIDs deterministically from `seed`.
    #[must_use]
    pub fn with_seed(seed: u64) -> MemFiles {
        let files = MemFiles::new();
        files.inner.lock().ids = Some(Seeded(seed));
        files
    }

    /// Returns whether the simulated power loss ([`Faults::calls_left`]) has happened.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.inner.lock().faults.calls_left == Some(0)
    }

    /// Replaces the injected faults.
    pub fn set_faults(&self, faults: Faults) {
        self.inner.lock().faults = faults;
        self.faults_changed.notify_all();
    }

    /// Returns the number of file and directory syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.inner.lock().syncs
    }

    /// Returns the number of writes and syncs attempted after one failed with `EIO`.
    #[must_use]
    pub fn calls_after_failure(&self) -> u64 {
        self.inner.lock().calls_after_failure
    }

    /// Makes the kernel's background write of all unsynced data fail. As on Linux, the data stays
    /// readable and is never written, and each file's next sync fails, even in a later process.
    pub fn fail_writeback(&self) {
        for node in self.inner.lock().live.values() {
            if let Node::File(bytes) = node {
                bytes.lock().fail_writeback();
            }
        }
    }

    /// Returns the file system after a process kill: unsynced data survives and locks are released.
    #[must_use]
    pub fn after_kill(&self) -> MemFiles {
        let inner = self.inner.lock();
        let next = Inner {
            live: inner.live.clone(),
            durable: inner.durable.clone(),
            pending: inner.pending.clone(),
            boot: inner.boot,
            ids: inner.ids.clone(),
            ..Inner::default()
        };
        MemFiles {
            inner: Arc::new(Mutex::new(next)),
            faults_changed: Arc::default(),
        }
    }

    /// Returns the file system after a power loss. `seed` selects which unsynced changes survive.
    #[must_use]
    pub fn after_power_loss(&self, seed: u64) -> MemFiles {
        let mut seeded = Seeded(seed);
        let inner = self.inner.lock();
        let mut names = inner.names_after_power_loss(&mut seeded);
        for node in names.values_mut() {
            if let Node::File(bytes) = node {
                let survived = survive(&bytes.lock(), &mut seeded);
                *node = Node::File(Arc::new(Mutex::new(Bytes::synced(survived))));
            }
        }
        let boot = inner.boot + 1;
        let next = Inner {
            live: names.clone(),
            durable: names,
            boot,
            ids: inner.ids.clone(),
            ..Inner::default()
        };
        MemFiles {
            inner: Arc::new(Mutex::new(next)),
            faults_changed: Arc::default(),
        }
    }

    /// Returns a file's contents, including unsynced writes.
    #[must_use]
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        match self.inner.lock().live.get(path)? {
            Node::File(bytes) => Some(bytes.lock().live.clone()),
            Node::Directory => None,
        }
    }

    /// Durably modifies a file outside the storage layer, to simulate corruption.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(Node::File(bytes)) = self.inner.lock().live.get(path) {
            let mut bytes = bytes.lock();
            change(&mut bytes.live);
            let len = bytes.live.len();
            bytes.changes(0..len);
            bytes.sync();
        }
    }

    /// Overwrites synced bytes at `at` with `new`, to simulate corruption. Returns `false` without
    /// a change if they differ from `old`.
    #[must_use]
    pub fn swap(&self, path: &Path, at: usize, old: &[u8], new: &[u8]) -> bool {
        match self.inner.lock().live.get(path) {
            Some(Node::File(bytes)) => bytes.lock().swap(at, old, new),
            Some(Node::Directory) | None => false,
        }
    }

    /// Durably removes a file outside the storage layer.
    pub fn lose(&self, path: &Path) {
        let mut inner = self.inner.lock();
        inner.live.remove(path);
        inner.durable.remove(path);
    }

    /// Durably copies the files in `dir` to the new directory `to` of the file system `target`.
    ///
    /// # Panics
    /// If `target` refuses a call.
    pub fn copy_dir(&self, dir: &Path, target: &MemFiles, to: &Path) {
        let copy = || {
            target.create_dir(to)?;
            for path in self.paths(dir) {
                let copy = to.join(path.file_name().unwrap_or_default());
                target.open(&copy, Access::Create)?;
                let content = self.content(&path).unwrap_or_default();
                target.corrupt(&copy, |bytes| *bytes = content);
            }
            target.sync_dir(to)?;
            target.sync_dir(to.parent().unwrap_or(to))
        };
        copy().expect("the target has no faults");
    }

    /// Lists all files under `dir`, recursively.
    #[must_use]
    pub fn paths(&self, dir: &Path) -> Vec<PathBuf> {
        let inner = self.inner.lock();
        let files = inner
            .live
            .iter()
            .filter(|(_, node)| matches!(node, Node::File(_)));
        files
            .map(|(path, _)| path.clone())
            .filter(|path| path.starts_with(dir))
            .collect()
    }
}
