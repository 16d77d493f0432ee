//! openraft's state machine over the cluster state, and its snapshots on disk.
//!
//! The state is in memory. On startup the last snapshot is loaded, and openraft replays the log up
//! to the saved committed index.
//!
//! # Invariants
//! * A snapshot becomes current when its header is durable, which implies that its chunks are
//!   (guarantee `consistent-metadata`).
//! * `purged <= snapshot <= applied` (guarantee `durable-metadata`): see [`super::store`].

use std::{io, sync::Arc};

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;

use ottla_metadata::{ClusterState, Outcome};
use ottla_types::{Level, UnsupportedLevel};

use super::disk::Disk;
use super::layout::{self, BadValue, SNAPSHOT_CHUNK_BYTES, SnapshotHead};
use super::store::StoreError;
use super::types::{
    Decision, Entry, LogId, Membership, Proposal, Snapshot, SnapshotMeta, TypeConfig,
};
use crate::cluster::Cluster;

#[derive(Clone, Default)]
struct Position {
    last_applied: Option<LogId>,
    membership: Membership,
}

/// Applies committed entries to the shared [`Cluster`].
pub(crate) struct StateMachine {
    disk: Disk,
    cluster: Arc<Cluster>,
    position: Arc<Mutex<Position>>,
    /// The highest level that this process has recorded in the store.
    level: Level,
}

impl StateMachine {
    pub(crate) async fn open(
        disk: Disk,
        cluster: Arc<Cluster>,
    ) -> Result<StateMachine, StoreError> {
        let position = Arc::new(Mutex::new(Position::default()));
        let machine = StateMachine {
            disk,
            cluster,
            position,
            level: Level::V1,
        };
        if let Some((meta, bytes)) = load(&machine.disk).await? {
            let (state, _) = decode(bytes)
                .await
                .map_err(|error| StoreError::Failed(error.to_string()))?;
            machine
                .adopt(&meta, state)
                .map_err(|error| StoreError::Failed(error.to_string()))?;
        }
        Ok(machine)
    }

