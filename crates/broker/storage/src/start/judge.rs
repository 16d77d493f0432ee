//! Decides what the evidence says about a log. Pure: each `match` is a table whose first fitting row counts.
//!
//! [`directory`] decides whose a partition directory is, and whether it has a log. For a log, [`plan`] says
//! what to verify, [`cut`] what an invalid batch means, and [`verdict`] what the log is in the end.
//! [`marks`] decides which compaction marks count.

pub(crate) mod directory;
pub(crate) mod marks;

use ottla_types::Offset;

use self::marks::{ListAge, Marks};
use super::evidence::{Evidence, Listing, Recorded, Scanned, Shutdown};
use crate::cleaner_marks::CleanerMarks;
use crate::epoch_cache::EpochEnd;
use crate::segment::UNSYNCED_SEGMENTS_MAX;

/// What a start believes before it opens the segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The batches from this offset on are verified. `None` if all files were synced.
    pub(crate) verify_from: Option<Offset>,
    /// The index files of the segments from this offset on may be torn.
    pub(crate) torn_indexes_from: Option<Offset>,
    /// Everything below this offset was durable, so its absence is damage.
    pub(crate) durable_offset: Offset,
    /// The checkpointed recovery point, lowered by later truncations.
    pub(crate) recovery_point: Option<Offset>,
    /// The checkpoints say nothing of the records above this offset, which may be newer than they.
    pub(crate) checkpoint_limit: Offset,
    /// `None` only for a log that was copied from elsewhere, such as from Kafka.
    pub(crate) log_start_offset: Option<Offset>,
    /// Compaction may have left gaps up to this offset.
    pub(crate) compacted_below: Offset,
    /// What the file names alone show.
    pub(crate) condition: Condition,
}

/// Whether a log has all records that were durable. A gap between closed segments is not judged here:
/// readers report it, because the rest of the log can still be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Whole,
    Damaged(Loss),
}

/// What a damaged log has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Whatever a `.damaged` file stands for. An earlier start, a reader or the journal's replay left it.
    Marked,
    LastSegment {
        base_offset: Offset,
    },
    /// Invalid batches, which are quarantined.
    Batches,
    /// The records from the log end up to this offset.
    End {
        durable_offset: Offset,
    },
}

/// Why the valid batches of a log end before its files do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// A batch is invalid, or does not follow its predecessor.
    Invalid,
    /// The disk cannot read a batch, which no torn write explains.
    Unreadable,
}

/// What the bytes after a [`Flaw`] are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// They were durable: keep them as `.damaged`.
    Damaged,
    /// They may have been durable: keep them as `.cut` (guarantee `no-unrequested-deletion`).
    Doubtful,
    /// They were never durable: remove them.
    Torn,
}

/// What a start believes in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) condition: Condition,
    pub(crate) log_start_offset: Offset,
    /// Beyond the segments' end if all their records are below the log start offset.
    pub(crate) log_end_offset: Offset,
    pub(crate) high_watermark: Offset,
    /// Whether a checkpointed offset is beyond the segments' end.
    pub(crate) checkpoint_ahead: bool,
    /// For a damaged log, the end of the records that were committed.
    pub(crate) committed_before_damage: EpochEnd,
    /// Whether the log may have been moved here after a crash, without its journal.
    pub(crate) may_need_other_journal: bool,
    pub(crate) marks: Marks,
    /// Whether `ottla-segments` must be replaced before the log changes.
    pub(crate) is_list_outdated: bool,
}

/// Returns the base offset from which the files of a log may be unsynced, or `None` if none is.
pub(super) fn unsynced_files_from(recorded: &Recorded, listing: &Listing) -> Option<Offset> {
    // The journal lets the recovery point pass segments that are not synced.
    let point = recorded.checkpointed.recovery_point.unwrap_or_default();
    let first = listing
        .logs
        .range(..point)
        .nth_back(UNSYNCED_SEGMENTS_MAX + 1);
    match recorded.shutdown {
        Shutdown::Clean | Shutdown::Synced => None,
        Shutdown::Crash | Shutdown::Doubted => Some(first.copied().unwrap_or_default()),
    }
}

pub(super) fn plan(evidence: &Evidence) -> Plan {
    let Evidence {
        recorded,
        listing,
        journaled,
        ..
    } = evidence;
    let checkpointed = recorded.checkpointed;
    let floor = evidence.floor.unwrap_or(Offset::MAX);
    let recovery_point = checkpointed.recovery_point.map(|point| point.min(floor));
    let point = recovery_point.unwrap_or_default();
    // The journal lets the recovery point pass segments that are not synced. A power loss can tear
    // their indexes, and their batches too if the journal has lost those.
    let newest = listing.logs.iter().nth_back(UNSYNCED_SEGMENTS_MAX).copied();
    let unsynced_from = listing.active_segment().or(newest).unwrap_or_default();

    let verify_from = match (recorded.shutdown, journaled.end_offset) {
        (Shutdown::Clean | Shutdown::Synced, None) => None,
        (Shutdown::Doubted, _) => Some(Offset::ZERO),
        _ if journaled.may_have_gaps => Some(point.min(unsynced_from)),
        _ => Some(point),
    };
    let has_crashed = verify_from.is_some();

    let log_start_offset = match (listing.log_start(), checkpointed.log_start_offset) {
        (Some(named), _) => Some(named),
        // The checkpoint is only the fallback, because it has no checksum and is keyed by topic name.
        (None, Some(checkpointed)) => Some(checkpointed),
        // Ottla may have written the log, so missing segments must count as damage.
        (None, None) if has_crashed || !listing.active_files.is_empty() => Some(Offset::ZERO),
        (None, None) => None,
    };

    let condition = match listing.active_segment() {
        // After a crash, the checkpoints may predate all of that segment's records.
        Some(base_offset) if has_crashed && listing.logs.last() < Some(&base_offset) => {
            Condition::Damaged(Loss::LastSegment { base_offset })
        }
        _ if listing.has_damage_marker => Condition::Damaged(Loss::Marked),
        _ => Condition::Whole,
    };

    let witnesses = [
        checkpointed.recovery_point,
        checkpointed
            .high_watermark
            .filter(|_| checkpointed.high_watermark_is_durable),
        recorded.traces.committed.map(|end| end.offset),
    ];
    let witnessed = witnesses.into_iter().flatten().max().unwrap_or_default();
    Plan {
        verify_from,
        torn_indexes_from: has_crashed.then_some(unsynced_from),
        // A truncation cancels the journal's entries, so the floor does not apply to them.
        durable_offset: witnessed.min(floor).max(journaled.durable_end),
        recovery_point,
        checkpoint_limit: if has_crashed { floor } else { Offset::MAX },
        log_start_offset,
        compacted_below: marks::compacted_below(evidence),
        condition,
    }
}

