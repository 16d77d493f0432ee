//! Opens the segments of a log: verifies the batches that the plan names, truncates invalid data as the
//! judge says, and rebuilds indexes.

mod check;
mod continuity;
mod quarantine;

use std::sync::Arc;

use ottla_types::{Offset, WallClockMs};

use super::evidence::{Evidence, Scanned};
use super::judge::{self, Cut, Flaw, Plan};
use crate::config::LogConfig;
use crate::dir_state::check_partition_read;
use crate::error::{DiskError, LogError};
use crate::files::names;
use crate::files::{Access, File, read_full_at, write_bytes_at};
use crate::partition_dir::PartitionDir;
use crate::segment::active::{ActiveSegment, FoundSegment};
use crate::segment::index::{IndexFiles, Indexes, OFFSET_ENTRY, StoredEntries, TIME_ENTRY};
use crate::segment::list::ListedSegment;
use crate::segment::scan::{SCAN_CHUNK, ScanError};
use crate::segment::{Segment, SegmentEnd};

pub(crate) use continuity::BadHeader;

/// The segments of a log after recovery, and what recovery found.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) sealed: Vec<Arc<Segment>>,
    pub(crate) active: ActiveSegment,
    pub(crate) findings: Findings,
    /// Whether directory entries changed, so that the directory needs an fsync.
    pub(crate) changed: bool,
}

/// What the recovery of the segments has met and done.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) truncated_bytes: u64,
    pub(crate) scanned_bytes: u64,
    pub(crate) indexes_rebuilt: usize,
    has_quarantined: bool,
    /// The first invalid batch header that was found in a sealed segment.
    pub(crate) bad_header: Option<BadHeader>,
}

impl Recovered {
    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<Segment>> {
        self.sealed.iter().chain([&self.active.segment])
    }

    pub(super) fn scanned(&self, evidence: &Evidence) -> Scanned {
        let first = self.sealed.first().unwrap_or(&self.active.segment);
        let end = self.active.end();
        let list = evidence.list.as_ref();
        let last = list.and_then(|list| list.find(self.active.base_offset(), end.position));
        let is_resized = |segment: &Arc<Segment>| {
            let listed = list.and_then(|list| list.segments.get(&segment.base_offset));
            listed.is_some_and(|listed| listed.end.position != segment.end().position)
        };
        let mut neighbours = self.all().zip(self.all().skip(1));
        Scanned {
            differs_from_list: last.is_none() || self.sealed.iter().any(is_resized),
            has_broken_segment: self.findings.bad_header.is_some()
                || neighbours.any(|(segment, next)| segment.end().offset != next.base_offset),
            first_offset: first.base_offset,
            end_offset: end.offset,
            has_quarantined: self.findings.has_quarantined,
            was_closed: last.is_some() && self.findings.truncated_bytes == 0,
            shows_compaction: false,
        }
    }
}

/// A segment file found on disk during recovery.
struct Candidate {
    base_offset: Offset,
    file: Arc<dyn File>,
    size: u64,
    /// Whether recovery scanned this segment, in which case its indexes must be rebuilt.
    checked: bool,
}

/// Converts the result of scanning the segment at `base` to a [`LogError`].
pub(super) fn check_scan<T>(
    dir: &PartitionDir,
    base: Offset,
    result: Result<T, ScanError>,
) -> Result<T, LogError> {
    result.map_err(|error| match error {
        ScanError::Io(source) => LogError::Disk(DiskError::Io {
            operation: "read",
            path: dir.segment_path(base, names::LOG),
            source,
        }),
        ScanError::Bad { .. } => LogError::Corrupt { offset: base },
    })
}

/// Verifies the segments, truncates the log at the first invalid batch, and opens the rest.
pub(super) fn recover(
    dir: &PartitionDir,
    evidence: &Evidence,
    plan: &Plan,
    config: &LogConfig,
    now: WallClockMs,
) -> Result<Recovered, LogError> {
    let mut recovery = SegmentRecovery {
        dir,
        evidence,
        plan,
        config,
        now,
        flaw: Flaw::Invalid,
        findings: Findings::default(),
    };
    let mut candidates = recovery.candidates()?;
    if let Some(from) = plan.verify_from {
        recovery.finish_deletion(&mut candidates)?;
        recovery.check_from(&mut candidates, from)?;
    }
    let Some(last) = candidates.pop() else {
        let active = dir.create_segment(plan.log_start_offset.unwrap_or_default(), now)?;
        return Ok(recovery.finish(Vec::new(), active, true));
    };
    let active = recovery.open_active(last)?;
    let mut sealed = Vec::with_capacity(candidates.len());
    for (at, candidate) in candidates.iter().enumerate() {
        let next_base = candidates
            .get(at + 1)
            .map_or(active.base_offset(), |next| next.base_offset);
        sealed.extend(recovery.open_sealed(candidate, next_base)?);
    }
    if plan.verify_from.is_some() {
        let path = dir.segment_path(active.base_offset(), names::LOG);
        // The verified data may exist only in the page cache, so sync it.
        let synced = active.segment.file.sync();
        dir.state().check_sync("sync", &path, synced)?;
    }
    Ok(recovery.finish(sealed, active, false))
}

