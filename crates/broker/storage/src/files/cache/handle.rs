//! A file handle of the cache. Its descriptor may be closed between two calls, but never during a
//! call.

use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard, RwLockWriteGuard};
use rustix::{fs::Advice, io::Errno};

use super::{Cache, HandleId, is_removed};
use crate::files::nonblocking::may_wait;
use crate::files::{Access, File, is_too_many_files, not_retriable};

/// Maximum number of cached descriptors that one reopen evicts when the process has none left.
const EVICTIONS_MAX: usize = 4;

/// An fsync of more dirty bytes than this first writes them in steps. Otherwise they would all be
/// queued at the disk together, ahead of every journal sync (guarantee `tenant-fairness`).
const LARGE_SYNC_BYTES: u64 = 40 << 20;
const WRITE_BACK_STEP_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Handle {
    cache: Arc<Cache>,
    id: HandleId,
    this: Weak<Handle>,
    /// The access mode for reopening, which never creates or truncates the file.
    access: Access,
    /// Calls share the lock, so they do not wait for each other. Eviction skips a locked handle.
    file: RwLock<Option<Arc<dyn File>>>,
    recently_used: AtomicBool,
    /// Whether the file was modified since the last fsync began. Never true while it is closed.
    dirty: AtomicBool,
    /// The bytes written since the last fsync or writeback began.
    dirty_bytes: AtomicU64,
    /// Whether the file was fsynced at least once. Until then it may hold unsynced writes of an
    /// earlier process.
    synced: AtomicBool,
    /// Held during an fsync, because Linux reports an error to only one of two concurrent calls.
    syncing: Mutex<()>,
}

impl Handle {
    pub(super) fn new(
        cache: &Arc<Cache>,
        id: HandleId,
        access: Access,
        file: Option<Arc<dyn File>>,
    ) -> Arc<Handle> {
        let is_open = file.is_some();
        let handle = Arc::new_cyclic(|this| Handle {
            cache: Arc::clone(cache),
            id,
            this: Weak::clone(this),
            access: match access {
                Access::Read | Access::Direct => access,
                Access::ReadWrite | Access::Create | Access::Replace => Access::ReadWrite,
            },
            file: RwLock::new(file),
            recently_used: AtomicBool::new(true),
            dirty: AtomicBool::new(false),
            dirty_bytes: AtomicU64::new(0),
            synced: AtomicBool::new(false),
            syncing: Mutex::new(()),
        });
        if is_open {
            handle.enter_clock();
        }
        handle
    }

    /// Closes the descriptor unless it was used since the last eviction attempt. Returns whether it
    /// was closed.
    pub(super) fn evict(&self, may_sync: bool) -> bool {
        if self.recently_used.swap(false, Ordering::Relaxed) {
            return false;
        }
        let Some(mut slot) = self.file.try_write() else {
            return false;
        };
        let Some(file) = &*slot else { return false };
        if self.dirty.load(Ordering::Acquire) {
            if !may_sync {
                return false;
            }
            // Ignore an error here: the cache stores it, and the next sync of any file reports it.
            let _ = self.sync_open(&**file, LARGE_SYNC_BYTES);
        }
        *slot = None;
        self.cache.clock.lock().open.remove(&self.id);
        true
    }

    fn enter_clock(&self) {
        let this = Weak::clone(&self.this);
        self.cache.clock.lock().open.insert(self.id, this);
    }

    /// Runs `call` on the file, reopening it if needed. `may_sync` allows fsyncing another file in
    /// order to evict it.
    fn with<T>(
        &self,
        may_sync: bool,
        call: impl FnOnce(&dyn File) -> io::Result<T>,
    ) -> io::Result<T> {
        self.recently_used.store(true, Ordering::Relaxed);
        if let Some(file) = &*self.file.read() {
            return call(&**file);
        }
        self.cache.reserve_descriptor(may_sync);
        let slot = self.file.upgradable_read();
        if let Some(file) = slot.clone() {
            let _shared = RwLockUpgradableReadGuard::downgrade(slot);
            return call(&*file);
        }
        let file = self.reopen()?;
        let mut slot = RwLockUpgradableReadGuard::upgrade(slot);
        *slot = Some(Arc::clone(&file));
        self.enter_clock();
        let _shared = RwLockWriteGuard::downgrade(slot);
        call(&*file)
    }

    fn reopen(&self) -> io::Result<Arc<dyn File>> {
        let Cache { paths, files, .. } = &*self.cache;
        let open = || paths.reopen(self.id, |path| files.open(path, self.access));
        for _ in 0..EVICTIONS_MAX {
            match open() {
                // The process is out of descriptors, probably used by sockets. Free one and retry.
                Err(error) if is_too_many_files(&error) && self.cache.evict_one(false) => {}
                result => return result,
            }
        }
        open()
    }

