//! Records the number of the store's last synced write outside RocksDB's own files (guarantee
//! `corruption-detected`).
//!
//! RocksDB takes a missing, shortened or damaged last write-ahead log for the end of its data, and
//! opens without an error on older metadata.
//!
//! # Invariant
//! The number is written after the sync that it describes, so it is never ahead of an intact store.
//! The file needs no sync of its own: after a power loss it is at worst behind or unreadable.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use ottla_format::STORE_SEQUENCE;

/// The name of the file, in the controller's store, that records how many writes the store holds.
pub(super) const SEQUENCE_FILE: &str = "ottla-sequence";

/// Returns whether the directory holds a controller's store, or what is left of one.
pub fn has_store(directory: &Path) -> bool {
    ["CURRENT", SEQUENCE_FILE]
        .iter()
        .any(|file| directory.join(file).exists())
}

/// The open sequence file, which is synced when it is dropped.
pub(super) struct SequenceFile(File);

impl SequenceFile {
    /// Returns the recorded number, or `None` if the file is missing or unreadable.
    pub(super) fn read(store: &Path) -> Option<u64> {
        let bytes = std::fs::read(store.join(SEQUENCE_FILE)).ok()?;
        STORE_SEQUENCE.open_text(&bytes).ok()?.parse().ok()
    }

    pub(super) fn open(store: &Path) -> io::Result<SequenceFile> {
        let mut options = File::options();
        let unreadable = SequenceFile::read(store).is_none();
        options.write(true).create(true).truncate(unreadable);
        options.open(store.join(SEQUENCE_FILE)).map(SequenceFile)
    }

    pub(super) fn record(&self, sequence: u64) {
        // Ignore a write error: it only weakens the check for lost writes, and RocksDB reports a
        // failing disk itself.
        let _ = self.0.write_all_at(&encode(sequence), 0);
    }
}

impl Drop for SequenceFile {
    fn drop(&mut self) {
        let _ = self.0.sync_data();
    }
}

/// Encodes the number at a fixed width, so that the file can be overwritten in place.
fn encode(sequence: u64) -> Vec<u8> {
    STORE_SEQUENCE.seal(format!("{sequence:020}").as_bytes())
}

#[cfg(test)]
mod tests {
    #[test]
    fn golden_sequence_file() {
        ottla_golden::check_bytes(
            ottla_types::Level::V1,
            super::SEQUENCE_FILE,
            &super::encode(7),
        );
    }
}
