//! What becomes of segments that are not what was written.
//!
//! # Invariants
//! * Damaged segments are moved aside, never deleted, before the replica is whole again (S-2).
//! * After a crash in the middle a file that was moved aside says that the replica is damaged. There is
//!   one, if empty, before anything else changes.
//! * What one damage has left is never replaced by what another leaves.

use std::io;
use std::path::{Path, PathBuf};

use ottla_types::Offset;

use super::{Log, open};
use crate::active::ActiveSegment;
use crate::dir_state::{DirState, read_of_one};
use crate::error::{DiskError, LogError};
use crate::files::Access;
use crate::names;
use crate::reader::Damage;

impl Log {
    /// What reads and scrubs have found since the log was opened or cut.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        self.reader().damage()
    }

    /// Ends the log before the segment that is damaged, and keeps what stood from there on aside:
    /// for a follower, which gets all of it again from its leader.
    ///
    /// # Errors
    /// The log may refuse everything but this call, until it succeeds.
    pub fn set_damage_aside(&mut self) -> Result<(), LogError> {
        let Some(mut damage) = self.damage() else {
            return Ok(());
        };
        self.state.refuse_if_failed()?;
        // A slow reader may have found it in a segment that compaction has since merged into another.
        let holder = self
            .sealed
            .iter()
            .find(|segment| (segment.base_offset..segment.end().offset).contains(&damage.segment));
        damage.segment = holder.map_or(damage.segment, |segment| segment.base_offset);
        let end = damage.segment.max(self.log_start_offset);
        self.announce(damage.segment)?;
        self.write_floor(end)?;
        self.detached = true;
        self.move_aside(self.active.base_offset())?;
        let sound = self
            .sealed
            .partition_point(|segment| segment.base_offset < damage.segment);
        for segment in self.sealed[sound..].iter().rev() {
            self.move_aside(segment.base_offset)?;
        }
        let created = self.active.created();
        self.active = ActiveSegment::create(&self.state, &self.dir, end, created)?;
        self.sealed.truncate(sound);
        self.enter_new_generation();
        self.detached = false;
        self.publish_segments();
        self.forget_from(end)?;
        self.rebuild_producers()
    }

    /// Says on disk that there is damage, before the floor says that nothing behind it is durable: a
    /// start between the two would take sound segments for a torn tail.
    fn announce(&self, segment: Offset) -> Result<(), LogError> {
        let name = names::aside_file(segment, 0, names::DAMAGED);
        let path = self.dir.join(name);
        let created = self.state.files.open(&path, Access::Create);
        self.state.read("create", &path, created)?;
        Ok(self.state.sync_dir(&self.dir)?)
    }

    /// From the newest segment on, so that a crash in the middle leaves no hole.
    fn move_aside(&self, base_offset: Offset) -> Result<(), LogError> {
        let from = self.dir.join(names::segment_file(base_offset, names::LOG));
        let aside = place_aside(&self.state, &self.dir, base_offset, names::DAMAGED)?;
        match self.state.files.rename(&from, &aside) {
            // An earlier attempt came so far.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            answer => self.state.written("rename", &from, answer)?,
        }
        // The indexes are derived.
        Ok(self.remove_segment(base_offset)?)
    }

    /// The replica is whole again, or as whole as it will ever be: the controller needs no reminder
    /// any more. What was moved aside goes, if this log has it all from elsewhere; else it stays
    /// for whoever can make something of it, and its names are returned.
    ///
    /// # Errors
    /// The directory cannot be changed.
    pub fn forget_damage(&mut self, refilled: bool) -> Result<Vec<String>, LogError> {
        self.refuse_if_unusable()?;
        let mut kept = Vec::new();
        for (name, _) in open::damaged_files(&self.state, &self.dir)? {
            let path = self.dir.join(&name);
            // An empty one only told that there is damage.
            if refilled || is_free(&self.state, &path)? {
                self.state.remove_file(&path)?;
                continue;
            }
            let lost = format!("{}{}", name.trim_end_matches(names::DAMAGED), names::LOST);
            let renamed = self.state.files.rename(&path, &self.dir.join(&lost));
            self.state.written("rename", &path, renamed)?;
            kept.push(lost);
        }
        self.state.sync_dir(&self.dir)?;
        Ok(kept)
    }
}

/// Where the segment that begins there may be moved: no file has the name, or an empty one.
pub(super) fn place_aside(
    state: &DirState,
    dir: &Path,
    base_offset: Offset,
    suffix: &str,
) -> Result<PathBuf, DiskError> {
    let mut number = 0;
    loop {
        let place = |end| dir.join(names::aside_file(base_offset, number, end));
        let aside = place(suffix);
        // It may be called lost in the end.
        if is_free(state, &aside)? && is_free(state, &place(names::LOST))? {
            return Ok(aside);
        }
        number += 1;
    }
}

fn is_free(state: &DirState, path: &Path) -> Result<bool, DiskError> {
    let file = state.files.open(path, Access::Read);
    match file.and_then(|file| file.size()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        size => Ok(read_of_one("stat", path, size)? == 0),
    }
}
