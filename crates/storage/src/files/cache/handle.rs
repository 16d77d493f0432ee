//! A file of the cache: its descriptor may be closed between two calls, never during one.

use std::fs;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{RwLock, RwLockUpgradableReadGuard, RwLockWriteGuard};
use rustix::io::Errno;

use super::{Cache, HandleId, is_removed};
use crate::files::{Access, File, is_too_many_files, not_retriable};
use crate::patience::may_wait;

/// How many cached descriptors one reopen gives up when the process has none left.
const EVICTIONS_MAX: usize = 4;

#[derive(Debug)]
pub(super) struct Handle {
    cache: Arc<Cache>,
    id: HandleId,
    this: Weak<Handle>,
    /// For reopening: never creates or empties the file.
    access: Access,
    /// Calls share the lock, so they do not wait for each other. Eviction skips a locked handle.
    file: RwLock<Option<Arc<dyn File>>>,
    recently_used: AtomicBool,
    /// Modified since the last sync began. Never true while the descriptor is closed.
    dirty: AtomicBool,
    /// Synced at least once. Until then the file may hold unsynced writes of an earlier process.
    synced: AtomicBool,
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
                Access::Read => Access::Read,
                Access::ReadWrite | Access::Create | Access::Replace => Access::ReadWrite,
            },
            file: RwLock::new(file),
            recently_used: AtomicBool::new(true),
            dirty: AtomicBool::new(false),
            synced: AtomicBool::new(false),
        });
        if is_open {
            handle.enter_clock();
        }
        handle
    }

    /// Closes the descriptor, unless it was used since the last attempt. Returns whether it did.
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
            if let Err(error) = self.sync_open(&**file) {
                self.cache.sync_error.get_or_init(|| error.to_string());
            }
        }
        *slot = None;
        self.cache.clock.lock().open.remove(&self.id);
        true
    }

    fn enter_clock(&self) {
        let this = Weak::clone(&self.this);
        self.cache.clock.lock().open.insert(self.id, this);
    }

    /// Runs `call` on the open file. With `may_sync`, making room for it may sync another file.
    fn with<T>(
        &self,
        may_sync: bool,
        call: impl FnOnce(&dyn File) -> io::Result<T>,
    ) -> io::Result<T> {
        self.recently_used.store(true, Ordering::Relaxed);
        if let Some(file) = &*self.file.read() {
            return call(&**file);
        }
        self.cache.make_room(may_sync);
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
                // Sockets have taken all other descriptors.
                Err(error) if is_too_many_files(&error) && self.cache.evict_one(false) => {}
                result => return result,
            }
        }
        open()
    }

    fn modify<T>(&self, call: impl FnOnce(&dyn File) -> io::Result<T>) -> io::Result<T> {
        self.with(true, |file| {
            let result = call(file);
            // Set afterwards: a sync that began during the call may not cover it.
            self.dirty.store(true, Ordering::Release);
            result
        })
    }

    fn sync_open(&self, file: &dyn File) -> io::Result<()> {
        // A swap, so that the write whose flag is cleared happens before the sync.
        self.dirty.swap(false, Ordering::AcqRel);
        file.sync()?;
        self.synced.store(true, Ordering::Release);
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
        if !may_wait() {
            self.recently_used.store(true, Ordering::Relaxed);
            return match self.file.try_read().as_deref() {
                Some(Some(file)) => file.read_at(buffer, position),
                Some(None) | None => Err(io::ErrorKind::WouldBlock.into()),
            };
        }
        match self.with(true, |file| file.read_at(buffer, position)) {
            // Another process has removed the file. That is damage, like a bad sector (P-28).
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_removed(&error) => {
                Err(Errno::NODATA.into())
            }
            result => result,
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        self.modify(|file| file.write_at(slices, position))
    }

    fn size(&self) -> io::Result<u64> {
        self.with(may_wait(), |file| file.size())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        // Callers truncate their state in memory first.
        self.modify(|file| file.set_size(size))
            .map_err(not_retriable)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.with(true, |file| file.allocate(bytes))
    }

    fn sync(&self) -> io::Result<()> {
        match self.with(true, |file| self.sync_open(file)) {
            // Both errors mean that the descriptor is closed, so this handle's writes are synced.
            Err(error) if is_removed(&error) => {}
            Err(error) if is_too_many_files(&error) && self.synced.load(Ordering::Acquire) => {}
            result => result?,
        }
        match self.cache.sync_error.get() {
            Some(error) => Err(io::Error::other(format!("an earlier sync failed: {error}"))),
            None => Ok(()),
        }
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.with(may_wait(), |file| file.modified_ms())
    }

    fn descriptor(&self) -> io::Result<Option<Arc<fs::File>>> {
        // The caller may be a thread that serves sockets.
        self.with(false, |file| file.descriptor())
    }

    fn reopen_uncached(&self) -> io::Result<Arc<dyn File>> {
        let Cache { paths, files, .. } = &*self.cache;
        paths.reopen(self.id, |path| files.open_uncached(path))
    }
}
