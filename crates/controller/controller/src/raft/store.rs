//! The controller's RocksDB: vote, log, committed index and snapshots.
//!
//! All calls are synchronous and run on the thread of [`super::disk`].
//!
//! # Invariants
//! * A write returns `Ok` only after the WAL is synced (guarantee `durable-metadata`). The
//!   exceptions are snapshot chunks, which their header syncs, and the peers' store generations,
//!   which are advisory.
//! * Writes are applied in submission order, so an append never overtakes a vote.
//! * The log is never purged beyond the durable snapshot. An earlier purge request is deferred to
//!   the batch that makes the snapshot durable (guarantee `consistent-metadata`).
//! * After a failed write, all further writes fail (guarantees `disk-failure-isolation`,
//!   `durable-metadata`).

pub(super) mod level;
mod recovery;

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBRecoveryMode, Direction, ErrorKind,
    IteratorMode, LogLevel, Options, WriteBatch, WriteOptions,
};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, Level};

use super::freshness::Generations;
use super::layout::{
    self, BadValue, Identity, KEY_COMMITTED, KEY_GENERATION, KEY_GENERATIONS, KEY_IDENTITY,
    KEY_PURGED, KEY_SNAPSHOT, KEY_VOTE, KEY_WRITES, LOG, META, SNAPSHOT, SnapshotHead,
};
use super::sequence::SequenceFile;
use super::types::{LogId, Vote};

/// The RocksDB table format. It is pinned, because RocksDB's default rises with its releases, and
/// the previous Ottla release must still be able to open the store.
const TABLE_FORMAT_VERSION: i32 = 7;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("create {path}: {reason}")]
    Directory { path: String, reason: String },
    #[error("rocksdb: {0}")]
    Database(#[from] rocksdb::Error),
    #[error(transparent)]
    BadValue(#[from] BadValue),
    #[error("the controller's store lacks {0}")]
    Missing(&'static str),
    #[error("the controller's store belongs to node {found}, this is node {expected}")]
    OtherNode { found: BrokerId, expected: BrokerId },
    /// The store has lost writes that it had acknowledged (guarantee `corruption-detected`).
    #[error(
        "in __cluster_metadata, a file is missing or damaged: {0} (see \"The controller's store\" in \
         docs/operations/recovery.md#damaged-files)"
    )]
    LostWrites(String),
    #[error("the controller's store has failed: {0}")]
    Failed(String),
    #[error("the controller's store is closed")]
    Closed,
}

impl From<StoreError> for std::io::Error {
    fn from(error: StoreError) -> std::io::Error {
        std::io::Error::other(error)
    }
}

/// The last purged entry and the last entry of the raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogBounds {
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

pub(crate) struct Store {
    db: DB,
    path: PathBuf,
    /// The level in the directory's level file.
    level: Level,
    /// The file that counts the synced writes; `None` if the store is open for reading only.
    sequence: Option<SequenceFile>,
    writes: u64,
    identity: Identity,
    /// The last entry that openraft has purged. The purge on disk may lag behind it.
    purged: Option<LogId>,
    snapshot: Option<SnapshotHead>,
    /// The number of the newest snapshot, finished or not.
    snapshot_number: u64,
    failed: Option<String>,
}

