//! Checkpoints of a partition's committed state, so that a restart replays only the log's tail.
//!
//! The file is stored next to the segments and replaced atomically. Its envelope holds the
//! partition id, the replay position, and the records that rebuild the state.
//! It is derived data (guarantee `crash-recovery`): if it is missing or invalid, the whole log is
//! replayed.
//!
//! A checkpoint is encoded in slices while records keep arriving, so it may contain records from
//! after its position. Replaying those records again is harmless: the last record of a key wins,
//! and nothing is served until the whole log is applied (guarantee `committed-offsets-survive`).
//!
//! # Invariant
//! A checkpoint is used only if its topic id matches, its position lies within the log, and the
//! log's leader epoch history agrees with that position.

use std::{
    io,
    io::IoSlice,
    path::{Path, PathBuf},
};

use bytes::{Buf, BufMut};
use tracing::{info, warn};

use ottla_format::{Format, HEADER_BYTES};
use ottla_storage::{Access, Files};
use ottla_types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, ProducerId, TopicId};

use crate::{
    machine::{Entry, StateMachine},
    replay_read::Position,
};

/// Size of the topic id, partition index, offset and leader epoch that follow the header.
const IDENTITY_BYTES: usize = 16 + 4 + 8 + 4;
/// Number of checkpoint bytes encoded in one step of the runtime.
const SLICE_BYTES: usize = 128 << 10;
/// Maximum size of a checkpoint, which is read into memory as a whole.
const FILE_BYTES_MAX: usize = 1 << 30;
const NO_PRODUCER: i64 = -1;

/// A blocking read or write of one partition's checkpoint file.
pub struct DiskJob {
    pub partition: PartitionId,
    /// The checkpoint to write; `None` for a read.
    builder: Option<CheckpointBuilder>,
}

/// The result of a [`DiskJob`], which the driver passes back to the runtime.
pub struct DiskResult<R>(pub(crate) DiskOutcome<R>);

pub(crate) enum DiskOutcome<R> {
    Read(PartitionId, Option<Checkpoint<R>>),
    Written,
}

impl DiskJob {
    pub(crate) fn read(partition: PartitionId) -> DiskJob {
        DiskJob {
            partition,
            builder: None,
        }
    }

    pub(crate) fn write(partition: PartitionId, builder: CheckpointBuilder) -> DiskJob {
        DiskJob {
            partition,
            builder: Some(builder),
        }
    }

    pub(crate) fn is_read(&self) -> bool {
        self.builder.is_none()
    }

    /// Runs the job in the partition's directory, or skips it if there is none. Failures are not
    /// returned, because the state can always be rebuilt from the log.
    pub fn run<S: StateMachine>(
        self,
        files: &dyn Files,
        dir: Option<PathBuf>,
    ) -> DiskResult<S::Record> {
        let Some(dir) = dir else {
            return self.skipped();
        };
        let partition = self.partition;
        let Some(builder) = self.builder else {
            return DiskResult(DiskOutcome::Read(
                partition,
                read::<S>(files, &dir, partition),
            ));
        };
        let offset = builder.offset;
        match write::<S>(files, &dir, &builder.finish()) {
            Ok(()) => info!(coordinator = S::NAME, %partition, %offset, "wrote checkpoint"),
            Err(error) => warn!(coordinator = S::NAME, %partition, %error, "write checkpoint"),
        }
        DiskResult(DiskOutcome::Written)
    }

    /// Returns the result of a job that could not run.
    pub(crate) fn skipped<R>(&self) -> DiskResult<R> {
        DiskResult(match self.builder {
            Some(_) => DiskOutcome::Written,
            None => DiskOutcome::Read(self.partition, None),
        })
    }
}

/// A checkpoint that is being encoded.
pub(crate) struct CheckpointBuilder {
    format: Format,
    offset: Offset,
    bytes: Vec<u8>,
    /// The encoded records of the transactions open at the checkpoint's position. They are captured
    /// up front, because a marker that is replayed after that position needs them.
    open_transactions: Vec<u8>,
    /// The last coordinator key (a group id, for example) that was encoded. The next slice starts
    /// after this key.
    after: Option<String>,
}

impl CheckpointBuilder {
    /// Starts a checkpoint. Returns `None` if an open transaction cannot be encoded, or if the
    /// position has no leader epoch, which is needed to check the checkpoint against the log.
    pub(crate) fn begin<S: StateMachine>(
        id: PartitionId,
        position: Position,
        machine: &S,
    ) -> Option<CheckpointBuilder> {
        let epoch = position.epoch?;
        let mut bytes = Vec::with_capacity(SLICE_BYTES);
        bytes.put_bytes(0, HEADER_BYTES);
        bytes.put_slice(id.topic_id.uuid().as_bytes());
        bytes.put_i32(id.partition.get());
        bytes.put_i64(position.offset.get());
        bytes.put_i32(epoch.get());
        let mut open_transactions = Vec::new();
        for (producer, record) in machine.open_transactions() {
            put::<S>(&mut open_transactions, producer.get(), record)?;
        }
        Some(CheckpointBuilder {
            format: S::CHECKPOINT_FORMAT,
            offset: position.offset,
            bytes,
            open_transactions,
            after: None,
        })
    }

