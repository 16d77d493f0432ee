//! What the files say about one log. This module reads, and neither decides nor writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_types::{Offset, PartitionIndex};

use crate::cleaner_marks::{CleanerCheckpoint, CleanerMarks};
use crate::dir_state::check_partition_read;
use crate::epoch_cache::EpochEnd;
use crate::error::DiskError;
use crate::files::{SmallFile, names, read_small_file};
use crate::journal::Replayed;
use crate::partition_dir::recovery_floor::decode_floor;
use crate::partition_dir::{PartitionDir, quarantine::has_quarantined_data};
use crate::segment::Segment;
use crate::segment::list::SegmentList;
use crate::segment::scan::{HeaderScan, SCAN_CHUNK, ScanError};

/// All that is known of a log before its segments are opened.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    pub(crate) recorded: Recorded,
    pub(crate) listing: Listing,
    pub(crate) journaled: Journaled,
    /// From `recovery-floor`: the lowest offset that the log was truncated to since the last checkpoint.
    pub(crate) floor: Option<Offset>,
    pub(crate) marks: SmallFile<CleanerCheckpoint>,
    /// `ottla-segments`, unless it is missing or corrupt.
    pub(crate) list: Option<SegmentList>,
    /// Whether a `.damaged` file is more than a marker.
    pub(crate) has_quarantined_data: bool,
}

/// What the log directory has recorded of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recorded {
    pub(crate) shutdown: Shutdown,
    pub(crate) checkpointed: Checkpointed,
    pub(crate) traces: Traces,
}

/// How the log's last writer ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Shutdown {
    /// The clean-shutdown marker covers the log.
    Clean,
    /// This process has created the log, or has copied and synced it.
    Synced,
    #[default]
    Crash,
    /// An attempt to open the log has met corruption outside the verified offsets.
    Doubted,
}

/// A log's entries in the checkpoint files, which know it by its topic name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checkpointed {
    pub(crate) recovery_point: Option<Offset>,
    pub(crate) log_start_offset: Option<Offset>,
    pub(crate) high_watermark: Option<Offset>,
    /// Whether everything below the high watermark had been fsynced, as for a topic with fsync.
    pub(crate) high_watermark_is_durable: bool,
    /// The recovery point, from the checkpoint that has a checksum.
    pub(crate) flushed: Option<EpochEnd>,
}

/// What the files that know a log by its topic id say. They outlast its directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traces {
    /// Whether `ottla-written-logs` listed the log at startup.
    pub(crate) is_listed: bool,
    /// Whether the log has an `ottla-new-log` marker, which precedes its first append.
    pub(crate) has_marker: bool,
    /// The end of the records that were committed and flushed shortly before a crash.
    pub(crate) committed: Option<EpochEnd>,
}

/// What the journal knew of a log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Journaled {
    /// The offset after the log's last entry, or `None` if the journal knew nothing of the log.
    pub(crate) end_offset: Option<Offset>,
    /// The log was durable up to this offset.
    pub(crate) durable_end: Offset,
    /// Whether the segments may have gaps that the journal could not fill.
    pub(crate) may_have_gaps: bool,
}

/// The names in a partition directory. Segment files are listed by their base offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    pub(crate) names: Vec<String>,
    pub(crate) logs: BTreeSet<Offset>,
    pub(crate) offset_indexes: BTreeSet<Offset>,
    pub(crate) time_indexes: BTreeSet<Offset>,
    pub(crate) txn_indexes: BTreeSet<Offset>,
    pub(crate) snapshots: BTreeSet<Offset>,
    /// The `log-start-*` files. There are several if a backup was copied over the directory.
    pub(crate) log_starts: BTreeSet<Offset>,
    /// The `log-active-*` files, of which there are several for the same reason.
    pub(crate) active_files: BTreeSet<(PartitionIndex, Option<Offset>)>,
    /// Whether a `.damaged` file marks damage that is still to be reported to the controller.
    pub(crate) has_damage_marker: bool,
}

/// What opening and verifying the segments has shown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scanned {
    /// The base offset of the first segment.
    pub(crate) first_offset: Offset,
    pub(crate) end_offset: Offset,
    /// Whether batches were quarantined as damaged.
    pub(crate) has_quarantined: bool,
    /// Whether the last segment is as a clean shutdown has listed it.
    pub(crate) was_closed: bool,
    /// Whether `ottla-segments` lacks the last segment, or has another size for any.
    pub(crate) differs_from_list: bool,
    /// Whether a sealed segment has an invalid header, or does not end where the next begins.
    pub(crate) has_broken_segment: bool,
    /// The result of [`shows_compaction`], if the judge has asked for it.
    pub(crate) shows_compaction: bool,
}

