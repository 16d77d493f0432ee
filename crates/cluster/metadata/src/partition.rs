//! The state of one partition, and the rules by which it changes.
//!
//! Each replica has one state (`replicas.rs`), and the partition has one leadership
//! (`leadership.rs`). The fields are private to this module. A record changes only through
//! [`PartitionRecord::after`] (`event.rs`), and only `elect.rs` makes a replica the leader.
//! `stored.rs` has the form in which records are stored and sent.
//!
//! # Invariants
//! * Every ISR and ELR member has all committed records. A replica enters the ELR only when the ISR
//!   falls below `min.insync.replicas`, which stops the high watermark (guarantee
//!   `acked-means-replicated`, KIP-966).
//! * The ELR is empty whenever there is a leader and the ISR has `min.insync.replicas` members.
//! * An ISR contains an out-of-service broker only if that broker is its sole member.

mod absent;
mod comparison;
mod context;
mod elect;
mod event;
mod inherited;
mod leadership;
mod membership;
mod offline;
mod reassignment;
mod replica_event;
mod replicas;
mod restart;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ottla_types::{BrokerId, LeaderEpoch, PartitionEpoch, ProducerId};

pub(crate) use context::{Context, Electable, TopicRules};
pub(crate) use elect::Election;
pub use event::MISSED_CHANGES_MAX;
pub(crate) use event::{Event, PlacedBy};
pub use inherited::Inherited;
pub(crate) use inherited::{InheritEvent, Undelete};
use leadership::Leadership;
pub use leadership::{AbsentLog, KnownCommits, LogEnd, ReportedLog};
pub(crate) use offline::DirectoryChange;
pub(crate) use reassignment::{MoveEvent, PlacementEvent};
pub(crate) use replica_event::ReplicaEvent;
pub use replicas::Members;
use replicas::{ReplicaState, Replicas};
pub(crate) use restart::{DataState, FoundLog, Restart};
pub use stored::{InvalidPartition, PartitionRecord as StoredPartition};

use crate::{DiskFault, LogComparison, MissedOutage, RestoreSource};

/// The committed state of a partition.
///
/// # Invariants (guarantee `consistent-metadata`)
/// * The leader is in the ISR, unless the topic is deleted.
/// * Without a leader, the ISR may be one fenced broker, or empty after an unclean restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionRecord {
    replicas: Replicas,
    leadership: Leadership,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    recovering: bool,
    possible_loss: bool,
    last_unclean_epoch: Option<LeaderEpoch>,
    adding_replicas: Vec<BrokerId>,
    removing_replicas: Vec<BrokerId>,
    removals: BTreeMap<BrokerId, LeaderEpoch>,
    placement: Placement,
    /// What the log took over from an import, undelete, restore or promotion. `None` if nothing,
    /// never an empty value, so that equal states compare equal.
    inherited: Option<Box<Inherited>>,
}

/// Who decides where a partition's replicas are, and how many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Placement {
    is_pinned: bool,
    is_managed: bool,
    is_balancing: bool,
    awaits_brokers: bool,
    wanted_replicas: Option<u16>,
}

impl PartitionRecord {
    /// Returns the assigned brokers, the preferred leader first.
    #[inline]
    pub fn replicas(&self) -> &[BrokerId] {
        self.replicas.assigned()
    }

    /// Returns the leader, or `None` if the partition is offline.
    #[inline]
    pub fn leader(&self) -> Option<BrokerId> {
        self.leadership.leader()
    }

