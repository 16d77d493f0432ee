//! The real file system.

use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZero;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::UNIX_EPOCH;

use rustix::fs::{Advice, FallocateFlags, FlockOperation, OFlags};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::process::{Resource, getrlimit};

use super::{Access, DiskSpace, Entry, File, Files, Lock, PAGE_BYTES, uncached::Uncached};
use crate::files::meta::META;
use crate::files::nonblocking::may_wait;

// The types of file systems, as in statfs(2).
const EXT4: i128 = 0xef53;
const XFS: i128 = 0x5846_5342;
const BTRFS: i128 = 0x9123_683e;

/// Number of log directories that this process has locked. They share its limit on open files.
static LOCKED_DIRS: AtomicUsize = AtomicUsize::new(0);

/// The operating system's file system, which is used in production.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFiles;

#[derive(Debug)]
pub(crate) struct OsFile(Arc<fs::File>);

impl From<fs::File> for OsFile {
    fn from(file: fs::File) -> OsFile {
        OsFile(Arc::new(file))
    }
}

#[derive(Debug)]
struct OsLock {
    /// The lock lasts as long as the open file.
    _file: fs::File,
    dir: PathBuf,
    /// The device and inode of `dir` when it was locked.
    identity: (u64, u64),
}

fn identity(dir: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(dir).map(|found| (found.dev(), found.ino()))
}

