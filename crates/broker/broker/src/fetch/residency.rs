//! Checks whether a file range is in the page cache. Pages may still be evicted before they are
//! sent, which only slows that send.

use std::os::fd::BorrowedFd;

use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// The kernel's read-ahead size. Page cache residency is sampled in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// Returns whether a file range is in the page cache, by sampling the first and last byte of each
/// piece.
pub(crate) fn is_cached(file: BorrowedFd<'_>, position: u64, len: usize) -> bool {
    let offset = |bytes: usize| position.saturating_add(u64::try_from(bytes).unwrap_or(0));
    (0..len).step_by(PIECE_BYTES).all(|at| {
        let last = len.min(at + PIECE_BYTES) - 1;
        is_resident(file, offset(at)) && is_resident(file, offset(last))
    })
}

/// Returns whether a byte can be read without disk I/O. Returns true if the file system does not
/// support the check.
fn is_resident(file: BorrowedFd<'_>, offset: u64) -> bool {
    let mut byte = [0];
    let mut slices = [std::io::IoSliceMut::new(&mut byte)];
    let read = preadv2(file, &mut slices, offset, ReadWriteFlags::NOWAIT);
    !matches!(read, Err(Errno::AGAIN))
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::fd::AsFd as _};

    use rustix::fs::{Advice, fadvise};

    use super::*;

    #[test]
    fn a_range_is_cached_after_a_write_and_after_a_read() {
        let mut file = tempfile::tempfile().unwrap();
        let len = 10 * PIECE_BYTES + 17;
        file.write_all(&vec![7; len]).unwrap();
        assert!(is_cached(file.as_fd(), 5, len - 5), "just written");
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        // Not asserted, because tmpfs never evicts pages.
        println!("still cached: {}", is_cached(file.as_fd(), 5, len - 5));
        let mut all = vec![0; len];
        rustix::io::pread(&file, &mut all, 0).unwrap();
        assert!(is_cached(file.as_fd(), 5, len - 5), "read again");
        is_cached(file.as_fd(), u64::MAX, 100);
    }
}