impl Store {
    pub(crate) fn open(path: &Path, node_id: BrokerId) -> Result<Store, StoreError> {
        let directory = |error: std::io::Error| StoreError::Directory {
            path: path.display().to_string(),
            reason: error.to_string(),
        };
        std::fs::create_dir_all(path).map_err(directory)?;
        if let Some(parent) = path.parent() {
            File::open(parent)
                .and_then(|file| file.sync_all())
                .map_err(directory)?;
        }
        check_complete(path)?;
        let db = DB::open_cf_descriptors(&database_options(), path, families())?;
        let sequence = SequenceFile::open(path).map_err(directory)?;
        let fresh = Identity {
            node_id,
            directory_id: Uuid::new_v4(),
        };
        let mut store = Store {
            writes: writes(&db)?,
            db,
            path: path.to_owned(),
            level: level::read(path),
            sequence: Some(sequence),
            identity: fresh,
            purged: None,
            snapshot: None,
            snapshot_number: 0,
            failed: None,
        };
        match store.read_meta::<Identity>(KEY_IDENTITY)? {
            Some(identity) if identity.node_id != node_id => {
                return Err(StoreError::OtherNode {
                    found: identity.node_id,
                    expected: node_id,
                });
            }
            Some(identity) => store.identity = identity,
            None => store.write_meta(KEY_IDENTITY, &fresh)?,
        }
        store.purged = store.read_meta(KEY_PURGED)?;
        store.snapshot = store.read_meta(KEY_SNAPSHOT)?;
        store.snapshot_number = store.snapshot.as_ref().map_or(0, |head| head.number);
        store.drop_unfinished_snapshots()?;
        Ok(store)
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns whether the store has no vote, log entry or snapshot.
    pub(crate) fn is_blank(&self) -> Result<bool, StoreError> {
        let bounds = self.bounds()?;
        Ok(self.vote()?.is_none() && bounds.last.is_none() && self.snapshot.is_none())
    }

    pub(crate) fn vote(&self) -> Result<Option<Vote>, StoreError> {
        self.read_meta(KEY_VOTE)
    }

    pub(crate) fn save_vote(&mut self, vote: &Vote) -> Result<(), StoreError> {
        self.write_meta(KEY_VOTE, vote)
    }

    pub(crate) fn committed(&self) -> Result<Option<LogId>, StoreError> {
        Ok(self.read_meta::<Option<LogId>>(KEY_COMMITTED)?.flatten())
    }

    pub(crate) fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StoreError> {
        self.write_meta(KEY_COMMITTED, &committed)
    }

    /// Returns this store's generation counter and the latest known one of every controller's
    /// store.
    pub(super) fn generations(&self) -> Result<(u64, Generations), StoreError> {
        let own = self.read_meta(KEY_GENERATION)?.unwrap_or(0);
        Ok((own, self.read_meta(KEY_GENERATIONS)?.unwrap_or_default()))
    }

    pub(super) fn save_generation(&mut self, generation: u64) -> Result<(), StoreError> {
        self.write_meta(KEY_GENERATION, &generation)
    }

    /// Saves the peers' store generations without a sync. The next vote or append syncs them.
    pub(super) fn save_generations(&mut self, known: &Generations) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put_cf(self.family(META)?, KEY_GENERATIONS, layout::encode(known));
        self.write_batch(batch, false)
    }

    pub(crate) fn bounds(&self) -> Result<LogBounds, StoreError> {
        let newest = self
            .db
            .iterator_cf(self.family(LOG)?, IteratorMode::End)
            .next();
        let last = match newest.transpose()? {
            Some((_, value)) => Some(layout::decode_entry(&value)?.log_id),
            None => None,
        };
        let purged_to = self.purged.map(|id| id.index);
        let last = last.filter(|id| purged_to.is_none_or(|purged| id.index > purged));
        Ok(LogBounds {
            purged: self.purged,
            last: last.or(self.purged),
        })
    }

    /// Returns the encoded entries in `[start, end)`, up to `bytes_max` but at least one. A gap
    /// between entries is an error.
    pub(crate) fn entries(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<Box<[u8]>>, StoreError> {
        let start = self
            .purged
            .map_or(start, |purged| start.max(purged.index.saturating_add(1)));
        let from = layout::log_key(start);
        let mode = IteratorMode::From(&from, Direction::Forward);
        let mut found = Vec::new();
        let mut bytes = 0usize;
        let mut previous = None;
        for item in self.db.iterator_cf(self.family(LOG)?, mode) {
            let (key, value) = item?;
            let index = layout::log_index(&key)?;
            if index >= end {
                break;
            }
            if previous
                .replace(index)
                .is_some_and(|previous| previous + 1 != index)
            {
                return Err(StoreError::Missing("an entry in the middle of its log"));
            }
            bytes = bytes.saturating_add(value.len());
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(value);
        }
        Ok(found)
    }

    /// Appends encoded entries.
    pub(crate) fn append(&mut self, entries: &[(u64, Vec<u8>)]) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let log = self.family(LOG)?;
        for (index, value) in entries {
            batch.put_cf(log, layout::log_key(*index), value);
        }
        self.write(batch)
    }