    /// Encodes the next slice. Returns whether the checkpoint is complete, or `None` if the state
    /// is too large to encode.
    pub(crate) fn add<S: StateMachine>(&mut self, machine: &S) -> Option<bool> {
        let end = self.bytes.len() + SLICE_BYTES;
        while self.bytes.len() < end {
            let Some((key, records)) = machine.snapshot_after(self.after.as_deref()) else {
                return Some(true);
            };
            for record in &records {
                put::<S>(&mut self.bytes, NO_PRODUCER, record)?;
            }
            self.after = Some(key.to_owned());
        }
        (self.bytes.len() <= FILE_BYTES_MAX).then_some(false)
    }

    /// Returns the contents of the checkpoint file.
    fn finish(mut self) -> Vec<u8> {
        self.bytes.append(&mut self.open_transactions);
        self.format.seal_in_place(&mut self.bytes);
        self.bytes
    }
}

fn put<S: StateMachine>(out: &mut Vec<u8>, producer: i64, record: &S::Record) -> Option<()> {
    let (key, value) = S::encode(record)?;
    out.put_i64(producer);
    for field in [key, value?] {
        out.put_u32(u32::try_from(field.len()).ok()?);
        out.put_slice(&field);
    }
    Some(())
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint<R> {
    pub(crate) position: Position,
    pub(crate) entries: Vec<Entry<R>>,
}

/// Decodes a checkpoint. Returns `None` if it is corrupt or belongs to another partition.
fn decode<S: StateMachine>(id: PartitionId, bytes: &[u8]) -> Option<Checkpoint<S::Record>> {
    let mut body = S::CHECKPOINT_FORMAT.open(bytes).ok()?;
    if body.len() < IDENTITY_BYTES {
        return None;
    }
    let topic_id = TopicId::new(uuid::Uuid::from_u128(body.get_u128()))?;
    let partition = PartitionIndex::new(body.get_i32())?;
    if (PartitionId {
        topic_id,
        partition,
    }) != id
    {
        return None;
    }
    let offset = Offset::new(body.get_i64())?;
    let epoch = Some(LeaderEpoch::new(body.get_i32())?);
    let mut entries = Vec::new();
    while !body.is_empty() {
        let producer = ProducerId::new(body.try_get_i64().ok()?);
        let key = take(&mut body)?;
        let value = take(&mut body)?;
        let record = S::decode(key, Some(value)).ok()??;
        entries.push(match producer {
            Some(producer) => Entry::Transactional(producer, record),
            None => Entry::Record(record),
        });
    }
    let position = Position { offset, epoch };
    Some(Checkpoint { position, entries })
}

fn take<'a>(body: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(body.try_get_u32().ok()?).ok()?;
    let (taken, rest) = body.split_at_checked(len)?;
    *body = rest;
    Some(taken)
}

fn file_name<S: StateMachine>() -> String {
    format!("{}.checkpoint", S::NAME)
}

fn read<S: StateMachine>(
    files: &dyn Files,
    dir: &Path,
    id: PartitionId,
) -> Option<Checkpoint<S::Record>> {
    let file = files.open(&dir.join(file_name::<S>()), Access::Read).ok()?;
    let size = usize::try_from(file.size().ok()?).ok()?;
    if size > FILE_BYTES_MAX {
        return None;
    }
    let mut bytes = vec![0; size];
    let mut at = 0;
    while at < size {
        match file.read_at(&mut bytes[at..], u64::try_from(at).ok()?) {
            Ok(0) => return None,
            Ok(read) => at += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return None,
        }
    }
    let checkpoint = decode::<S>(id, &bytes);
    if checkpoint.is_none() {
        warn!(coordinator = S::NAME, partition = %id, "invalid checkpoint, replaying the log");
    }
    checkpoint
}

