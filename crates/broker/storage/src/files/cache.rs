//! A bounded cache of file descriptors, wrapped around the file system of one log directory.
//!
//! Callers keep a [`File`] for as long as they like. The cache closes the descriptors that were not
//! used recently (the CLOCK algorithm) and reopens them on demand.
//!
//! # Invariants
//! * At most [`Files::open_files_max`] descriptors are open, plus those inside a call (guarantee
//!   `bounded-resources`).
//! * A handle always refers to the file that it was opened on. It follows renames of the file and
//!   of its directories, and never opens another file that has taken the name. This requires that
//!   every rename and removal goes through the cache.
//! * A file with unsynced writes is synced before it is evicted, because the kernel may forget a
//!   write-back error of a closed file. If that sync fails, so does every later sync (guarantee
//!   `disk-failure-isolation`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};
use std::{fmt, io};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{Access, DiskSpace, Entry, File, Files, IoCounts, Lock};
use crate::files::nonblocking::may_wait;

mod handle;
mod paths;

use handle::Handle;
pub(crate) use paths::is_removed;
use paths::{HandleId, Paths};

/// Number of files that eviction checks for a clean one before it evicts a file that needs an
/// fsync.
const CLEAN_CANDIDATES: usize = 64;

/// A file system whose open files share a bounded number of descriptors.
#[derive(Debug)]
pub(crate) struct CachedFiles(Arc<Cache>);

struct Cache {
    files: Arc<dyn Files>,
    /// The number of caches that share the capacity.
    caches: usize,
    paths: Paths,
    clock: Mutex<Clock>,
    /// The error of the first sync that failed.
    sync_error: OnceLock<String>,
    logged_full: Once,
    operations: AtomicU64,
    written_back_bytes: AtomicU64,
}

/// The state of the CLOCK algorithm: the handles that have a descriptor, and the handle at which
/// the next eviction starts.
#[derive(Default)]
struct Clock {
    open: BTreeMap<HandleId, Weak<Handle>>,
    hand: HandleId,
}

impl CachedFiles {
    pub(crate) fn new(files: Arc<dyn Files>, caches: usize) -> CachedFiles {
        CachedFiles(Arc::new(Cache {
            files,
            caches,
            paths: Paths::default(),
            clock: Mutex::default(),
            sync_error: OnceLock::new(),
            logged_full: Once::new(),
            operations: AtomicU64::new(0),
            written_back_bytes: AtomicU64::new(0),
        }))
    }
}

impl Cache {
    fn count_operation(&self) {
        self.operations.fetch_add(1, Ordering::Relaxed);
    }

    fn open_count(&self) -> usize {
        self.clock.lock().open.len()
    }

    /// Evicts files until the cache has capacity for one more descriptor, or none can be evicted.
    fn reserve_descriptor(&self, may_sync: bool) {
        let capacity = self.files.open_files_max().div_ceil(self.caches);
        while self.open_count() >= capacity && self.evict_one(may_sync) {
            self.logged_full.call_once(|| {
                tracing::info!(
                    capacity,
                    "file cache is full, log files are reopened on demand; a higher limit on open \
                     files (ulimit -n) avoids that"
                );
            });
        }
    }

    /// Closes one descriptor. Returns false if all are in use, or need a sync that is not allowed.
    fn evict_one(&self, may_sync: bool) -> bool {
        // Two rounds, because the first may only clear the "recently used" flags.
        (0..CLEAN_CANDIDATES + 2 * self.open_count()).any(|seen| {
            self.next_candidate()
                .is_some_and(|handle| handle.evict(may_sync && seen >= CLEAN_CANDIDATES))
        })
    }

    fn next_candidate(&self) -> Option<Arc<Handle>> {
        let Clock { open, hand } = &mut *self.clock.lock();
        let (id, handle) = open.range(*hand..).next().or(open.first_key_value())?;
        *hand = id + 1;
        handle.upgrade()
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

impl Files for CachedFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let cache = &self.0;
        cache.reserve_descriptor(may_wait());
        let (id, file) = cache.paths.add(path, || cache.files.open(path, access))?;
        Ok(Handle::new(cache, id, access, Some(file)))
    }

    fn open_lazily(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let (id, ()) = self.0.paths.add(path, || Ok(()))?;
        Ok(Handle::new(&self.0, id, Access::Read, None))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.0.files.open_uncached(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let Cache { paths, files, .. } = &*self.0;
        self.0.count_operation();
        paths.rename(from, to, || files.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let Cache { paths, files, .. } = &*self.0;
        self.0.count_operation();
        paths.remove(path, || files.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let Cache { paths, files, .. } = &*self.0;
        self.0.count_operation();
        // Unregister the handles even if the removal fails, because it may have removed some of the
        // files.
        paths.remove(path, || Ok(files.remove_dir_all(path)))?
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.count_operation();
        self.0.files.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        self.0.files.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.count_operation();
        self.0.files.sync_dir(path)
    }

    fn check_writable(&self, path: &Path) -> io::Result<()> {
        self.0.files.check_writable(path)
    }

    fn io_counts(&self) -> IoCounts {
        IoCounts {
            operations: self.0.operations.load(Ordering::Relaxed),
            written_back_bytes: self.0.written_back_bytes.load(Ordering::Relaxed),
        }
    }

    fn file_system_sync(&self, path: &Path) -> Option<super::FileSystemSync> {
        self.0.files.file_system_sync(path)
    }

    fn allows_threads(&self) -> bool {
        self.0.files.allows_threads()
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.0.files.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.0.files.lock(path)
    }

    fn open_files_max(&self) -> usize {
        usize::MAX
    }

    fn boot_id(&self) -> Option<String> {
        self.0.files.boot_id()
    }

    fn new_id(&self) -> Uuid {
        self.0.files.new_id()
    }
}
