//! Segment recovery: verifies batches, truncates invalid data and rebuilds indexes.

mod check;
mod continuity;
mod quarantine;
mod swap;

use std::path::PathBuf;
use std::sync::Arc;

use ottla_types::Offset;

use super::evidence::{Listing, OpenLog};
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::files::{Access, File, read_full_at, write_bytes_at};
use crate::segment::active::{ActiveSegment, FoundSegment};
use crate::segment::index::{IndexFiles, Indexes, OFFSET_ENTRY, StoredEntries, TIME_ENTRY};
use crate::segment::list::SegmentList;
use crate::segment::scan::{SCAN_CHUNK, ScanError};
use crate::segment::{Segment, SegmentEnd};

pub(crate) use continuity::BadHeader;
pub(crate) use swap::finish_swap;

/// The segments of a log after recovery, and what recovery found.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) sealed: Vec<Arc<Segment>>,
    pub(crate) active: ActiveSegment,
    pub(crate) truncated_bytes: u64,
    pub(crate) scanned_bytes: u64,
    pub(crate) indexes_rebuilt: usize,
    pub(crate) damaged: bool,
    /// The first invalid batch header that was found in a sealed segment.
    pub(crate) bad_header: Option<BadHeader>,
    /// Whether directory entries changed, so that the directory needs an fsync.
    pub(crate) changed: bool,
    /// Whether the last segment is as a clean shutdown left it. The journal then has nothing of the
    /// log, because the first append after a start syncs its segment.
    pub(crate) was_closed: bool,
}

/// A segment file found on disk during recovery.
struct Candidate {
    base_offset: Offset,
    file: Arc<dyn File>,
    size: u64,
    /// Whether recovery scanned this segment, in which case its indexes must be rebuilt.
    checked: bool,
}

impl OpenLog {
    fn path(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        self.dir.join(names::segment_file(base_offset, suffix))
    }

    pub(crate) fn remove_segment(&self, base_offset: Offset) -> Result<(), DiskError> {
        let suffixes = [
            names::LOG,
            names::OFFSET_INDEX,
            names::TIME_INDEX,
            names::TXN_INDEX,
        ];
        let remove = |suffix| self.state.remove_file(&self.path(base_offset, suffix));
        suffixes.into_iter().try_for_each(remove)
    }

    fn candidates(&self, listing: &Listing) -> Result<Vec<Candidate>, LogError> {
        let mut all = Vec::with_capacity(listing.logs.len());
        for base_offset in listing.logs.iter().copied() {
            let path = self.path(base_offset, names::LOG);
            let file = self.state.files.open(&path, Access::ReadWrite);
            let file = check_partition_read("open", &path, file)?;
            let size = check_partition_read("stat", &path, file.size())?;
            all.push(Candidate {
                base_offset,
                file,
                size,
                checked: false,
            });
        }
        Ok(all)
    }

    /// Returns the offset below which the checkpoints or the journal show the log to have been durable.
    pub(crate) fn durable_offset(&self) -> Offset {
        let point = self.checkpointed.recovery_point.unwrap_or(Offset::ZERO);
        let high_watermark = self.checkpointed.high_watermark.unwrap_or(Offset::ZERO);
        let mark = if self.checkpointed.high_watermark_is_durable {
            point.max(high_watermark)
        } else {
            point
        };
        let mark = mark.max(self.checkpointed.committed.unwrap_or_default().offset);
        let mark = mark.min(self.checkpointed.durable_floor.unwrap_or(mark));
        mark.max(self.checkpointed.journaled_end)
    }

