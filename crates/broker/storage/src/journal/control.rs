//! The control file: an empty file whose name says which journal is in force, how many files it has
//! and where, and which of its blocks a replay needs. A name changes atomically, cannot be torn, and needs no
//! free space.

use std::io::ErrorKind;
use std::path::PathBuf;

use crate::dir_state::DirState;
use crate::error::DiskError;
use crate::files::names::JOURNAL_PREFIX;
use crate::files::{Access, Entry};

const CONTROL_PREFIX: &str = "ottla-journal-control.";
const ON_VOLUME_SUFFIX: &str = ".volume";
const FILE_SUFFIX: &str = ".wal";

/// A directory's first journal id is random, and each later one is the next number. An id that is
/// less than this far below another is thus an earlier journal of the same directory.
const ID_DISTANCE_MAX: u64 = 1 << 24;

/// The contents of a control file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Control {
    pub(super) journal_id: u64,
    /// The records of all earlier blocks are synced in their segments.
    pub(super) first_block: u64,
    pub(super) files: usize,
    pub(super) file_bytes: usize,
    pub(super) location: Location,
}

/// Where a journal's files are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Location {
    #[default]
    LogDir,
    Volume,
}

pub(crate) fn has_control_file(entries: &[Entry]) -> bool {
    Control::latest(entries).is_some()
}

/// Returns whether `name` is the control file of a journal that has files, wherever those are.
pub(crate) fn is_control_with_files(name: &str) -> bool {
    Control::parse(name).is_some_and(|control| control.files > 0)
}

/// The control file of the journal that this process may write to.
#[derive(Debug)]
pub(super) struct ControlFile {
    current: Control,
    /// `None` if there is no such file.
    path: Option<PathBuf>,
}

impl Control {
    /// Returns the control of a journal without files.
    pub(super) fn empty(journal_id: u64, first_block: u64, location: Location) -> Control {
        Control {
            journal_id,
            first_block,
            files: 0,
            file_bytes: 0,
            location,
        }
    }

    /// Returns whether this journal was started after the journal `id` was no longer needed.
    pub(super) fn supersedes(self, id: u64) -> bool {
        (1..ID_DISTANCE_MAX).contains(&self.journal_id.wrapping_sub(id))
    }

    pub(super) fn name(self) -> String {
        let Control {
            journal_id,
            first_block,
            files,
            file_bytes,
            location,
        } = self;
        let suffix = match location {
            Location::LogDir => "",
            Location::Volume => ON_VOLUME_SUFFIX,
        };
        format!("{CONTROL_PREFIX}{journal_id:016x}.{files}x{file_bytes}.{first_block}{suffix}")
    }

    /// Returns a shell pattern for the names of the journal's files.
    pub(super) fn file_pattern(self) -> String {
        format!("{JOURNAL_PREFIX}{:016x}.*{FILE_SUFFIX}", self.journal_id)
    }

    /// Returns the latest control file among the `entries` of a log directory. There are several if a
    /// backup was copied over it.
    pub(super) fn latest(entries: &[Entry]) -> Option<Control> {
        entries
            .iter()
            .filter_map(|entry| Control::parse(&entry.name))
            .max()
    }

    pub(super) fn parse(name: &str) -> Option<Control> {
        let mut numbers = name.strip_prefix(CONTROL_PREFIX)?.split(['.', 'x']);
        let control = Control {
            journal_id: u64::from_str_radix(numbers.next()?, 16).ok()?,
            files: numbers.next()?.parse().ok()?,
            file_bytes: numbers.next()?.parse().ok()?,
            first_block: numbers.next()?.parse().ok()?,
            location: match name.ends_with(ON_VOLUME_SUFFIX) {
                true => Location::Volume,
                false => Location::LogDir,
            },
        };
        (control.name() == name).then_some(control)
    }
}

/// The name of a file with blocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileName {
    pub(super) journal_id: u64,
    pub(super) number: usize,
}

impl FileName {
    pub(super) fn is_of(self, control: Control) -> bool {
        self.journal_id == control.journal_id
    }

    pub(super) fn path(self, dir: &DirState) -> PathBuf {
        let FileName { journal_id, number } = self;
        let name = format!("{JOURNAL_PREFIX}{journal_id:016x}.{number}{FILE_SUFFIX}");
        dir.path.join(name)
    }

