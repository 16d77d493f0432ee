//! A test write and fsync that measure how fast a directory's disk is, even while it is idle
//! (docs/internals/replication.md#slow-nodes).

use std::{path::Path, sync::Arc};

use parking_lot::Mutex;

use crate::{
    dir_state::DirState,
    error::DiskError,
    files::{Access, File, Files, write_bytes_at},
};

/// The name of the probe file. The file is unlinked right after its creation, so it needs no format
/// and no cleanup.
const NAME: &str = ".ottla-probe";
/// A new log needs about this many inodes and descriptors.
const FILES_OF_A_LOG: usize = 6;

#[derive(Debug)]
pub(crate) struct Probe {
    /// The file system without the descriptor cache, which reopens files by name and so cannot
    /// handle an unlinked file.
    files: Arc<dyn Files>,
    file: Mutex<Option<Arc<dyn File>>>,
}

impl Probe {
    pub(crate) fn new(files: Arc<dyn Files>) -> Probe {
        let file = Mutex::default();
        Probe { files, file }
    }

    pub(crate) fn run(&self, state: &DirState) -> Result<(), DiskError> {
        state.ensure_online()?;
        let path = state.path.join(NAME);
        let file = self.open(state, &path)?;
        state.check_write("write", &path, write_bytes_at(&*file, &[0], 0))?;
        // A full disk during this fsync need not fail the directory, unlike for a log, because no
        // data is lost.
        state.check_write("sync", &path, file.sync())
    }

    pub(crate) fn create_files(&self, state: &DirState) -> Result<(), DiskError> {
        state.ensure_online()?;
        let path = state.path.join(NAME);
        let _name_in_use = self.file.lock();
        let files = (0..FILES_OF_A_LOG).map(|_| self.create(state, &path));
        files.collect::<Result<Vec<_>, _>>().map(drop)
    }

    fn open(&self, state: &DirState, path: &Path) -> Result<Arc<dyn File>, DiskError> {
        let mut file = self.file.lock();
        if let Some(file) = &*file {
            return Ok(Arc::clone(file));
        }
        Ok(Arc::clone(file.insert(self.create(state, path)?)))
    }

    fn create(&self, state: &DirState, path: &Path) -> Result<Arc<dyn File>, DiskError> {
        let created = state.check_read("create", path, self.files.open(path, Access::Replace))?;
        state.check_write("remove", path, self.files.remove_file(path))?;
        Ok(created)
    }
}
