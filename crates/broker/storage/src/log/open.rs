//! Opens a log. Clean startup and crash recovery share this code.
//!
//! # Invariants
//! * Without the clean-shutdown marker, every batch from the recovery point on is verified, and the
//!   log is truncated at the first invalid one (guarantee `crash-recovery`).
//! * Data that was durable is never truncated silently. It is quarantined and reported at every
//!   startup until the controller has been notified (guarantees `crash-recovery`,
//!   `corruption-detected`).
//! * The log start offset is the recorded one, whichever segments exist. Records that are missing
//!   above it are damage (guarantee `corruption-detected`).
//! * Recovered data is synced before it becomes readable.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, atomic::AtomicI64},
};

use arc_swap::ArcSwap;

use ottla_types::{LogGeneration, Offset};

use super::{
    Log,
    compact::CleaningPlanner,
    epochs::LeaderEpochs,
    flush_state::FlushState,
    journaling::Journaling,
    page_cache::PageCursor,
    producer_state::ProducerState,
    segments::{Segments, UNSYNCED_SEGMENTS_MAX},
    start_file::LogStart,
};
use crate::{
    cleaner_marks::{CleanerCheckpoint, CleanerMarks},
    derived::DerivedFiles,
    dir_state::{Submitted, check_partition_read},
    epoch_cache::EpochEnd,
    error::LogError,
    files::{Entry, names, read_small_file},
    journal::Replayed,
    partition_dir::{
        PartitionDir,
        active_file::ActiveFile,
        quarantine::{has_quarantined_data, quarantine_path},
        recovery_floor::{RecoveryFloor, decode_floor},
    },
    producers::aborted::AbortedIndex,
    reader::{LogReader, Shared, Snapshot},
    segment::{active::ActiveSegment, list::SegmentList},
    start::{
        evidence::{Listing, OpenLog},
        segments::{BadHeader, Recovered, finish_swap, recover_segments},
    },
};

/// What opening a log found on disk, and what it had to repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    pub created: bool,
    /// Bytes truncated or quarantined from the end of the log.
    pub truncated_bytes: u64,
    /// The checkpointed high watermark, clamped to the log's offset range.
    pub high_watermark: Offset,
    /// Whether previously durable data was lost. The replica then counts as restarted uncleanly
    /// (guarantee `leader-completeness`).
    pub damaged_below_durable: bool,
    /// Whether the log was not closed cleanly, and neither its log directory nor a journal knew it. If
    /// it came from another log directory, then its newest records may be in the journal there.
    pub may_need_other_journal: bool,
    /// The names of the `.lost` files that an earlier process left before it could move them to a
    /// stray directory.
    pub lost_files: Vec<String>,
    /// Whether a checkpointed offset was beyond the recovered log end offset (guarantee
    /// `crash-recovery`).
    pub checkpoint_ahead: bool,
    pub scanned_bytes: u64,
    /// Bytes replayed after the latest snapshot to rebuild the producer state.
    pub replayed_bytes: u64,
    pub indexes_rebuilt: usize,
}

impl OpenLog {
    pub(crate) fn open(self) -> Result<(Log, Recovery), LogError> {
        match self.clone().open_once() {
            Err(LogError::Corrupt { offset }) => {
                // Corruption was found outside the verified range. Reopen with a full check, which
                // truncates and reports it (guarantee `corruption-detected`).
                tracing::error!(dir = %self.dir.display(), %offset, "log is damaged, verifying all segments");
                let full_check = OpenLog {
                    clean: false,
                    verify_from: Some(Offset::ZERO),
                    ..self
                };
                full_check.open_once()
            }
            result => result,
        }
    }

