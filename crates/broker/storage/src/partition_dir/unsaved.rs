//! Records producer ids in the name of a file, before a log deletes batches that no snapshot
//! covers. A file name needs no data block, so this works on a disk that is too full for a snapshot
//! (guarantees `idempotent-writes`, `full-disk-tolerance`).
//!
//! # Invariant
//! The file's name is durable before any segment is removed, and stays until a durable snapshot
//! covers the removed offsets.

use std::io;
use std::path::Path;

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::Access;
use crate::producers::{Forgotten, IdRange, Producers};

const PREFIX: &str = "unsaved-producers";
/// The most ranges that always fit in a file name of 255 bytes.
const RANGES_MAX: usize = 5;

/// The file `unsaved-producers_<first id>-<last id>[-<epoch>]_...` of one partition directory.
#[derive(Debug, Default)]
pub(crate) struct UnsavedProducers {
    /// `None` if there is no such file.
    name: Option<String>,
}

impl UnsavedProducers {
    /// Finds the file among the `names` in a partition directory.
    pub(crate) fn among(names: &[String]) -> UnsavedProducers {
        let name = names.iter().rfind(|name| name.starts_with(PREFIX)).cloned();
        UnsavedProducers { name }
    }

    /// Returns the producer state of a log whose first batches were deleted without a snapshot.
    /// Only the producer ids are taken from the `outdated` state, because its old sequence numbers
    /// would let a retry of a deleted batch pass as new.
    pub(crate) fn state_after_loss(&self, outdated: &Producers) -> Producers {
        let mut state = Producers::default();
        state.forgotten = self.ids_with(outdated);
        state.forgotten.extend([IdRange::UNKNOWN]);
        state
    }

    /// Adds the ids of `producers` to the file name. If the disk is too full for a new file, reuses
    /// `spare`, a file that the caller is about to delete, by renaming it.
    ///
    /// # Errors
    /// Fails if the directory cannot be changed. The caller must then keep the batches.
    pub(crate) fn record(
        &mut self,
        state: &DirState,
        dir: &Path,
        producers: &Producers,
        spare: Option<&str>,
    ) -> Result<(), DiskError> {
        let mut ids = self.ids_with(producers);
        ids.merge_to(RANGES_MAX);
        let name = ids
            .ranges()
            .fold(PREFIX.to_owned(), |name, range| name + &format_range(range));
        if ids.ranges().all(|range| range == IdRange::UNKNOWN) || self.name.as_ref() == Some(&name)
        {
            return Ok(());
        }
        let path = dir.join(&name);
        // Returns false if there is no such file to rename.
        let rename = |from: Option<&str>| {
            let Some(from) = from else { return Ok(false) };
            match state.files.rename(&dir.join(from), &path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                renamed => state.check_write("rename", &path, renamed).map(|()| true),
            }
        };
        if !rename(self.name.as_deref())? {
            let created = state.files.open(&path, Access::Create);
            if let Err(error) = state.check_read("create", &path, created) {
                let has_reused_spare = error.is_transient() && rename(spare)?;
                if !has_reused_spare {
                    return Err(error);
                }
            }
        }
        self.name = Some(name);
        Ok(())
    }

    /// Removes the file.
    pub(crate) fn clear(&mut self, state: &DirState, dir: &Path) -> Result<(), DiskError> {
        if let Some(name) = &self.name {
            state.remove_file(&dir.join(name))?;
        }
        self.name = None;
        Ok(())
    }

    fn ids_with(&self, producers: &Producers) -> Forgotten {
        let recorded = self.name.iter().flat_map(|name| name.split('_'));
        let mut ids = producers.all_ids();
        ids.extend(recorded.filter_map(parse_range));
        ids
    }
}

fn format_range(IdRange { epoch, first, last }: IdRange) -> String {
    match epoch {
        Some(epoch) => format!("_{first}-{last}-{epoch}"),
        None => format!("_{first}-{last}"),
    }
}

fn parse_range(text: &str) -> Option<IdRange> {
    let mut numbers = text.splitn(3, '-');
    Some(IdRange {
        first: numbers.next()?.parse().ok()?,
        last: numbers.next()?.parse().ok()?,
        epoch: numbers.next().and_then(|epoch| epoch.parse().ok()),
    })
}
