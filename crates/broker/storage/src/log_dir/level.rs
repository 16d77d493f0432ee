//! Keeps a binary away from files that it cannot read (docs/internals/metadata.md#feature-levels).
//!
//! # Invariants
//! * [`check_formats`] runs before anything is written. It refuses a directory with a file of a
//!   newer feature level, so code that later cannot parse a file may treat it as corrupt.
//! * A file of a feature level above the lowest supported one is written only once [`LogDir::level`]
//!   has reached that level.

use std::path::Path;

use ottla_format::{FORMAT_LEVEL_MAX, HEADER_BYTES, LEVEL_FILE, level_file, level_of};
use ottla_types::{Level, Levels, UnsupportedLevel};

use super::{LogDir, checkpoint_copy, checkpoints::RECOVERY_POINTS};
use crate::error::{DiskError, ForeignFile};
use crate::files::{Access, Entry, Files, read_full_at};
use crate::files::{names, parallel};
use crate::upgrade;

impl LogDir {
    /// Converts the files that releases before 0.5.0 have left in a broker's log directories. Call it
    /// before any log is opened, and only once the cluster runs at a supported feature level. Returns
    /// whether files are left for [`LogDir::finish_migration`].
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, unless its directory has failed. The call can be
    /// repeated.
    pub fn migrate(dirs: &[&LogDir]) -> Result<bool, DiskError> {
        upgrade::journal::replay(dirs.iter().map(|dir| &*dir.state))
    }

    /// Removes the old files. Call it only once no absent log can need them.
    ///
    /// # Errors
    /// Fails if a file cannot be removed. The call can be repeated.
    pub fn finish_migration(&self) -> Result<(), DiskError> {
        upgrade::journal::remove(&self.state, &self.journal)
    }

    /// Returns the feature level that this directory has recorded.
    pub fn level(&self) -> Level {
        self.state.level()
    }

    /// Durably records a finalized feature level, unless that level or a higher level is already
    /// recorded.
    ///
    /// # Errors
    /// Fails if the directory cannot be written. It then keeps its feature level.
    pub fn raise_level(&self, level: Level) -> Result<(), DiskError> {
        if level > self.level() {
            self.journal.create_control_file()?;
        }
        let _one_writer = self.meta.lock();
        if level > self.level() {
            self.state
                .replace_file(&self.path().join(LEVEL_FILE), &level_file(level))?;
            self.state.sync_dir(self.path())?;
            self.state.set_level(level);
        }
        Ok(())
    }

    /// Checks that no file in a partition directory needs a higher feature level than this log
    /// directory has.
    pub(super) fn check_level_of(&self, dir: &Path) -> Result<(), ForeignFile> {
        let min = Levels::STABLE.min;
        let max = self.level().max(min);
        check_files(&*self.state.files, dir, Levels { min, max }, 0)
    }
}

/// Checks the format version of every Ottla-specific file in `dir` and its subdirectories. Writes
/// nothing, and leaves missing and damaged files to recovery.
///
/// # Errors
/// Fails if a file needs another version of Ottla.
pub fn check_formats(files: &dyn Files, dir: &Path, supported: Levels) -> Result<(), ForeignFile> {
    check_files(files, dir, supported, 1)
}

fn check_files(
    files: &dyn Files,
    dir: &Path,
    supported: Levels,
    depth: u8,
) -> Result<(), ForeignFile> {
    let check = |entry: &Entry| {
        let path = dir.join(&entry.name);
        if entry.is_directory && depth > 0 {
            check_files(files, &path, supported, depth - 1)?;
        } else if !entry.is_directory && may_have_envelope(&entry.name) {
            let header = read_header(files, &path);
            if upgrade::is_of_first_release(&entry.name, &header) {
                return Err(ForeignFile::FirstRelease(path));
            }
            // Only the level file may name a feature level above the newest file format. The prefix
            // also matches the temporary file from which the level file is renamed.
            let mut supported = supported;
            if !entry.name.starts_with(LEVEL_FILE) {
                supported.max = supported.max.min(FORMAT_LEVEL_MAX);
            }
            if let Some(level) = level_of(&header).filter(|level| *level > supported.max) {
                return Err(ForeignFile::Level(
                    path,
                    UnsupportedLevel { level, supported },
                ));
            }
        }
        Ok(())
    };
    let mut entries = files.list(dir).unwrap_or_default();
    // A log has a producer snapshot for each segment, and a newer binary would have written the last.
    let snapshot_offset = |entry: &Entry| {
        let (offset, suffix) = names::parse_segment_file(&entry.name)?;
        (suffix == names::PRODUCERS).then_some(offset)
    };
    let newest = entries.iter().filter_map(snapshot_offset).max();
    entries.retain(|entry| snapshot_offset(entry).is_none_or(|offset| Some(offset) == newest));
    parallel::map(&entries, check).into_iter().collect()
}