    fn open_once(mut self) -> Result<(Log, Recovery), LogError> {
        self.state.ensure_online()?;
        let entries = check_partition_read("list", &self.dir, self.state.files.list(&self.dir))?;
        // A refused rename would take the whole log directory offline, and not only this log.
        let writable = self.state.files.check_writable(&self.dir);
        check_partition_read("write to", &self.dir, writable)?;
        if !self.clean {
            self.take_earlier_write_errors(&entries);
        }
        let mut active_file =
            ActiveFile::find(&self.state, &self.dir, &entries, self.id.partition)?;
        self.remove_leftovers(&entries)?;
        let replayed = self.journal.replay(&self.dir, self.id)?;
        self.clean &= replayed.end_offset.is_none();
        self.checkpointed.journaled_end = replayed.durable_end;
        let mut listing = self.list()?;
        if !self.clean {
            // The journal lets the recovery point pass segments that are not synced. A power loss can
            // tear their indexes, and their batches too if the journal has lost those.
            let newest = listing.logs.iter().nth_back(UNSYNCED_SEGMENTS_MAX).copied();
            let unsynced_from = active_file.base_offset().or(newest).unwrap_or_default();
            listing.indexed.retain(|base| *base < unsynced_from);
            if replayed.may_have_gaps {
                self.verify_from.get_or_insert(unsynced_from);
            }
            self.check_last_segment(&active_file, &mut listing)?;
            // Recovery may remove torn segments, so the active-segment file must stop naming one.
            // Clearing it also syncs the directory, whose entries a killed process may have left
            // unsynced.
            active_file.clear(&self.state, &self.dir)?;
        }
        // Prefer the log start file. The checkpoint is only the fallback, because it has no
        // checksum and is keyed by topic name.
        let recorded = listing.log_start.or(self.checkpointed.log_start_offset);
        // If a log that Ottla wrote has lost both its log start file and its checkpoint entry,
        // assume that it starts at zero, so that missing segments are reported as damage.
        self.checkpointed.log_start_offset =
            recorded.or(active_file.exists().then_some(Offset::ZERO));
        let floor_path = self.dir.join(names::RECOVERY_FLOOR);
        let floor = read_small_file(&*self.state.files, &floor_path, 64);
        let floor =
            check_partition_read("read", &floor_path, floor)?.map(|bytes| decode_floor(&bytes));
        self.checkpointed.durable_floor = floor;
        self.checkpointed.cleaner = CleanerCheckpoint::read(&*self.state.files, &self.dir)?;
        if listing.listed.has_cleaner_marks && !listing.has_cleaner_marks {
            self.checkpointed.cleaner = None;
        }
        if let (Some(floor), Some(point)) = (floor, &mut self.checkpointed.recovery_point) {
            *point = floor.min(*point);
        }
        let had_quarantine = listing.damaged && has_quarantined_data(&self.state, &self.dir)?;
        let mut recovered = recover_segments(&self, &listing)?;
        self.check_end(&mut recovered, &listing)?;
        self.quarantine_unplaced(&replayed, &recovered)?;
        self.journal.claim(self.id)?;
        let recovery = Recovery {
            created: self.created,
            damaged_below_durable: listing.damaged || recovered.damaged,
            may_need_other_journal: !self.is_known
                && replayed.end_offset.is_none()
                && !recovered.was_closed
                // A log uses the journal only once its first batches are synced.
                && recovered.active.end().offset > Offset::ZERO,
            lost_files: listing.lost_files.clone(),
            truncated_bytes: recovered.truncated_bytes,
            scanned_bytes: recovered.scanned_bytes,
            indexes_rebuilt: recovered.indexes_rebuilt,
            ..Recovery::default()
        };
        let journaled_end = replayed.end_offset.unwrap_or_default();
        let journaling = Journaling::new(Arc::clone(&self.journal), self.id, journaled_end);
        // An earlier quarantine has lowered the checkpoints, so they say nothing of its records.
        let committed = self.checkpointed.committed.max(self.checkpointed.flushed);
        let committed = committed.filter(|_| !had_quarantine);
        let (mut log, recovery) =
            self.assemble(recovered, listing, active_file, journaling, recovery)?;
        if recovery.damaged_below_durable {
            log.committed_before_damage = committed.unwrap_or(EpochEnd::UNKNOWN);
        }
        Ok((log, recovery))
    }

    /// Takes the write errors that earlier processes have left on the files that may be unsynced. This
    /// must precede any other use of them: a descriptor that is already open would report the error too.
    fn take_earlier_write_errors(&self, entries: &[Entry]) {
        let base_of = |entry: &Entry| Some(names::parse_segment_file(&entry.name)?.0);
        let logs = entries
            .iter()
            .filter(|entry| entry.name.ends_with(names::LOG));
        let bases = BTreeSet::from_iter(logs.filter_map(base_of));
        // The journal lets the recovery point pass segments that are not synced.
        let point = self.checkpointed.recovery_point.unwrap_or(Offset::ZERO);
        let first = bases.range(..point).nth_back(UNSYNCED_SEGMENTS_MAX + 1);
        for entry in entries {
            if base_of(entry).is_none_or(|base| Some(&base) >= first) {
                self.state
                    .take_earlier_write_error(&self.dir.join(&entry.name));
            }
        }
    }

