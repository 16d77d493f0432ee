//! Reads a file from disk without using or polluting the page cache.
//!
//! `O_DIRECT` requires an aligned buffer, position and length, so each read uses a bounce buffer.
//! Without `O_DIRECT` support, pages that were not cached before the read are dropped afterwards.

use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{Advice, OFlags, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::File;

/// Alignment for `O_DIRECT`: a multiple of all common block sizes.
const ALIGNMENT: usize = 4096;

#[derive(Debug)]
pub(super) struct Uncached {
    file: fs::File,
    direct: bool,
}

impl Uncached {
    pub(super) fn open(path: &Path) -> io::Result<Uncached> {
        let open = |flags: OFlags| {
            let flags = (OFlags::NOFOLLOW | flags).bits().cast_signed();
            fs::OpenOptions::new()
                .read(true)
                .custom_flags(flags)
                .open(path)
        };
        match open(OFlags::DIRECT) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(Uncached {
                file: open(OFlags::empty())?,
                direct: false,
            }),
            result => result.map(|file| Uncached { file, direct: true }),
        }
    }

    fn read_direct(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let skip = usize::try_from(position % ALIGNMENT as u64).unwrap_or(0);
        let wanted = (skip + buffer.len()).next_multiple_of(ALIGNMENT);
        let mut bounce = vec![0; wanted + ALIGNMENT];
        let aligned = bounce.as_ptr().align_offset(ALIGNMENT);
        let bounce = bounce
            .get_mut(aligned..)
            .and_then(|bounce| bounce.get_mut(..wanted))
            .ok_or(io::ErrorKind::OutOfMemory)?;
        let read = self.file.read_at(bounce, position - skip as u64)?;
        let found = bounce.get(skip..read).unwrap_or_default();
        let count = found.len().min(buffer.len());
        buffer[..count].copy_from_slice(&found[..count]);
        Ok(count)
    }

    fn read_cached(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let last = position + buffer.len().saturating_sub(1) as u64;
        let was_cached = self.is_resident(position) && self.is_resident(last);
        let read = self.file.read_at(buffer, position)?;
        if !was_cached {
            let length = std::num::NonZero::new(read as u64);
            // If `fadvise` fails, the pages merely stay cached.
            let _ = fadvise(&self.file, position, length, Advice::DontNeed);
        }
        Ok(read)
    }

    fn is_resident(&self, position: u64) -> bool {
        let mut byte = [0];
        let mut slices = [IoSliceMut::new(&mut byte)];
        let read = preadv2(&self.file, &mut slices, position, ReadWriteFlags::NOWAIT);
        // Linux 5.9 and 5.10 can return 0 instead of `EAGAIN`.
        !matches!(read, Ok(0) | Err(Errno::AGAIN))
    }
}

impl File for Uncached {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if self.direct {
            self.read_direct(buffer, position)
        } else {
            self.read_cached(buffer, position)
        }
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uncached_read_returns_any_range_whatever_its_alignment() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes: Vec<u8> = (0..=250).cycle().take(3 * ALIGNMENT + 17).collect();
        fs::write(&path, &bytes).unwrap();
        let mut file = Uncached::open(&path).unwrap();
        println!("direct: {}", file.direct);
        for _ in 0..2 {
            for at in [
                0,
                1,
                ALIGNMENT - 1,
                ALIGNMENT,
                3 * ALIGNMENT + 5,
                bytes.len(),
            ] {
                for len in [1, 100, ALIGNMENT, 2 * ALIGNMENT + 1] {
                    let mut buffer = vec![0; len];
                    let read = crate::files::read_full_at(&file, &mut buffer, at as u64).unwrap();
                    let expected = &bytes[at..bytes.len().min(at + len)];
                    assert_eq!(&buffer[..read], expected, "{len} bytes at {at}");
                }
            }
            // Repeat the test with the fallback that does not use `O_DIRECT`.
            file = Uncached {
                file: fs::File::open(&path).unwrap(),
                direct: false,
            };
        }
    }
}
