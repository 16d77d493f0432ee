//! The write-ahead journal of a log directory: one fsync makes the appends of many logs durable.
//!
//! An append is written to its segment file. A journal sync then copies the batches to a
//! preallocated journal file and fsyncs only that file. Segments are synced in the background, which
//! frees the journal files for reuse (docs/internals/storage.md#the-journal). The files are in the
//! log directory, or on a journal volume (`volume.rs`).
//!
//! # Invariants (guarantee `crash-recovery`)
//! * Blocks have consecutive numbers. The control file names the first block that a replay needs,
//!   and no block from that one on is overwritten or erased.
//! * The first needed block advances only past blocks whose segments are synced.
//! * Before journaled batches are removed from a log, [`Journal::invalidate`] syncs the log's
//!   segments and durably cancels its entries.
//! * Whatever lies between two entries of a log is synced in its segments (`in_place.rs`).
//! * If the journal is full, a log fsyncs its segment instead of waiting for space.
//! * A running node loses nothing with its journal volume: it syncs the segments, and starts a new
//!   journal in the log directory.

mod block;
mod buffer;
mod control;
mod descriptors;
mod entry;
mod in_place;
mod kept;
mod maintenance;
mod previous;
mod recovery;
mod replay;
mod volume;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use ottla_mutants::{Mutant, active};
use ottla_types::{MonotonicMs, Offset, PartitionId};

use crate::config::JournalConfig;
use crate::dir_state::DirState;
use crate::dir_state::probe::Probe;
use crate::error::{DiskError, LogDirError};
use crate::files::write_bytes_at;

use block::{Header, NewEntry, Summary};
pub(crate) use block::{StoredBatches, bodies as block_bodies};
use control::{ControlFile, FileName, Location};
pub(crate) use control::{has_control_file, is_control_with_files};
use descriptors::{Descriptors, Lent};
pub(crate) use entry::{JournalEntry, JournalTicket, JournaledSegment};
pub use maintenance::Step as JournalStep;
pub(crate) use previous::{FileContents, read_file};
pub(crate) use recovery::Replayed;
pub(crate) use replay::write_to_segments;
pub use volume::{JournalVolume, JournalVolumeProblem};

/// Entries are written in blocks of at most this size, which bounds the write buffer.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// The size of a write-ahead journal and the counters of its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalStats {
    /// Disk space of the journal's files.
    pub size_bytes: u64,
    pub writes: u64,
    /// Bytes written in blocks, including padding.
    pub written_bytes: u64,
    /// How often the journal had no space for a block, so that logs synced their segments instead.
    pub overflows: u64,
    /// Bytes that rounds have synced in their segments instead.
    pub in_place_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Journal {
    /// The log directory.
    dir: Arc<DirState>,
    /// The limits of a journal in the log directory.
    pub(crate) config: JournalConfig,
    volume: Option<Volume>,
    /// Held by whoever creates, frees or removes journal files. Lock it before the other fields.
    control: Mutex<ControlFile>,
    recovery: Mutex<recovery::Recovery>,
    state: Mutex<State>,
    buffers: buffer::Buffers,
}

/// The log directory that a journal belongs to.
#[derive(Clone, Copy)]
pub(crate) struct JournalOwner {
    pub(crate) directory_id: Uuid,
    /// The number of log directories of its node.
    pub(crate) count: usize,
    /// Whether it was in use with a control file, and was not shut down cleanly.
    pub(crate) needs_control: bool,
}

/// A journal's use of a journal volume.
#[derive(Debug)]
struct Volume {
    share: volume::Share,
    config: JournalConfig,
    probe: Probe,
}

/// The directory and the limits for one [`Location`].
#[derive(Clone, Copy)]
struct Place<'a> {
    dir: &'a Arc<DirState>,
    config: &'a JournalConfig,
}