    /// Runs a read-only call on the file. If the descriptor is closed, a thread in non-blocking
    /// mode gets `WouldBlock` instead of reopening it.
    fn inspect<T>(&self, call: impl FnOnce(&dyn File) -> io::Result<T>) -> io::Result<T> {
        if may_wait() {
            return self.with(true, call);
        }
        self.recently_used.store(true, Ordering::Relaxed);
        match self.file.try_read().as_deref() {
            Some(Some(file)) => call(&**file),
            Some(None) | None => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn modify<T>(&self, call: impl FnOnce(&dyn File) -> io::Result<T>) -> io::Result<T> {
        self.with(true, |file| {
            let result = call(file);
            // Mark the file dirty after the write, because a concurrent fsync may not cover it.
            self.dirty.store(true, Ordering::Release);
            result
        })
    }

    /// Syncs the file, in steps if more than `at_once_bytes_max` are dirty.
    fn sync_with_limit(&self, at_once_bytes_max: u64) -> io::Result<()> {
        match self.with(true, |file| self.sync_open(file, at_once_bytes_max)) {
            // Both errors mean that the file was evicted, and eviction has already synced its
            // writes.
            Err(error) if is_removed(&error) => {}
            Err(error) if is_too_many_files(&error) && self.synced.load(Ordering::Acquire) => {}
            result => result?,
        }
        match self.cache.sync_error.get() {
            Some(error) => Err(io::Error::other(format!("an earlier sync failed: {error}"))),
            None => Ok(()),
        }
    }

    fn sync_open(&self, file: &dyn File, at_once_bytes_max: u64) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        // Use an acquiring swap, so that the write that set the dirty flag happens before the
        // fsync.
        if !self.dirty.swap(false, Ordering::AcqRel) && self.synced.load(Ordering::Acquire) {
            return Ok(());
        }
        self.cache.count_operation();
        let synced = self
            .write_back_if_over(file, at_once_bytes_max)
            .and_then(|()| file.sync());
        synced.inspect_err(|error| {
            self.cache.sync_error.get_or_init(|| error.to_string());
        })?;
        self.synced.store(true, Ordering::Release);
        Ok(())
    }

    /// Writes the dirty bytes back in steps if there are more than `bytes_max`. They are assumed to
    /// be at the end of the file, because large files are only appended to.
    fn write_back_if_over(&self, file: &dyn File, bytes_max: u64) -> io::Result<()> {
        let dirty_bytes = self.dirty_bytes.swap(0, Ordering::Relaxed);
        if dirty_bytes <= bytes_max {
            return Ok(());
        }
        let end = file.size()?;
        let mut position = end.saturating_sub(dirty_bytes);
        while position + WRITE_BACK_STEP_BYTES < end {
            file.write_back(position..position + WRITE_BACK_STEP_BYTES)?;
            position += WRITE_BACK_STEP_BYTES;
            self.cache
                .written_back_bytes
                .fetch_add(WRITE_BACK_STEP_BYTES, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.cache.clock.lock().open.remove(&self.id);
        self.cache.paths.forget(self.id);
    }
}

impl File for Handle {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self.inspect(|file| file.read_at(buffer, position)) {
            // Another process has removed the file. That is damage, like a bad sector (guarantee
            // `corruption-detected`).
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_removed(&error) => {
                Err(Errno::NODATA.into())
            }
            result => result,
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let written = self.modify(|file| file.write_at(slices, position))?;
        self.dirty_bytes
            .fetch_add(written as u64, Ordering::Relaxed);
        Ok(written)
    }

    fn size(&self) -> io::Result<u64> {
        self.inspect(|file| file.size())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        // A failed truncation cannot be retried: callers have already truncated their in-memory
        // state.
        self.modify(|file| file.set_size(size))
            .map_err(not_retriable)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.with(true, |file| file.allocate(bytes))
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_with_limit(LARGE_SYNC_BYTES)
    }

    fn sync_in_steps(&self) -> io::Result<()> {
        self.sync_with_limit(WRITE_BACK_STEP_BYTES)
    }

    fn start_writeback(&self) {
        // An evicted file has no dirty pages.
        if let Some(file) = &*self.file.read() {
            self.dirty_bytes.store(0, Ordering::Relaxed);
            file.start_writeback();
        }
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.inspect(|file| file.write_back(range))
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        matches!(self.file.try_read().as_deref(), Some(Some(file)) if file.is_cached(range))
    }

    fn advise(&self, range: Range<u64>, advice: Advice) {
        if let Some(file) = &*self.file.read() {
            file.advise(range, advice);
        }
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.inspect(|file| file.modified_ms())
    }

    fn descriptor(&self) -> io::Result<Option<Arc<fs::File>>> {
        // Never fsync another file to evict it here, because the caller may be a network thread.
        self.with(false, |file| file.descriptor())
    }

    fn reopen_uncached(&self) -> io::Result<Arc<dyn File>> {
        let Cache { paths, files, .. } = &*self.cache;
        paths.reopen(self.id, |path| files.open_uncached(path))
    }
}
