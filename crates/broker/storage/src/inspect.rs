//! The parsers of a partition's files, for tools that read them without opening the log.
//!
//! A log reads its files through the same code, but only needs to know whether a file is valid. A
//! tool also shows what is wrong, so these parsers return values as they are stored, even invalid
//! values. Nothing here takes a lock or changes a file.

use ottla_types::Offset;

use crate::files::names;

mod segment;

pub use crate::cleaner_marks::CleanerCheckpoint;
pub use crate::derived::producer_snapshot::{
    KafkaSnapshot, ProducerEntry, SnapshotError, parse_producers,
};
pub use crate::derived::txn_index::{TXN_ENTRY, TxnEntry};
pub use crate::epoch_cache::{EpochFile, EpochLine};
pub use crate::files::meta::{PartitionMetadataError, parse_partition_metadata};
pub use crate::segment::index::{OFFSET_ENTRY, OffsetEntry, TIME_ENTRY, TimeEntry};
pub use crate::segment::misplaced::MisplacedBatch;
pub use crate::segment::scan::{BodyCrc, LocatedBatch};
pub use segment::{SegmentError, SegmentFile, SegmentScan};

/// The format of a file in a partition directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A segment of record batches, read with [`SegmentFile`].
    Segment,
    /// A sequence of [`OffsetEntry`].
    OffsetIndex,
    /// A sequence of [`TimeEntry`].
    TimeIndex,
    /// A sequence of [`TxnEntry`].
    TxnIndex,
    /// Kafka's producer snapshot, parsed by [`KafkaSnapshot`].
    Snapshot,
    /// Ottla's producer snapshot, parsed by [`parse_producers`].
    Producers,
    /// The compaction progress, parsed by [`CleanerCheckpoint`].
    CleanerMarks,
    /// The leader epoch checkpoint, parsed by [`EpochFile`].
    Epochs,
    /// The topic id, parsed by [`parse_partition_metadata`].
    PartitionMetadata,
}

impl FileKind {
    /// Returns the format of a file with this name, also after a deletion, compaction or quarantine
    /// has renamed it.
    pub fn of(name: &str) -> Option<FileKind> {
        use names::{CLEANED, CUT, DAMAGED, DELETED, LOST, SWAP};
        let name = [DELETED, CLEANED, SWAP, DAMAGED, LOST, CUT]
            .iter()
            .fold(name, |name, suffix| {
                name.strip_suffix(suffix).unwrap_or(name)
            });
        match name {
            names::EPOCHS => Some(FileKind::Epochs),
            names::PARTITION_METADATA => Some(FileKind::PartitionMetadata),
            names::CLEANER_MARKS => Some(FileKind::CleanerMarks),
            _ => match name.rsplit_once('.')?.1 {
                // Kafka's KRaft snapshots (`.checkpoint`) also consist of record batches.
                names::LOG | "checkpoint" => Some(FileKind::Segment),
                names::OFFSET_INDEX => Some(FileKind::OffsetIndex),
                names::TIME_INDEX => Some(FileKind::TimeIndex),
                names::TXN_INDEX => Some(FileKind::TxnIndex),
                names::SNAPSHOT => Some(FileKind::Snapshot),
                names::PRODUCERS => Some(FileKind::Producers),
                _ => None,
            },
        }
    }
}

/// Returns the number that a file name starts with. It accepts any number of digits, and the names
/// of KRaft snapshots, because a tool may be given any file.
pub fn leading_offset(name: &str) -> Option<i64> {
    name.split(['.', '-']).next()?.parse().ok()
}

/// Returns the base offset if a log would open a file of this name as a segment.
pub fn segment_base_offset(name: &str) -> Option<Offset> {
    let (base_offset, suffix) = names::parse_segment_file(name)?;
    (suffix == names::LOG).then_some(base_offset)
}

/// Returns whether a file is a segment that a broker has quarantined as damaged (guarantee
/// `crash-recovery`).
pub fn is_quarantined(name: &str) -> bool {
    let mut ends = [names::DAMAGED, names::LOST].into_iter();
    let segment = ends.find_map(|end| name.strip_suffix(end)?.rsplit_once('.'));
    segment.is_some_and(|(_, suffix)| suffix == names::LOG)
}

/// Returns whether a file is `partition.metadata`, which identifies a partition directory even if
/// it has no segments.
pub fn is_partition_metadata(name: &str) -> bool {
    name == names::PARTITION_METADATA
}

/// Returns whether a file in a log directory belongs to its journal, which may then have newer records
/// than the segments. A clean shutdown leaves no such file.
pub fn is_journal_file(name: &str) -> bool {
    name.starts_with(names::JOURNAL_PREFIX) || crate::journal::is_control_with_files(name)
}

/// Returns whether a directory is named `<topic>-<number>`, unlike a deleted, stray or soft-deleted
/// directory.
pub fn is_partition_dir(name: &str) -> bool {
    names::split_partition_dir(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_shows_the_format_and_the_state_of_the_file() {
        let name = |suffix| names::segment_file(Offset::saturating(42), suffix);
        assert_eq!(FileKind::of(&name("2.log.lost")), Some(FileKind::Segment));
        assert_eq!(FileKind::of("0.index.deleted"), Some(FileKind::OffsetIndex));
        assert_eq!(FileKind::of(names::EPOCHS), Some(FileKind::Epochs));
        assert_eq!((FileKind::of("notes.txt"), FileKind::of("")), (None, None));
        assert_eq!(leading_offset(&name("log.deleted")), Some(42));
        assert_eq!(segment_base_offset(&name("log")), Offset::new(42));
        assert_eq!(segment_base_offset(&name("log.deleted")), None);
        assert!(is_quarantined(&name("2.log.lost")) && !is_quarantined(&name("log.cut")));
        assert!(is_partition_dir(names::KAFKA_METADATA_DIR) && !is_partition_dir("t-0.1-delete"));
    }
}
