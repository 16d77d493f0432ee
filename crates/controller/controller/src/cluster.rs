//! The applied cluster metadata, written by the raft state machine and read by the services.
//!
//! # Invariants
//! * Only committed entries are applied, in order; `index` is the last of them (guarantee
//!   `durable-metadata`).
//! * The lock is never held across an await or disk access.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::watch;

use ottla_metadata::{ClusterState, Command, Image, Outcome, Position, Record};
use ottla_types::{BrokerId, Levels, UnsupportedLevel};

use crate::{audit, changes::Changes, counts::PartitionCounts, level::OwnLevel};

/// The data that brings a subscribed broker up to the latest metadata index.
#[derive(Debug)]
pub(crate) enum Update {
    /// Encoded records by log index, which bring the broker up to `index`.
    Records {
        entries: Vec<(u64, Bytes)>,
        index: u64,
    },
    Image(Box<Image>),
}

struct Applied {
    state: ClusterState,
    index: u64,
    /// Increases whenever the state changes, which not every entry does.
    revision: u64,
    changes: Changes,
    counts: PartitionCounts,
    /// Whether the stored log is being replayed at startup. Replayed changes are not written to the
    /// audit log again.
    is_replaying: bool,
}

/// The controller's applied metadata, shared between its tasks.
pub(crate) struct Cluster {
    applied: RwLock<Applied>,
    index: watch::Sender<u64>,
    cluster_id: Arc<OnceLock<String>>,
    /// The ids of the quorum's formation and recoveries. Set from the metadata, or on an empty
    /// controller by the first Raft message (guarantee `safe-quorum-recovery`).
    pub(crate) lineage: Arc<OnceLock<Bytes>>,
    pub(crate) level: Arc<OwnLevel>,
}

impl Cluster {
    /// Creates an empty state. The shared `cluster_id` is set once the metadata has one.
    pub(crate) fn new(cluster_id: Arc<OnceLock<String>>, supported: Levels) -> Cluster {
        let applied = Applied {
            state: ClusterState::default(),
            index: 0,
            revision: 0,
            changes: Changes::default(),
            counts: PartitionCounts::default(),
            is_replaying: true,
        };
        Cluster {
            applied: RwLock::new(applied),
            index: watch::Sender::new(0),
            cluster_id,
            lineage: Arc::default(),
            level: Arc::new(OwnLevel::new(supported)),
        }
    }

    /// Applies one committed command. Subscribers are notified by [`Cluster::publish`].
    pub(crate) fn apply(
        &self,
        index: u64,
        command: &Command,
        live: &BTreeSet<BrokerId>,
    ) -> Result<Outcome, UnsupportedLevel> {
        let mut guard = self.applied.write();
        let applied = &mut *guard;
        let decided = applied.state.apply(index, command, live);
        self.level.set(applied.state.image().level())?;
        for record in &decided.records {
            applied.counts.record(record);
        }
        if !decided.records.is_empty() {
            applied.revision += 1;
            // Drop the vector's spare capacity, which the buffer's byte limit would not count.
            let encoded = Record::encode_for_brokers(&decided.records).into_boxed_slice();
            applied.changes.push(index, encoded.into());
        }
        applied.index = index;
        let is_new = !applied.is_replaying;
        drop(guard);
        if is_new {
            audit::log_changes(index, command, &decided.records);
        }
        Ok(decided.outcome)
    }

    /// Notes that the entries which were committed before this start have been applied.
    pub(crate) fn end_replay(&self) {
        self.applied.write().is_replaying = false;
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
    pub(crate) fn install(&self, state: ClusterState, index: u64) -> Result<(), UnsupportedLevel> {
        self.level.set(state.image().level())?;
        {
            let mut applied = self.applied.write();
            applied.counts = PartitionCounts::of(state.image());
            applied.changes = Changes::starting_at(index);
            applied.state = state;
            applied.revision += 1;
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

    pub(crate) fn index_changes(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    pub(crate) fn index(&self) -> u64 {
        *self.index.borrow()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.applied.read().revision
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

    /// Returns whether the applied metadata includes everything up to a broker's position
    /// (guarantee `safe-quorum-recovery`).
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

/// Returns [`Image::lineage`] as controllers send it.
pub(crate) fn lineage_bytes(image: &Image) -> Bytes {
    let ids = image.lineage().into_iter();
    ids.flat_map(uuid::Uuid::into_bytes).collect()
}

pub(crate) fn no_records() -> Bytes {
    Bytes::from(Record::encode_all(&[]))
}