    /// Removes the entry at `since` and all later ones.
    pub(crate) fn truncate(&mut self, since: u64) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let log = self.family(LOG)?;
        batch.delete_range_cf(log, layout::log_key(since), layout::log_key(u64::MAX));
        self.write(batch)
    }

    /// Removes the log entries up to and including `upto`. The removal is deferred if no durable
    /// snapshot covers them yet.
    pub(crate) fn purge(&mut self, upto: LogId) -> Result<(), StoreError> {
        let covered = self
            .snapshot
            .as_ref()
            .and_then(|head| head.meta.last_log_id);
        if covered.is_some_and(|last| last.index >= upto.index) {
            let mut batch = WriteBatch::default();
            self.add_purge(&mut batch, upto)?;
            self.write(batch)?;
        }
        self.purged = Some(upto);
        Ok(())
    }

    fn add_purge(&self, batch: &mut WriteBatch, upto: LogId) -> Result<(), StoreError> {
        let end = layout::log_key(upto.index.saturating_add(1));
        batch.delete_range_cf(self.family(LOG)?, layout::log_key(0), end);
        batch.put_cf(self.family(META)?, KEY_PURGED, layout::encode(&upto));
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Option<&SnapshotHead> {
        self.snapshot.as_ref()
    }

    pub(crate) fn next_snapshot_number(&mut self) -> u64 {
        self.snapshot_number = self.snapshot_number.saturating_add(1);
        self.snapshot_number
    }

    /// Removes the chunks of snapshots that were interrupted or abandoned.
    fn drop_unfinished_snapshots(&mut self) -> Result<(), StoreError> {
        let chunks = self.family(SNAPSHOT)?;
        let current = self.snapshot_number;
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(
            chunks,
            layout::chunk_key(0, 0),
            layout::chunk_key(current, 0),
        );
        batch.delete_range_cf(
            chunks,
            layout::chunk_key(current.saturating_add(1), 0),
            layout::chunk_key(u64::MAX, u32::MAX),
        );
        self.write(batch)
    }

    pub(crate) fn snapshot_chunk(&self, number: u64, chunk: u32) -> Result<Vec<u8>, StoreError> {
        let key = layout::chunk_key(number, chunk);
        let found = self.db.get_cf(self.family(SNAPSHOT)?, key)?;
        found.ok_or(StoreError::Missing("a snapshot chunk"))
    }

    /// Writes one chunk of an uncommitted snapshot, without a sync.
    pub(crate) fn put_snapshot_chunk(
        &mut self,
        number: u64,
        chunk: u32,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put_cf(
            self.family(SNAPSHOT)?,
            layout::chunk_key(number, chunk),
            bytes,
        );
        self.write_batch(batch, false)
    }

    /// Makes a written snapshot current, unless a later one already is. Syncing this write also
    /// syncs the chunks, which precede it in the WAL. A snapshot `received` from the leader purges
    /// the log in the same batch.
    pub(crate) fn commit_snapshot(
        &mut self,
        head: SnapshotHead,
        received: bool,
    ) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let chunks = self.family(SNAPSHOT)?;
        let current = self
            .snapshot
            .as_ref()
            .and_then(|head| head.meta.last_log_id);
        if self.snapshot.is_some() && current > head.meta.last_log_id {
            let own = layout::chunk_key(head.number, 0)..layout::chunk_key(head.number, u32::MAX);
            batch.delete_range_cf(chunks, own.start, own.end);
            return self.write(batch);
        }
        batch.put_cf(self.family(META)?, KEY_SNAPSHOT, layout::encode(&head));
        // Delete only the previous snapshot's chunks, because another snapshot may be half written.
        if let Some(former) = &self.snapshot {
            let first = layout::chunk_key(former.number, 0);
            batch.delete_range_cf(chunks, first, layout::chunk_key(former.number, u32::MAX));
        }
        if received && let Some(last) = head.meta.last_log_id {
            self.add_purge(&mut batch, last)?;
        }
        self.write(batch)?;
        if received {
            self.purged = self.purged.max(head.meta.last_log_id);
        }
        self.snapshot = Some(head);
        Ok(())
    }

    fn family(&self, name: &'static str) -> Result<&rocksdb::ColumnFamily, StoreError> {
        self.db.cf_handle(name).ok_or(StoreError::Missing(name))
    }

    fn read_meta<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, StoreError> {
        match self.db.get_cf(self.family(META)?, key)? {
            Some(bytes) => Ok(Some(layout::decode("meta", &bytes)?)),
            None => Ok(None),
        }
    }

    fn write_meta<T: Serialize>(&mut self, key: &[u8], value: &T) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put_cf(self.family(META)?, key, layout::encode(value));
        self.write(batch)
    }

    fn write(&mut self, batch: WriteBatch) -> Result<(), StoreError> {
        self.write_batch(batch, !active(Mutant::RaftNotSynced))
    }

    fn write_batch(&mut self, mut batch: WriteBatch, sync: bool) -> Result<(), StoreError> {
        if let Some(reason) = &self.failed {
            return Err(StoreError::Failed(reason.clone()));
        }
        batch.put_cf(
            self.family(META)?,
            KEY_WRITES,
            layout::encode(&(self.writes + 1)),
        );
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        self.db.write_opt(batch, &options).map_err(|error| {
            self.failed = Some(error.to_string());
            StoreError::Database(error)
        })?;
        self.writes += 1;
        if sync && let Some(sequence) = &self.sequence {
            sequence.record(self.writes);
        }
        Ok(())
    }
}

