//! The applied cluster metadata, written by the raft state machine and read by the services.
//!
//! # Invariants
//! * Only committed entries are applied, in order; `index` is the last of them (C-1).
//! * The lock is never held across an await or disk access.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::watch;

use ottla_metadata::{ClusterState, Command, Image, Outcome, Position, Record};
use ottla_types::BrokerId;

use crate::{changes::Changes, counts::PartitionCounts};

/// The newest `metadata.version` whose commands this code knows how to apply: Kafka's 4.3-IV0.
/// Clusters formed at level 27 keep it, and have the same formats and features.
pub(crate) const METADATA_VERSION: i16 = 30;

/// The data that brings a subscribed broker up to the latest metadata index.
#[derive(Debug)]
pub(crate) enum Update {
    /// Encoded records by log index, which bring the broker up to `index`.
    Records {
        entries: Vec<(u64, Bytes)>,
        index: u64,
    },
    /// A full snapshot of the metadata image.
    Image(Box<Image>),
}

struct Applied {
    state: ClusterState,
    index: u64,
    changes: Changes,
    counts: PartitionCounts,
}

/// The reason why a committed entry cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApplyError {
    /// The cluster has finalized a `metadata.version` that this binary does not support.
    #[error("metadata.version {found} is finalized, this program knows {METADATA_VERSION}")]
    UnknownMetadataVersion { found: i16 },
}

/// The controller's applied metadata, shared between its tasks.
pub(crate) struct Cluster {
    applied: RwLock<Applied>,
    index: watch::Sender<u64>,
    cluster_id: Arc<OnceLock<String>>,
    /// Set from the metadata, or on an empty controller by the first raft message (C-16).
    pub(crate) lineage: Arc<OnceLock<Bytes>>,
}

impl Cluster {
    /// Creates an empty state. The shared `cluster_id` is set once the metadata has one.
    pub(crate) fn new(cluster_id: Arc<OnceLock<String>>) -> Cluster {
        let applied = Applied {
            state: ClusterState::default(),
            index: 0,
            changes: Changes::default(),
            counts: PartitionCounts::default(),
        };
        Cluster {
            applied: RwLock::new(applied),
            index: watch::Sender::new(0),
            cluster_id,
            lineage: Arc::default(),
        }
    }

    /// Applies one committed command. Subscribers are notified by [`Cluster::publish`].
    pub(crate) fn apply(
        &self,
        index: u64,
        command: &Command,
        live: &BTreeSet<BrokerId>,
    ) -> Result<Outcome, ApplyError> {
        let mut guard = self.applied.write();
        let applied = &mut *guard;
        let decided = applied.state.apply(index, command, live);
        check_version(applied.state.image())?;
        for record in &decided.records {
            applied.counts.record(record);
        }
        if !decided.records.is_empty() {
            applied
                .changes
                .push(index, Bytes::from(ottla_metadata::encode(&decided.records)));
        }
        applied.index = index;
        Ok(decided.outcome)
    }

    /// Notifies subscribers that all entries up to `index` are applied, including those without a
    /// command.
    pub(crate) fn publish(&self, index: u64) {
        let known = {
            let mut applied = self.applied.write();
            applied.index = applied.index.max(index);
            applied.state.image().cluster_id.clone()
        };
        if let Some(known) = known {
            // The cluster id never changes, so only the first call sets it.
            self.cluster_id.get_or_init(|| known);
            let lineage = || self.read(|image, _| lineage_bytes(image));
            self.lineage.get_or_init(lineage);
        }
        self.index.send_replace(index);
    }

    /// Replaces the state with a snapshot taken at `index`.
    pub(crate) fn install(&self, state: ClusterState, index: u64) -> Result<(), ApplyError> {
        check_version(state.image())?;
        {
            let mut applied = self.applied.write();
            applied.counts = PartitionCounts::of(state.image());
            applied.changes = Changes::starting_at(index);
            applied.state = state;
            applied.index = index;
        }
        self.publish(index);
        Ok(())
    }

    /// Returns a copy of the state and its index, for a snapshot.
    pub(crate) fn state(&self) -> (ClusterState, u64) {
        let applied = self.applied.read();
        (applied.state.clone(), applied.index)
    }

    /// Returns a receiver of the last applied index.
    pub(crate) fn index_changes(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// Returns the last applied index.
    pub(crate) fn index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Returns the records or snapshot that bring a broker at index `from` up to date.
    pub(crate) fn update_from(&self, from: u64) -> Update {
        let applied = self.applied.read();
        match applied.changes.after(from) {
            Some(entries) if from > 0 => Update::Records {
                entries,
                index: applied.index,
            },
            _ => {
                let mut image = applied.state.image().clone();
                image.index = applied.index;
                Update::Image(Box::new(image))
            }
        }
    }

    /// Returns whether the applied metadata includes everything up to a broker's position (C-18).
    pub(crate) fn has_passed(&self, position: Position) -> bool {
        let applied = self.applied.read();
        applied
            .state
            .image()
            .history
            .contains(position, applied.index)
    }

    /// Runs a short closure on the image and the partition counts under the read lock.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Image, &PartitionCounts) -> T) -> T {
        let applied = self.applied.read();
        read(applied.state.image(), &applied.counts)
    }
}

fn check_version(image: &Image) -> Result<(), ApplyError> {
    match image.features.get("metadata.version") {
        Some(&found) if found > METADATA_VERSION => {
            Err(ApplyError::UnknownMetadataVersion { found })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns [`Image::lineage`] as controllers send it.
pub(crate) fn lineage_bytes(image: &Image) -> Bytes {
    let ids = image.lineage().into_iter();
    ids.flat_map(uuid::Uuid::into_bytes).collect()
}

/// Returns an encoded empty record list.
pub(crate) fn no_records() -> Bytes {
    Bytes::from(ottla_metadata::encode::<Vec<Record>>(&Vec::new()))
}
