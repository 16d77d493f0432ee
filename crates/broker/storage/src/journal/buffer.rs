//! Page-aligned memory for the journal's direct writes.

use std::io;

use memmap2::{Advice, MmapMut};
use parking_lot::Mutex;

/// The size of a huge page on x86, at which Linux also aligns a mapping of this size.
const BUFFER_BYTES: usize = 2 << 20;

/// A pool of write buffers. It grows to the highest number of concurrent journal writes.
#[derive(Debug, Default)]
pub(super) struct Buffers(Mutex<Vec<MmapMut>>);

impl Buffers {
    /// Lends a buffer of 2 MiB with arbitrary contents.
    pub(super) fn with<T>(&self, write: impl FnOnce(&mut [u8]) -> io::Result<T>) -> io::Result<T> {
        let reused = self.0.lock().pop();
        let mut buffer = reused.map_or_else(allocate, Ok)?;
        let result = write(&mut buffer);
        self.0.lock().push(buffer);
        result
    }
}

fn allocate() -> io::Result<MmapMut> {
    let buffer = MmapMut::map_anon(BUFFER_BYTES)?;
    // A huge page reaches the disk as one piece instead of one piece per 4 KiB. On a virtual disk,
    // this raised the throughput for blocks of 192 KiB by 50 %.
    let _ = buffer.advise(Advice::HugePage);
    Ok(buffer)
}
