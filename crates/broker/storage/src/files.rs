//! The file system abstraction. All disk access goes through [`Files`] and [`File`], so that tests
//! can inject a full disk, a failed fsync or a power loss between any two calls.

use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::Advice;
use uuid::Uuid;

mod cache;
pub(crate) mod meta;
pub(crate) mod names;
pub(crate) mod nonblocking;
mod os;
pub(crate) mod parallel;
mod release;
pub mod testing;
mod uncached;

pub(crate) use cache::{CachedFiles, is_removed};
pub(crate) use os::OsFile;
pub use os::OsFiles;
pub use release::RemovedFile;
pub(crate) use release::release_gradually;

/// Maximum number of slices in one vectored write (`IOV_MAX` on Linux).
const SLICES_MAX: usize = 1024;

/// The unit of direct I/O, and of salvaging the readable data around a bad sector.
pub(crate) const PAGE_BYTES: usize = 4096;

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Open an existing file read-only.
    Read,
    ReadWrite,
    /// Like `ReadWrite`, but bypass the page cache where the file system supports it. Addresses,
    /// positions and lengths must be multiples of 4096.
    Direct,
    Create,
    /// Open for reading and writing, creating the file or truncating it to zero length.
    Replace,
}

/// A file or a subdirectory in a directory listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The file name, without its parent path.
    pub name: String,
    /// Whether the entry is a directory. False for symbolic links.
    pub is_directory: bool,
}

/// The free and total space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that an unprivileged process may still write.
    pub usable_bytes: u64,
    pub total_bytes: u64,
}

/// Running totals of the work in one log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoCounts {
    /// The syncs, renames and removals, and the directories that were created.
    pub operations: u64,
    /// The bytes that syncs have written with [`File::write_back`].
    pub written_back_bytes: u64,
}

/// A function that syncs a whole file system, returned by [`Files::file_system_sync`].
pub(crate) type FileSystemSync = Box<dyn Fn() -> io::Result<()>>;

/// A guard that holds a file lock until it is dropped.
pub trait Lock: Send + Sync + fmt::Debug {
    /// Returns whether the path of the file's directory now leads elsewhere or nowhere, as after a
    /// move or an unmount, or the directory has lost its `meta.properties`.
    fn is_displaced(&self) -> bool {
        false
    }
}

/// The file system operations that storage uses, so that tests can substitute an in-memory disk
/// that injects faults.
pub trait Files: fmt::Debug + Send + Sync + 'static {
    /// Opens a file. Symbolic links are not followed (guarantee `malformed-input-rejected`).
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>>;
    /// Returns a read-only handle to the file that is at `path` now. It may take no descriptor, and
    /// report no error, until it is first used.
    fn open_lazily(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Access::Read)
    }
    /// Opens a file for reading directly from disk, bypassing the page cache where the file system
    /// supports it.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Access::Read)
    }
    /// Creates a directory and its missing parents.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists a directory's entries in unspecified order.
    fn list(&self, path: &Path) -> io::Result<Vec<Entry>>;
    /// Renames a file or a directory, replacing a file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Fsyncs a directory, making its entries durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Checks that this process may create, rename and remove files in a directory.
    fn check_writable(&self, path: &Path) -> io::Result<()> {
        let _ = path;
        Ok(())
    }
    /// Returns a function that makes every write to the file system of `path` durable, like
    /// `syncfs`, or `None` if the file system does not support that. The function reports write
    /// errors that occur after this call.
    fn file_system_sync(&self, path: &Path) -> Option<FileSystemSync> {
        let _ = path;
        None
    }

    /// Returns the I/O counters. Only the file cache counts, so other implementations return zeros.
    fn io_counts(&self) -> IoCounts {
        IoCounts::default()
    }

    /// Returns whether one job may spread its calls over threads. A simulated disk needs a fixed
    /// order.
    fn allows_threads(&self) -> bool {
        false
    }

    /// Returns the free and total space of the file system that contains `path`.
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;
    /// Takes the exclusive lock of a file, created if missing; does not wait for it.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if another process or instance holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;
    /// Returns how many files the log directories of one broker may keep open.
    fn open_files_max(&self) -> usize;
    /// Returns the kernel's boot id, which changes on every reboot, if it is available.
    fn boot_id(&self) -> Option<String>;
    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}