/// Judges the bytes that follow the valid batches, which end at offset `end`.
pub(super) fn cut(plan: &Plan, end: Offset, flaw: Flaw) -> Cut {
    match (flaw, plan.condition, plan.recovery_point) {
        _ if end < plan.durable_offset => Cut::Damaged,
        (Flaw::Unreadable, _, _) => Cut::Damaged,
        // An interrupted quarantine has lowered the recovery floor, so they may have been durable.
        (Flaw::Invalid, Condition::Damaged(_), _) => Cut::Damaged,
        (Flaw::Invalid, Condition::Whole, None) => Cut::Doubtful,
        (Flaw::Invalid, Condition::Whole, Some(_)) => Cut::Torn,
    }
}

/// Returns whether [`verdict`] depends on [`Scanned::shows_compaction`], which takes a read of the log.
pub(super) fn needs_batches(evidence: &Evidence, plan: &Plan, scanned: &Scanned) -> bool {
    let judge = |shows_compaction| {
        let scanned = Scanned {
            shows_compaction,
            ..*scanned
        };
        verdict(evidence, plan, &scanned)
    };
    judge(true) != judge(false)
}

pub(super) fn verdict(evidence: &Evidence, plan: &Plan, scanned: &Scanned) -> Verdict {
    let Evidence {
        recorded, listing, ..
    } = evidence;
    let first = scanned.first_offset.min(scanned.end_offset);
    let start = plan.log_start_offset.unwrap_or(first);
    let end = scanned.end_offset.max(start);

    // A clean shutdown leaves a producer snapshot at the log end offset, so the snapshot shows where the
    // log ended even without a checkpoint.
    let closed_at = listing
        .snapshots
        .last()
        .filter(|_| plan.verify_from.is_none());
    let durable_offset = plan
        .durable_offset
        .max(closed_at.copied().unwrap_or_default());
    let condition = match plan.condition {
        Condition::Damaged(loss) => Condition::Damaged(loss),
        Condition::Whole if scanned.has_quarantined => Condition::Damaged(Loss::Batches),
        Condition::Whole if end < durable_offset => {
            Condition::Damaged(Loss::End { durable_offset })
        }
        Condition::Whole => Condition::Whole,
    };

    let committed = recorded.traces.committed;
    let committed_before_damage = match (condition, committed.max(recorded.checkpointed.flushed)) {
        (Condition::Whole, _) => EpochEnd::default(),
        // An earlier quarantine has lowered the checkpoints, so they say nothing of its records.
        (Condition::Damaged(_), Some(known)) if !evidence.has_quarantined_data => known,
        (Condition::Damaged(_), _) => EpochEnd::UNKNOWN,
    };

    let checkpointed = recorded.checkpointed.high_watermark;
    let high_watermark = checkpointed.max(committed.map(|end| end.offset));
    let high_watermark = high_watermark.unwrap_or(start);
    let has_record = directory::has_record(&recorded.checkpointed, &recorded.traces);
    let was_closed_here =
        recorded.shutdown == Shutdown::Clean && plan.verify_from.is_none() && has_record;
    // Damage changes the size of a segment too, and is no reason to doubt the marks.
    let list_age = match (was_closed_here, condition, scanned.has_broken_segment) {
        (true, Condition::Whole, false) if scanned.differs_from_list => ListAge::Stale,
        (true, _, _) => ListAge::Final,
        (false, _, _) => ListAge::Unknown,
    };
    let marks = marks::judge(evidence, list_age, scanned.shows_compaction, end);
    Verdict {
        condition,
        log_start_offset: start,
        log_end_offset: end,
        high_watermark: high_watermark.min(plan.checkpoint_limit).clamp(start, end),
        checkpoint_ahead: scanned.end_offset < start
            || high_watermark > end
            || plan.recovery_point > Some(end),
        committed_before_damage,
        // A log uses the journal only once its first batches after a start are synced in their segment.
        may_need_other_journal: !has_record
            && evidence.journaled.end_offset.is_none()
            && !scanned.was_closed
            && scanned.end_offset > Offset::ZERO,
        marks,
        is_list_outdated: is_list_outdated(evidence, marks.checkpoint().marks, end),
    }
}

fn is_list_outdated(evidence: &Evidence, marks: CleanerMarks, end: Offset) -> bool {
    match &evidence.list {
        // It describes records that are gone, and whose offsets may be written again.
        Some(list) if list.epochs_end > end => true,
        Some(list) => !list.marks.describes(marks),
        // A list saves the next start from reading the log, which without a snapshot it does anyway.
        None => marks.touched > Offset::ZERO || !evidence.listing.snapshots.is_empty(),
    }
}

#[cfg(test)]
mod tests;
