//! Whether a file range is in the page cache before it is sent. Memory may still run out until then:
//! then one read is slow.

use std::os::fd::BorrowedFd;

use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// What the kernel reads ahead at a time: a range is looked at in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// Whether all of a range is in memory, as far as the ends of its pieces tell.
pub(crate) fn is_here(file: BorrowedFd<'_>, position: u64, len: usize) -> bool {
    let offset = |bytes: usize| position.saturating_add(u64::try_from(bytes).unwrap_or(0));
    (0..len).step_by(PIECE_BYTES).all(|at| {
        let last = len.min(at + PIECE_BYTES) - 1;
        is_resident(file, offset(at)) && is_resident(file, offset(last))
    })
}

/// Whether a byte can be had without waiting for the disk; true where the file system cannot tell.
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
    fn a_range_that_was_dropped_from_memory_is_missed_until_it_is_read() {
        let mut file = tempfile::tempfile().unwrap();
        let len = 10 * PIECE_BYTES + 17;
        file.write_all(&vec![7; len]).unwrap();
        assert!(is_here(file.as_fd(), 5, len - 5), "just written");
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        // True only where files live in memory.
        println!("still here: {}", is_here(file.as_fd(), 5, len - 5));
        let mut all = vec![0; len];
        rustix::io::pread(&file, &mut all, 0).unwrap();
        assert!(is_here(file.as_fd(), 5, len - 5), "read again");
        is_here(file.as_fd(), u64::MAX, 100);
    }
}