/// Replaces the checkpoint file atomically.
fn write<S: StateMachine>(files: &dyn Files, dir: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = dir.join(file_name::<S>() + ".tmp");
    let file = files.open(&temporary, Access::Replace)?;
    let mut at = 0;
    while at < bytes.len() {
        let position = u64::try_from(at).unwrap_or(u64::MAX);
        match file.write_at(&[IoSlice::new(&bytes[at..])], position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => at += written,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    file.sync()?;
    files.rename(&temporary, &dir.join(file_name::<S>()))?;
    files.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::{Coordinator, GroupRules, Now, OffsetCommitValue, OffsetsRecord};
    use ottla_storage::OsFiles;
    use ottla_types::{MonotonicMs, WallClockMs};
    use uuid::Uuid;

    use super::*;

    const NOW: Now = Now {
        monotonic: MonotonicMs(5),
        wall: WallClockMs(7),
        uncertainty_ms: 0,
    };

    fn id(topic: u128) -> PartitionId {
        PartitionId {
            topic_id: TopicId::new(Uuid::from_u128(topic)).unwrap(),
            partition: PartitionIndex(3),
        }
    }

    fn record(group: usize, partition: i32) -> OffsetsRecord {
        OffsetsRecord::Offset {
            group_id: format!("group-{group}"),
            topic: "t".to_owned(),
            partition: PartitionIndex(partition),
            value: Some(OffsetCommitValue {
                offset: 9,
                leader_epoch: LeaderEpoch::new(2),
                metadata: "m".repeat(40),
                commit_timestamp: WallClockMs(1),
                expire_timestamp: None,
                is_mirrored: false,
                clone_epoch: Default::default(),
                topic_id: TopicId::new(Uuid::from_u128(8)),
            }),
        }
    }

    fn state() -> Coordinator {
        let mut state = Coordinator::new(GroupRules::default());
        for group in 0..2_000 {
            state.apply(NOW, record(group, 0));
            state.apply(NOW, record(group, 1));
        }
        state.apply_transactional(NOW, ProducerId(4), record(1, 1));
        state
    }

    fn begin(state: &Coordinator) -> CheckpointBuilder {
        let position = Position {
            offset: Offset::saturating(4_001),
            epoch: LeaderEpoch::new(6),
        };
        CheckpointBuilder::begin(id(1), position, state).unwrap()
    }

    fn restore(checkpoint: Checkpoint<OffsetsRecord>) -> Coordinator {
        let mut state = Coordinator::new(GroupRules::default());
        for entry in checkpoint.entries {
            StateMachine::apply(&mut state, NOW, entry);
        }
        state
    }

    fn encode(state: &Coordinator) -> (Vec<u8>, usize) {
        let mut builder = begin(state);
        let mut slices = 1;
        while !builder.add(state).unwrap() {
            slices += 1;
        }
        (builder.finish(), slices)
    }

    #[test]
    fn a_checkpoint_round_trips_and_is_encoded_in_slices() {
        let state = state();
        let (bytes, slices) = encode(&state);
        assert!(slices > 2, "{slices}");
        let dir = tempfile::tempdir().unwrap();
        write::<Coordinator>(&OsFiles, dir.path(), b"an older one, to be replaced").unwrap();
        assert_eq!(read::<Coordinator>(&OsFiles, dir.path(), id(1)), None);
        write::<Coordinator>(&OsFiles, dir.path(), &bytes).unwrap();
        let checkpoint = read::<Coordinator>(&OsFiles, dir.path(), id(1)).unwrap();
        assert_eq!(checkpoint.position.offset, Offset::saturating(4_001));
        assert_eq!(checkpoint.position.epoch, LeaderEpoch::new(6));
        assert_eq!(restore(checkpoint).committed(), state.committed());
        assert_eq!(
            read::<Coordinator>(&OsFiles, dir.path(), id(2)),
            None,
            "a checkpoint of another partition must be ignored"
        );
    }

    #[test]
    fn a_transaction_that_commits_during_a_checkpoint_survives_a_restart() {
        let mut state = state();
        state.apply_transactional(NOW, ProducerId(5), record(0, 7));
        let mut builder = begin(&state);
        assert_eq!(builder.add(&state), Some(false));
        state.end_transaction(NOW, ProducerId(5), true);
        while !builder.add(&state).unwrap() {}
        let mut restored = restore(decode::<Coordinator>(id(1), &builder.finish()).unwrap());
        restored.end_transaction(NOW, ProducerId(5), true);
        assert_eq!(restored.committed(), state.committed());
    }

    #[test]
    fn a_checkpoint_keeps_the_log_order_of_pending_and_plain_offsets() {
        let commit = |partition, offset| {
            let mut record = record(0, partition);
            if let OffsetsRecord::Offset {
                value: Some(value), ..
            } = &mut record
            {
                value.offset = offset;
            }
            record
        };
        let mut state = Coordinator::new(GroupRules::default());
        state.apply_transactional(NOW, ProducerId(2), commit(0, 1));
        state.apply(NOW, commit(0, 2));
        state.apply_transactional(NOW, ProducerId(2), commit(1, 1));
        state.apply_transactional(NOW, ProducerId(1), commit(1, 2));
        let mut restored = restore(decode::<Coordinator>(id(1), &encode(&state).0).unwrap());
        restored.end_transaction(NOW, ProducerId(1), true);
        restored.end_transaction(NOW, ProducerId(2), true);
        let (_, records) = restored.committed().records_after(None).unwrap();
        assert_eq!(records, [commit(0, 2), commit(1, 2)]);
    }

    #[test]
    fn a_damaged_checkpoint_is_ignored() {
        let mut small = Coordinator::new(GroupRules::default());
        small.apply(NOW, record(1, 1));
        let (bytes, _) = encode(&small);
        assert!(decode::<Coordinator>(id(1), &bytes).is_some());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode::<Coordinator>(id(1), &damaged), None, "{at}");
            assert_eq!(decode::<Coordinator>(id(1), &bytes[..at]), None, "{at}");
        }
    }

    #[test]
    fn golden_checkpoint() {
        let mut state = Coordinator::new(GroupRules::default());
        state.apply(NOW, record(1, 1));
        state.apply_transactional(NOW, ProducerId(4), record(1, 2));
        ottla_golden::check_bytes(ottla_types::Level::V1, "checkpoint", &encode(&state).0);
    }
}