struct SegmentRecovery<'a> {
    dir: &'a PartitionDir,
    evidence: &'a Evidence,
    plan: &'a Plan,
    config: &'a LogConfig,
    now: WallClockMs,
    /// What has ended the verification, if anything has.
    flaw: Flaw,
    findings: Findings,
}

impl SegmentRecovery<'_> {
    fn finish(self, sealed: Vec<Arc<Segment>>, active: ActiveSegment, changed: bool) -> Recovered {
        Recovered {
            sealed,
            active,
            findings: self.findings,
            changed,
        }
    }

    fn candidates(&self) -> Result<Vec<Candidate>, LogError> {
        let open = |&base_offset: &Offset| {
            let path = self.dir.segment_path(base_offset, names::LOG);
            let file = self.dir.state().files.open(&path, Access::ReadWrite);
            let file = check_partition_read("open", &path, file)?;
            let size = check_partition_read("stat", &path, file.size())?;
            Ok(Candidate {
                base_offset,
                file,
                size,
                checked: false,
            })
        };
        self.evidence.listing.logs.iter().map(open).collect()
    }

    fn listed(&self, candidate: &Candidate) -> Option<ListedSegment> {
        let list = self.evidence.list.as_ref()?;
        list.find(candidate.base_offset, candidate.size)
    }

    fn open_active(&mut self, last: Candidate) -> Result<ActiveSegment, LogError> {
        let offset = last.base_offset;
        let mut alone = vec![last];
        let mut reopened = self.reopen(&alone[0]);
        if let Err(ScanError::Bad { .. }) = reopened {
            // The last segment has an invalid batch despite a clean shutdown, so recover it anyway.
            self.check(&mut alone, 0, 0)?;
            reopened = self.reopen(&alone[0]);
        }
        let mut active = check_scan(self.dir, offset, reopened)?;
        let closed = self.listed(&alone[0]);
        if self.plan.verify_from.is_none()
            && closed.is_some_and(|closed| closed.end != active.end())
        {
            // The last batch's base offset is corrupt.
            return Err(LogError::Corrupt { offset });
        }
        active.truncate_index_files()?;
        Ok(active)
    }

    /// Opens a sealed segment whose successor begins at `next_base`, and rebuilds its indexes if
    /// they cannot be trusted. Removes an empty segment and returns `None` for it.
    fn open_sealed(
        &mut self,
        candidate: &Candidate,
        next_base: Offset,
    ) -> Result<Option<Arc<Segment>>, LogError> {
        let dir = self.dir;
        let base_offset = candidate.base_offset;
        let listing = &self.evidence.listing;
        let has_index_files = listing.offset_indexes.contains(&base_offset)
            && listing.time_indexes.contains(&base_offset)
            && self
                .plan
                .torn_indexes_from
                .is_none_or(|from| base_offset < from);
        let indexes = || {
            let files = IndexFiles::new(&*dir.state().files, dir.path(), base_offset, "");
            Indexes::in_files(files)
        };
        let file = Arc::clone(&candidate.file);
        if let Some(listed) = self.listed(candidate)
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
            dir.remove_segment(base_offset)?;
            return Ok(None);
        }
        if candidate.checked || !has_valid_indexes || tail.end_offset < next_base {
            self.findings.indexes_rebuilt += 1;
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

    fn check_from(&mut self, all: &mut Vec<Candidate>, point: Offset) -> Result<(), LogError> {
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
        let dir = self.dir;
        let base = candidate.base_offset;
        let mut known = StoredEntries::read(&*dir.state().files, dir.path(), base);
        let below = point.since(base);
        known
            .offsets
            .retain(|entry| i64::from(entry.relative) < below);
        let kept = known.checked_below(&*candidate.file, base, candidate.size);
        let kept = check_scan(dir, base, kept)?;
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
                base == end || (end < base && base <= self.plan.durable_offset)
            };
            if expected.is_some_and(|expected| !follows(expected)) {
                // The previous segment lost its tail, so this segment is not contiguous with it.
                let end = expected.unwrap_or(candidate.base_offset);
                return self.truncate(all, at - 1, all[at - 1].size, end);
            }
            let start = if at == from { position } else { 0 };
            let mut checked = self.check_segment(candidate, start)?;
            // Accept an offset gap before the segment's last batch if the next segment starts right
            // after that batch, or if the batch is in the compacted range, where a follower's copy
            // may end anywhere.
            let next_base = all.get(at + 1).map(|next| next.base_offset);
            let is_compacted = checked.last_base_offset <= self.plan.compacted_below
                && next_base.is_none_or(|next| checked.next_offset < next);
            if next_base != Some(checked.next_offset) && !is_compacted {
                checked = checked.exclude_unverified_batch();
            }
            self.rewrite_in_place(candidate, start, checked.good_bytes)?;
            all[at].checked = true;
            if checked.bad {
                return self.truncate(all, at, checked.good_bytes, checked.next_offset);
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
        let dir = self.dir;
        if !self
            .evidence
            .recorded
            .checkpointed
            .high_watermark_is_durable
            && !dir.state().had_failed_sync()
        {
            return Ok(());
        }
        let path = dir.segment_path(candidate.base_offset, names::LOG);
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
            dir.state().check_write("write", &path, written)?;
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
    ) -> Result<(), LogError> {
        let dir = self.dir;
        let path = dir.path().display();
        let later = all.split_off(at + 1);
        let candidate = &mut all[at];
        let cut = judge::cut(self.plan, end, self.flaw);
        assert!(
            good_bytes <= candidate.size
                && (cut == Cut::Damaged || end >= self.plan.durable_offset),
            "{path}: {cut:?} at offset {end}, byte {good_bytes} of {}, of a log that was durable up to {}",
            candidate.size,
            self.plan.durable_offset
        );
        let lost = candidate.size - good_bytes + later.iter().map(|c| c.size).sum::<u64>();
        self.findings.truncated_bytes += lost;
        match cut {
            Cut::Damaged => {
                self.findings.has_quarantined = true;
                self.quarantine(candidate, good_bytes, &later, names::DAMAGED)?;
                tracing::error!(dir = %path, offset = %end, bytes = lost,
                    "log is damaged, quarantined the remainder");
            }
            Cut::Doubtful | Cut::Torn if lost == 0 => {}
            Cut::Doubtful => {
                self.quarantine(candidate, good_bytes, &later, names::CUT)?;
                tracing::warn!(dir = %path, offset = %end, bytes = lost,
                    "truncated a log without a recovery point, the rest is kept in .cut files");
            }
            Cut::Torn => {
                tracing::info!(dir = %path, offset = %end, bytes = lost, "truncated torn tail");
            }
        }
        for candidate in later.iter().rev() {
            dir.remove_segment(candidate.base_offset)?;
        }
        let path = dir.segment_path(candidate.base_offset, names::LOG);
        dir.state()
            .check_write("truncate", &path, candidate.file.set_size(good_bytes))?;
        dir.state()
            .check_sync("sync", &path, candidate.file.sync())?;
        candidate.size = good_bytes;
        Ok(())
    }

    /// Opens a segment for appending.
    fn reopen(&self, candidate: &Candidate) -> Result<ActiveSegment, ScanError> {
        let dir = self.dir;
        let base_offset = candidate.base_offset;
        let file = &candidate.file;
        let size = candidate.size;
        let mut known = StoredEntries::read(&*dir.state().files, dir.path(), base_offset);
        // A power loss or damage may have removed time index entries, and with them the largest
        // timestamp. A list that was written at the clean shutdown shows whether that is so.
        let indexed_max = known.times.last().map(|entry| entry.timestamp);
        let listed = self.listed(candidate);
        let is_complete = listed.map_or(self.plan.verify_from.is_none(), |listed| {
            Some(listed.max_timestamp) == indexed_max
        });
        if !is_complete || known.times.is_empty() {
            known = known.limit_to_time_index();
        }
        ActiveSegment::reopen(
            dir.state(),
            dir.path(),
            FoundSegment {
                base_offset,
                file,
                size,
            },
            &known,
            self.config.index_interval_bytes,
            self.now,
        )
    }

    /// Returns whether a sealed segment's index files have plausible sizes.
    fn has_plausible_index_sizes(&self, candidate: &Candidate) -> Result<bool, LogError> {
        let dir = self.dir;
        for (suffix, entry) in [
            (names::OFFSET_INDEX, OFFSET_ENTRY),
            (names::TIME_INDEX, TIME_ENTRY),
        ] {
            let path = dir.segment_path(candidate.base_offset, suffix);
            let file = dir.state().files.open(&path, Access::Read);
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
        let dir = self.dir;
        let base_offset = candidate.base_offset;
        let mut active = check_scan(dir, base_offset, self.reopen(candidate))?;
        active.truncate_index_files()?;
        let in_memory = Arc::clone(&active.segment);
        active.seal();
        match active.sync_all() {
            Ok(()) => Ok(None),
            Err(error) if error.is_transient() => {
                for suffix in [names::OFFSET_INDEX, names::TIME_INDEX] {
                    dir.state()
                        .remove_file(&dir.segment_path(base_offset, suffix))?;
                }
                let path = dir.segment_path(base_offset, names::LOG);
                dir.state()
                    .check_sync("sync", &path, candidate.file.sync())?;
                Ok(Some(in_memory))
            }
            Err(error) => Err(error.into()),
        }
    }
}
