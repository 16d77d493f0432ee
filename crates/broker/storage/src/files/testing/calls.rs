//! The operations of the in-memory file system, with fault injection.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use super::MemFiles;
use super::disk::{Bytes, Inner, NameChange, Node, assert_may_wait};
use crate::files::{Access, DiskSpace, Entry, File, Files, Lock};

/// Linux errno for an I/O error.
const EIO: i32 = 5;
/// Linux errno for too many open files.
const EMFILE: i32 = 24;
/// Linux errno for a full disk.
const ENOSPC: i32 = 28;

#[derive(Debug)]
struct MemFile {
    path: PathBuf,
    bytes: Arc<Mutex<Bytes>>,
    inner: Arc<Mutex<Inner>>,
    faults_changed: Arc<Condvar>,
}

#[derive(Debug)]
struct MemLock {
    path: PathBuf,
    inner: Arc<Mutex<Inner>>,
}

impl Lock for MemLock {}

impl Drop for MemLock {
    fn drop(&mut self) {
        self.inner.lock().locks.remove(&self.path);
    }
}

impl Files for MemFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        assert_may_wait();
        let mut inner = self.inner.lock();
        if inner.faults.fail_opens {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        inner.faults.of_access(path)?;
        let bytes = match inner.live.get(path) {
            Some(Node::File(bytes)) => Arc::clone(bytes),
            Some(Node::Directory) => return Err(io::ErrorKind::IsADirectory.into()),
            None if !matches!(access, Access::Create | Access::Replace) => {
                return Err(io::ErrorKind::NotFound.into());
            }
            None => {
                inner.step()?;
                let parent = path.parent().unwrap_or(Path::new("/"));
                if !inner.live.contains_key(parent) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                if inner.faults.space_left == Some(0) {
                    return Err(io::Error::from_raw_os_error(ENOSPC));
                }
                let bytes = Arc::new(Mutex::new(Bytes::default()));
                let node = Node::File(Arc::clone(&bytes));
                inner.change(NameChange::Create(path.to_owned(), node));
                bytes
            }
        };
        if access == Access::Replace {
            bytes.lock().live.clear();
        }
        Ok(Arc::new(MemFile {
            path: path.to_owned(),
            bytes,
            inner: Arc::clone(&self.inner),
            faults_changed: Arc::clone(&self.faults_changed),
        }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.step()?;
        let mut missing: Vec<&Path> = path
            .ancestors()
            .filter(|path| !inner.live.contains_key(*path))
            .collect();
        missing.reverse();
        for path in missing {
            inner.change(NameChange::Create(path.to_owned(), Node::Directory));
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        assert_may_wait();
        let inner = self.inner.lock();
        inner.faults.of_access(path)?;
        if !inner.live.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let within = inner
            .live
            .iter()
            .filter(|(name, _)| name.parent() == Some(path));
        Ok(within
            .map(|(name, node)| Entry {
                name: name
                    .file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
                is_directory: matches!(node, Node::Directory),
            })
            .collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.step()?;
        if !inner.live.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if inner.faults.fail_renames || inner.faults.refuses_all_changes() {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        inner.change(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.step()?;
        let Some(Node::File(bytes)) = inner.live.get(path) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let size = bytes.lock().live.len() as u64;
        if inner.faults.refuses_all_changes() {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        // A replacement that did not fit gives its space back. Other files do not, so that a disk
        // stays full for as long as a test says.
        if path
            .to_string_lossy()
            .ends_with(crate::files::names::TEMPORARY)
            && let Some(left) = &mut inner.faults.space_left
        {
            *left += size;
        }
        inner.change(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.step()?;
        if inner.faults.refuses_all_changes() {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        inner.change(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.begin()?;
        if inner.faults.fail_opens {
            return Err(io::Error::from_raw_os_error(EMFILE));
        }
        if !matches!(inner.live.get(path), Some(Node::Directory)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        inner.syncs += 1;
        if inner.faults.fail_syncs {
            inner.failed = true;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        inner.sync_entries(path);
        Ok(())
    }

    fn file_system_sync(&self, _path: &Path) -> Option<crate::files::FileSystemSync> {
        let inner = Arc::clone(&self.inner);
        Some(Box::new(move || {
            let mut inner = inner.lock();
            inner.begin()?;
            inner.syncs += 1;
            if inner.faults.fail_syncs {
                return Err(io::Error::from_raw_os_error(EIO));
            }
            inner.pending.clear();
            inner.durable = inner.live.clone();
            for node in inner.live.values() {
                if let Node::File(bytes) = node {
                    bytes.lock().sync();
                }
            }
            Ok(())
        }))
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        assert_may_wait();
        let usable_bytes = self.inner.lock().faults.space_left.unwrap_or(1 << 40);
        Ok(DiskSpace {
            usable_bytes,
            total_bytes: 1 << 40,
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let mut inner = self.inner.lock();
        if !inner.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(MemLock {
            path: path.to_owned(),
            inner: Arc::clone(&self.inner),
        }))
    }

    fn open_files_max(&self) -> usize {
        self.inner
            .lock()
            .faults
            .open_files_max
            .unwrap_or(usize::MAX)
    }

    fn boot_id(&self) -> Option<String> {
        Some(format!("boot-{}", self.inner.lock().boot))
    }

    fn new_id(&self) -> Uuid {
        match &mut self.inner.lock().ids {
            Some(seeded) => Uuid::from_u64_pair(seeded.draw(), seeded.draw()),
            None => Uuid::new_v4(),
        }
    }
}

impl File for MemFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.lock().faults.of_read(&self.path)?;
        if !crate::files::nonblocking::may_wait() && !self.is_cached(position..position) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let bytes = self.bytes.lock();
        let start = usize::try_from(position)
            .unwrap_or(usize::MAX)
            .min(bytes.live.len());
        let count = buffer.len().min(bytes.live.len() - start);
        buffer[..count].copy_from_slice(&bytes.live[start..start + count]);
        Ok(count)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        let mut inner = self.inner.lock();
        self.faults_changed
            .wait_while(&mut inner, |inner| inner.faults.hold_writes);
        inner.begin()?;
        if inner.faults.fail_writes {
            inner.failed = true;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        let mut data = Vec::new();
        for slice in slices {
            data.extend_from_slice(slice);
        }
        if inner.faults.short_writes && data.len() > 1 {
            data.truncate(data.len() / 2 + 1);
        }
        let mut bytes = self.bytes.lock();
        let start = usize::try_from(position).unwrap_or(usize::MAX);
        if inner.faults.refuses_all_changes() {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        if let Some(left) = &mut inner.faults.space_left {
            let available = usize::try_from(*left).unwrap_or(usize::MAX);
            let free = bytes.live.len().saturating_sub(start);
            if data.len() > free + available {
                data.truncate(free + available);
                if data.is_empty() {
                    return Err(io::Error::from_raw_os_error(ENOSPC));
                }
            }
            let growth = (start + data.len()).saturating_sub(bytes.live.len());
            *left -= growth as u64;
        }
        let end = start + data.len();
        let from = start.min(bytes.live.len());
        bytes.changes(from..end);
        if bytes.live.len() < end {
            bytes.live.resize(end, 0);
        }
        bytes.live[start..end].copy_from_slice(&data);
        Ok(data.len())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().live.len() as u64)
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.step()?;
        if inner.faults.fail_truncations || inner.faults.refuses_all_changes() {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        let mut bytes = self.bytes.lock();
        let old = bytes.live.len();
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        if let Some(left) = &mut inner.faults.space_left {
            *left += bytes.live.len().saturating_sub(size) as u64;
        }
        bytes.changes(old..size.max(old));
        bytes.live.resize(size, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.inner.lock();
        self.faults_changed
            .wait_while(&mut inner, |inner| inner.faults.hold_syncs);
        inner.begin()?;
        inner.syncs += 1;
        let mut bytes = self.bytes.lock();
        if std::mem::take(&mut bytes.has_unreported_error) || inner.faults.fail_syncs {
            bytes.fail();
            inner.failed = true;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        bytes.sync();
        Ok(())
    }

    fn write_back(&self, _: std::ops::Range<u64>) -> io::Result<()> {
        if std::mem::take(&mut self.bytes.lock().has_unreported_error) {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        Ok(())
    }

    fn is_cached(&self, _: std::ops::Range<u64>) -> bool {
        let faults = &self.inner.lock().faults;
        faults
            .uncached
            .as_ref()
            .is_none_or(|path| !self.path.starts_with(path))
    }

    /// Returns the maximum time, so that in-memory files never expire by modification time.
    fn modified_ms(&self) -> io::Result<i64> {
        Ok(i64::MAX)
    }
}
