//! A log directory: its identity, partitions and shutdown state.
//!
//! # Invariants
//! * Only one process uses the directory (guarantee `unique-node-identity`). The lock is held until
//!   the [`LogDir`] is dropped.
//! * The clean-shutdown marker is durably removed before the first write (guarantee
//!   `crash-recovery`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_types::{BrokerEpoch, BrokerId, PartitionIndex};

use crate::dir_state::DirState;
use crate::dir_state::probe::Probe;
use crate::error::LogDirError;
use crate::files::meta::{self, MetaProperties};
use crate::files::{DiskSpace, Files, Lock};
use crate::journal::{Journal, JournalOwner, JournalVolume};
use crate::upgrade;

mod checkpoint;
mod checkpoint_copy;
mod checkpoints;
mod copy;
mod evidence;
mod high_watermarks;
mod identity;
mod journaling;
mod level;
mod moves;
mod new_logs;
mod owner;
mod page_logs;
mod partitions;
mod registration;
mod removals;
mod reservations;
mod salvage;
mod seen_history;
mod set_aside;
mod tails;
mod unwritten;

pub use checkpoints::PartitionOffsets;
pub use copy::LogCopy;
pub use journaling::JournalWrite;
pub use level::check_formats;
pub use owner::DirOwner;
pub use partitions::PartitionDirs;
pub use removals::{Disposal, FinalState};
pub use set_aside::{SetAsideId, SoftDeletedLog, Stray};
pub use tails::{LogTail, SetAsideError};

use checkpoints::Checkpoints;
use identity::{boot_changed, open_meta, record_boot, take_clean_shutdown};
use reservations::NameReservations;

/// Topic name and partition index, the key of a checkpoint entry.
type Key = (String, PartitionIndex);

/// Size limit for small metadata files such as `meta.properties`.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// The identity and shutdown state read when a log directory is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenedDir {
    /// The directory id. A changed id shows that the disk was wiped or replaced (guarantee
    /// `unique-node-identity`).
    pub directory_id: Uuid,
    /// The cluster id, or `None` if the directory has not joined a cluster.
    pub cluster_id: Option<String>,
    /// Identifies the bootstrap of the controller quorum that assigned this directory's partitions.
    pub formation_id: Option<Uuid>,
    pub clean_shutdown: bool,
    /// The broker epoch in the clean-shutdown marker.
    pub previous_broker_epoch: Option<BrokerEpoch>,
    /// The broker epoch of the last recorded registration, available after a crash too (guarantee
    /// `stale-disks-detected`).
    pub recorded_broker_epoch: Option<BrokerEpoch>,
    /// What [`LogDir::record_seen_history`] last wrote.
    pub seen_history: Option<Vec<u8>>,
    /// Whether the directory had never been used by a broker.
    pub new_directory: bool,
    /// Whether the machine may have rebooted since the last run, so unsynced writes may be lost.
    pub boot_id_changed: bool,
}

/// An open log directory, with its identity, checkpoints and journal. It opens and deletes the logs
/// of its partitions, and is locked against other processes until it is dropped (guarantee
/// `unique-node-identity`).
#[derive(Debug)]
pub struct LogDir {
    state: Arc<DirState>,
    journal: Arc<Journal>,
    clean: bool,
    /// Whether the last process crashed, and may not have saved its recent high watermarks.
    lacks_high_watermarks: bool,
    boot_recorded: AtomicBool,
    meta: Mutex<MetaProperties>,
    checkpoints: Mutex<Checkpoints>,
    checkpoints_on_disk: Mutex<checkpoints::OnDisk>,
    high_watermarks: high_watermarks::RecentHighWatermarks,
    new_logs: new_logs::NewLogs,
    reservations: NameReservations,
    set_aside_state: set_aside::SetAsideState,
    /// The partition directories that hold another partition's log, found by at most one search.
    /// See [`LogDir::ensure_not_swapped`].
    misplaced: OnceLock<BTreeMap<Key, String>>,
    probe: Probe,
    lock: Box<dyn Lock>,
}

impl LogDir {
    /// Opens and locks a log directory, creating it if missing. Call [`check_formats`] first.
    ///
    /// # Errors
    /// Fails if the directory is locked, belongs to another node, or cannot be read or written.
    pub fn open(
        path: &Path,
        node_id: BrokerId,
        files: Arc<dyn Files>,
    ) -> Result<(LogDir, OpenedDir), LogDirError> {
        LogDir::open_one_of(1, path, node_id, files, None)
    }

    /// Returns the I/O counters since this directory was opened.
    pub fn io_counts(&self) -> crate::IoCounts {
        self.state.files.io_counts()
    }