    fn adopt(&self, meta: &SnapshotMeta, state: ClusterState) -> Result<(), UnsupportedLevel> {
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.cluster.install(state, index)?;
        *self.position.lock() = Position {
            last_applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        Ok(())
    }

    async fn raise_level(&mut self, level: Level) -> Result<(), StoreError> {
        if level > self.level {
            self.disk.run(move |store| store.raise_level(level)).await?;
            self.level = level;
        }
        Ok(())
    }

    fn apply_one(&self, entry: &Entry) -> Result<Option<Outcome>, UnsupportedLevel> {
        let mut membership = None;
        let outcome = match &entry.payload {
            EntryPayload::Blank | EntryPayload::Normal(Proposal::Activate) => None,
            EntryPayload::Normal(Proposal::Apply { command, live }) => {
                Some(self.cluster.apply(entry.log_id.index, command, live)?)
            }
            EntryPayload::Membership(members) => {
                membership = Some(Membership::new(Some(entry.log_id), members.clone()));
                None
            }
        };
        let mut position = self.position.lock();
        position.last_applied = Some(entry.log_id);
        if let Some(membership) = membership {
            position.membership = membership;
        }
        Ok(outcome)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let position = self.position.lock().clone();
        Ok((position.last_applied, position.membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.apply_one(&entry);
            // Store an unsupported level too, so that the next start refuses the store before
            // RocksDB opens it.
            self.raise_level(self.cluster.level.get()).await?;
            let outcome = outcome.map_err(io::Error::other)?;
            self.cluster.publish(entry.log_id.index);
            if let Some(responder) = responder {
                responder.send(Decision { outcome });
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let (state, index) = self.cluster.state();
        let position = self.position.lock().clone();
        // The replay starts after the snapshot's index, so a wrong one would skip or repeat commands.
        let labelled = position.last_applied.map_or(0, |id| id.index);
        assert!(
            index == labelled,
            "the state at index {index} would become the snapshot of index {labelled}"
        );
        SnapshotBuilder {
            disk: self.disk.clone(),
            state,
            position,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        // Decode before storing, so that an unreadable snapshot never replaces a valid one.
        let (state, bytes) = decode(snapshot).await.map_err(io::Error::other)?;
        let level = state.image().level();
        self.cluster.level.check(level).map_err(io::Error::other)?;
        self.raise_level(level).await?;
        store(&self.disk, meta.clone(), bytes, true).await?;
        self.adopt(meta, state).map_err(io::Error::other)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let loaded = load(&self.disk).await?;
        Ok(loaded.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Why a snapshot was not decoded.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error(transparent)]
    Malformed(#[from] BadValue),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Decodes a snapshot on a blocking thread, so that a large one does not delay heartbeats.
async fn decode(bytes: Vec<u8>) -> Result<(ClusterState, Vec<u8>), DecodeError> {
    let decoding =
        tokio::task::spawn_blocking(move || Ok((layout::decode_snapshot(&bytes)?, bytes)));
    decoding.await?
}

/// Writes a snapshot of the state as of the builder's creation.
pub(crate) struct SnapshotBuilder {
    disk: Disk,
    state: ClusterState,
    position: Position,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let last = self.position.last_applied;
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: self.position.membership.clone(),
        };
        let state = std::mem::take(&mut self.state);
        // Encode on a blocking thread, so that a large snapshot does not delay heartbeats.
        let bytes = tokio::task::spawn_blocking(move || state.encode()).await?;
        let bytes = store(&self.disk, meta.clone(), bytes, false).await?;
        tracing::info!(
            index = last.map(|id| id.index),
            bytes = bytes.len(),
            "snapshot written"
        );
        Ok(Snapshot {
            meta,
            snapshot: bytes,
        })
    }
}

/// Writes a snapshot in chunks, so that votes and appends can run in between, and then makes it
/// current.
async fn store(
    disk: &Disk,
    meta: SnapshotMeta,
    bytes: Vec<u8>,
    received: bool,
) -> Result<Vec<u8>, StoreError> {
    let bytes = Arc::new(bytes);
    let number = disk.run(|store| Ok(store.next_snapshot_number())).await?;
    let mut chunks = 0u32;
    let mut start = 0usize;
    while start < bytes.len() {
        let end = bytes.len().min(start + SNAPSHOT_CHUNK_BYTES);
        let bytes = bytes.clone();
        let chunk = chunks;
        disk.run(move |store| store.put_snapshot_chunk(number, chunk, &bytes[start..end]))
            .await?;
        chunks = chunks.saturating_add(1);
        start = end;
    }
    let size_bytes = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    let head = SnapshotHead {
        meta,
        number,
        chunks,
        size_bytes,
        crc32c: crc32c::crc32c(&bytes),
    };
    disk.run(move |store| store.commit_snapshot(head, received))
        .await?;
    Ok(Arc::try_unwrap(bytes).unwrap_or_else(|shared| shared.as_ref().clone()))
}

/// Reads the current snapshot and verifies its checksum. If a newer snapshot replaces it meanwhile,
/// reads the newer snapshot instead.
async fn load(disk: &Disk) -> Result<Option<(SnapshotMeta, Vec<u8>)>, StoreError> {
    loop {
        let Some(head) = disk.run(|store| Ok(store.snapshot().cloned())).await? else {
            return Ok(None);
        };
        match load_chunks(disk, &head).await {
            Ok(bytes) if crc32c::crc32c(&bytes) == head.crc32c => {
                return Ok(Some((head.meta, bytes)));
            }
            result => {
                let number = disk
                    .run(|store| Ok(store.snapshot().map(|now| now.number)))
                    .await?;
                if number == Some(head.number) {
                    result?;
                    let reason = "the snapshot's checksum does not match".to_owned();
                    return Err(StoreError::Failed(reason));
                }
            }
        }
    }
}

async fn load_chunks(disk: &Disk, head: &SnapshotHead) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    for chunk in 0..head.chunks {
        let number = head.number;
        let read = disk
            .run(move |store| store.snapshot_chunk(number, chunk))
            .await?;
        bytes.extend_from_slice(&read);
    }
    Ok(bytes)
}
