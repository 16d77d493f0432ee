//! Builds a [`Log`] from what a start has decided and repaired (`start.rs`), and restores the state that is
//! derived from its batches.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicI64},
};

use arc_swap::ArcSwap;

use ottla_types::{LogGeneration, Offset, PartitionId, WallClockMs};

use super::{
    Log, compact::CleaningPlanner, epochs::LeaderEpochs, flush_state::FlushState,
    journaling::Journaling, page_cache::PageCursor, producer_state::ProducerState,
    segments::Segments, start_file::LogStart,
};
use crate::{
    config::LogConfig,
    derived::DerivedFiles,
    dir_state::{DirState, Submitted},
    error::LogError,
    files::names,
    journal::Journal,
    partition_dir::{
        PartitionDir, active_file::ActiveFile, recovery_floor::RecoveryFloor,
        unsaved::UnsavedProducers,
    },
    producers::aborted::AbortedIndex,
    reader::{LogReader, Shared, Snapshot},
    start::{
        Started,
        evidence::{Evidence, Recorded, Shutdown},
        judge::{Condition, Plan, Verdict},
        segments::{BadHeader, Recovered},
        start,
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

/// Everything needed to open a log whose directory exists.
#[derive(Clone, Debug)]
pub(crate) struct OpenLog {
    pub(crate) state: Arc<DirState>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) topic: String,
    pub(crate) id: PartitionId,
    pub(crate) dir: PathBuf,
    pub(crate) config: LogConfig,
    pub(crate) recorded: Recorded,
    pub(crate) origin: Origin,
    pub(crate) now: WallClockMs,
}

/// What the partition directory was before its log is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Created,
    /// It held only its topic id. Opening then syncs nothing, and the first flush syncs the directory.
    Unwritten,
    Written,
}

impl OpenLog {
    pub(crate) fn open(mut self) -> Result<(Log, Recovery), LogError> {
        match self.clone().open_once() {
            Err(LogError::Corrupt { offset }) => {
                // Corruption was found outside the verified range. Reopen with a full check, which
                // truncates and reports it (guarantee `corruption-detected`).
                tracing::error!(dir = %self.dir.display(), %offset, "log is damaged, verifying all segments");
                self.recorded.shutdown = Shutdown::Doubted;
                self.open_once()
            }
            result => result,
        }
    }

    fn open_once(self) -> Result<(Log, Recovery), LogError> {
        let dir = PartitionDir::new(Arc::clone(&self.state), self.dir.clone());
        let started = start(
            &dir,
            self.id,
            self.recorded,
            &self.journal,
            &self.config,
            self.now,
        )?;
        let recovery = self.report(&started);
        let origin = self.origin;
        let Started {
            evidence,
            plan,
            verdict,
            mut segments,
            active_file,
        } = started;
        let bad_header = segments.findings.bad_header.take();
        let has_changed_segments = segments.changed;
        let mut log = self.assemble(dir, &evidence, &plan, &verdict, segments, active_file);

        let had_later_snapshots = log.rebuild().remove_later_snapshots()?;
        log.start.record(&log.dir, verdict.log_start_offset)?;
        report_damage(&log.shared, verdict.log_start_offset, bad_header);
        log.rebuild().restore(&evidence.list.unwrap_or_default())?;
        let recorded = evidence.recorded;
        let known_ends = [recorded.checkpointed.flushed, recorded.traces.committed];
        for end in known_ends.into_iter().flatten() {
            if end.offset <= plan.checkpoint_limit {
                log.rebuild().check_epoch_before(end);
            }
        }
        if verdict.is_list_outdated {
            log.derived.clear_segment_list(&log.shared)?;
        }
        let recovery = Recovery {
            replayed_bytes: log.producers.unsnapshotted_bytes(),
            ..recovery
        };
        if origin == Origin::Unwritten {
            log.flushed.on_dir_changed();
            // The log start file counts as durable without a sync: if a power loss removes it, the
            // log start offset is still zero.
            log.start.on_file_durable();
            return Ok((log, recovery));
        }
        if plan.verify_from.is_some()
            || had_later_snapshots
            || has_changed_segments
            || verdict.is_list_outdated
            || log.start.recorded() != evidence.listing.log_start()
        {
            log.dir.sync()?;
            log.start.on_file_durable();
        }
        log.segments
            .on_durable(&log.dir, log.segments.active().base_offset());
        Ok((log, recovery))
    }

