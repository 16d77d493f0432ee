//! What a start believes about a log. It reads ([`evidence`]), then judges ([`judge`]), then repairs
//! ([`apply`]). Only the judge decides, and it does no I/O. [`segments`] verifies the batches that the
//! judge names, and asks it what an invalid one means.
//!
//! # If one file is missing
//! A damaged log is repaired from the other replicas. Without any, the cluster's health fails. A kill and a
//! power loss are both a crash here. `judge.rs` has the rules for several missing files.
//!
//! | in the partition directory | result |
//! |---|---|
//! | `partition.metadata` | the directory is kept and the replica counts as damaged, unless it has no records |
//! | the last segment, or its end | damaged if it was durable or, after a crash, `log-active-*` names it; otherwise a torn end |
//! | another segment | readers report its offsets as damage, unless they are below the log start offset or were never durable |
//! | indexes, snapshots, `leader-epoch-checkpoint` | rebuilt from the batches |
//! | `log-start-*` | the checkpoint gives the log start offset, and without that it is 0 |
//! | `log-active-*` | harmless: it only reveals a missing last segment, and swapped directories |
//! | `recovery-floor` | the checkpoints count in full, so a log that was just truncated is damaged |
//! | `cleaner-marks` | if the log was compacted, tombstones count as removed up to the log end, as for a stale file |
//! | `ottla-segments` | segment ends and epochs are read from the batches, and so is compaction if there are no marks |
//! | `*.damaged` | that damage is forgotten, unless other evidence still shows it |
//! | all but `partition.metadata` | unwritten, or damaged if a checkpoint shows records |
//!
//! | in the log directory | result |
//! |---|---|
//! | the partition directory | vanished, never written or unknown: see [`judge::directory::missing_log`] |
//! | `.kafka_cleanshutdown` | the logs are verified as after a crash |
//! | `recovery-point-offset-checkpoint` | after a crash, whole logs are verified, and an invalid end is kept in `.cut` files |
//! | `replication-offset-checkpoint`, `ottla-high-watermarks*` | the others give the high watermark, and what was durable |
//! | `log-start-offset-checkpoint` | harmless beside `log-start-*` |
//! | `ottla-checkpoint` | Kafka's checkpoints count without a second source |
//! | `ottla-page-logs` | every checkpointed high watermark counts as durable |
//! | `ottla-written-logs`, `ottla-new-log.*` | matter only if a partition directory is missing too |
//! | a journal file | after a crash, every log is damaged (`journal/previous.rs`) |
//! | the journal's control file | harmless, unless a journal file is missing too |
//! | the journal volume, after a crash | the node does not start (`journal/volume.rs`) |
//! | `meta.properties`, `ottla-registration` | the logs open, but may be old copies: they lead only after they have caught up, or by an unclean election |
//! | `ottla-boot` | a crash counts as a power loss, in which a log without fsync may have lost its end |
//! | `ottla-level`, `ottla-metadata-history` | the logs open, and the files are written again from the cluster's metadata |
//! | `.lock`, `events.jsonl` | created again; they say nothing of the logs |
//!
//! # Invariants
//! * After a crash, every batch from the recovery point on is verified, and the log is truncated at the
//!   first invalid one (guarantee `crash-recovery`).
//! * Data that was durable is never truncated silently. It is quarantined and reported at every
//!   startup until the controller has been notified (guarantees `crash-recovery`,
//!   `corruption-detected`).
//! * The log start offset is the recorded one, whichever segments exist. Records that are missing
//!   above it are damage (guarantee `corruption-detected`).
//! * Recovered data is synced before it becomes readable.

pub(crate) mod apply;
pub(crate) mod evidence;
pub(crate) mod judge;
pub(crate) mod segments;

use ottla_types::{PartitionId, WallClockMs};

use self::evidence::{Evidence, Listing, Recorded, Scanned};
use self::judge::{Condition, Plan, Verdict};
use self::segments::Recovered;
use crate::config::LogConfig;
use crate::dir_state::check_partition_read;
use crate::error::LogError;
use crate::journal::Journal;
use crate::partition_dir::{PartitionDir, active_file::ActiveFile};

/// A log whose files are repaired, with what was found and decided.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) evidence: Evidence,
    pub(crate) plan: Plan,
    pub(crate) verdict: Verdict,
    pub(crate) segments: Recovered,
    pub(crate) active_file: ActiveFile,
}

/// Judges and repairs the log in `dir`, whose topic id is known to be that of `id`.
pub(crate) fn start(
    dir: &PartitionDir,
    id: PartitionId,
    recorded: Recorded,
    journal: &Journal,
    config: &LogConfig,
    now: WallClockMs,
) -> Result<Started, LogError> {
    dir.state().ensure_online()?;
    let listing = Listing::read(dir)?;
    // A refused rename would take the whole log directory offline, and not only this log.
    let writable = dir.state().files.check_writable(dir.path());
    check_partition_read("write to", dir.path(), writable)?;
    if let Some(from) = judge::unsynced_files_from(&recorded, &listing) {
        apply::take_earlier_write_errors(dir, &listing, from);
    }
    if let Some(other) = judge::directory::foreign_partition(&listing, id.partition) {
        let reason = format!("it holds the log of partition {other}");
        return Err(apply::refuse_swapped(dir.path(), &reason).into());
    }

    // What the last process had begun or made durable comes first, because it changes the evidence.
    let is_changed = apply::finish_interrupted(dir, &listing)?;
    let replayed = journal.replay(dir.path(), id)?;
    let listing = match is_changed || replayed.end_offset.is_some() {
        true => Listing::read(dir)?,
        false => listing,
    };

    let evidence = Evidence::read(dir, recorded, listing, &replayed)?;
    let plan = judge::plan(&evidence);
    let active_file = apply::prepare(dir, id.partition, &evidence.listing, &plan)?;
    let mut segments = segments::recover(dir, &evidence, &plan, config, now)?;

    let mut scanned: Scanned = segments.scanned(&evidence);
    if judge::needs_batches(&evidence, &plan, &scanned) {
        let start = plan.log_start_offset.unwrap_or(scanned.first_offset);
        scanned.shows_compaction = evidence::shows_compaction(dir, segments.all(), start)?;
    }
    let verdict = judge::verdict(&evidence, &plan, &scanned);
    apply::record_losses(dir, &verdict, &replayed, scanned.end_offset)?;
    journal.claim(id)?;
    if verdict.log_end_offset > scanned.end_offset {
        apply::start_empty(dir, &mut segments, verdict.log_start_offset, now)?;
    }

    let end = segments.active.end().offset;
    assert!(
        end == verdict.log_end_offset
            && (verdict.log_start_offset..=end).contains(&verdict.high_watermark)
            && (verdict.condition != Condition::Whole || end >= plan.durable_offset),
        "{}: a log that ends at {end} does not fit {verdict:?} and {plan:?}",
        dir.path().display()
    );
    Ok(Started {
        evidence,
        plan,
        verdict,
        segments,
        active_file,
    })
}