/// An open file. All access is by position, so that readers and the writer share it.
pub trait File: fmt::Debug + Send + Sync {
    /// Reads into `buffer` at `position` and returns the number of bytes read, like `pread`.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes up to 1024 `slices` at `position` and returns the number of bytes written, like
    /// `pwritev`.
    ///
    /// # Errors
    /// Returns the underlying I/O error. Some bytes may still have been written.
    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize>;
    /// Returns the file size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Truncates or extends the file.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Preallocates disk space for the first `bytes` of the file without changing its size.
    ///
    /// # Errors
    /// Fails if the file system is full or does not support preallocation.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes the file's data and size durable, like `fdatasync`.
    ///
    /// # Errors
    /// After an error, any unsynced write may have been lost.
    fn sync(&self) -> io::Result<()>;
    /// Like [`File::sync`], but writes the data in small steps. This is slower, but other fsyncs on
    /// the disk need not wait for all of this file's data.
    ///
    /// # Errors
    /// After an error, any unsynced write may have been lost.
    fn sync_in_steps(&self) -> io::Result<()> {
        self.sync()
    }
    /// Starts writing the file's dirty pages to the disk, so that the next sync has less to do.
    /// This makes nothing durable, and leaves write errors for that sync to report.
    fn start_writeback(&self) {}
    /// Writes the dirty pages of a byte range to the disk, and waits for them. This makes nothing
    /// durable.
    ///
    /// # Errors
    /// As for [`File::sync`], which will not report the same error again.
    fn write_back(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Returns whether a byte range can be read without waiting for the disk. It starts no I/O.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        true
    }
    /// Tells the page cache how a byte range will be used, like `posix_fadvise`.
    fn advise(&self, _range: Range<u64>, _advice: Advice) {}
    /// Returns the modification time in milliseconds since the Unix epoch.
    fn modified_ms(&self) -> io::Result<i64>;
    /// Returns the file descriptor for `sendfile`, or `None` for an in-memory file.
    ///
    /// # Errors
    /// Fails if the file cache has closed the file and cannot reopen it.
    fn descriptor(&self) -> io::Result<Option<Arc<std::fs::File>>> {
        Ok(None)
    }
    /// Reopens this file like [`Files::open_uncached`], even if it has been renamed.
    ///
    /// # Errors
    /// `NotFound` if it was removed; `Unsupported` unless it was opened through the file cache.
    fn reopen_uncached(&self) -> io::Result<Arc<dyn File>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Returns whether `error` means that the disk or the quota is full.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Returns whether `error` means that file descriptors ran out. Only `open` fails this way, so
/// nothing on disk has changed.
pub(crate) fn is_too_many_files(error: &io::Error) -> bool {
    /// `EMFILE` and `ENFILE` on Linux.
    const ERRNOS: [i32; 2] = [24, 23];
    error
        .raw_os_error()
        .is_some_and(|number| ERRNOS.contains(&number))
}

/// Makes a lack of descriptors a permanent error, for an operation that is already half done.
fn not_retriable(error: io::Error) -> io::Error {
    if is_too_many_files(&error) {
        io::Error::other(error)
    } else {
        error
    }
}

/// Returns whether `error` is a media error, such as a bad sector.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    /// Buffered reads only report `EIO`. Direct reads on Linux can also report `ENODATA`,
    /// `EBADMSG`, `EILSEQ`, `EUCLEAN` and `EREMOTEIO`.
    const ERRNOS: [i32; 6] = [5, 61, 74, 84, 117, 121];
    error
        .raw_os_error()
        .is_some_and(|number| ERRNOS.contains(&number))
}

pub(crate) fn write_all_at(
    file: &dyn File,
    mut slices: &mut [IoSlice<'_>],
    mut position: u64,
) -> io::Result<()> {
    let start = position;
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        match file.write_at(&slices[..slices.len().min(SLICES_MAX)], position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                position += written as u64;
                IoSlice::advance_slices(&mut slices, written);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if position > start => return Err(not_retriable(error)),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(crate) fn write_bytes_at(file: &dyn File, bytes: &[u8], position: u64) -> io::Result<()> {
    write_all_at(file, &mut [IoSlice::new(bytes)], position)
}

/// Reads until `buffer` is full or the file ends, and returns the number of bytes read.
pub(crate) fn read_full_at(file: &dyn File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    match read_until_error(file, buffer, position) {
        (_, Some(error)) => Err(error),
        (filled, None) => Ok(filled),
    }
}

/// Like [`read_full_at`], but on an error also returns the number of bytes read before it.
pub(crate) fn read_until_error(
    file: &dyn File,
    buffer: &mut [u8],
    position: u64,
) -> (usize, Option<io::Error>) {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (filled, Some(error)),
        }
    }
    (filled, None)
}

/// Like [`read_full_at`], but fills unreadable pages with zeros.
pub(crate) fn read_zeroing_bad_pages(
    file: &dyn File,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<usize> {
    match read_full_at(file, buffer, position) {
        Err(error) if is_unreadable(&error) => {}
        result => return result,
    }
    let mut filled = 0;
    for page in buffer.chunks_mut(PAGE_BYTES) {
        filled += match read_full_at(file, page, position + filled as u64) {
            Err(error) if is_unreadable(&error) => {
                page.fill(0);
                page.len()
            }
            read => read?,
        };
    }
    Ok(filled)
}

/// What a small file with a checksum or a strict syntax was found to hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SmallFile<T> {
    #[default]
    Missing,
    Corrupt,
    Intact(T),
}

impl<T> SmallFile<T> {
    /// Decodes the result of [`read_small_file`].
    pub(crate) fn decode(bytes: Option<Vec<u8>>, decode: impl FnOnce(&[u8]) -> Option<T>) -> Self {
        match bytes {
            None => SmallFile::Missing,
            Some(bytes) => decode(&bytes).map_or(SmallFile::Corrupt, SmallFile::Intact),
        }
    }
}

/// Reads a whole file. Returns `None` if it does not exist, and `InvalidData` if it is larger than
/// `bytes_max`.
pub(crate) fn read_small_file(
    files: &dyn Files,
    path: &Path,
    bytes_max: usize,
) -> io::Result<Option<Vec<u8>>> {
    let file = match files.open(path, Access::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let size = usize::try_from(file.size()?).unwrap_or(usize::MAX);
    if size > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is larger than its format allows",
        ));
    }
    let mut bytes = vec![0; size];
    let read = read_full_at(&*file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(Some(bytes))
}
