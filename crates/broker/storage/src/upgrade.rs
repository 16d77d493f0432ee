//! The only code that knows the files of releases before 0.5.0
//! (docs/internals/metadata.md#old-releases). It runs before any log is opened, so the rest of this
//! crate knows one format of each file.
//!
//! | written by | file | becomes |
//! |---|---|---|
//! | 0.2.0 to 0.4.0 | the journal and its markers | records in the segments, see [`journal`] |
//! | 0.4.0 | saved high watermarks without leader epochs | nothing: they count as unknown, see [`is_unmigrated`] |
//! | 0.1.0 | files without the common header | a refusal, see [`is_of_first_release`] |
//!
//! Every other file of those releases is still in use, or is optional and written when it is due.

pub(crate) mod journal;

use ottla_types::{Level, Levels};

use crate::files::Entry;
use crate::journal::has_control_file;

/// The prefix of both the name and the content of Ottla's own files in release 0.1.0.
const FIRST_RELEASE: &str = "ottla-";

/// Returns whether the file `name`, which begins with `header`, was written by release 0.1.0.
pub(crate) fn is_of_first_release(name: &str, header: &[u8]) -> bool {
    name.starts_with(FIRST_RELEASE) && header.starts_with(FIRST_RELEASE.as_bytes())
}

/// Returns whether the log directory with these `entries` was last written by a release before 0.5.0.
/// Its level file cannot show that: an old broker that runs during the migration records the new level.
pub(crate) fn has_old_writer(entries: &[Entry], lacks_checkpoint_copy: bool) -> bool {
    !has_control_file(entries) && (lacks_checkpoint_copy || entries.iter().any(journal::is_file))
}

/// Returns whether a log directory with this recorded level may never have had a journal control
/// file, marks of new logs or saved high watermarks. Their absence then proves nothing.
pub(crate) fn is_unmigrated(level: Level) -> bool {
    level < Levels::STABLE.min
}
