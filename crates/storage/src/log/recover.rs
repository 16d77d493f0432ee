//! Checking segments: how much of each is good, and what becomes of the rest.

mod aside;
mod check;
mod swap;

use std::path::PathBuf;
use std::sync::Arc;

use ottla_types::Offset;

use super::open::{Listing, OpenLog};
use crate::active::{ActiveSegment, FoundSegment};
use crate::dir_state::read_of_one;
use crate::error::{DiskError, LogError};
use crate::files::{Access, File, read_full_at, write_bytes_at};
use crate::index::{IndexFiles, Indexes, KnownEntries, OFFSET_ENTRY, TIME_ENTRY};
use crate::names;
use crate::scan::{SCAN_CHUNK, ScanError};
use crate::segment::{Segment, SegmentEnd};

pub(super) use swap::finish_swap;

/// The segments as they are after recovery.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) sealed: Vec<Arc<Segment>>,
    pub(super) active: ActiveSegment,
    pub(super) truncated_bytes: u64,
    pub(super) scanned_bytes: u64,
    pub(super) indexes_rebuilt: usize,
    pub(super) damaged: bool,
    /// Names in the directory changed.
    pub(super) changed: bool,
}

/// A segment file before it is known how much of it is good.
struct Candidate {
    base_offset: Offset,
    file: Arc<dyn File>,
    size: u64,
    /// From here on its batches were checked, and its indexes must be built anew.
    checked: bool,
}

impl OpenLog {
    fn path(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        self.dir.join(names::segment_file(base_offset, suffix))
    }

    fn candidates(&self, listing: &Listing) -> Result<Vec<Candidate>, LogError> {
        let mut all = Vec::with_capacity(listing.logs.len());
        for base_offset in listing.logs.iter().copied() {
            let path = self.path(base_offset, names::LOG);
            let file = self.state.files.open(&path, Access::ReadWrite);
            let file = read_of_one("open", &path, file)?;
            let size = read_of_one("stat", &path, file.size())?;
            all.push(Candidate {
                base_offset,
                file,
                size,
                checked: false,
            });
        }
        Ok(all)
    }

    fn durable_mark(&self) -> Offset {
        let point = self.marks.recovery_point.unwrap_or(Offset::ZERO);
        let high_watermark = self.marks.high_watermark.unwrap_or(Offset::ZERO);
        let mark = if self.marks.high_watermark_is_durable {
            point.max(high_watermark)
        } else {
            point
        };
        self.marks
            .durable_floor
            .map_or(mark, |floor| mark.min(floor))
    }

    /// What a read or a walk of a file said, as this log's error.
    fn walked<T>(&self, base: Offset, answer: Result<T, ScanError>) -> Result<T, LogError> {
        answer.map_err(|error| match error {
            ScanError::Io(source) => {
                let path = self.path(base, names::LOG);
                LogError::Disk(DiskError::Io {
                    operation: "read",
                    path,
                    source,
                })
            }
            ScanError::Bad { .. } => LogError::Corrupt { offset: base },
        })
    }
}

/// Finds out how much of the segments is good, cuts the rest off, and opens them.
pub(super) fn recover_segments(open: &OpenLog, listing: &Listing) -> Result<Recovered, LogError> {
    let mut candidates = open.candidates(listing)?;
    let mut work = Work {
        open,
        truncated_bytes: 0,
        scanned_bytes: 0,
        was_damaged: listing.damaged,
        unreadable: false,
        damaged: false,
    };
    if !open.clean {
        work.check_from_recovery_point(&mut candidates)?;
    }
    let mut indexes_rebuilt = 0;
    let Some(last) = candidates.pop() else {
        let start = open.marks.log_start_offset.unwrap_or(Offset::ZERO);
        let active = ActiveSegment::create(&open.state, &open.dir, start, open.now)?;
        return Ok(work.finish(Vec::new(), active, indexes_rebuilt, true));
    };
    let (last, reopened) = match work.reopen(&last) {
        Err(ScanError::Bad { .. }) => {
            // The marker promised more than there is: recover this segment after all.
            let mut alone = vec![last];
            work.check(&mut alone, 0, 0)?;
            let last = alone.remove(0);
            let reopened = work.reopen(&last);
            (last, reopened)
        }
        reopened => (last, reopened),
    };
    let mut active = open.walked(last.base_offset, reopened)?;
    active.cut_index_files()?;
    let mut sealed = Vec::with_capacity(candidates.len());
    let next_bases: Vec<Offset> = candidates
        .iter()
        .skip(1)
        .map(|c| c.base_offset)
        .chain([active.base_offset()])
        .collect();
    for (candidate, next_base) in candidates.iter().zip(next_bases) {
        let sane =
            listing.indexed.contains(&candidate.base_offset) && work.indexes_are_sane(candidate)?;
        if candidate.checked || !sane {
            indexes_rebuilt += 1;
            if let Some(in_memory) = work.rebuild_indexes(candidate)? {
                sealed.push(in_memory);
                continue;
            }
        }
        let files = Arc::clone(&open.state.files);
        let files = IndexFiles::new(files, open.dir.clone(), candidate.base_offset);
        let end = SegmentEnd {
            position: candidate.size,
            offset: next_base,
        };
        let (file, indexes) = (Arc::clone(&candidate.file), Indexes::in_files(files));
        sealed.push(Arc::new(Segment::new(
            candidate.base_offset,
            file,
            indexes,
            end,
        )));
    }
    if !open.clean {
        let path = open.path(last.base_offset, names::LOG);
        // What was checked may be in the page cache only.
        open.state
            .synced("sync", &path, active.segment.file.sync())?;
    }
    Ok(work.finish(sealed, active, indexes_rebuilt, false))
}