    fn report(&self, started: &Started) -> Recovery {
        let verdict = &started.verdict;
        let findings = &started.segments.findings;
        let lost_files = started.evidence.listing.ending_in(names::LOST);
        Recovery {
            created: self.origin == Origin::Created,
            truncated_bytes: findings.truncated_bytes,
            high_watermark: verdict.high_watermark,
            damaged_below_durable: verdict.condition != Condition::Whole,
            may_need_other_journal: verdict.may_need_other_journal,
            lost_files: lost_files.map(|(_, name)| name.clone()).collect(),
            checkpoint_ahead: verdict.checkpoint_ahead,
            scanned_bytes: findings.scanned_bytes,
            replayed_bytes: 0,
            indexes_rebuilt: findings.indexes_rebuilt,
        }
    }

    fn assemble(
        self,
        dir: PartitionDir,
        evidence: &Evidence,
        plan: &Plan,
        verdict: &Verdict,
        segments: Recovered,
        active_file: ActiveFile,
    ) -> Log {
        let listing = &evidence.listing;
        let generation = self.state.new_generation();
        let derived = DerivedFiles::new(
            self.dir.clone(),
            Arc::clone(&self.state),
            generation,
            evidence.list.as_ref(),
        );
        derived.set_epochs_version(LeaderEpochs::OPENED_VERSION);
        for base_offset in &listing.txn_indexes {
            derived.txn_indexes().insert(*base_offset);
        }
        let checkpointed = Submitted {
            recovery_point: plan.recovery_point.unwrap_or_default(),
            high_watermark: self
                .recorded
                .checkpointed
                .high_watermark
                .unwrap_or_default(),
        };
        let live = self.state.register(
            &self.topic,
            self.id.partition,
            verdict.log_end_offset,
            verdict.log_start_offset,
            self.config.counts_flushed_only(),
            checkpointed.capped(plan.checkpoint_limit),
        );
        let shared = Shared {
            epochs: Arc::clone(&live.epochs),
            ..self.shared(&segments, generation, verdict)
        };
        let floor = RecoveryFloor::new(&self.state, evidence.floor.is_some());
        let journaled_end = evidence.journaled.end_offset.unwrap_or_default();
        let unsaved = UnsavedProducers::among(&listing.names);
        Log {
            topic: self.topic,
            id: self.id,
            dir,
            config: self.config,
            generation,
            segments: Segments::new(segments.sealed, segments.active, active_file),
            start: LogStart::new(
                verdict.log_start_offset,
                listing.log_start(),
                Arc::clone(&live),
            ),
            flushed: FlushState::new(verdict.log_end_offset, live, floor),
            journaling: Journaling::new(self.journal, self.id, journaled_end),
            epochs: LeaderEpochs::new(Arc::clone(&shared.epochs)),
            producers: ProducerState::new(listing.snapshots.clone(), unsaved),
            planner: CleaningPlanner::default(),
            pages: PageCursor::default(),
            committed_before_damage: verdict.committed_before_damage,
            shared: Arc::new(shared),
            derived: Arc::new(derived),
        }
    }

    fn shared(&self, segments: &Recovered, generation: LogGeneration, verdict: &Verdict) -> Shared {
        let start = verdict.log_start_offset;
        let segments = segments.all().cloned().collect();
        Shared {
            cleaner: ArcSwap::from_pointee(verdict.marks.checkpoint()),
            snapshot: ArcSwap::from_pointee(Snapshot::new(generation, segments, start)),
            log_start_offset: AtomicI64::new(start.get()),
            state: Arc::clone(&self.state),
            dir: self.dir.clone(),
            damage: Arc::default(),
            origin: None,
            aborted: AbortedIndex::default(),
            epochs: Arc::default(),
        }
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