    /// Like [`LogDir::open`], for one of `count` directories that share the limit on open files, and
    /// `journal_volume` if there is one.
    ///
    /// # Errors
    /// Also fails if the journal volume cannot be used, or the logs need a journal that is not on it.
    pub fn open_one_of(
        count: usize,
        path: &Path,
        node_id: BrokerId,
        files: Arc<dyn Files>,
        journal_volume: Option<&Arc<JournalVolume>>,
    ) -> Result<(LogDir, OpenedDir), LogDirError> {
        let probe = Probe::new(Arc::clone(&files));
        let state = Arc::new(DirState::one_of(count, files, path.to_owned()));
        state.check_read("create", path, state.files.create_dir(path))?;
        state.sync_parents();
        let lock_path = path.join(meta::LOCK);
        let lock = match state.files.lock(&lock_path) {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(LogDirError::Locked { path: lock_path });
            }
            result => state.check_read("lock", &lock_path, result)?,
        };
        let (meta, new_directory) = open_meta(&state, node_id)?;
        let marker = take_clean_shutdown(&state)?;
        let boot_id_changed = !new_directory && boot_changed(&state)?;
        // After a possible power loss, keep the old boot id on disk until the controller is
        // notified.
        let boot_known = new_directory || marker.is_some() || !boot_id_changed;
        let boot_recorded = boot_known && record_boot(&state)?;
        state.sync_dir(path)?;
        let (checkpoints, on_disk) = Checkpoints::read(&state)?;
        let opened = OpenedDir {
            directory_id: meta.directory_id,
            cluster_id: meta.cluster_id.clone(),
            formation_id: meta.formation(),
            clean_shutdown: marker.is_some(),
            previous_broker_epoch: marker.flatten(),
            recorded_broker_epoch: registration::read(&state)?,
            seen_history: seen_history::read(&state)?,
            new_directory,
            boot_id_changed,
        };
        state.set_level(level::read(&*state.files, path));
        let has_crashed = marker.is_none() && !new_directory;
        let is_unmigrated = upgrade::is_unmigrated(state.level());
        let owner = JournalOwner {
            directory_id: meta.directory_id,
            count,
            needs_control: marker.is_none() && !is_unmigrated,
        };
        let dir = LogDir {
            journal: Arc::new(Journal::open(Arc::clone(&state), owner, journal_volume)?),
            high_watermarks: high_watermarks::RecentHighWatermarks::read(&state)?,
            new_logs: new_logs::NewLogs::read(&state)?,
            state,
            clean: marker.is_some(),
            lacks_high_watermarks: has_crashed && is_unmigrated,
            boot_recorded: AtomicBool::new(boot_recorded),
            meta: Mutex::new(meta),
            checkpoints: Mutex::new(checkpoints),
            checkpoints_on_disk: Mutex::new(on_disk),
            reservations: NameReservations::default(),
            set_aside_state: set_aside::SetAsideState::default(),
            misplaced: OnceLock::new(),
            probe,
            lock,
        };
        Ok((dir, opened))
    }

    /// Tests the disk by writing and syncing one page of an unlinked
    /// file. The caller measures how long that takes.
    ///
    /// # Errors
    /// Fails if the disk is full, or has failed, which takes the directory offline (guarantee
    /// `disk-failure-isolation`).
    pub fn probe(&self) -> Result<(), crate::DiskError> {
        self.probe.run(&self.state)
    }

    /// Like [`LogDir::probe`] for the journal volume, if there is one. An I/O error makes it fail.
    pub fn probe_journal_volume(&self) {
        self.journal.probe_volume();
    }

    /// Tests whether a new log could be created, by creating and removing as many files as a log
    /// needs.
    ///
    /// # Errors
    /// `NoSpace` without inodes, and `TooManyFiles` without descriptors.
    pub fn probe_file_creation(&self) -> Result<(), crate::DiskError> {
        self.probe.create_files(&self.state)
    }

    pub fn path(&self) -> &Path {
        &self.state.path
    }

    /// Returns the `directory.id` from `meta.properties`.
    pub fn directory_id(&self) -> Uuid {
        self.meta.lock().directory_id
    }

    /// Returns whether an I/O error has taken the directory offline (guarantee
    /// `disk-failure-isolation`).
    pub fn failed(&self) -> bool {
        self.state.failed()
    }

    /// Takes the directory offline as an I/O error would, without disk access.
    pub fn give_up(&self, reason: &str) {
        let error = std::io::Error::other(reason);
        self.state.fail("sync", self.path(), &error);
    }

    /// Returns how often readers have found damage in this directory. A shard checks its logs for
    /// damage only when this number changes.
    pub fn damage_reports(&self) -> u64 {
        self.state.damage_reports.load(Ordering::SeqCst)
    }

    /// Returns the size of the directory's file system, or `u64::MAX` if that reports none.
    pub fn volume_bytes(&self) -> u64 {
        self.state.volume_bytes()
    }

    /// Returns the free and total space of the directory's file system.
    ///
    /// # Errors
    /// Fails if the file system cannot be queried, or the directory was moved, replaced, emptied or
    /// unmounted. The latter takes it offline.
    pub fn space(&self) -> Result<DiskSpace, LogDirError> {
        self.ensure_in_place()?;
        let path = self.path();
        Ok(self
            .state
            .check_read("stat", path, self.state.files.space(path))?)
    }
}
