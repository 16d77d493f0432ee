//! How storage reaches the disk: every call to the file system goes through [`Files`] and
//! [`File`], so that a test can fill the disk, fail a sync or cut the power between any two.

use std::fmt;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

mod cache;
mod os;
mod uncached;

pub(crate) use cache::{CachedFiles, is_removed};
pub use os::OsFiles;

/// Most slices that one vectored write takes (`IOV_MAX` of Linux).
const SLICES_MAX: usize = 1024;

/// Around a place that cannot be read, what can be is read in pieces of this size.
const PAGE_BYTES: usize = 4096;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    ReadWrite,
    /// For reading and writing; created if missing.
    Create,
    /// For reading and writing; created if missing, emptied if not.
    Replace,
}

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name.
    pub name: String,
    /// Whether it is a directory (a symbolic link is not).
    pub is_directory: bool,
}

/// Room in the file system that holds a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that an unprivileged process may still write.
    pub usable_bytes: u64,
    /// Size of the file system.
    pub total_bytes: u64,
}

/// Holds a lock until dropped.
pub trait Lock: Send + Sync + fmt::Debug {}

/// The file system.
pub trait Files: fmt::Debug + Send + Sync + 'static {
    /// Opens a file. Symbolic links are not followed.
    ///
    /// # Errors
    /// As the file system says.
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn File>>;
    /// Returns a read-only handle to the file that is at `path` now. It may take no descriptor, and
    /// report no error, until it is first used.
    ///
    /// # Errors
    /// As the file system says.
    fn open_lazily(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Access::Read)
    }
    /// Opens a file to read what the disk has of it: past the page cache, which is not filled by
    /// it, as far as the file system knows how.
    ///
    /// # Errors
    /// As the file system says.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Access::Read)
    }
    /// Creates a directory and its missing parents.
    ///
    /// # Errors
    /// As the file system says.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, in no order.
    ///
    /// # Errors
    /// As the file system says.
    fn list(&self, path: &Path) -> io::Result<Vec<Entry>>;
    /// Renames a file or a directory, replacing a file of the new name.
    ///
    /// # Errors
    /// As the file system says.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// As the file system says.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with all it holds.
    ///
    /// # Errors
    /// As the file system says.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// As the file system says.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Room left for a directory.
    ///
    /// # Errors
    /// As the file system says.
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;
    /// Takes the exclusive lock of a file, created if missing; does not wait for it.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if another process or instance holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;
    /// How many files one log directory may keep open.
    fn open_files_max(&self) -> usize;
    /// What the kernel calls this boot of the machine, if it says so.
    fn boot_id(&self) -> Option<String>;
    /// An id that nobody has had before.
    fn new_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}

/// An open file. All access is by position, so that readers and the writer share it.
pub trait File: fmt::Debug + Send + Sync {
    /// Reads into `buffer` at `position`; fewer bytes near the end of the file.
    ///
    /// # Errors
    /// As the file system says.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes some of `slices` (at most 1024 of them) at `position`.
    ///
    /// # Errors
    /// As the file system says; bytes may have been written nonetheless.
    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> io::Result<usize>;
    /// Size in bytes.
    ///
    /// # Errors
    /// As the file system says.
    fn size(&self) -> io::Result<u64>;
    /// Cuts or extends the file.
    ///
    /// # Errors
    /// As the file system says.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Takes room on the disk for the first `bytes` of the file, whose size stays what it is.
    ///
    /// # Errors
    /// As the file system says, which may not know how.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes the bytes and the size durable.
    ///
    /// # Errors
    /// After an error nothing is known of what is durable (B-18).
    fn sync(&self) -> io::Result<()>;
    /// When the file was last written, in milliseconds since 1970.
    ///
    /// # Errors
    /// As the file system says.
    fn modified_ms(&self) -> io::Result<i64>;
    /// The descriptor, for `sendfile`; `None` if there is no real file behind.
    ///
    /// # Errors
    /// The file cache has closed the file and cannot reopen it.
    fn descriptor(&self) -> io::Result<Option<Arc<std::fs::File>>> {
        Ok(None)
    }
    /// Opens this same file as [`Files::open_uncached`] does, whatever its name is by now.
    ///
    /// # Errors
    /// `NotFound` if it was removed; `Unsupported` unless it was opened through the file cache.
    fn reopen_uncached(&self) -> io::Result<Arc<dyn File>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Whether `error` means that the disk or the quota is full.
pub(crate) fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether `error` means that no file can be opened just now: an answer to an open only, which has
/// changed nothing.
pub(crate) fn is_too_many_files(error: &io::Error) -> bool {
    /// `EMFILE` and `ENFILE` of Linux.
    const NUMBERS: [i32; 2] = [24, 23];
    error
        .raw_os_error()
        .is_some_and(|number| NUMBERS.contains(&number))
}

/// Makes a lack of descriptors a permanent error, for an operation that is already half done.
fn not_retriable(error: io::Error) -> io::Error {
    if is_too_many_files(&error) {
        io::Error::other(error)
    } else {
        error
    }
}

/// Whether `error` means that the disk has lost what was stored at one place, a bad sector say.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    /// `EIO`, which is all that the page cache ever says, and what a read past it answers: `ENODATA`,
    /// `EBADMSG`, `EILSEQ`, `EUCLEAN`, `EREMOTEIO` of Linux.
    const NUMBERS: [i32; 6] = [5, 61, 74, 84, 117, 121];
    error
        .raw_os_error()
        .is_some_and(|number| NUMBERS.contains(&number))
}

/// Writes all of `slices` at `position`.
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

/// Writes `bytes` at `position`.
pub(crate) fn write_bytes_at(file: &dyn File, bytes: &[u8], position: u64) -> io::Result<()> {
    write_all_at(file, &mut [IoSlice::new(bytes)], position)
}

/// Reads until `buffer` is full or the file ends; says how much was read.
pub(crate) fn read_full_at(file: &dyn File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    match read_as_far_at(file, buffer, position) {
        (_, Some(error)) => Err(error),
        (filled, None) => Ok(filled),
    }
}

/// As [`read_full_at`]; where that fails, says how much was read before.
pub(crate) fn read_as_far_at(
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

/// As [`read_full_at`], with zeros for what the disk cannot read.
pub(crate) fn read_what_is_left(
    file: &dyn File,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<usize> {
    match read_full_at(file, buffer, position) {
        Err(error) if is_unreadable(&error) => {}
        answer => return answer,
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

/// The content of a small file; `None` if there is no such file, an error beyond `bytes_max`.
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
            "the file is too large to be one",
        ));
    }
    let mut bytes = vec![0; size];
    let read = read_full_at(&*file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(Some(bytes))
}
