//! Undo records for creations, renames and removals.
//!
//! Each change is recorded as a move, in a numbered file that holds `FROM\0TO\0`. A removal is a
//! move to `NUMBER.saved`, and a creation is a move from there. As in a journaling file system,
//! changes become durable in order: the sync of any directory covers all earlier changes.

use std::{
    ffi::OsStr,
    fs, io,
    ops::Range,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use super::{entries, remove_if_present};

#[derive(Debug)]
pub(super) struct Names {
    directory: PathBuf,
    /// The numbers of the records that no sync has covered.
    pending: Mutex<Range<u64>>,
}

impl Names {
    pub(super) fn create(directory: PathBuf) -> io::Result<Names> {
        fs::create_dir_all(&directory)?;
        let pending = Mutex::new(0..0);
        Ok(Names { directory, pending })
    }

    /// Creates an empty file unless `path` exists.
    pub(super) fn add(&self, path: &Path) -> io::Result<()> {
        let pending = &mut *self.pending.lock();
        if path.symlink_metadata().is_ok() {
            return Ok(());
        }
        let create = || fs::File::create_new(path).map(drop);
        self.record(pending, &self.saved(pending.end), path, &create)
    }

    pub(super) fn create_dir(&self, path: &Path) -> io::Result<()> {
        let pending = &mut *self.pending.lock();
        let create = || fs::create_dir_all(path);
        let is_missing = |ancestor: &&Path| !ancestor.as_os_str().is_empty() && !ancestor.exists();
        match path.ancestors().take_while(is_missing).last() {
            Some(top) => self.record(pending, &self.saved(pending.end), top, &create),
            None => create(),
        }
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let pending = &mut *self.pending.lock();
        from.symlink_metadata()?;
        if to.is_file() {
            // Save the replaced file with a hard link instead of a move, so that `to` exists at
            // every moment.
            let saved = self.saved(pending.end);
            self.record(pending, to, &saved, &|| fs::hard_link(to, &saved))?;
        }
        self.record(pending, from, to, &|| fs::rename(from, to))
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let pending = &mut *self.pending.lock();
        let saved = self.saved(pending.end);
        self.record(pending, path, &saved, &|| fs::rename(path, &saved))
    }

    /// Runs `sync`, and forgets the changes before it. Returns whether one of them removed
    /// something.
    pub(super) fn sync(&self, sync: &dyn Fn() -> io::Result<()>) -> io::Result<bool> {
        let covered = self.pending.lock().end;
        sync()?;
        let mut pending = self.pending.lock();
        let mut has_removed = false;
        while pending.start < covered {
            let saved = self.saved(pending.start);
            fs::remove_file(saved.with_extension(""))?;
            pending.start += 1;
            has_removed |= saved.exists();
            remove_if_present(&saved)?;
        }
        Ok(has_removed)
    }

    fn saved(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:020}.saved"))
    }

    fn record(
        &self,
        pending: &mut Range<u64>,
        from: &Path,
        to: &Path,
        change: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let record = self.saved(pending.end).with_extension("");
        let fields = [from.as_os_str().as_bytes(), to.as_os_str().as_bytes(), b""];
        let changed = fs::write(&record, fields.join(&0)).and_then(|()| change());
        match changed {
            Ok(()) => pending.end += 1,
            Err(_) => remove_if_present(&record)?,
        }
        changed
    }
}

/// Undoes the changes recorded in `directory`, newest first, and returns their number.
pub(super) fn undo(directory: &Path) -> io::Result<usize> {
    let mut records = entries(directory)?;
    records.retain(|path| path.extension().is_none());
    for record in records.iter().rev() {
        let bytes = fs::read(record)?;
        let fields = bytes.split(|byte| *byte == 0).map(OsStr::from_bytes);
        // The process may have died while it wrote the record, or before it made the change.
        if let [from, to, _] = fields.map(Path::new).collect::<Vec<_>>()[..]
            && !from.exists()
            && to.exists()
        {
            fs::rename(to, from)?;
        }
        fs::remove_file(record)?;
    }
    Ok(records.len())
}