/// A recovery under way.
struct Work<'a> {
    open: &'a OpenLog,
    truncated_bytes: u64,
    scanned_bytes: u64,
    /// Damage was known before: a crash may have come while it was set aside.
    was_damaged: bool,
    /// The disk could not read some place: no crash leaves that behind.
    unreadable: bool,
    damaged: bool,
}

impl Work<'_> {
    fn finish(
        self,
        sealed: Vec<Arc<Segment>>,
        active: ActiveSegment,
        indexes_rebuilt: usize,
        changed: bool,
    ) -> Recovered {
        let Work {
            truncated_bytes,
            scanned_bytes,
            damaged,
            ..
        } = self;
        Recovered {
            sealed,
            active,
            truncated_bytes,
            scanned_bytes,
            indexes_rebuilt,
            damaged,
            changed,
        }
    }

    fn check_from_recovery_point(&mut self, all: &mut Vec<Candidate>) -> Result<(), LogError> {
        let point = match self.open.marks.recovery_point {
            Some(point) if !self.open.check_all => point,
            Some(_) | None => Offset::ZERO,
        };
        // The segment that ends at the point may have been sealed after the flush: its indexes are
        // looked at too.
        let from = all
            .partition_point(|c| c.base_offset < point)
            .saturating_sub(1);
        let Some(first) = all.get(from) else {
            return Ok(());
        };
        let position = self.position_of(first, point)?;
        self.check(all, from, position)?;
        let mark = self.open.durable_mark();
        if let Some(last) = all.last()
            && last.base_offset < mark
        {
            // Whether the end is below what had been durable is known once the end is.
            let reopened = self.reopen(last);
            let end = self.open.walked(last.base_offset, reopened)?.end().offset;
            self.damaged |= end < mark;
        }
        Ok(())
    }

    /// Where the checking of a segment may begin: at an indexed batch below the recovery point, if
    /// the index can be trusted so far.
    fn position_of(&self, candidate: &Candidate, point: Offset) -> Result<u64, LogError> {
        let (open, base) = (self.open, candidate.base_offset);
        let mut known = KnownEntries::read(&*open.state.files, &open.dir, base);
        let below = point.since(base);
        known
            .offsets
            .retain(|entry| i64::from(entry.relative) < below);
        let kept = known.checked_below(&*candidate.file, base, candidate.size);
        let kept = open.walked(base, kept)?;
        Ok(kept
            .offsets
            .last()
            .map_or(0, |entry| u64::from(entry.position)))
    }

    /// Checks segments from one on, the first from `position` on; cuts at the first bad batch.
    fn check(
        &mut self,
        all: &mut Vec<Candidate>,
        from: usize,
        position: u64,
    ) -> Result<(), LogError> {
        let mut expected = None;
        for at in from..all.len() {
            let candidate = &all[at];
            if expected.is_some_and(|expected| candidate.base_offset != expected) {
                // The end of the segment before is missing: this one does not continue it.
                let end = expected.unwrap_or(candidate.base_offset);
                return self.cut(all, at - 1, all[at - 1].size, end, true);
            }
            let start = if at == from { position } else { 0 };
            let mut checked = self.check_segment(candidate, start)?;
            // A last batch after a gap is right if the next segment continues it. It is also right
            // in the compacted range, where a follower's copy may end at any batch.
            let next_base = all.get(at + 1).map(|next| next.base_offset);
            let is_compacted = self
                .open
                .marks
                .cleaner
                .is_none_or(|cleaner| checked.last_base_offset <= cleaner.marks.touched)
                && next_base.is_none_or(|next| checked.next_offset < next);
            if next_base != Some(checked.next_offset) && !is_compacted {
                checked = checked.without_doubt();
            }
            self.write_again(candidate, start, checked.good_bytes)?;
            all[at].checked = true;
            if checked.bad {
                return self.cut(all, at, checked.good_bytes, checked.next_offset, true);
            }
            expected = Some(checked.next_offset);
        }
        Ok(())
    }

    /// What was checked may be in the page cache only. If a sync failed in an earlier process, the
    /// kernel takes it for written, and no later sync tries it again: unless it is written anew (S-6).
    /// In mode `page` nothing there was told to be durable, and it may be long.
    fn write_again(&self, candidate: &Candidate, from: u64, to: u64) -> Result<(), LogError> {
        let open = self.open;
        if !open.marks.high_watermark_is_durable {
            return Ok(());
        }
        let path = open.path(candidate.base_offset, names::LOG);
        let mut buffer = vec![0; SCAN_CHUNK];
        let mut position = from;
        while position < to {
            let left = usize::try_from(to - position).unwrap_or(SCAN_CHUNK);
            let chunk = &mut buffer[..left.min(SCAN_CHUNK)];
            let read = read_full_at(&*candidate.file, chunk, position);
            let read = read_of_one("read", &path, read)?;
            if read == 0 {
                return Ok(());
            }
            let written = write_bytes_at(&*candidate.file, &chunk[..read], position);
            open.state.written("write", &path, written)?;
            position += read as u64;
        }
        Ok(())
    }

    /// Ends the log after `good_bytes` of a segment, at offset `end`.
    fn cut(
        &mut self,
        all: &mut Vec<Candidate>,
        at: usize,
        good_bytes: u64,
        end: Offset,
        found_bad: bool,
    ) -> Result<(), LogError> {
        let (open, later) = (self.open, all.split_off(at + 1));
        let candidate = &mut all[at];
        let lost = candidate.size - good_bytes + later.iter().map(|c| c.size).sum::<u64>();
        self.truncated_bytes += lost;
        let damaged = found_bad && (self.unreadable || end < open.durable_mark());
        self.damaged |= damaged;
        // Where damage was being set aside the floor calls nothing behind it durable, sound or not.
        if damaged || (found_bad && self.was_damaged) {
            self.move_aside(candidate, good_bytes, &later, names::DAMAGED)?;
            tracing::error!(
                dir = %open.dir.display(), offset = %end, bytes = lost,
                "log is damaged, what follows is moved aside"
            );
        } else if lost > 0 && open.marks.recovery_point.is_none() {
            // Without a recovery point there is no evidence that this was never durable (S-20).
            self.move_aside(candidate, good_bytes, &later, names::CUT)?;
            tracing::warn!(dir = %open.dir.display(), offset = %end, bytes = lost,
                "cut a log without a recovery point, the rest is kept in .cut files");
        } else if lost > 0 {
            tracing::info!(dir = %open.dir.display(), offset = %end, bytes = lost, "cut torn tail");
        }
        for candidate in later.iter().rev() {
            for suffix in [
                names::LOG,
                names::OFFSET_INDEX,
                names::TIME_INDEX,
                names::TXN_INDEX,
            ] {
                open.state
                    .remove_file(&open.path(candidate.base_offset, suffix))?;
            }
        }
        let path = open.path(candidate.base_offset, names::LOG);
        open.state
            .written("truncate", &path, candidate.file.set_size(good_bytes))?;
        open.state.synced("sync", &path, candidate.file.sync())?;
        candidate.size = good_bytes;
        Ok(())
    }

    /// A segment as one that can be appended to.
    fn reopen(&self, candidate: &Candidate) -> Result<ActiveSegment, ScanError> {
        let open = self.open;
        let (base_offset, file, size) = (candidate.base_offset, &candidate.file, candidate.size);
        let mut known = KnownEntries::read(&*open.state.files, &open.dir, base_offset);
        // Of what was not synced a cut of the power may have taken the times alone.
        if !open.same_boot || known.times.is_empty() {
            known = known.without_untimed();
        }
        ActiveSegment::reopen(
            &open.state,
            &open.dir,
            FoundSegment {
                base_offset,
                file,
                size,
            },
            &known,
            open.config.index_interval_bytes,
            open.now,
        )
    }

    /// Whether the index files of a segment that was durable look like what sealing left.
    fn indexes_are_sane(&self, candidate: &Candidate) -> Result<bool, LogError> {
        let open = self.open;
        for (suffix, entry) in [
            (names::OFFSET_INDEX, OFFSET_ENTRY),
            (names::TIME_INDEX, TIME_ENTRY),
        ] {
            let path = open.path(candidate.base_offset, suffix);
            let file = open.state.files.open(&path, Access::Read);
            let size = read_of_one("stat", &path, file.and_then(|file| file.size()))?;
            if size % entry as u64 != 0 {
                return Ok(false);
            }
            // Sealing adds a last time entry, so an empty time index is not one of a sealed
            // segment.
            if suffix == names::TIME_INDEX && size == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes the index files anew. Where there is no room for them, gives the segment as it is read
    /// with its indexes in memory: a full disk must not keep a broker from serving what it has (P-23).
    fn rebuild_indexes(&self, candidate: &Candidate) -> Result<Option<Arc<Segment>>, LogError> {
        let (open, base_offset) = (self.open, candidate.base_offset);
        let mut active = open.walked(base_offset, self.reopen(candidate))?;
        active.cut_index_files()?;
        let in_memory = Arc::clone(&active.segment);
        active.seal();
        match active.sync_all() {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => {
                for suffix in [names::OFFSET_INDEX, names::TIME_INDEX] {
                    open.state.remove_file(&open.path(base_offset, suffix))?;
                }
                let path = open.path(base_offset, names::LOG);
                open.state.synced("sync", &path, candidate.file.sync())?;
                Ok(Some(in_memory))
            }
            Err(error) => Err(error.into()),
        }
    }
}
