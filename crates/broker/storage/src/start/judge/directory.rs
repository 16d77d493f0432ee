//! Decides what a log directory has of a partition, without opening a log.
//!
//! # Invariant (guarantee `corruption-detected`)
//! A log counts as unwritten only if opening it would yield an empty, undamaged log at offset 0. A log that
//! lost files is thus detected exactly as if every log were opened.

use ottla_types::{Offset, PartitionIndex, TopicId};

use crate::files::SmallFile;
use crate::start::evidence::{Checkpointed, Listing, Traces};

/// Which topic a partition directory belongs to (guarantee `epoch-fencing`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Expected,
    /// The directory is absent or has no records, so the topic may take it.
    Nobody,
    /// Another topic of the same name, or one that is unknown. The directory is left as it is.
    Foreign(Option<TopicId>),
}

/// Judges a directory by its `partition.metadata`. `has_records` matters only if that is missing.
pub(crate) fn owner(found: SmallFile<TopicId>, has_records: bool, expected: TopicId) -> Owner {
    match (found, has_records) {
        (SmallFile::Intact(id), _) if id == expected => Owner::Expected,
        (SmallFile::Intact(id), _) => Owner::Foreign(Some(id)),
        (SmallFile::Corrupt, _) | (SmallFile::Missing, true) => Owner::Foreign(None),
        (SmallFile::Missing, false) => Owner::Nobody,
    }
}

/// Returns the partition whose log a directory holds, if that is not `expected`. All partitions of a topic
/// have the same `partition.metadata`.
pub(crate) fn foreign_partition(
    listing: &Listing,
    expected: PartitionIndex,
) -> Option<PartitionIndex> {
    let mut named = listing.active_files.iter().map(|(partition, _)| *partition);
    named.find(|partition| *partition != expected)
}

/// What a partition's own directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// A log that has never had a record. It is opened at its first append.
    Unwritten,
    /// Nothing, although the log had records. They are lost, or in another partition's directory.
    Emptied,
    Log,
}

/// Judges a directory that `is_bare` if it has nothing but its topic id.
pub(crate) fn contents(is_bare: bool, checkpointed: &Checkpointed) -> Contents {
    match (is_bare, has_offsets(checkpointed)) {
        (true, false) => Contents::Unwritten,
        (true, true) => Contents::Emptied,
        (false, _) => Contents::Log,
    }
}

/// Returns whether anything shows that a log was written in this log directory. Nothing does if the log
/// was moved here by hand, or if the power failed right after its first append.
pub(crate) fn has_record(checkpointed: &Checkpointed, traces: &Traces) -> bool {
    has_offsets(checkpointed) || traces.is_listed || traces.has_marker || traces.committed.is_some()
}

fn has_offsets(checkpointed: &Checkpointed) -> bool {
    let offsets = [
        checkpointed.recovery_point,
        checkpointed.log_start_offset,
        checkpointed.high_watermark,
    ];
    offsets
        .into_iter()
        .any(|offset| offset > Some(Offset::ZERO))
}

/// What a log directory knows of a partition that has no directory in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingLog {
    /// It has had no record here, or was deleted from here.
    NeverWritten,
    /// It had records, and was not deleted.
    Vanished,
    Unknown,
}

/// Where else in its log directory a missing log may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Elsewhere {
    Nowhere,
    /// There are strays that were whole logs, or the directory has failed or may not have recorded its logs.
    Possibly,
    SoftDeleted,
}

pub(crate) fn missing_log(traces: &Traces, elsewhere: Elsewhere) -> MissingLog {
    let has_committed = traces
        .committed
        .is_some_and(|end| end.offset > Offset::ZERO);
    match (elsewhere, traces.is_listed, traces.has_marker) {
        (Elsewhere::SoftDeleted, _, _) => MissingLog::Unknown,
        (_, true, _) => MissingLog::Vanished,
        (_, false, true) if has_committed => MissingLog::Vanished,
        (_, false, true) | (Elsewhere::Possibly, false, false) => MissingLog::Unknown,
        (Elsewhere::Nowhere, false, false) => MissingLog::NeverWritten,
    }
}
