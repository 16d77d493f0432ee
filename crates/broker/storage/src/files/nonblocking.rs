//! Non-blocking reads, served only from the page cache.

use std::cell::Cell;

use crate::error::ReadError;

thread_local! {
    static MAY_WAIT: Cell<bool> = const { Cell::new(true) };
}

/// Runs `read` in non-blocking mode, for network threads. A log file read that needs disk I/O fails
/// with [`WouldBlock`](std::io::ErrorKind::WouldBlock).
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> T {
    /// Restores the mode on drop, even if `read` panics.
    struct ResetGuard(bool);
    impl Drop for ResetGuard {
        fn drop(&mut self) {
            MAY_WAIT.set(self.0);
        }
    }
    let _guard = ResetGuard(MAY_WAIT.replace(false));
    read()
}

impl ReadError {
    /// Returns whether a read [`without_waiting`] has failed only because it needs the disk.
    pub fn needs_disk(&self) -> bool {
        matches!(self, ReadError::Io(error) if error.kind() == std::io::ErrorKind::WouldBlock)
    }
}

/// Returns whether reads on this thread may block on disk I/O.
pub(crate) fn may_wait() -> bool {
    MAY_WAIT.get()
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, IoSlice};

    use super::*;
    use crate::files::{Access, Files, OsFiles};

    #[test]
    fn uncached_read_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = OsFiles.open(&path, Access::Create).unwrap();
        file.write_at(&[IoSlice::new(&[7; 8192])], 0).unwrap();
        let mut byte = [0];
        let mut read = || without_waiting(|| file.read_at(&mut byte, 0));
        assert!(file.is_cached(5..8192));
        assert_eq!(read().unwrap(), 1);
        file.sync().unwrap();
        let real = std::fs::File::open(&path).unwrap();
        rustix::fs::fadvise(&real, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        if let Err(error) = read() {
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
        }
        assert_eq!(file.read_at(&mut byte, 0).unwrap(), 1);
        assert_eq!(byte, [7]);
    }
}