/// Fails if the store is corrupt, or lacks a write that its sequence file records (guarantee
/// `corruption-detected`). Reads the whole store, and changes no file.
fn check_complete(path: &Path) -> Result<(), StoreError> {
    let Some(expected) = SequenceFile::read(path) else {
        return Ok(());
    };
    let db = DB::open_cf_descriptors_read_only(&database_options(), path, families(), false);
    let read_all = |db: DB| {
        for name in [META, LOG, SNAPSHOT] {
            let family = db.cf_handle(name).ok_or(StoreError::Missing(name))?;
            let mut entries = db.iterator_cf(family, IteratorMode::Start);
            entries.try_for_each(|entry| entry.map(drop))?;
        }
        writes(&db)
    };
    match db.map_err(StoreError::from).and_then(read_all) {
        Ok(found) if found >= expected => Ok(()),
        Ok(found) => Err(StoreError::LostWrites(format!(
            "the store has only {found} of its {expected} writes"
        ))),
        Err(StoreError::Database(error)) if !is_damage(&error) => Err(error.into()),
        Err(error) => Err(StoreError::LostWrites(error.to_string())),
    }
}

/// Returns whether the store's files are at fault, and not a permission or a limit of this process.
fn is_damage(error: &rocksdb::Error) -> bool {
    // RocksDB has no error kind for a missing file.
    error.kind() != ErrorKind::IOError || error.as_ref().contains("No such file")
}

/// Returns the number of batches that were ever written to the store. RocksDB's own sequence number
/// cannot serve: in 11.8 it goes back at a reopen if the last batch deleted an empty range.
fn writes(db: &DB) -> Result<u64, StoreError> {
    let meta = db.cf_handle(META).ok_or(StoreError::Missing(META))?;
    let bytes = db.get_cf(meta, KEY_WRITES)?;
    Ok(bytes.map_or(Ok(0), |bytes| layout::decode("meta", &bytes))?)
}

fn families() -> [ColumnFamilyDescriptor; 3] {
    [META, LOG, SNAPSHOT].map(|name| ColumnFamilyDescriptor::new(name, family_options(name)))
}

fn database_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // Stop recovery at the first corrupt WAL record instead of skipping it (guarantee
    // `durable-metadata`).
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(0); // Never reuse WAL files.
    // Keep the WAL and manifest small: RocksDB preallocates both, and the store may share a small
    // volume with the partition logs.
    options.set_max_total_wal_size(4 << 20);
    options.set_manifest_preallocation_size(256 << 10);
    options.set_max_open_files(64);
    options.set_max_background_jobs(2);
    options.set_keep_log_file_num(2);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options
}

fn family_options(name: &str) -> Options {
    let mut options = Options::default();
    options.set_write_buffer_size(if name == META { 1 << 20 } else { 2 << 20 });
    let mut table = BlockBasedOptions::default();
    table.set_format_version(TABLE_FORMAT_VERSION);
    table.set_block_cache(&Cache::new_lru_cache(2 << 20));
    options.set_block_based_table_factory(&table);
    options
}
