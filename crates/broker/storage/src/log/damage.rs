//! Quarantines corrupt segments by renaming them to `.damaged`.
//!
//! # Invariants
//! * Corrupt segments are kept until the replica has been repaired (S-2).
//! * A `.damaged` file, possibly empty, exists before anything else changes, so the replica is
//!   still reported as damaged after a crash.
//! * A quarantined file is never overwritten by a later one.

use std::io;

use ottla_types::Offset;

use super::Log;
use super::damage_files::{files_ending_in, is_free, quarantine_path, write_damage_marker};
use super::recover::BadHeader;
use crate::active::ActiveSegment;
use crate::error::LogError;
use crate::names;
use crate::reader::Damage;

impl Log {
    /// Returns the first records that are known to be corrupt or missing, if any.
    pub fn damage(&self) -> Option<Damage> {
        self.reader().damage()
    }

    /// Records an invalid header that recovery has met, and logs the offsets that no segment covers.
    pub(super) fn report_damage_at_open(&self, bad_header: Option<BadHeader>) {
        if let Some(bad) = bad_header {
            let offset = bad.offset.max(self.log_start_offset);
            self.reader()
                .report_damage(bad.segment, offset, bad.position, &bad.error);
        }
        for range in &self.shared.snapshot.load().missing {
            tracing::error!(dir = %self.dir.display(), from = %range.start, to = %range.end,
                "log is damaged: a segment file is missing or too short");
        }
    }

    /// Quarantines the corrupt segment and all later ones, truncating the log, so that a follower
    /// can fetch them again from the leader.
    ///
    /// # Errors
    /// After an error, the log may reject all other writes until a retry of this call succeeds.
    pub fn quarantine_damage(&mut self) -> Result<(), LogError> {
        let Some(mut damage) = self.damage() else {
            return Ok(());
        };
        self.state.ensure_online()?;
        // Compaction may have merged the reported segment into another one in the meantime.
        let containing = self
            .sealed
            .iter()
            .find(|segment| (segment.base_offset..segment.end().offset).contains(&damage.segment));
        damage.segment = containing.map_or(damage.segment, |segment| segment.base_offset);
        let end = damage.segment.max(self.log_start_offset);
        write_damage_marker(&self.state, &self.dir, damage.segment)?;
        self.prepare_truncation(end)?;
        self.active_file.record(&self.state, &self.dir, None)?;
        self.detached = true;
        self.quarantine(self.active.base_offset())?;
        let valid = self
            .sealed
            .partition_point(|segment| segment.base_offset < damage.segment);
        for segment in self.sealed[valid..].iter().rev() {
            self.quarantine(segment.base_offset)?;
        }
        let created = self.active.created();
        self.active = ActiveSegment::create(&self.state, &self.dir, end, created)?;
        self.record_active_segment();
        self.sealed.truncate(valid);
        self.enter_new_generation();
        self.detached = false;
        self.producers.set_stale(true);
        self.publish_segments();
        self.truncate_derived_state(end)?;
        self.rebuild_producers()
    }

    /// Renames a segment to `.damaged`. Call it newest segment first, so that a crash leaves no
    /// gap.
    fn quarantine(&self, base_offset: Offset) -> Result<(), LogError> {
        let from = self.dir.join(names::segment_file(base_offset, names::LOG));
        let target = quarantine_path(&self.state, &self.dir, base_offset, names::DAMAGED)?;
        match self.state.files.rename(&from, &target) {
            // An earlier attempt has already renamed this segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => self.state.check_write("rename", &from, result)?,
        }
        // Delete the index files, which can be rebuilt.
        Ok(self.remove_segment(base_offset)?)
    }

    /// Clears the on-disk damage markers once the controller no longer needs them.
    ///
    /// If the log was `refilled` from the leader, quarantined files are deleted. Otherwise they are
    /// renamed to `.lost`. Returns the names of all `.lost` files, also those of a failed attempt.
    pub fn forget_damage(&mut self, refilled: bool) -> Result<Vec<String>, LogError> {
        self.ensure_writable()?;
        for name in files_ending_in(&self.state, &self.dir, names::DAMAGED)? {
            let path = self.dir.join(&name);
            // An empty `.damaged` file is only a marker.
            if refilled || is_free(&self.state, &path)? {
                self.state.remove_file(&path)?;
                continue;
            }
            let lost = format!("{}{}", name.trim_end_matches(names::DAMAGED), names::LOST);
            let renamed = self.state.files.rename(&path, &self.dir.join(&lost));
            self.state.check_write("rename", &path, renamed)?;
        }
        self.state.sync_dir(&self.dir)?;
        Ok(files_ending_in(&self.state, &self.dir, names::LOST)?)
    }
}
