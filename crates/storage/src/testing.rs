//! A file system in memory that fills up, fails, and loses power.
//!
//! It is stricter than a disk: bytes that were not synced are kept or lost page by page, and names
//! that were not synced are kept up to some point in the order in which they changed. Every choice
//! comes from a seed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

mod calls;
mod disk;
mod seeded;

pub use seeded::Seeded;

use disk::{Bytes, Inner, Node, survive};

/// What goes wrong.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Bytes that files may still grow by.
    pub space_left: Option<u64>,
    /// Every sync fails.
    pub fail_syncs: bool,
    /// A sync of a file waits until this is taken back; what was written meanwhile it covers too.
    pub hold_syncs: bool,
    /// Every write fails with an error that is not "no space".
    pub fail_writes: bool,
    /// Some files cannot be read.
    pub fail_reads: Option<FailedReads>,
    /// There is no room for another name of a file.
    pub fail_renames: bool,
    /// No file can be opened or created, nor a directory for its sync.
    pub fail_opens: bool,
    /// Capacity of the file cache; `None` is unlimited.
    pub open_files_max: Option<usize>,
    /// A write takes a part of what it is given.
    pub short_writes: bool,
    /// After so many calls that change something, the power is off.
    pub calls_left: Option<u64>,
}

/// Files that cannot be read.
#[derive(Clone, Debug)]
pub struct FailedReads {
    /// A file, by the name that it was opened with, or the directory of several.
    pub path: PathBuf,
    /// What a read of them answers, as Linux numbers its errors.
    pub errno: i32,
}

impl Faults {
    fn of_read(&self, path: &Path) -> io::Result<()> {
        match &self.fail_reads {
            Some(failed) if path.starts_with(&failed.path) => {
                Err(io::Error::from_raw_os_error(failed.errno))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The file system in memory. Clones are the same file system.
#[derive(Clone, Debug, Default)]
pub struct MemFiles {
    inner: Arc<Mutex<Inner>>,
    faults_changed: Arc<Condvar>,
}

impl MemFiles {
    /// An empty file system.
    #[must_use]
    pub fn new() -> MemFiles {
        MemFiles::default()
    }

    /// An empty file system whose new ids, too, come from a seed.
    #[must_use]
    pub fn with_seed(seed: u64) -> MemFiles {
        let files = MemFiles::new();
        files.inner.lock().ids = Some(Seeded(seed));
        files
    }

    /// Whether the power has gone off ([`Faults::calls_left`]).
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.inner.lock().faults.calls_left == Some(0)
    }

    /// Sets what goes wrong from now on.
    pub fn set_faults(&self, faults: Faults) {
        self.inner.lock().faults = faults;
        self.faults_changed.notify_all();
    }

    /// Number of syncs so far, of files and directories.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.inner.lock().syncs
    }

    /// Writes and syncs that were asked for after one had failed for another reason than room.
    #[must_use]
    pub fn asked_after_failure(&self) -> u64 {
        self.inner.lock().asked_since
    }

    /// The file system as the next process finds it after this one was killed.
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

    /// The file system after the power was cut: what was synced, and of the rest what `seed` says.
    #[must_use]
    pub fn after_power_cut(&self, seed: u64) -> MemFiles {
        let mut seeded = Seeded(seed);
        let inner = self.inner.lock();
        let mut names = inner.durable.clone();
        let kept = seeded.below(inner.pending.len() + 1);
        for change in inner.pending.iter().take(kept) {
            change.apply(&mut names);
        }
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

    /// The content of a file.
    #[must_use]
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        match self.inner.lock().live.get(path)? {
            Node::File(bytes) => Some(bytes.lock().live.clone()),
            Node::Directory => None,
        }
    }

    /// Replaces the content of a file behind everybody's back, durably.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(Node::File(bytes)) = self.inner.lock().live.get(path) {
            let mut bytes = bytes.lock();
            change(&mut bytes.live);
            let len = bytes.live.len();
            bytes.changes(0..len);
            bytes.sync();
        }
    }

    /// Puts `new` in the place of synced bytes behind everybody's back, durably; false where there is
    /// something else than `old`.
    #[must_use]
    pub fn swap(&self, path: &Path, at: usize, old: &[u8], new: &[u8]) -> bool {
        match self.inner.lock().live.get(path) {
            Some(Node::File(bytes)) => bytes.lock().swap(at, old, new),
            Some(Node::Directory) | None => false,
        }
    }

    /// Removes a file behind everybody's back, durably.
    pub fn lose(&self, path: &Path) {
        let mut inner = self.inner.lock();
        inner.live.remove(path);
        inner.durable.remove(path);
    }

    /// All files below a directory.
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
