//! The inputs for opening a log: its checkpointed offsets, its settings and the files in its
//! directory.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_types::{Offset, PartitionId, WallClockMs};

use crate::cleaner_marks::CleanerCheckpoint;
use crate::config::LogConfig;
use crate::dir_state::DirState;
use crate::epoch_cache::EpochEnd;
use crate::journal::Journal;
use crate::partition_dir::unsaved::UnsavedProducers;
use crate::segment::list::SegmentList;

/// The checkpointed offsets of one log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checkpointed {
    pub(crate) recovery_point: Option<Offset>,
    pub(crate) log_start_offset: Option<Offset>,
    pub(crate) high_watermark: Option<Offset>,
    /// Whether everything below the checkpointed high watermark had been fsynced, as for a topic
    /// with fsync. Recovery needs this before the topic's configuration is known.
    pub(crate) high_watermark_is_durable: bool,
    /// The lowest offset the log was truncated to since the last checkpoint. Checkpointed offsets
    /// above it are stale.
    pub(crate) durable_floor: Option<Offset>,
    /// The recovery point, from the checkpoint that has a checksum.
    pub(crate) flushed: Option<EpochEnd>,
    /// The end of the records that were committed and flushed shortly before a crash.
    pub(crate) committed: Option<EpochEnd>,
    /// The offset up to which the journal shows the log to have been durable.
    pub(crate) journaled_end: Offset,
    /// The `cleaner-checkpointed` file; `None` if it is damaged.
    pub(crate) cleaner: Option<CleanerCheckpoint>,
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
    pub(crate) checkpointed: Checkpointed,
    /// Whether the log was shut down cleanly, so that recovery can be skipped.
    pub(crate) clean: bool,
    pub(crate) created: bool,
    /// Whether the partition directory existed, but held only its topic id. Opening then syncs
    /// nothing, and the first flush syncs the directory.
    pub(crate) was_unwritten: bool,
    /// Whether the log directory has a record of this log. It lacks one if the log was moved here by
    /// hand, or if the power failed right after the log's first append.
    pub(crate) is_known: bool,
    /// The offset from which batches are verified, if that is below the recovery point.
    pub(crate) verify_from: Option<Offset>,
    pub(crate) now: WallClockMs,
}

/// The files in a log's directory, by the base offset in their names.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) logs: BTreeSet<Offset>,
    pub(crate) indexed: BTreeSet<Offset>,
    pub(crate) snapshots: BTreeSet<Offset>,
    pub(crate) txn_indexes: BTreeSet<Offset>,
    pub(crate) log_start: Option<Offset>,
    pub(crate) unsaved: UnsavedProducers,
    /// Whether a `.damaged` file exists, which marks corruption still to be reported to the
    /// controller.
    pub(crate) damaged: bool,
    pub(crate) lost_files: Vec<String>,
    /// The contents of `ottla-segments`. Empty if that file is missing or corrupt.
    pub(crate) listed: SegmentList,
    pub(crate) has_segment_list: bool,
    pub(crate) has_cleaner_marks: bool,
}