#[derive(Debug, Default)]
struct State {
    /// The id in the names of the journal's files. It also starts every block, so that record
    /// contents cannot be mistaken for a block.
    id: u64,
    location: Location,
    phase: Phase,
    /// Whether a log has tried to use the journal. Before that, the log directory gets no journal file.
    is_wanted: bool,
    /// Whether the last attempt to add a file found too little free space.
    lacks_space: bool,
    /// The files with blocks that may still be needed, oldest first.
    used: VecDeque<JournalFile>,
    /// Whether the last file in `used` accepts more blocks.
    is_appending: bool,
    free: Vec<JournalFile>,
    next_block: u64,
    /// The blocks that are not known to be durable.
    unsynced_blocks: BTreeSet<u64>,
    /// What the last block holds, which the next block repeats.
    last_summaries: Vec<Summary>,
    /// Files whose first block is below this number are erased regardless of their age.
    expired_below: u64,
    /// The logs that have valid entries in the `used` files.
    logs: BTreeMap<PartitionId, JournaledLog>,
    /// When maintenance last checked that the journal's files exist.
    checked_at: MonotonicMs,
    needs_maintenance: bool,
    /// Whether the last sync was a round.
    is_saturated: bool,
    /// How many writebacks have been started since the last one that was waited for.
    unawaited_writebacks: usize,
    stats: JournalStats,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The journal of the previous process is still in force.
    #[default]
    Recovering,
    Running,
    /// The journal takes no blocks until [`Journal::replace`] has succeeded.
    Stopped,
}

#[derive(Debug)]
struct JournalFile {
    /// The open file. Each journal sync in progress holds another reference, which keeps the file
    /// from being freed.
    file: Arc<Descriptors>,
    /// The number of the first block of the file's latest use.
    first_block: u64,
    first_write: MonotonicMs,
    /// The byte position at which the blocks of the file's latest use end.
    end: usize,
    /// The byte position at which the blocks of the file's previous use ended. Old data remains up
    /// to this position until maintenance erases it.
    stale_end: usize,
}

#[derive(Debug, Default)]
struct JournaledLog {
    /// The block with the log's latest entry.
    last_block: u64,
    /// The segments with journaled data that is not synced.
    dirty: Vec<DirtySegment>,
}

#[derive(Debug)]
struct DirtySegment {
    segment: Arc<JournaledSegment>,
    /// No earlier block has unsynced data of this segment.
    first_block: u64,
    last_block: u64,
    /// The offset after the segment's last journaled batch.
    end_offset: Offset,
    /// Bytes journaled since the segment's writeback was last started.
    bytes: usize,
    /// Brings the first writeback forward by a [`head_start`].
    head_start: usize,
}

/// The blocks for a list of entries.
#[derive(Debug)]
pub(crate) struct Reserved {
    blocks: Vec<ReservedBlock>,
    /// The indexes of the entries that the blocks hold.
    accepted: Vec<usize>,
}

/// The space for one block in a journal file.
#[derive(Debug)]
struct ReservedBlock {
    file: Arc<Descriptors>,
    position: usize,
    header: Header,
    /// How many entries the block holds.
    count: usize,
}

impl Journal {
    /// Finds the control file and the files on `volume`. Reads no block.
    ///
    /// # Errors
    /// Fails if the volume cannot be used, or the control file names a journal volume whose files are
    /// absent. Starting without them would give up records that a forgotten mount still has.
    pub(crate) fn open(
        dir: Arc<DirState>,
        owner: JournalOwner,
        volume: Option<&Arc<JournalVolume>>,
    ) -> Result<Journal, LogDirError> {
        let opened = volume.map(|volume| volume.open_share(owner.directory_id, owner.count));
        let (share, volume_files) = opened
            .transpose()
            .map_err(LogDirError::JournalVolume)?
            .unzip();
        let volume_files = volume_files.unwrap_or_default();
        let entries = control::list(&dir)?;
        let files = [FileName::among(&entries), volume_files.clone()].concat();
        let control = ControlFile::find(&dir, &entries, &files);
        let adopted = volume::Adopted::find(&dir, &entries, &files, volume)?;
        let has_lost_control = !control.exists() && owner.needs_control;
        let config = JournalConfig::with_size(0);
        Ok(Journal {
            dir,
            config,
            volume: share.map(|share| Volume {
                probe: Probe::new(share.files()),
                share,
                config,
            }),
            control: Mutex::new(control),
            recovery: Mutex::new(recovery::Recovery::new(
                has_lost_control,
                volume_files,
                adopted,
            )),
            state: Mutex::default(),
            buffers: buffer::Buffers::default(),
        })
    }

    /// Sets the limits, and fits them to the sizes of the volumes.
    pub(crate) fn configure(&mut self, config: JournalConfig) {
        self.config = config.fitted_to(self.dir.volume_bytes());
        if let Some(volume) = &mut self.volume {
            volume.config = config.limited_to(volume.share.bytes_max());
        }
    }

