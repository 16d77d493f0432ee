//! The file that records how far the broker has followed the metadata, so that after a restart it
//! still notices controllers that have lost changes (guarantee `no-unrequested-deletion`).

use ottla_format::SEEN_HISTORY;

use super::{LogDir, SMALL_BYTES_MAX};
use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::read_small_file;

const FILE: &str = "ottla-metadata-history";

impl LogDir {
    /// Durably records the encoded history. Returns false, and writes nothing, until the directory has
    /// the feature level of this file.
    ///
    /// # Errors
    /// Fails if the directory cannot be written; it then holds this history or the previous one.
    pub fn record_seen_history(&self, history: &[u8]) -> Result<bool, DiskError> {
        if self.level() < SEEN_HISTORY.level {
            return Ok(false);
        }
        let state = &self.state;
        state.replace_file(&state.path.join(FILE), &SEEN_HISTORY.seal(history))?;
        state.sync_dir(&state.path).map(|()| true)
    }
}

/// Reads the recorded history. A corrupt file counts as missing.
pub(super) fn read(state: &DirState) -> Result<Option<Vec<u8>>, DiskError> {
    let path = state.path.join(FILE);
    let bytes = read_small_file(&*state.files, &path, SMALL_BYTES_MAX);
    let bytes = state.check_read("read", &path, bytes)?;
    Ok(bytes.and_then(|bytes| Some(SEEN_HISTORY.open(&bytes).ok()?.to_vec())))
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc};

    use ottla_types::BrokerId;

    use super::*;
    use crate::files::testing::MemFiles;

    #[test]
    fn the_history_is_written_from_its_level_on_and_survives_a_power_loss() {
        let open = |files| LogDir::open(Path::new("/data"), BrokerId(1), Arc::new(files)).unwrap();
        let files = MemFiles::new();
        let (dir, _) = open(files.clone());
        assert!(!dir.record_seen_history(b"early").unwrap());
        dir.raise_level(SEEN_HISTORY.level).unwrap();
        assert!(dir.record_seen_history(b"seen").unwrap());
        let (_, opened) = open(files.after_power_loss(1));
        assert_eq!(opened.seen_history, Some(b"seen".to_vec()));
    }
}
