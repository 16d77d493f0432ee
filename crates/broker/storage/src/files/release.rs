//! Frees the blocks of a large removed file in small steps.
//!
//! On a file system mounted with `discard`, freeing 256 MiB at once was measured to block other
//! files' syncs for 30 to 60 ms at a time.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::File;

/// The last reference to a removed file. Dropping it frees the remaining blocks at once.
#[derive(Debug)]
pub struct RemovedFile {
    file: fs::File,
    size_bytes: u64,
}

impl RemovedFile {
    /// Returns `None` if anything else refers to the file.
    pub(crate) fn new(file: Arc<dyn File>) -> Option<RemovedFile> {
        let descriptor = (Arc::strong_count(&file) == 1).then(|| file.descriptor().ok()?);
        drop(file);
        let file = Arc::into_inner(descriptor??)?;
        // Do not shrink a file that still has a hard link, as some backup tools create: the link
        // must keep its contents.
        let size_bytes = file
            .metadata()
            .ok()
            .filter(|metadata| metadata.nlink() == 0)?
            .len();
        Some(RemovedFile { file, size_bytes })
    }

    /// Frees the file's last blocks, and returns whether more are left.
    pub fn shrink(&mut self) -> bool {
        // Truncate only at huge page boundaries (2 MiB on x86). The kernel zeroes the rest of a
        // partly truncated page, and a socket may still be sending that page.
        let step = (rustix::param::page_size() as u64).pow(2) / 8;
        self.size_bytes = self.size_bytes.saturating_sub(1) / step * step;
        self.size_bytes > 0 && self.file.set_len(self.size_bytes).is_ok()
    }

    /// Returns how long to leave the disk to others after a step that took `elapsed`.
    fn pause_after(elapsed: Duration) -> Duration {
        3 * elapsed
    }
}

/// Closes a removed file, shrinking it first if nothing else refers to it. Sleeps most of the time.
#[allow(
    clippy::disallowed_methods,
    reason = "simulated files have no descriptor"
)]
pub(crate) fn release_gradually(file: Arc<dyn File>) {
    let Some(mut file) = RemovedFile::new(file) else {
        return;
    };
    while let begun = Instant::now()
        && file.shrink()
    {
        std::thread::sleep(RemovedFile::pause_after(begun.elapsed()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{Access, Files, OsFiles};

    #[test]
    fn a_removed_file_is_shrunk_only_if_it_has_no_reader_and_no_hard_link() {
        const SIZE: u64 = 1 << 30;
        for holder in ["name", "handle", "descriptor", "nobody"] {
            let (observer, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
            let file = OsFiles.open(&path, Access::ReadWrite).unwrap();
            file.set_size(SIZE).unwrap();
            let _handle = (holder == "handle").then(|| Arc::clone(&file));
            let _descriptor = (holder == "descriptor").then(|| file.descriptor());
            if holder != "name" {
                fs::remove_file(&path).unwrap();
            }
            release_gradually(file);
            assert_eq!(
                observer.metadata().unwrap().len() < SIZE,
                holder == "nobody",
                "{holder}"
            );
        }
    }
}
