//! The store's level file, by which a binary that is too old refuses the store before RocksDB
//! rewrites any of its files.
//!
//! # Invariant
//! The file is durable before an entry or snapshot of its level is written.

use std::{fs, fs::File, io, io::Write as _, path::Path};

use ottla_format::{LEVEL_FILE, level_file, level_of};
use ottla_types::Level;

use super::{Store, StoreError};

impl Store {
    /// Records that `level` is finalized, unless it or a higher one is recorded already.
    pub(in crate::raft) fn raise_level(&mut self, level: Level) -> Result<(), StoreError> {
        if level > self.level {
            let failed = |error| StoreError::Failed(format!("write {LEVEL_FILE}: {error}"));
            write(&self.path, level).map_err(failed)?;
            self.level = level;
        }
        Ok(())
    }
}

pub(crate) fn read(store: &Path) -> Level {
    let bytes = fs::read(store.join(LEVEL_FILE)).unwrap_or_default();
    level_of(&bytes).unwrap_or(Level::V1)
}

fn write(store: &Path, level: Level) -> io::Result<()> {
    let path = store.join(LEVEL_FILE);
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&level_file(level))?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(store)?.sync_all()
}