    /// Quarantines the journaled batches that follow a gap, like the rest of a damaged segment.
    fn quarantine_unplaced(&self, replayed: &Replayed, found: &Recovered) -> Result<(), LogError> {
        if let Some((offset, batches)) = replayed.batches_beyond(found.active.end().offset) {
            let path = quarantine_path(&self.state, &self.dir, offset, names::DAMAGED)?;
            self.state.replace_file(&path, &batches)?;
            self.state.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Marks the log as damaged if it ends below an offset that was durable, as after the removal
    /// of its last segment.
    fn check_end(&self, recovered: &mut Recovered, listing: &Listing) -> Result<(), LogError> {
        // A clean shutdown leaves a producer snapshot at the log end offset, so the snapshot shows
        // where the log ended even without a checkpoint.
        let closed_at = listing.snapshots.last().filter(|_| self.clean);
        let durable = self.durable_offset();
        let durable = closed_at.map_or(durable, |closed_at| durable.max(*closed_at));
        let start = self.checkpointed.log_start_offset.unwrap_or(Offset::ZERO);
        let end = recovered.active.end().offset.max(start);
        if end >= durable || recovered.damaged || listing.damaged {
            return Ok(());
        }
        tracing::error!(dir = %self.dir.display(), from = %end, to = %durable,
            "log is damaged: its last records are missing");
        recovered.damaged = true;
        // Write a damage marker file, because the snapshot and the checkpoint that revealed the
        // loss are about to be corrected.
        match self.state.write_damage_marker(&self.dir, end) {
            Err(error) if !error.is_transient() => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Marks the log as damaged if its last segment is gone. After a crash, the checkpoints may
    /// predate all of that segment's records.
    fn check_last_segment(&self, file: &ActiveFile, listing: &mut Listing) -> Result<(), LogError> {
        let last = listing.logs.last().copied();
        if let Some(base) = file.base_offset().filter(|base| last < Some(*base)) {
            tracing::error!(dir = %self.dir.display(), from = %base,
                "log is damaged: its last segment is missing");
            listing.damaged = true;
            self.state.write_damage_marker(&self.dir, base)?;
        }
        Ok(())
    }

    /// Removes files left by interrupted deletions, compactions and writes, and completes segment
    /// swaps.
    fn remove_leftovers(&self, entries: &[Entry]) -> Result<(), LogError> {
        let mut changed = false;
        let cleaned = entries
            .iter()
            .filter(|entry| entry.name.ends_with(names::CLEANED))
            .filter_map(|entry| names::parse_segment_file(&entry.name))
            .map(|(base, _)| base)
            .min();
        for entry in entries {
            let name = entry.name.as_str();
            let swap_of = name
                .strip_suffix(names::SWAP)
                .and_then(names::parse_segment_file);
            let unfinished_swap =
                swap_of.is_some_and(|(base, _)| cleaned.is_some_and(|cleaned| base >= cleaned));
            let leftover = [names::DELETED, names::CLEANED, names::TEMPORARY]
                .iter()
                .any(|suffix| name.ends_with(suffix));
            if leftover || unfinished_swap {
                self.state.remove_file(&self.dir.join(name))?;
                changed = true;
            } else if let Some((base, names::LOG)) = swap_of {
                finish_swap(self, base)?;
                changed = true;
            }
        }
        if changed {
            self.state.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    fn list(&self) -> Result<Listing, LogError> {
        let entries = check_partition_read("list", &self.dir, self.state.files.list(&self.dir))?;
        let mut listing = Listing::default();
        let mut offsets = BTreeSet::new();
        let mut times = BTreeSet::new();
        for entry in &entries {
            listing.damaged |= entry.name.ends_with(names::DAMAGED);
            listing.has_cleaner_marks |= entry.name == names::CLEANER_MARKS;
            listing.unsaved.on_file_found(&entry.name);
            let Some((base, suffix)) = names::parse_segment_file(&entry.name) else {
                continue;
            };
            if suffix.ends_with(names::LOST) {
                listing.lost_files.push(entry.name.clone());
            }
            let _ = match suffix {
                names::LOG => listing.logs.insert(base),
                names::OFFSET_INDEX => offsets.insert(base),
                names::TIME_INDEX => times.insert(base),
                names::TXN_INDEX => listing.txn_indexes.insert(base),
                names::SNAPSHOT | names::PRODUCERS => listing.snapshots.insert(base),
                _ => false,
            };
        }
        for base in offsets
            .union(&times)
            .chain(&listing.txn_indexes)
            .filter(|base| !listing.logs.contains(base))
        {
            for suffix in [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX] {
                self.state
                    .remove_file(&self.dir.join(names::segment_file(*base, suffix)))?;
            }
        }
        let starts = entries.iter().map(|entry| entry.name.as_str());
        let mut starts: BTreeSet<_> = starts.filter_map(names::parse_log_start_file).collect();
        listing.log_start = starts.pop_last();
        // Remove outdated log start files, which exist if a backup was copied over the directory.
        for outdated in starts {
            self.state
                .remove_file(&self.dir.join(names::log_start_file(outdated)))?;
        }
        let listed = SegmentList::read(&*self.state.files, &self.dir);
        listing.has_segment_list = listed.is_some();
        listing.listed = listed.unwrap_or_default();
        listing.indexed = offsets.intersection(&times).copied().collect();
        Ok(listing)
    }

    fn assemble(
        self,
        mut recovered: Recovered,
        listing: Listing,
        active_file: ActiveFile,
        journaling: Journaling,
        mut recovery: Recovery,
    ) -> Result<(Log, Recovery), LogError> {
        let log_start_offset = self.reconcile_offsets(&mut recovered, &mut recovery)?;
        let log_end_offset = recovered.active.end().offset;
        let generation = self.state.new_generation();
        let derived = DerivedFiles::new(self.dir.clone(), Arc::clone(&self.state), generation);
        derived.set_epochs_version(LeaderEpochs::OPENED_VERSION);
        derived.set_has_segment_list(listing.has_segment_list);
        for base_offset in listing.txn_indexes {
            derived.txn_indexes().insert(base_offset);
        }
        let checkpointed = Submitted {
            recovery_point: self.checkpointed.recovery_point.unwrap_or_default(),
            high_watermark: self.checkpointed.high_watermark.unwrap_or_default(),
        };
        let live = self.state.register(
            &self.topic,
            self.id.partition,
            log_end_offset,
            log_start_offset,
            self.config.counts_flushed_only(),
            checkpointed.capped(self.checkpoint_limit()),
        );
        let shared = Shared {
            epochs: Arc::clone(&live.epochs),
            ..self.shared(&recovered, generation, log_start_offset)
        };
        let limit = self.checkpoint_limit();
        let known_ends = self
            .checkpointed
            .flushed
            .into_iter()
            .chain(self.checkpointed.committed);
        let known_ends = known_ends.filter(|end| end.offset <= limit);
        let floor = RecoveryFloor::new(&self.state, self.checkpointed.durable_floor.is_some());
        let mut log = Log {
            topic: self.topic,
            id: self.id,
            dir: PartitionDir::new(self.state, self.dir),
            config: self.config,
            generation,
            segments: Segments::new(recovered.sealed, recovered.active, active_file),
            start: LogStart::new(log_start_offset, listing.log_start, Arc::clone(&live)),
            flushed: FlushState::new(log_end_offset, live, floor),
            journaling,
            epochs: LeaderEpochs::new(Arc::clone(&shared.epochs)),
            producers: ProducerState::new(listing.snapshots, listing.unsaved),
            planner: CleaningPlanner::default(),
            pages: PageCursor::default(),
            committed_before_damage: EpochEnd::default(),
            shared: Arc::new(shared),
            derived: Arc::new(derived),
        };
        let had_later_snapshots = log.rebuild().remove_later_snapshots()?;
        log.start.record(&log.dir, log_start_offset)?;
        report_damage(&log.shared, log_start_offset, recovered.bad_header);
        // Without both files, only the batches show whether the log was compacted
        // (docs/internals/storage.md#compaction-marks).
        if log.derived.lacks_segment_list()
            && !listing.has_cleaner_marks
            && log.view().shows_compaction()?
        {
            let assumed = assume_lost_marks(log.dir.path(), log_end_offset);
            log.shared.cleaner.store(Arc::new(assumed));
        }
        log.rebuild().restore(&listing.listed)?;
        known_ends.for_each(|end| log.rebuild().check_epoch_before(end));
        // The list must not describe records that recovery has removed, and that may be written again.
        // If it was lost, it must say again whether the log has compaction marks.
        let is_list_outdated = listing.listed.epochs_end > log_end_offset
            || log.needs_segment_list()
            || (log.shared.has_cleaner_marks() && !listing.listed.has_cleaner_marks);
        if is_list_outdated {
            log.derived.clear_segment_list(&log.shared)?;
        }
        recovery.replayed_bytes = log.producers.unsnapshotted_bytes();
        let changed =
            recovered.changed || is_list_outdated || log.start.recorded() != listing.log_start;
        if self.was_unwritten {
            log.flushed.on_dir_changed();
            // The log start file counts as durable without a sync: if a power loss removes it, the
            // log start offset is still zero.
            log.start.on_file_durable();
            return Ok((log, recovery));
        }
        if !self.clean || had_later_snapshots || changed {
            log.dir.sync()?;
            log.start.on_file_durable();
        }
        log.segments
            .on_durable(&log.dir, log.segments.active().base_offset());
        Ok((log, recovery))
    }

    /// Reconciles the checkpointed offsets with the recovered segments. Returns the log start
    /// offset.
    fn reconcile_offsets(
        &self,
        recovered: &mut Recovered,
        recovery: &mut Recovery,
    ) -> Result<Offset, LogError> {
        let mark = self.checkpointed.log_start_offset.unwrap_or(Offset::ZERO);
        let mut log_end_offset = recovered.active.end().offset;
        if log_end_offset < mark {
            // All recovered records are below the log start offset, so start an empty log there.
            recovery.checkpoint_ahead = true;
            self.drop_all(recovered, mark)?;
            log_end_offset = mark;
        }
        let first = recovered
            .sealed
            .first()
            .map_or(recovered.active.base_offset(), |s| s.base_offset);
        // Only a log that was copied from elsewhere, such as from Kafka, has no recorded start.
        let log_start_offset = self.checkpointed.log_start_offset.unwrap_or(first);
        let committed = self.checkpointed.committed.map(|end| end.offset);
        let high_watermark = self.checkpointed.high_watermark.max(committed);
        let high_watermark = high_watermark.unwrap_or(log_start_offset);
        recovery.checkpoint_ahead |= high_watermark > log_end_offset
            || self
                .checkpointed
                .recovery_point
                .is_some_and(|point| point > log_end_offset);
        let high_watermark = high_watermark.min(self.checkpoint_limit());
        recovery.high_watermark = high_watermark.clamp(log_start_offset, log_end_offset);
        Ok(log_start_offset)
    }

    /// Returns the highest offset for which the checkpoints can be trusted. After a crash they may
    /// predate a truncation, and must not cover the records appended since then.
    fn checkpoint_limit(&self) -> Offset {
        let truncated_to = self.checkpointed.durable_floor.filter(|_| !self.clean);
        truncated_to.unwrap_or(Offset::MAX)
    }

    fn shared(
        &self,
        recovered: &Recovered,
        generation: LogGeneration,
        log_start_offset: Offset,
    ) -> Shared {
        let segments = recovered.sealed.iter().cloned();
        let segments = segments
            .chain([Arc::clone(&recovered.active.segment)])
            .collect();
        let assume = || assume_lost_marks(&self.dir, recovered.active.end().offset);
        let cleaner = self.checkpointed.cleaner.unwrap_or_else(assume);
        Shared {
            are_marks_listed: false.into(),
            cleaner: ArcSwap::from_pointee(cleaner),
            snapshot: ArcSwap::from_pointee(Snapshot::new(generation, segments, log_start_offset)),
            log_start_offset: AtomicI64::new(log_start_offset.get()),
            state: Arc::clone(&self.state),
            dir: self.dir.clone(),
            damage: Arc::default(),
            origin: None,
            aborted: AbortedIndex::default(),
            epochs: Arc::default(),
        }
    }

    /// Removes all segments, newest first, and creates an empty segment at `start`.
    fn drop_all(&self, recovered: &mut Recovered, start: Offset) -> Result<(), LogError> {
        let sealed = std::mem::take(&mut recovered.sealed);
        let bases = sealed.iter().map(|segment| segment.base_offset);
        let bases: Vec<Offset> = bases.chain([recovered.active.base_offset()]).collect();
        for base in bases.iter().rev() {
            self.remove_segment(*base)?;
        }
        recovered.active = ActiveSegment::create(&self.state, &self.dir, start, self.now)?;
        recovered.changed = true;
        Ok(())
    }
}

/// Reports that the log in `dir`, which ends at `end`, has lost its compaction marks, and returns
/// those to use instead.
fn assume_lost_marks(dir: &Path, end: Offset) -> CleanerCheckpoint {
    let dir = dir.display();
    tracing::error!(%dir, "cleaner-marks is damaged or missing, the whole log counts as dirty");
    CleanerCheckpoint {
        marks: CleanerMarks::assumed_below(end),
        next_horizon: None,
    }
}

/// Records an invalid header that recovery has met, and logs the offsets that no segment covers.
fn report_damage(shared: &Arc<Shared>, log_start_offset: Offset, bad_header: Option<BadHeader>) {
    if let Some(bad) = bad_header {
        let offset = bad.offset.max(log_start_offset);
        let reader = LogReader::new(Arc::clone(shared));
        reader.report_damage(bad.segment, offset, bad.position, &bad.error);
    }
    for range in &shared.snapshot.load().missing {
        tracing::error!(dir = %shared.dir.display(), from = %range.start, to = %range.end,
            "log is damaged: a segment file is missing or too short");
    }
}