    /// Returns the leader epoch, which increases when the leader changes or a replica is removed.
    #[inline]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the partition epoch, which increases with every change of this record except of
    /// [`PartitionRecord::rereplicating`].
    #[inline]
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// Returns the committed in-sync replicas.
    #[inline]
    pub fn isr(&self) -> Members<'_> {
        self.replicas
            .members(|replica| replica.state == ReplicaState::InSync)
    }

    /// Returns the eligible leader replicas: they left the ISR while it was below min ISR
    /// (KIP-966).
    #[inline]
    pub fn elr(&self) -> Members<'_> {
        self.replicas
            .members(|replica| replica.state == ReplicaState::Eligible)
    }

    /// Returns the last known ELR: the best election candidates once the ISR and ELR are empty.
    /// They are usually former ISR or ELR members that left while nothing could be committed
    /// (guarantee `leader-completeness`).
    pub fn last_known_elr(&self) -> Members<'_> {
        self.replicas.members(|replica| replica.is_last_known)
    }

    /// Returns the replicas that lost their data and have not rejoined the ISR: the log was
    /// replaced by an empty one or an older copy, or was damaged while it was the last in-sync log
    /// (guarantee `safe-rolling-restart`).
    pub fn rereplicating(&self) -> Members<'_> {
        self.replicas
            .members(|replica| replica.state == ReplicaState::Rereplicating)
    }

    /// Returns the ISR and the ELR together.
    #[inline]
    fn complete_replicas(&self) -> Members<'_> {
        self.replicas.members(|replica| replica.state.is_complete())
    }

    /// Returns whether the replica is in the ISR or ELR, and so has all committed records.
    #[inline]
    pub fn is_complete_on(&self, broker_id: BrokerId) -> bool {
        self.complete_replicas().contains(&broker_id)
    }

    /// Returns whether every replica that is in the ISR, ELR or last known ELR, or is
    /// re-replicating, is assigned to the partition (guarantee `consistent-metadata`).
    pub(crate) fn has_only_assigned_members(&self) -> bool {
        self.replicas.iter().all(|replica| {
            self.replicas().contains(&replica.broker_id)
                || (replica.state == ReplicaState::Behind && !replica.is_last_known)
        })
    }

    /// Returns the fault of the disk that holds this broker's replica, on a broker with several log
    /// directories (docs/internals/storage.md#several-disks).
    pub fn disk_fault(&self, broker_id: BrokerId) -> Option<&DiskFault> {
        self.replicas.get(broker_id)?.disk_fault.as_deref()
    }

    /// Returns every [`PartitionRecord::disk_fault`], ordered by broker id.
    pub fn disk_faults(&self) -> impl Iterator<Item = (BrokerId, &DiskFault)> {
        let replicas = self.replicas.iter();
        replicas.filter_map(|replica| Some((replica.broker_id, replica.disk_fault.as_deref()?)))
    }

    /// Returns the outage since which the replica has not been in the ISR. It may have acknowledged
    /// records that the leader's disk has lost (guarantee `safe-truncation`).
    pub fn missed_outage(&self, broker_id: BrokerId) -> Option<&MissedOutage> {
        self.replicas.get(broker_id)?.missed_outage.as_deref()
    }

    /// Returns the replicas that have a [`PartitionRecord::missed_outage`].
    pub fn uncompared(&self) -> Members<'_> {
        self.replicas
            .members(|replica| replica.missed_outage.is_some())
    }

    /// Returns the log ends that election candidates reported in their current broker epoch.
    pub fn reported_logs(&self) -> &[ReportedLog] {
        self.leadership
            .vacancy()
            .map_or(&[], |vacancy| &vacancy.reported_logs)
    }

    /// Returns the log directories that hold all committed records, but that their broker no longer
    /// runs on, for example because a volume is not mounted (guarantee `leader-completeness`).
    pub fn absent_logs(&self) -> &[AbsentLog] {
        self.leadership.absent_logs()
    }

    /// Returns, from a quorum recovery until the next election, the former ISR and ELR members that
    /// still have their log (guarantee `safe-quorum-recovery`).
    pub fn recovered_isr(&self) -> &[BrokerId] {
        self.leadership
            .vacancy()
            .map_or(&[], |vacancy| &vacancy.recovered_isr)
    }

    /// Returns whether the first election after a quorum recovery is pending.
    pub fn awaits_all_logs(&self) -> bool {
        !self.recovered_isr().is_empty()
    }

    /// Returns whether the last leader lacked committed records (guarantee `safe-truncation`), or
    /// its whole log (guarantee `stale-disks-detected`).
    pub fn leader_was_stale(&self) -> bool {
        self.leadership
            .vacancy()
            .is_some_and(|vacancy| vacancy.leader_was_stale)
    }

    /// Returns whether, since the partition last had a leader, an ISR or ELR member has reported
    /// that its log was never created (docs/internals/replication.md#crash-or-loss).
    pub(crate) fn was_found_unwritten(&self) -> bool {
        self.leadership
            .vacancy()
            .is_some_and(|vacancy| vacancy.was_found_unwritten)
    }

    /// Returns the pending log comparison, in which a follower reports a longer log than the last
    /// leader's (guarantee `safe-truncation`).
    pub fn log_comparison(&self) -> Option<&LogComparison> {
        self.leadership.vacancy()?.log_comparison.as_ref()
    }

    /// Returns the source of a restored partition, until a replica has downloaded its records.
    pub fn restoring(&self) -> Option<&RestoreSource> {
        self.leadership.restore_source()
    }

    /// Returns whether the leader was elected uncleanly and has not reported its log recovered yet.
    pub fn recovering(&self) -> bool {
        self.recovering
    }

    /// Returns whether the last leader was elected because its log was the longest. Such an
    /// election loses the records that no replica still has: records acknowledged without fsync
    /// (guarantee `acked-records-survive`), or records newer than every restored disk snapshot
    /// (guarantee `leader-completeness`).
    pub fn possible_loss(&self) -> bool {
        self.possible_loss
    }

    /// Returns the leader epoch of the last election that was allowed to lose committed records
    /// (unclean or longest-log). Followers may truncate committed records of earlier epochs only
    /// (guarantee `safe-truncation`).
    pub fn last_unclean_epoch(&self) -> Option<LeaderEpoch> {
        self.last_unclean_epoch
    }

    #[inline]
    pub fn adding_replicas(&self) -> &[BrokerId] {
        &self.adding_replicas
    }

    #[inline]
    pub fn removing_replicas(&self) -> &[BrokerId] {
        &self.removing_replicas
    }

    /// Returns, for each broker that a reassignment has ever removed, the leader epoch of its last
    /// removal: its evidence that it may delete its log (guarantee `no-unrequested-deletion`). The
    /// entry stays if the broker is added again.
    pub fn removals(&self) -> &BTreeMap<BrokerId, LeaderEpoch> {
        &self.removals
    }

    /// Returns whether an operator gave this partition of an internal topic fewer replicas than it
    /// could have. Its replication factor then does not rise by itself (guarantee
    /// `no-unrequested-deletion`).
    pub fn replicas_pinned(&self) -> bool {
        self.placement.is_pinned
    }

    /// Returns whether the balancer may move the replicas for load balancing. It may not if a
    /// client assigned them, or if they were placed before feature level 2.
    pub fn managed(&self) -> bool {
        self.placement.is_managed
    }

    /// Returns whether the balancer started the reassignment in progress, so that its throttle
    /// applies.
    pub fn balancing(&self) -> bool {
        self.placement.is_balancing
    }

    /// Returns the replication factor that the balancer is to reach, or `None` if the replica list
    /// already shows the intended factor.
    pub fn wanted_replicas(&self) -> Option<u16> {
        self.placement.wanted_replicas
    }

    /// Returns whether the partition lacks the default number of replicas only because the cluster
    /// has had too few brokers so far.
    pub fn awaits_brokers(&self) -> bool {
        self.placement.awaits_brokers
    }

    pub(crate) fn has_disk_faults(&self) -> bool {
        self.disk_faults().next().is_some()
    }

    /// Returns whether the stored form has a field that level 1 lacks.
    pub(crate) fn has_level_2_fields(&self) -> bool {
        self.restoring().is_some()
            || self.inherited().promotion.is_some()
            || self.log_comparison().is_some()
            || !self.uncompared().is_empty()
            || self.has_disk_faults()
            || self
                .reported_logs()
                .iter()
                .any(|log| log.log_start_offset.is_some() || log.commits.is_some())
            || self.managed()
            || self.balancing()
            || self.wanted_replicas().is_some()
    }

    /// Returns what the log has inherited from an import, an undelete, a restore or a promotion.
    #[inline]
    pub fn inherited(&self) -> &Inherited {
        self.inherited.as_deref().unwrap_or(Inherited::NOTHING)
    }

    /// Returns whether a transaction marker of this producer was stored since the partition was
    /// soft-deleted. Only the first such marker can belong to a transaction that is open in the
    /// log.
    pub fn has_missed_marker(&self, producer_id: ProducerId) -> bool {
        self.inherited().missed_markers.iter().any(|marker| {
            marker.producer_id == producer_id && marker.leader_epoch == self.leader_epoch
        })
    }

    /// Returns whether the broker is in the ISR or ELR, has reported its log end, or is the
    /// candidate of a log comparison.
    pub(crate) fn involves(&self, broker: BrokerId) -> bool {
        self.is_complete_on(broker)
            || self
                .reported_logs()
                .iter()
                .any(|log| log.broker_id == broker)
            || self
                .log_comparison()
                .is_some_and(|log_comparison| log_comparison.candidate == broker)
    }

    /// Returns the election candidates for when the ISR and ELR are empty: the last known ELR, or
    /// all replicas if that is empty too.
    pub(crate) fn candidates(&self) -> Vec<BrokerId> {
        if self.last_known_elr().is_empty() {
            self.replicas().to_vec()
        } else {
            self.last_known_elr().to_vec()
        }
    }

    /// Returns whether this broker's replica can be elected without an operator, once it is available.
    /// Its log must then not be replaced by an empty one before the controller knows of the loss.
    pub fn expects_log_on(&self, broker: BrokerId) -> bool {
        self.is_complete_on(broker)
            || self.recovered_isr().contains(&broker)
            || self.absent_logs().iter().any(|log| log.broker_id == broker)
    }

    /// Returns whether a future leader election may rely on this broker's replica.
    pub fn counts_on(&self, broker: BrokerId) -> bool {
        self.involves(broker)
            || self.last_known_elr().contains(&broker)
            || self.complete_replicas().is_empty() && self.candidates().contains(&broker)
    }
}