/// Returns whether a file may start with Ottla's format header. Files in Kafka's formats are
/// excluded: there are many, and a client may choose their first bytes.
fn may_have_envelope(name: &str) -> bool {
    use names::{LOG, OFFSET_INDEX, SNAPSHOT, TIME_INDEX, TXN_INDEX};
    let is_kafkas = |part| [LOG, OFFSET_INDEX, TIME_INDEX, TXN_INDEX, SNAPSHOT].contains(&part);
    !name.split('.').any(is_kafkas) && ![names::EPOCHS, names::PARTITION_METADATA].contains(&name)
}

/// Returns the directory's recorded feature level, or the lowest level if the level file is missing,
/// damaged, or was written by a release that does not know that level.
pub(super) fn read(files: &dyn Files, dir: &Path) -> Level {
    let entries = files.list(dir).unwrap_or_default();
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let lacks_checkpoint_copy = has(RECOVERY_POINTS) && !has(checkpoint_copy::FILE);
    let recorded = level_of(&read_header(files, &dir.join(LEVEL_FILE)));
    let recorded = recorded.filter(|_| !upgrade::has_old_writer(&entries, lacks_checkpoint_copy));
    recorded.unwrap_or(Level::V1)
}

/// Returns the first bytes of a file, and zeros for those that cannot be read.
fn read_header(files: &dyn Files, path: &Path) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    if let Ok(file) = files.open(path, Access::Read) {
        let _ = read_full_at(&*file, &mut header, 0);
    }
    header
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use ottla_types::BrokerId;

    use super::*;
    use crate::OsFiles;

    const OLD: Levels = Levels {
        min: Level::V1,
        max: Level::V1,
    };

    #[test]
    fn the_feature_level_of_a_directory_only_rises_and_keeps_older_binaries_out() {
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            LogDir::open(dir.path(), BrokerId(1), Arc::new(OsFiles))
                .unwrap()
                .0
        };
        open().raise_level(Level::V1).unwrap();
        check_formats(&OsFiles, dir.path(), OLD).unwrap();
        open().raise_level(Level::V2).unwrap();
        open().raise_level(Level::V1).unwrap();
        assert_eq!(open().level(), Level::V2);
        check_formats(&OsFiles, dir.path(), Levels::UNSTABLE).unwrap();
        assert!(check_formats(&OsFiles, dir.path(), OLD).is_err());
    }

    #[test]
    fn a_file_of_another_version_is_refused_and_a_corrupt_file_is_left_to_recovery() {
        let newer = level_file(Level(9));
        for (name, bytes, refusal) in [
            ("t-0/cleaner-marks", &newer[..], "ottla.version 9"),
            (
                "t-0/00000000000000000000.producers",
                &newer,
                "ottla.version 9",
            ),
            (
                "t-0.1-stray/a-kind-of-the-future",
                &newer,
                "ottla.version 9",
            ),
            ("ottla-boot", b"ottla-boot-1 x 00000000", "ottla mirror"),
            ("t-0/cleaner-marks", &newer[..HEADER_BYTES - 1], ""),
            ("t-0/00000000000000000000.log.cut", &newer, ""),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, bytes).unwrap();
            match check_formats(&OsFiles, dir.path(), OLD) {
                Ok(()) => assert_eq!(refusal, "", "{name}"),
                Err(error) => assert!(
                    !refusal.is_empty() && error.to_string().contains(refusal),
                    "{error}"
                ),
            }
        }
    }

    #[test]
    fn a_supported_feature_level_does_not_admit_files_of_an_unknown_format() {
        let max = Level(FORMAT_LEVEL_MAX.0 + 1);
        let dir = tempfile::tempdir().unwrap();
        for (name, is_admitted) in [
            (LEVEL_FILE, true),
            ("ottla-level.tmp", true),
            ("ottla-boot", false),
        ] {
            fs::write(dir.path().join(name), level_file(max)).unwrap();
            let checked = check_formats(&OsFiles, dir.path(), Levels { max, ..OLD });
            assert_eq!(checked.is_ok(), is_admitted, "{name}");
        }
    }
}