impl Lock for OsLock {
    fn is_displaced(&self) -> bool {
        match identity(&self.dir.join(META)).and_then(|_| identity(&self.dir)) {
            Ok(found) => found != self.identity,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

impl Drop for OsLock {
    fn drop(&mut self) {
        LOCKED_DIRS.fetch_sub(1, Ordering::Relaxed);
    }
}

fn options(access: Access) -> fs::OpenOptions {
    let mut options = fs::OpenOptions::new();
    options.read(true).write(access != Access::Read);
    options.create(matches!(access, Access::Create | Access::Replace));
    options.truncate(access == Access::Replace);
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options
}

impl Files for OsFiles {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>> {
        let file = options(access).open(path)?;
        // Not every file system can write one page directly. Buffered I/O is only slower.
        if access == Access::Direct && rustix::fs::fstatvfs(&file)?.f_frsize <= PAGE_BYTES as u64 {
            let _ = rustix::fs::fcntl_setfl(&file, OFlags::DIRECT);
        }
        Ok(Arc::new(OsFile(file.into())))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(Uncached::open(path)?))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        fs::read_dir(path)?
            .map(|entry| {
                let entry = entry?;
                let is_directory = entry.file_type()?.is_dir();
                Ok(Entry {
                    name: entry.file_name().to_string_lossy().into_owned(),
                    is_directory,
                })
            })
            .collect()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn check_writable(&self, path: &Path) -> io::Result<()> {
        Ok(rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?)
    }

    fn file_system_sync(&self, path: &Path) -> Option<super::FileSystemSync> {
        /// The file systems that are known to honor `syncfs`. Other file systems, such as FUSE, may
        /// ignore it.
        const TRUSTED: [i128; 3] = [EXT4, XFS, BTRFS];
        let dir = fs::File::open(path).ok()?;
        if !TRUSTED.contains(&rustix::fs::fstatfs(&dir).ok()?.f_type.into()) {
            return None;
        }
        Some(Box::new(move || Ok(rustix::fs::syncfs(&dir)?)))
    }

    fn allows_threads(&self) -> bool {
        true
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            usable_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let file = options(Access::Create).open(path)?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let dir = std::path::absolute(path)?.with_file_name("");
        let identity = identity(&dir)?;
        LOCKED_DIRS.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(OsLock {
            _file: file,
            dir,
            identity,
        }))
    }

    /// Logs get half of the process's limit. The rest is for sockets and the controller's store.
    fn open_files_max(&self) -> usize {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.and_then(|limit| usize::try_from(limit).ok());
        limit.unwrap_or(usize::MAX) / 2 / LOCKED_DIRS.load(Ordering::Relaxed).max(1)
    }

    fn boot_id(&self) -> Option<String> {
        let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(text.trim().to_owned())
    }
}

impl OsFile {
    /// Converts the `result` of a read with `RWF_NOWAIT`, so that 0 means the end of the file.
    fn finish_nonblocking_read(
        &self,
        result: Result<usize, Errno>,
        buffer: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        match result {
            // Some file systems lack `RWF_NOWAIT`, such as overlayfs in a container.
            Err(Errno::OPNOTSUPP) if self.is_cached(position..position + buffer.len() as u64) => {
                self.0.read_at(buffer, position)
            }
            Err(Errno::OPNOTSUPP) => Err(io::ErrorKind::WouldBlock.into()),
            // Linux 5.9 and 5.10 can return 0 before the end of the file: see BUGS in readv(2).
            Ok(0) if !buffer.is_empty() && position < self.size()? => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            result => Ok(result?),
        }
    }
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if may_wait() {
            return self.0.read_at(buffer, position);
        }
        let slices = &mut [IoSliceMut::new(buffer)];
        let result = preadv2(&self.0, slices, position, ReadWriteFlags::NOWAIT);
        self.finish_nonblocking_read(result, buffer, position)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        match slices {
            [one] => self.0.write_at(one, position),
            many => Ok(rustix::io::pwritev(&self.0, many, position)?),
        }
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(
            &self.0,
            FallocateFlags::KEEP_SIZE,
            0,
            bytes,
        )?)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    #[allow(unsafe_code, reason = "neither std nor rustix has sync_file_range")]
    fn start_writeback(&self) {
        // Do not add the `SYNC_FILE_RANGE_WAIT_*` flags: they would consume the error of a failed
        // write, which the next fsync must report.
        // SAFETY: the call takes no pointers, and `self` keeps the descriptor open.
        unsafe { libc::sync_file_range(self.0.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    }

    #[allow(unsafe_code, reason = "neither std nor rustix has sync_file_range")]
    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        let start = range.start.cast_signed();
        let bytes = (range.end - range.start).cast_signed();
        let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        // SAFETY: the call takes no pointers, and `self` keeps the descriptor open.
        let call =
            |flags| unsafe { libc::sync_file_range(self.0.as_raw_fd(), start, bytes, flags) };
        if call(flags) == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match Errno::from_io_error(&error) {
            // A call without flags does nothing. If that call fails too, a sandbox forbids the
            // system call, and `error` is not a write error.
            Some(Errno::NOSYS | Errno::PERM) if call(0) != 0 => Ok(()),
            _ => Err(error),
        }
    }

    /// Asks `mincore`. A read with `RWF_NOWAIT` is no substitute, because it starts read-ahead for
    /// the pages that it misses.
    #[allow(unsafe_code, reason = "neither std nor rustix has mincore")]
    fn is_cached(&self, range: Range<u64>) -> bool {
        let page_bytes = rustix::param::page_size();
        let start = range.start - range.start % page_bytes as u64;
        let Ok(bytes) = usize::try_from(range.end - start) else {
            return false;
        };
        let mut pages = vec![0_u8; bytes.div_ceil(page_bytes)];
        // SAFETY: the kernel chooses an unused address, which nothing dereferences, and `pages` has
        // the one byte for each page that `mincore` writes.
        let result = unsafe {
            let mapping = libc::mmap(
                std::ptr::null_mut(),
                bytes,
                libc::PROT_NONE,
                libc::MAP_PRIVATE,
                self.0.as_raw_fd(),
                start.cast_signed(),
            );
            if mapping == libc::MAP_FAILED {
                return range.is_empty();
            }
            let result = libc::mincore(mapping, bytes, pages.as_mut_ptr());
            libc::munmap(mapping, bytes);
            result
        };
        result == 0 && pages.iter().all(|page| page & 1 == 1)
    }

    fn advise(&self, range: Range<u64>, advice: Advice) {
        // A length of zero would mean the rest of the file.
        if let Some(bytes) = NonZero::new(range.end.saturating_sub(range.start)) {
            let _ = rustix::fs::fadvise(&self.0, range.start, Some(bytes), advice);
        }
    }

    fn modified_ms(&self) -> io::Result<i64> {
        let modified = self.0.metadata()?.modified()?;
        let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn descriptor(&self) -> io::Result<Option<Arc<fs::File>>> {
        Ok(Some(Arc::clone(&self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nonblocking_read_that_returns_nothing_before_the_end_of_the_file_needs_the_disk() {
        let file = OsFile::from(tempfile::tempfile().unwrap());
        file.set_size(10).unwrap();
        let read_nothing = |position| {
            let read = file.finish_nonblocking_read(Ok(0), &mut [0; 4], position);
            read.map_err(|error| error.kind())
        };
        assert_eq!(read_nothing(9), Err(io::ErrorKind::WouldBlock));
        assert_eq!(read_nothing(10), Ok(0));
    }
}