impl Evidence {
    /// Reads the small files that `listing` names.
    pub(super) fn read(
        dir: &PartitionDir,
        recorded: Recorded,
        listing: Listing,
        replayed: &Replayed,
    ) -> Result<Evidence, DiskError> {
        let files = &*dir.state().files;
        let mut evidence = Evidence {
            recorded,
            journaled: Journaled {
                end_offset: replayed.end_offset,
                durable_end: replayed.durable_end,
                may_have_gaps: replayed.may_have_gaps,
            },
            has_quarantined_data: listing.has_damage_marker
                && has_quarantined_data(dir.state(), dir.path())?,
            ..Evidence::default()
        };
        for name in &listing.names {
            match name.as_str() {
                names::RECOVERY_FLOOR => {
                    let path = dir.join(name);
                    let bytes = read_small_file(files, &path, 64);
                    let bytes = check_partition_read("read", &path, bytes)?;
                    evidence.floor = bytes.map(|bytes| decode_floor(&bytes));
                }
                names::CLEANER_MARKS => {
                    evidence.marks = CleanerCheckpoint::read(files, dir.path())?
                }
                names::SEGMENT_LIST => evidence.list = SegmentList::read(files, dir.path()),
                _ => {}
            }
        }
        Ok(Evidence {
            listing,
            ..evidence
        })
    }
}

impl Listing {
    pub(super) fn read(dir: &PartitionDir) -> Result<Listing, DiskError> {
        let entries = dir.state().files.list(dir.path());
        let mut listing = Listing::default();
        for entry in check_partition_read("list", dir.path(), entries)? {
            let name = entry.name;
            listing.has_damage_marker |= name.ends_with(names::DAMAGED);
            listing
                .log_starts
                .extend(names::parse_log_start_file(&name));
            listing
                .active_files
                .extend(names::parse_log_active_file(&name));
            let _ = match names::parse_segment_file(&name) {
                Some((base, names::LOG)) => listing.logs.insert(base),
                Some((base, names::OFFSET_INDEX)) => listing.offset_indexes.insert(base),
                Some((base, names::TIME_INDEX)) => listing.time_indexes.insert(base),
                Some((base, names::TXN_INDEX)) => listing.txn_indexes.insert(base),
                Some((base, names::SNAPSHOT | names::PRODUCERS)) => listing.snapshots.insert(base),
                Some(_) | None => false,
            };
            listing.names.push(name);
        }
        Ok(listing)
    }

    /// Returns the offset in the name of the latest `log-start-*` file.
    pub(crate) fn log_start(&self) -> Option<Offset> {
        self.log_starts.last().copied()
    }

    /// Returns the base offset in the name of the latest `log-active-*` file.
    pub(super) fn active_segment(&self) -> Option<Offset> {
        self.active_files.last()?.1
    }

    /// Returns the names of the segment files whose suffix ends with `end`, with their base offsets.
    pub(crate) fn ending_in(&self, end: &str) -> impl Iterator<Item = (Offset, &String)> {
        let names = self.names.iter().filter(move |name| name.ends_with(end));
        names.filter_map(|name| Some((names::parse_segment_file(name)?.0, name)))
    }
}

/// Returns whether intact batches show that a log was compacted. It may read the whole log. Corruption is
/// no such sign, because a follower would then discard its intact copy.
pub(super) fn shows_compaction<'a>(
    dir: &PartitionDir,
    segments: impl Iterator<Item = &'a Arc<Segment>>,
    log_start_offset: Offset,
) -> Result<bool, DiskError> {
    for segment in segments {
        match segment_shows_compaction(segment, log_start_offset) {
            Ok(true) => return Ok(true),
            Ok(false) | Err(ScanError::Bad { .. }) => {}
            Err(ScanError::Io(error)) => {
                return dir.state().check_read("read", dir.path(), Err(error));
            }
        }
    }
    Ok(false)
}

fn segment_shows_compaction(segment: &Segment, log_start: Offset) -> Result<bool, ScanError> {
    let marks = CleanerMarks::default();
    let end = segment.end();
    let mut scan = HeaderScan::new(&*segment.file, 0, end.position, SCAN_CHUNK);
    let mut previous_end = Some(segment.base_offset);
    while let Some(found) = scan.next()? {
        // Only the log's first batch may begin before its segment.
        let overlaps =
            segment.base_offset > log_start && found.header.first_offset() < segment.base_offset;
        match scan.verify(&found, end.offset) {
            Ok(()) if marks.are_contradicted_by(previous_end, &found.header) => return Ok(true),
            Ok(()) if !overlaps => {
                previous_end = previous_end.and(Some(found.header.next_offset()));
            }
            Ok(()) | Err(ScanError::Bad { .. }) => previous_end = None,
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