    /// Converts the result of scanning the segment at `base` to a [`LogError`].
    fn check_scan<T>(&self, base: Offset, result: Result<T, ScanError>) -> Result<T, LogError> {
        result.map_err(|error| match error {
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

/// Verifies the segments, truncates the log at the first invalid batch, and opens the rest.
pub(crate) fn recover_segments(open: &OpenLog, listing: &Listing) -> Result<Recovered, LogError> {
    let mut candidates = open.candidates(listing)?;
    let mut recovery = SegmentRecovery {
        open,
        listed: &listing.listed,
        truncated_bytes: 0,
        scanned_bytes: 0,
        indexes_rebuilt: 0,
        was_damaged: listing.damaged,
        unreadable: false,
        damaged: false,
        bad_header: None,
    };
    if !open.clean {
        recovery.finish_deletion(&mut candidates)?;
        recovery.check_from_recovery_point(&mut candidates)?;
    }
    let Some(last) = candidates.pop() else {
        let start = open.checkpointed.log_start_offset.unwrap_or(Offset::ZERO);
        let active = ActiveSegment::create(&open.state, &open.dir, start, open.now)?;
        return Ok(recovery.finish(Vec::new(), active, true));
    };
    let (last, reopened) = match recovery.reopen(&last) {
        Err(ScanError::Bad { .. }) => {
            // The last segment has an invalid batch despite a clean shutdown, so recover it anyway.
            let mut alone = vec![last];
            recovery.check(&mut alone, 0, 0)?;
            let last = alone.remove(0);
            let reopened = recovery.reopen(&last);
            (last, reopened)
        }
        reopened => (last, reopened),
    };
    let mut active = open.check_scan(last.base_offset, reopened)?;
    let closed = listing.listed.find(last.base_offset, last.size);
    if open.clean && closed.is_some_and(|closed| closed.end != active.end()) {
        // The last batch's base offset is corrupt.
        let offset = last.base_offset;
        return Err(LogError::Corrupt { offset });
    }
    active.truncate_index_files()?;
    let mut sealed = Vec::with_capacity(candidates.len());
    for (at, candidate) in candidates.iter().enumerate() {
        let next_base = candidates
            .get(at + 1)
            .map_or(active.base_offset(), |next| next.base_offset);
        let has_index_files = listing.indexed.contains(&candidate.base_offset);
        sealed.extend(recovery.open_sealed(candidate, next_base, has_index_files)?);
    }
    if !open.clean {
        let path = open.path(last.base_offset, names::LOG);
        // The verified data may exist only in the page cache, so sync it.
        open.state
            .check_sync("sync", &path, active.segment.file.sync())?;
    }
    Ok(Recovered {
        was_closed: closed.is_some() && recovery.truncated_bytes == 0,
        ..recovery.finish(sealed, active, false)
    })
}

struct SegmentRecovery<'a> {
    open: &'a OpenLog,
    listed: &'a SegmentList,
    truncated_bytes: u64,
    scanned_bytes: u64,
    indexes_rebuilt: usize,
    /// Whether a `.damaged` file already existed, possibly from an interrupted quarantine.
    was_damaged: bool,
    /// Whether a read hit a media error, which is corruption rather than a torn write.
    unreadable: bool,
    damaged: bool,
    bad_header: Option<BadHeader>,
}

impl SegmentRecovery<'_> {
    fn finish(self, sealed: Vec<Arc<Segment>>, active: ActiveSegment, changed: bool) -> Recovered {
        let SegmentRecovery {
            truncated_bytes,
            scanned_bytes,
            indexes_rebuilt,
            damaged,
            bad_header,
            ..
        } = self;
        Recovered {
            sealed,
            active,
            truncated_bytes,
            scanned_bytes,
            indexes_rebuilt,
            damaged,
            bad_header,
            changed,
            was_closed: false,
        }
    }

    /// Opens a sealed segment whose successor begins at `next_base`, and rebuilds its indexes if
    /// they cannot be trusted. Removes an empty segment and returns `None` for it.
    fn open_sealed(
        &mut self,
        candidate: &Candidate,
        next_base: Offset,
        has_index_files: bool,
    ) -> Result<Option<Arc<Segment>>, LogError> {
        let open = self.open;
        let base_offset = candidate.base_offset;
        let indexes = || {
            let files = IndexFiles::new(&*open.state.files, &open.dir, base_offset, "");
            Indexes::in_files(files)
        };
        let file = Arc::clone(&candidate.file);
        if let Some(listed) = self.listed.find(base_offset, candidate.size)
            && listed.end.offset == next_base
            && has_index_files
            && !candidate.checked
        {
            let segment = Segment::new(base_offset, file, indexes(), listed.end);
            let segment = segment.with_max_timestamp(Some(listed.max_timestamp));
            return Ok(Some(Arc::new(segment)));
        }
        let has_plausible_sizes = has_index_files && self.has_plausible_index_sizes(candidate)?;
        let tail = self.read_tail(candidate, next_base)?;
        let has_valid_indexes = has_plausible_sizes && !self.has_short_time_index(candidate, &tail);
        if tail.end_offset == base_offset {
            // Remove an empty sealed segment, which would block retention. Its offsets then count
            // as missing.
            open.remove_segment(base_offset)?;
            return Ok(None);
        }
        if candidate.checked || !has_valid_indexes || tail.end_offset < next_base {
            self.indexes_rebuilt += 1;
            if let Some(in_memory) = self.rebuild_indexes(candidate)? {
                return Ok(Some(in_memory));
            }
        }
        let end = SegmentEnd {
            position: candidate.size,
            offset: tail.end_offset,
        };
        let segment = Segment::new(base_offset, file, indexes(), end);
        Ok(Some(Arc::new(segment)))
    }

    fn check_from_recovery_point(&mut self, all: &mut Vec<Candidate>) -> Result<(), LogError> {
        let point = self
            .open
            .checkpointed
            .recovery_point
            .unwrap_or(Offset::ZERO);
        let point = point.min(self.open.verify_from.unwrap_or(point));
        // Include a segment that ends exactly at the recovery point. It may have been sealed after
        // the flush, leaving its indexes unsynced.
        let from = all
            .partition_point(|c| c.base_offset < point)
            .saturating_sub(1);
        let Some(first) = all.get(from) else {
            return Ok(());
        };
        let position = self.scan_start(first, point)?;
        self.check(all, from, position)
    }

    /// Returns the file position at which to start verifying a segment: the last indexed batch
    /// below the recovery point, or 0 if the index is invalid.
    fn scan_start(&self, candidate: &Candidate, point: Offset) -> Result<u64, LogError> {
        let open = self.open;
        let base = candidate.base_offset;
        let mut known = StoredEntries::read(&*open.state.files, &open.dir, base);
        let below = point.since(base);
        known
            .offsets
            .retain(|entry| i64::from(entry.relative) < below);
        let kept = known.checked_below(&*candidate.file, base, candidate.size);
        let kept = open.check_scan(base, kept)?;
        Ok(kept
            .offsets
            .last()
            .map_or(0, |entry| u64::from(entry.position)))
    }

    /// Verifies the segments from index `from` on, starting at byte `position` in the first, and
    /// truncates the log at the first invalid batch.
    fn check(
        &mut self,
        all: &mut Vec<Candidate>,
        from: usize,
        position: u64,
    ) -> Result<(), LogError> {
        let mut expected = None;
        for at in from..all.len() {
            let candidate = &all[at];
            // A crash leaves no gap between segments below the durable offset. So a gap there is
            // not a torn write: it is reported as damage, and the segments after it are kept.
            let follows = |end: Offset| {
                let base = candidate.base_offset;
                base == end || (end < base && base <= self.open.durable_offset())
            };
            if expected.is_some_and(|expected| !follows(expected)) {
                // The previous segment lost its tail, so this segment is not contiguous with it.
                let end = expected.unwrap_or(candidate.base_offset);
                return self.truncate(all, at - 1, all[at - 1].size, end, true);
            }
            let start = if at == from { position } else { 0 };
            let mut checked = self.check_segment(candidate, start)?;
            // Accept an offset gap before the segment's last batch if the next segment starts right
            // after that batch, or if the batch is in the compacted range, where a follower's copy
            // may end anywhere.
            let next_base = all.get(at + 1).map(|next| next.base_offset);
            let is_compacted = self
                .open
                .checkpointed
                .cleaner
                .is_none_or(|cleaner| checked.last_base_offset <= cleaner.marks.touched)
                && next_base.is_none_or(|next| checked.next_offset < next);
            if next_base != Some(checked.next_offset) && !is_compacted {
                checked = checked.exclude_unverified_batch();
            }
            self.rewrite_in_place(candidate, start, checked.good_bytes)?;
            all[at].checked = true;
            if checked.bad {
                return self.truncate(all, at, checked.good_bytes, checked.next_offset, true);
            }
            expected = Some(checked.next_offset);
        }
        Ok(())
    }

    /// Rewrites verified data in place, so that the next fsync persists it. After a failed fsync in
    /// an earlier process, Linux marks the cached pages clean and never writes them (guarantee
    /// `disk-failure-isolation`).
    ///
    /// A topic without fsync may have a lot of unsynced data, so it needs evidence of such a failure.
    fn rewrite_in_place(&self, candidate: &Candidate, from: u64, to: u64) -> Result<(), LogError> {
        let open = self.open;
        if !open.checkpointed.high_watermark_is_durable && !open.state.had_failed_sync() {
            return Ok(());
        }
        let path = open.path(candidate.base_offset, names::LOG);
        let mut buffer = vec![0; SCAN_CHUNK];
        let mut position = from;
        while position < to {
            let left = usize::try_from(to - position).unwrap_or(SCAN_CHUNK);
            let chunk = &mut buffer[..left.min(SCAN_CHUNK)];
            let read = read_full_at(&*candidate.file, chunk, position);
            let read = check_partition_read("read", &path, read)?;
            if read == 0 {
                return Ok(());
            }
            let written = write_bytes_at(&*candidate.file, &chunk[..read], position);
            open.state.check_write("write", &path, written)?;
            position += read as u64;
        }
        Ok(())
    }

    /// Truncates the log at offset `end`, which is position `good_bytes` of segment `at`.
    fn truncate(
        &mut self,
        all: &mut Vec<Candidate>,
        at: usize,
        good_bytes: u64,
        end: Offset,
        found_bad: bool,
    ) -> Result<(), LogError> {
        let open = self.open;
        let later = all.split_off(at + 1);
        let candidate = &mut all[at];
        let lost = candidate.size - good_bytes + later.iter().map(|c| c.size).sum::<u64>();
        self.truncated_bytes += lost;
        let damaged = found_bad && (self.unreadable || end < open.durable_offset());
        self.damaged |= damaged;
        // Also quarantine if a `.damaged` file already exists: an interrupted quarantine has
        // lowered the recovery floor, so this data may have been durable after all.
        if damaged || (found_bad && self.was_damaged) {
            self.quarantine(candidate, good_bytes, &later, names::DAMAGED)?;
            tracing::error!(
                dir = %open.dir.display(), offset = %end, bytes = lost,
                "log is damaged, quarantined the remainder"
            );
        } else if lost > 0 && open.checkpointed.recovery_point.is_none() {
            // Without a recovery point, the truncated data may have been durable, so keep a copy
            // (guarantee `no-unrequested-deletion`).
            self.quarantine(candidate, good_bytes, &later, names::CUT)?;
            tracing::warn!(dir = %open.dir.display(), offset = %end, bytes = lost,
                "truncated a log without a recovery point, the rest is kept in .cut files");
        } else if lost > 0 {
            tracing::info!(dir = %open.dir.display(), offset = %end, bytes = lost, "truncated torn tail");
        }
        for candidate in later.iter().rev() {
            open.remove_segment(candidate.base_offset)?;
        }
        let path = open.path(candidate.base_offset, names::LOG);
        open.state
            .check_write("truncate", &path, candidate.file.set_size(good_bytes))?;
        open.state
            .check_sync("sync", &path, candidate.file.sync())?;
        candidate.size = good_bytes;
        Ok(())
    }

    /// Opens a segment for appending.
    fn reopen(&self, candidate: &Candidate) -> Result<ActiveSegment, ScanError> {
        let open = self.open;
        let base_offset = candidate.base_offset;
        let file = &candidate.file;
        let size = candidate.size;
        let mut known = StoredEntries::read(&*open.state.files, &open.dir, base_offset);
        // A power loss or damage may have removed time index entries, and with them the largest
        // timestamp. A list that was written at the clean shutdown shows whether that is so.
        let indexed_max = known.times.last().map(|entry| entry.timestamp);
        let listed = self.listed.find(base_offset, size);
        let is_complete = listed.map_or(open.clean, |listed| {
            Some(listed.max_timestamp) == indexed_max
        });
        if !is_complete || known.times.is_empty() {
            known = known.limit_to_time_index();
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

    /// Returns whether a sealed segment's index files have plausible sizes.
    fn has_plausible_index_sizes(&self, candidate: &Candidate) -> Result<bool, LogError> {
        let open = self.open;
        for (suffix, entry) in [
            (names::OFFSET_INDEX, OFFSET_ENTRY),
            (names::TIME_INDEX, TIME_ENTRY),
        ] {
            let path = open.path(candidate.base_offset, suffix);
            let file = open.state.files.open(&path, Access::Read);
            let size = check_partition_read("stat", &path, file.and_then(|file| file.size()))?;
            if size % entry as u64 != 0 {
                return Ok(false);
            }
            // Sealing always adds a time index entry, so an empty time index is invalid.
            if suffix == names::TIME_INDEX && size == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Rebuilds a segment's index files. On a full disk, returns the segment with in-memory indexes
    /// instead, so that the broker can still serve it (guarantee `full-disk-tolerance`).
    fn rebuild_indexes(&self, candidate: &Candidate) -> Result<Option<Arc<Segment>>, LogError> {
        let open = self.open;
        let base_offset = candidate.base_offset;
        let mut active = open.check_scan(base_offset, self.reopen(candidate))?;
        active.truncate_index_files()?;
        let in_memory = Arc::clone(&active.segment);
        active.seal();
        match active.sync_all() {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => {
                for suffix in [names::OFFSET_INDEX, names::TIME_INDEX] {
                    open.state.remove_file(&open.path(base_offset, suffix))?;
                }
                let path = open.path(base_offset, names::LOG);
                open.state
                    .check_sync("sync", &path, candidate.file.sync())?;
                Ok(Some(in_memory))
            }
            Err(error) => Err(error.into()),
        }
    }
}