    /// Returns the journal files among the `entries` of a directory.
    pub(super) fn among(entries: &[Entry]) -> Vec<FileName> {
        Vec::from_iter(
            entries
                .iter()
                .filter_map(|entry| FileName::parse(&entry.name)),
        )
    }

    pub(super) fn parse(name: &str) -> Option<FileName> {
        let numbers = name
            .strip_prefix(JOURNAL_PREFIX)?
            .strip_suffix(FILE_SUFFIX)?;
        let (journal_id, number) = numbers.split_once('.')?;
        Some(FileName {
            journal_id: u64::from_str_radix(journal_id, 16).ok()?,
            number: number.parse().ok()?,
        })
    }
}

impl ControlFile {
    /// Finds the control file among the `entries` of the log directory. `files` are the journal files, wherever they are.
    pub(super) fn find(dir: &DirState, entries: &[Entry], files: &[FileName]) -> ControlFile {
        if let Some(current) = Control::latest(entries) {
            let path = Some(dir.path.join(current.name()));
            return ControlFile { current, path };
        }
        let journal_id = files.iter().map(|file| file.journal_id).max();
        let journal_id = journal_id.unwrap_or_else(|| {
            let (high, low) = dir.files.new_id().as_u64_pair();
            high ^ low
        });
        ControlFile {
            current: Control::empty(journal_id, 0, Location::LogDir),
            path: None,
        }
    }

    pub(super) fn current(&self) -> Control {
        self.current
    }

    pub(super) fn exists(&self) -> bool {
        self.path.is_some()
    }

    /// Returns whether someone has removed the file.
    pub(super) fn is_removed(&self, dir: &DirState) -> bool {
        let opened = self
            .path
            .iter()
            .map(|path| dir.files.open(path, Access::Read));
        let mut errors = opened.filter_map(Result::err);
        errors.any(|error| error.kind() == ErrorKind::NotFound)
    }

    pub(super) fn record_current(&mut self, dir: &DirState) -> Result<(), DiskError> {
        self.record(dir, self.current)
    }

    /// Durably gives the file the name for `control`. After an error, either name may be durable.
    pub(super) fn record(&mut self, dir: &DirState, control: Control) -> Result<(), DiskError> {
        dir.ensure_online()?;
        let to = dir.path.join(control.name());
        match self.path.as_ref().map(|from| dir.files.rename(from, &to)) {
            Some(Ok(())) => {}
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => {
                return dir.check_write("rename", &to, Err(error));
            }
            Some(Err(_)) | None => {
                let file = dir.check_read("create", &to, dir.files.open(&to, Access::Create))?;
                dir.check_sync("sync", &to, file.sync())?;
            }
        }
        self.path = Some(to);
        dir.sync_dir(&dir.path)?;
        self.current = control;
        Ok(())
    }

    /// Durably removes the files of all other journals from `dir`.
    pub(super) fn remove_others(&self, dir: &DirState) -> Result<(), DiskError> {
        let is_other = |entry: &Entry| match Control::parse(&entry.name) {
            Some(control) => control != self.current,
            None => FileName::parse(&entry.name).is_some(),
        };
        let others = Vec::from_iter(list(dir)?.into_iter().filter(is_other));
        for entry in &others {
            dir.remove_file(&dir.path.join(&entry.name))?;
        }
        if !others.is_empty() {
            dir.sync_dir(&dir.path)?;
        }
        Ok(())
    }
}

/// Lists a directory that may have journal files.
pub(super) fn list(dir: &DirState) -> Result<Vec<Entry>, DiskError> {
    dir.check_read("list", &dir.path, dir.files.list(&dir.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_control_file_name() {
        let control = Control {
            journal_id: 0xab,
            first_block: 7,
            files: 3,
            file_bytes: 4096,
            location: Location::LogDir,
        };
        let name = control.name();
        ottla_golden::check_bytes(ottla_types::Level::V4, "journal-control", name.as_bytes());
        assert_eq!(Control::parse(&name), Some(control));
        let location = Location::Volume;
        let on_volume = Control {
            location,
            ..control
        };
        assert_eq!(Control::parse(&format!("{name}.volume")), Some(on_volume));
    }
}
