//! Immutable partition snapshots, published by the shards and readable from any thread.
//!
//! # Invariants
//! * `log_start <= last_stable_offset <= high_watermark <= log_end` in every snapshot (guarantee
//!   `monotonic-offsets`).
//! * A fetch registers before it reads the view, and a shard publishes before it wakes fetches, so
//!   no wake-up is lost.

use std::{any::Any, sync::Arc};

use parking_lot::Mutex;

use ottla_replication::lineage::EpochStart;
use ottla_storage::LogReader;
use ottla_types::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerEpoch, ProducerId};

use crate::{
    api::{LeaderHint, NotServed, ReplicaRole, ReplicaStatus},
    append_condition::VerificationGuard,
    policy::{Appender, FirstOffset},
};

/// A replica's role and offsets at the end of a shard round.
#[derive(Clone, Default)]
pub struct View {
    pub role: ReplicaRole,
    /// Whether the replica's log has failed or was closed.
    pub failed: bool,
    /// Whether the log has no files yet, so that there is nothing to checkpoint or scrub.
    pub is_unwritten: bool,
    pub leader: LeaderHint,
    pub leader_epoch: LeaderEpoch,
    pub epoch_start_offset: Option<Offset>,
    /// The start of the local log; see [`View::first_offset`].
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
    pub flushed_offset: Offset,
    /// How often the log was truncated before these offsets were read.
    pub truncations: u32,
    pub epochs: Arc<[EpochStart]>,
    pub isr: Arc<[BrokerId]>,
    /// The partition epoch of `isr`. Set only on the leader.
    pub partition_epoch: PartitionEpoch,
    pub min_isr: usize,
    pub reader: Option<LogReader>,
    /// Whether the log has corrupt records that no other replica is known to have.
    pub has_lost_records: bool,
    pub transactions: TransactionView,
    pub read_replicas: ReadReplicas,
    pub appender: Appender,
    pub first_offset: FirstOffset,
    /// The log start offset that this leader proposes; see [`crate::Proposals`].
    pub proposed_start: Offset,
    /// See [`crate::Policy::origin`].
    pub policy_origin: Option<Arc<dyn Any + Send + Sync>>,
}

/// The followers that serve consumers (KIP-392), as far as this replica knows.
#[derive(Clone, Default)]
pub struct ReadReplicas {
    /// The first offset that this replica serves as a follower, if it does.
    pub serves_from: Option<Offset>,
    /// The followers that offer to serve consumers, each with its first offset. Set only on a
    /// leader with a replica selector.
    pub offers: Option<Arc<[(BrokerId, Offset)]>>,
}

impl ReadReplicas {
    pub fn offers(&self) -> &[(BrokerId, Offset)] {
        self.offers.as_deref().unwrap_or_default()
    }
}

/// The published transaction state of a replica.
#[derive(Clone, Default)]
pub struct TransactionView {
    pub last_stable_offset: Offset,
    /// The version of the log's aborted transaction index that matches this view.
    pub aborted_version: u64,
    /// The producers of the oldest open transactions. Set only on the leader.
    pub open: Option<Arc<[(ProducerId, ProducerEpoch)]>>,
}

impl TransactionView {
    pub fn open(&self) -> &[(ProducerId, ProducerEpoch)] {
        self.open.as_deref().unwrap_or_default()
    }
}

impl View {
    /// Returns the log start offset that clients see.
    #[inline]
    pub fn first_offset(&self) -> Offset {
        let first = self.first_offset.given(self.log_start_offset);
        first.min(self.high_watermark)
    }

    /// Returns the present size of the log, which may have changed since this view.
    pub fn size_bytes(&self) -> u64 {
        self.reader.as_ref().map_or(0, LogReader::size_bytes)
    }

    /// Returns the offset below which every transaction has a replicated marker (guarantee
    /// `read-committed-isolation`).
    pub fn last_stable_offset(&self) -> Offset {
        // The transaction state is not refreshed after the log has failed.
        self.transactions
            .last_stable_offset
            .max(self.log_start_offset)
            .min(self.high_watermark)
    }

    /// Returns the guard for verifying a write, or `None` if the producer's transaction is open.
    pub fn verification_guard(
        &self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Option<VerificationGuard> {
        (!self.transactions.open().contains(&(producer_id, epoch))).then(|| VerificationGuard {
            leader_epoch: (self.role == ReplicaRole::Leader).then_some(self.leader_epoch),
            log_end_offset: self.log_end_offset,
        })
    }

    /// Panics if the view's offsets are out of order (guarantee `monotonic-offsets`), because
    /// fetches would return wrong data.
    pub fn check(&self) {
        let start = self.log_start_offset;
        let end = self.log_end_offset;
        let stable = self.transactions.last_stable_offset;
        let high_watermark = self.high_watermark;
        assert!(
            (start..=end).contains(&high_watermark) && (stable <= high_watermark || self.failed),
            "offsets are out of order: log {start}..{end}, last stable offset {stable}, \
             high watermark {high_watermark}"
        );
    }

    /// Checks that this replica is the leader, in `epoch` if the client supplied one.
    ///
    /// # Errors
    /// It does not lead in that epoch, or serves no clients yet.
    pub fn check_leader(&self, epoch: Option<LeaderEpoch>) -> Result<(), NotServed> {
        if self.role != ReplicaRole::Leader {
            return Err(NotServed::NotLeader(self.leader));
        }
        if self.appender == Appender::Nobody {
            return Err(NotServed::NotLeader(None));
        }
        self.check_epoch(epoch)
    }

    /// Checks the client's current leader epoch against this replica's (KIP-320).
    ///
    /// # Errors
    /// The epochs differ.
    pub fn check_epoch(&self, epoch: Option<LeaderEpoch>) -> Result<(), NotServed> {
        match epoch {
            Some(epoch) if epoch < self.leader_epoch => {
                Err(NotServed::FencedLeaderEpoch(self.leader))
            }
            Some(epoch) if epoch > self.leader_epoch => Err(NotServed::UnknownLeaderEpoch),
            Some(_) | None => Ok(()),
        }
    }

    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            purged_offset: self
                .reader
                .as_ref()
                .map_or(Offset::ZERO, |reader| reader.cleaner_marks().known_purged()),
            role: self.role,
            leader_epoch: self.leader_epoch,
            epoch_start_offset: self.epoch_start_offset,
            log_start_offset: self.log_start_offset,
            high_watermark: self.high_watermark,
            log_end_offset: self.log_end_offset,
            flushed_offset: self.flushed_offset,
            size_bytes: self.size_bytes(),
            isr: self.isr.to_vec(),
        }
    }
}

/// The latest view of a partition. The lock is held only to copy a pointer or to assign fields. An
/// `ArcSwap` would inspect every thread of the process on each store, several times per append.
#[derive(Default)]
pub struct PublishedView(Mutex<Arc<View>>);

impl PublishedView {
    pub fn load(&self) -> Arc<View> {
        Arc::clone(&self.0.lock())
    }

    /// Changes the view in place, or a copy of it while a reader still has it. `change` must not
    /// block, and so must not drop a [`LogReader`], which can close files.
    pub fn update<T>(&self, change: impl FnOnce(&mut View) -> T) -> T {
        change(Arc::make_mut(&mut self.0.lock()))
    }
}
