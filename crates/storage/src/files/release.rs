//! Frees the blocks of a large removed file in small steps.
//!
//! On a file system mounted with `discard`, freeing 256 MiB at once was measured to block other
//! files' syncs for 30 to 60 ms at a time.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Instant;

use super::File;

/// Closes a removed file, shrinking it first if nothing else refers to it. Sleeps three quarters of
/// the time.
#[allow(
    clippy::disallowed_methods,
    reason = "simulated files have no descriptor"
)]
pub(crate) fn release_gradually(file: Arc<dyn File>) {
    let descriptor = (Arc::strong_count(&file) == 1).then(|| file.descriptor().ok()?);
    drop(file);
    let Some(file) = descriptor.flatten().and_then(Arc::into_inner) else {
        return;
    };
    // A hard link, as some backup tools make, must keep its contents.
    let unlinked = file.metadata().ok().filter(|file| file.nlink() == 0);
    // Cut between huge pages (2 MiB on x86). The kernel zeroes the rest of a page that is cut, and
    // a socket may still be sending it.
    let step = (rustix::param::page_size() as u64).pow(2) / 8;
    for steps in (1..unlinked.map_or(0, |file| file.len().div_ceil(step))).rev() {
        let begun = Instant::now();
        if file.set_len(steps * step).is_err() {
            return;
        }
        std::thread::sleep(3 * begun.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::files::{Access, Files, OsFiles};

    #[test]
    fn only_a_file_without_readers_and_names_is_shrunk() {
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