    fn place(&self, location: Location) -> Place<'_> {
        match (location, &self.volume) {
            (Location::Volume, Some(volume)) => Place {
                dir: &volume.share.dir,
                config: &volume.config,
            },
            (Location::LogDir, _) | (Location::Volume, None) => Place {
                dir: &self.dir,
                config: &self.config,
            },
        }
    }

    /// Returns the journal volume, unless there is none or it has failed.
    fn working_volume(&self) -> Option<&Volume> {
        let volume = self.volume.as_ref();
        volume.filter(|volume| !volume.share.dir.failed())
    }

    /// Returns whether the journal's writes compete with those of the segments.
    pub(crate) fn shares_volume(&self) -> bool {
        self.working_volume().is_none()
    }

    pub(crate) fn volume_path(&self) -> Option<&Path> {
        Some(&self.volume.as_ref()?.share.dir.path)
    }

    pub(crate) fn volume_problem(&self) -> Option<JournalVolumeProblem> {
        let volume = self.volume.as_ref()?;
        if volume.share.dir.failed() {
            return Some(JournalVolumeProblem::Failed);
        }
        let state = self.state.lock();
        let files = state.used.len() + state.free.len();
        let is_too_small = volume.config.files_max == 0 && self.config.files_max > 0;
        let is_full = state.lacks_space && files * 2 < volume.config.files_max;
        (is_full || is_too_small).then_some(JournalVolumeProblem::Full)
    }

    /// Writes and syncs a page on the journal volume, if there is one. An I/O error makes it fail.
    pub(crate) fn probe_volume(&self) {
        if let Some(volume) = self.working_volume() {
            let _ = volume.probe.run(&volume.share.dir);
        }
    }

    pub(crate) fn stats(&self) -> JournalStats {
        self.state.lock().stats
    }

    /// Creates the control file if it is missing. Call it before the directory records a feature
    /// level, because from then on a missing control file means that the journal is lost.
    pub(crate) fn create_control_file(&self) -> Result<(), DiskError> {
        let mut control = self.control.lock();
        if control.exists() {
            return Ok(());
        }
        control.record_current(&self.dir)
    }

    /// Returns whether the journal has a file to write to. The first call also asks maintenance to
    /// start creating journal files.
    pub(crate) fn request(&self) -> bool {
        let mut state = self.state.lock();
        state.needs_maintenance |= !std::mem::replace(&mut state.is_wanted, true);
        state.stats.size_bytes > 0
    }

    /// Returns whether new work for [`Journal::maintain`] has come up since the last call.
    pub(crate) fn take_maintenance_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().needs_maintenance)
    }

    /// Reserves blocks for those of `entries` whose tickets are valid, as far as the journal has
    /// space. A log's entries must be reserved in the order of their offsets. Does not access the disk.
    pub(crate) fn reserve(&self, entries: &[&JournalEntry], now: MonotonicMs) -> Reserved {
        let mut state = self.state.lock();
        state.is_saturated = false;
        // Tickets are checked under the lock, so that no entry follows the invalidation of its log.
        let valid = (0..entries.len()).filter(|at| entries[*at].ticket.is_valid());
        let mut accepted = Vec::from_iter(valid);
        let new = Vec::from_iter(accepted.iter().map(|at| NewEntry::Batches(entries[*at])));
        let mut blocks = Vec::new();
        let mut count = 0;
        let config = self.place(state.location).config;
        while let Some(block) = state.reserve(config, &new[count..], now) {
            count += block.count;
            blocks.push(block);
        }
        // A later entry of a refused log would leave a gap in that log's entries.
        for refused in accepted.drain(count..) {
            entries[refused].ticket.cancel();
        }
        Reserved { blocks, accepted }
    }

    /// Writes and fsyncs the blocks that were `reserved` for `entries`. Returns for each entry whether
    /// it is now durable.
    pub(crate) fn write_and_sync(
        &self,
        entries: &[&JournalEntry],
        reserved: Reserved,
    ) -> Vec<bool> {
        let Reserved { blocks, accepted } = reserved;
        let new = Vec::from_iter(accepted.iter().map(|at| NewEntry::Batches(entries[*at])));
        let mut is_durable = vec![false; entries.len()];
        // After an error each log flushes its segment, or finds that its directory is offline.
        if self.write_blocks(blocks, &new).is_ok() {
            accepted.into_iter().for_each(|at| is_durable[at] = true);
        }
        is_durable
    }

    /// Syncs the journaled segments of a log, and ensures that no replay restores its present
    /// entries. Cancel the log's ticket first.
    ///
    /// # Errors
    /// Fails if the disk refuses a write or a sync. The entries may then still be valid.
    pub(crate) fn invalidate(&self, id: PartitionId) -> Result<(), DiskError> {
        self.invalidate_recovered(id)?;
        self.invalidate_current(id)
    }

    /// Like [`Journal::invalidate`], for the entries that this process has written.
    fn invalidate_current(&self, id: PartitionId) -> Result<(), DiskError> {
        let Some(dirty) = self.state.lock().logs.get(&id).map(JournaledLog::segments) else {
            return Ok(());
        };
        dirty
            .iter()
            .try_for_each(|segment| segment.sync(&self.dir))?;
        let entry = [NewEntry::Invalidation(id)];
        let mut state = self.state.lock();
        let now = state.checked_at;
        let config = self.place(state.location).config;
        let block = state.reserve(config, &entry, now);
        drop(state);
        if block.is_none_or(|block| self.write_blocks(vec![block], &entry).is_err()) {
            return self.replace(&mut self.control.lock());
        }
        self.state.lock().logs.remove(&id);
        Ok(())
    }

    /// Records that a log's records below `offset` are synced in segments with durable names, so that
    /// maintenance need not sync them again.
    pub(crate) fn on_synced_below(&self, id: PartitionId, offset: Offset) {
        if let Some(log) = self.state.lock().logs.get_mut(&id) {
            log.dirty.retain(|dirty| dirty.end_offset > offset);
        }
    }

    /// Returns the journaled bytes of a log, or of all, whose writes to their segments have not begun.
    pub(crate) fn unwritten_bytes(&self, logs: impl RangeBounds<PartitionId>) -> usize {
        let state = self.state.lock();
        let dirty = state.logs.range(logs).flat_map(|(_, log)| &log.dirty);
        dirty.map(|dirty| dirty.bytes).sum()
    }

    /// Writes `entries`, from the first on, to their reserved `blocks`, and syncs them.
    fn write_blocks(
        &self,
        blocks: Vec<ReservedBlock>,
        entries: &[NewEntry<'_>],
    ) -> Result<(), DiskError> {
        let written = self.try_write_blocks(&blocks, entries);
        let mut state = self.state.lock();
        for block in &blocks {
            if written.is_ok() {
                state.unsynced_blocks.remove(&block.header.number);
            } else if state.unsynced_blocks.contains(&block.header.number) {
                // No later block could say that its predecessors are durable.
                state.phase = Phase::Stopped;
                state.needs_maintenance = true;
            }
        }
        written
    }

    fn try_write_blocks(
        &self,
        blocks: &[ReservedBlock],
        mut entries: &[NewEntry<'_>],
    ) -> Result<(), DiskError> {
        self.dir.ensure_online()?;
        let mut files = Vec::<Lent>::new();
        for block in blocks {
            let dir = &block.file.dir;
            dir.ensure_online()?;
            let same = files.pop_if(|lent| Arc::ptr_eq(&lent.owner, &block.file));
            let lent = same.unwrap_or_else(|| Arc::clone(&block.file).lend());
            let written = self.buffers.with(|buffer| {
                let bytes = block::encode(&block.header, &entries[..block.count], buffer);
                write_bytes_at(&*lent.file, bytes, block.position as u64)
            });
            dir.check_write("write journal", &dir.path, written)?;
            files.push(lent);
            entries = &entries[block.count..];
        }
        for lent in files.iter().filter(|_| !active(Mutant::JournalNotSynced)) {
            let dir = &lent.owner.dir;
            dir.check_sync("sync journal", &dir.path, lent.file.sync())?;
        }
        Ok(())
    }
}

impl State {
    /// Reserves one block for as many of `entries` as fit. Returns `None` if there are none, or the
    /// journal takes none.
    fn reserve(
        &mut self,
        config: &JournalConfig,
        entries: &[NewEntry<'_>],
        now: MonotonicMs,
    ) -> Option<ReservedBlock> {
        if self.phase != Phase::Running {
            return None;
        }
        let repeated = self.last_summaries.len();
        let fit = |end: usize| {
            let bytes_max = BLOCK_BYTES_MAX.min(config.file_bytes - end);
            block::fit(repeated, entries, bytes_max)
        };
        let current = self.used.back().filter(|_| self.is_appending);
        let size = match current.and_then(|file| fit(file.end)) {
            Some(size) => size,
            None => fit(0).filter(|_| self.start_file(now))?,
        };
        let entries = &entries[..size.entries];
        let number = self.next_block;
        for entry in entries {
            if let NewEntry::Batches(entry) = entry {
                let log = self.logs.entry(entry.ticket.id).or_default();
                self.needs_maintenance |= log.add(entry, number, config) >= config.writeback_bytes;
            }
        }
        let summaries = entries.iter().map(NewEntry::summary).collect();
        let header = Header {
            journal_id: self.id,
            number,
            durable_below: self.unsynced_blocks.first().map_or(number, |first| *first),
            predecessor: std::mem::replace(&mut self.last_summaries, summaries),
        };
        self.unsynced_blocks.insert(number);
        self.next_block += 1;
        self.stats.writes += 1;
        self.stats.written_bytes += size.bytes as u64;
        let current = self.used.back_mut()?;
        current.end += size.bytes;
        Some(ReservedBlock {
            file: Arc::clone(&current.file),
            position: current.end - size.bytes,
            header,
            count: size.entries,
        })
    }

    /// Starts appending to a free file. Returns false if there is none.
    fn start_file(&mut self, now: MonotonicMs) -> bool {
        self.needs_maintenance = true;
        // Prefer the free file with the oldest data: overwriting that data saves erasing it.
        let free = self.free.iter().enumerate();
        let free = free.filter(|(_, file)| file.end == 0 || file.first_block >= self.expired_below);
        let oldest = free.min_by_key(|(_, file)| (file.end == 0, file.first_block));
        self.is_appending = oldest.is_some();
        let Some((at, _)) = oldest else {
            self.stats.overflows += 1;
            return false;
        };
        let free = self.free.swap_remove(at);
        self.used.push_back(JournalFile {
            file: free.file,
            first_block: self.next_block,
            first_write: now,
            end: 0,
            stale_end: free.end,
        });
        true
    }
}

impl JournaledLog {
    /// Records that `block` has `entry`. Returns the bytes that the entry's segment has gained since
    /// its writeback was last started.
    fn add(&mut self, entry: &JournalEntry, block: u64, config: &JournalConfig) -> usize {
        self.last_block = block;
        let is_same = |dirty: &&mut DirtySegment| Arc::ptr_eq(&dirty.segment, &entry.segment);
        if let Some(dirty) = self.dirty.iter_mut().find(is_same) {
            dirty.last_block = block;
            dirty.end_offset = entry.end_offset;
            dirty.bytes += entry.bytes;
            return dirty.bytes + dirty.head_start;
        }
        let head_start = head_start(entry.ticket.id, config.writeback_bytes);
        self.dirty.push(DirtySegment {
            segment: Arc::clone(&entry.segment),
            first_block: block,
            last_block: block,
            end_offset: entry.end_offset,
            bytes: entry.bytes,
            head_start,
        });
        entry.bytes + head_start
    }

    fn segments(&self) -> Vec<Arc<JournaledSegment>> {
        let segments = self.dirty.iter().map(|dirty| &dirty.segment);
        segments.cloned().collect()
    }
}

/// Returns a number below `bytes` that differs evenly between partitions (Fibonacci hashing). Without it,
/// partitions that grow alike would all be written back at once, and stall the disk for seconds.
fn head_start(id: PartitionId, bytes: usize) -> usize {
    let (_, topic) = id.topic_id.uuid().as_u64_pair();
    let number = topic.wrapping_add(id.partition.get().unsigned_abs().into());
    let [share, ..] = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    bytes / 256 * usize::from(share)
}

#[cfg(test)]
mod tests {
    use ottla_types::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn partitions_that_grow_alike_are_not_written_back_at_once() {
        let topic_id = TopicId::new(Uuid::max()).unwrap();
        let mut by_eighth = [0; 8];
        for partition in (0..80).map(PartitionIndex) {
            by_eighth[head_start(
                PartitionId {
                    topic_id,
                    partition,
                },
                8 << 20,
            ) >> 20] += 1;
        }
        assert!(
            by_eighth.iter().all(|count| (8..=12).contains(count)),
            "{by_eighth:?}"
        );
    }
}
