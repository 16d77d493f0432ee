//! Tracks the corrupt and the missing records of an open log. While there are any, only CRC-checked
//! reads may be served (guarantee `corruption-detected`).

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
};

use ottla_types::{LogGeneration, Offset};

use super::{LogReader, Snapshot};
use crate::{
    files::names,
    segment::{Segment, scan::Corruption},
};

/// Where a log is known to be corrupt or to lack a segment (guarantee `corruption-detected`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The first offset known to be lost.
    pub offset: Offset,
    /// Base offset of the oldest segment known to be corrupt or missing.
    pub segment: Offset,
    /// The log generation in which the corruption was found. It does not apply to other
    /// generations.
    pub(super) generation: LogGeneration,
}

#[derive(Debug)]
pub(super) struct CorruptBatch {
    pub(super) segment: Offset,
    pub(super) offset: Offset,
    pub(super) position: u64,
    pub(super) error: Corruption,
}

impl Snapshot {
    pub(crate) fn new(
        generation: LogGeneration,
        segments: Box<[Arc<Segment>]>,
        start: Offset,
    ) -> Snapshot {
        let mut missing = Vec::new();
        let mut covered = start;
        for segment in &segments {
            if segment.base_offset > covered {
                missing.push(covered..segment.base_offset);
            }
            covered = covered.max(segment.end().offset);
        }
        Snapshot {
            generation,
            segments,
            missing: missing.into(),
        }
    }
}

impl LogReader {
    #[cfg(test)]
    pub(crate) fn segment_bases(&self) -> Vec<i64> {
        let snapshot = self.shared.snapshot.load();
        let bases = snapshot.segments.iter().map(|s| s.base_offset.get());
        bases.collect()
    }

    /// Returns the first records that are known to be corrupt or missing. While there are any, only
    /// CRC-checked reads may be served.
    pub fn damage(&self) -> Option<Damage> {
        let snapshot = self.shared.snapshot.load();
        let start = self.log_start_offset();
        let missing = snapshot.missing.iter().find(|range| range.end > start);
        let missing = missing.map(|range| Damage {
            offset: range.start.max(start),
            segment: range.start,
            generation: snapshot.generation,
        });
        let known = missing.into_iter().chain(self.corruption());
        known.min_by_key(|damage| damage.segment)
    }

    /// Returns the corruption that a read or the scrub has found.
    pub(crate) fn corruption(&self) -> Option<Damage> {
        let damage = self.shared.damage.load();
        let damage = damage.as_ref()?;
        let applies = damage.generation == self.generation()
            // Corruption below the log start offset no longer matters.
            && damage.offset >= self.log_start_offset();
        applies.then_some(**damage)
    }

    /// Carries known corruption over to the new log generation after a truncation above it.
    pub(crate) fn keep_damage(&self, damage: Damage) {
        self.shared.damage.store(Some(Arc::new(Damage {
            generation: self.generation(),
            ..damage
        })));
    }

    pub(crate) fn report_damage(
        &self,
        segment: Offset,
        offset: Offset,
        position: u64,
        error: &dyn fmt::Display,
    ) {
        let snapshot = self.shared.snapshot.load_full();
        self.record_damage(&snapshot, segment, offset, position, error);
    }

    /// Records a corrupt batch found while reading the segments of `snapshot`.
    pub(super) fn record_corrupt_batch(&self, snapshot: &Snapshot, bad: &CorruptBatch) {
        self.record_damage(snapshot, bad.segment, bad.offset, bad.position, &bad.error);
    }

    /// Logs and stores corruption, unless the same or an older segment is already known to be
    /// corrupt.
    pub(super) fn record_damage(
        &self,
        snapshot: &Snapshot,
        segment: Offset,
        offset: Offset,
        position: u64,
        error: &dyn fmt::Display,
    ) {
        // Ignore apparent damage if the log was truncated during the read, because a truncation
        // changes the files.
        let live = self.shared.origin.as_ref().unwrap_or(self);
        if live.generation() != snapshot.generation
            || self
                .corruption()
                .is_some_and(|known| known.segment <= segment)
        {
            return;
        }
        let file = self
            .shared
            .dir
            .join(names::segment_file(segment, names::LOG));
        tracing::error!(
            file = %file.display(), position, %offset, %error,
            "log is damaged"
        );
        self.shared.damage.store(Some(Arc::new(Damage {
            offset,
            segment,
            generation: snapshot.generation,
        })));
        self.shared
            .state
            .damage_reports
            .fetch_add(1, Ordering::SeqCst);
    }
}
