//! The only transition function of a partition: it applies an event, and then bumps the leader and
//! partition epochs as needed (guarantee `ids-never-reused`).

use ottla_types::{BrokerId, LeaderEpoch, Level, PartitionEpoch};

use super::context::{Context, Electable};
use super::elect::{self, Election};
use super::inherited::{self, InheritEvent};
use super::membership::clear_elr_at_min_isr;
use super::reassignment::{self, MoveEvent, PlacementEvent};
use super::replica_event::{self, ReplicaEvent};
use super::replicas::Replica;
use super::restart::{self, FoundLog, Restart};
use super::{PartitionRecord, comparison};

/// The assumed maximum number of changes to one partition that the surviving controller of a quorum
/// recovery has missed. The recovery raises the partition's epochs by this much. If more were
/// missed, starting brokers report the epochs in their logs.
pub const MISSED_CHANGES_MAX: i32 = 1_000_000;

/// Everything that can change a partition.
pub(crate) enum Event<'a> {
    Replica(BrokerId, ReplicaEvent<'a>, Context<'a>),
    /// A broker has registered again while the topic is soft-deleted.
    RestartedWhileSoftDeleted(&'a Restart<'a>, FoundLog<'a>),
    Election(Election, Context<'a>),
    Move(MoveEvent<'a>, Context<'a>),
    Placement(PlacementEvent),
    Inherit(InheritEvent<'a>),
    /// `min.insync.replicas` has changed.
    MinIsrChanged(Context<'a>),
    /// The controller quorum was recovered from one survivor (guarantee `safe-quorum-recovery`).
    QuorumRecovered(Level),
    /// The leader epoch jumps to this value, because lower epochs may already be in use, for
    /// example in a mirror's source or before a controller restore (guarantee `ids-never-reused`,
    /// docs/internals/copies.md#mirrors).
    LeaderEpochRaised(LeaderEpoch),
    /// The record is about to be committed. This last step notes which replicas have missed an
    /// outage (guarantee `safe-truncation`).
    Committing {
        /// The partition's previous state; `None` for a new or undeleted partition.
        replaces: Option<&'a PartitionRecord>,
        level: Level,
    },
}

/// How an event changes the leader epoch and the partition epoch.
#[derive(Clone, Copy)]
enum Fencing {
    /// Each epoch is bumped only if the change requires it.
    AsNeeded,
    /// The partition epoch moves even without a change. This fences an earlier proposal whose
    /// outcome the leader does not know (guarantee `isr-completeness`).
    Proposals,
    /// Both epochs are set even if nothing else changes, which invalidates all earlier
    /// acknowledgements of followers (guarantee `safe-reassignment`).
    To(LeaderEpoch, PartitionEpoch),
    /// Neither epoch is bumped, because no replica acts on the change yet: the record is not
    /// committed, or its topic is soft-deleted.
    Nothing,
}

/// Who has chosen the replicas of a new partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlacedBy {
    Client,
    Controller,
    /// See [`PartitionRecord::awaits_brokers`].
    ControllerWithTooFewBrokers,
}

impl PartitionRecord {
    /// Returns a partition's initial state. The ISR has only brokers that can serve now, so that a
    /// fenced or failing broker does not delay the first acknowledgement.
    pub(crate) fn new(
        replicas: Vec<BrokerId>,
        startable: &Electable,
        placed_by: PlacedBy,
        is_pinned: bool,
    ) -> PartitionRecord {
        let mut isr = replicas.clone();
        isr.retain(|id| startable.brokers.contains(id));
        let mut record = PartitionRecord::default();
        record.replicas.assign(replicas);
        record.placement.is_managed = placed_by != PlacedBy::Client;
        record.placement.awaits_brokers = placed_by == PlacedBy::ControllerWithTooFewBrokers;
        record.placement.is_pinned = is_pinned;
        elect::start(&mut record, &isr, startable);
        record
    }

    /// Returns the state after an event, or `None` if the event is refused or changes nothing.
    ///
    /// # Panics
    /// If the rules would elect a leader outside the ISR or lower an epoch. No command can cause
    /// either, and brokers that acted on such a record could lose committed records (guarantees
    /// `ids-never-reused`, `consistent-metadata`).
    pub(crate) fn after(&self, event: Event<'_>) -> Option<PartitionRecord> {
        let fencing = self.fencing(&event);
        let mut next = self.clone();
        match event {
            Event::Replica(broker_id, event, cx) => {
                replica_event::on_event(&mut next, broker_id, event, cx)?;
            }
            Event::RestartedWhileSoftDeleted(restart, log) => {
                restart::on_restart_while_soft_deleted(&mut next, restart, log);
            }
            Event::Election(election, cx) => {
                elect::on_request(&mut next, election, cx);
                reassignment::complete(&mut next, cx);
            }
            Event::Move(event, cx) => reassignment::on_move(&mut next, event, cx)?,
            Event::Placement(event) => reassignment::on_placement(&mut next, event),
            Event::Inherit(event) => inherited::on_event(&mut next, event)?,
            Event::MinIsrChanged(cx) => {
                // The high watermark may advance again, and a waiting reassignment may complete.
                clear_elr_at_min_isr(&mut next, cx.rules.min_isr_of(self));
                reassignment::complete(&mut next, cx);
            }
            Event::QuorumRecovered(level) => restart::on_quorum_recovery(&mut next, level),
            Event::LeaderEpochRaised(_) => restart::doubt_restore(&mut next),
            Event::Committing { replaces, level } => {
                if comparison::is_enabled(level) {
                    comparison::track(replaces, &mut next);
                }
            }
        }
        let next = self.fence(next, fencing)?;
        let new_leader = next.leader().filter(|_| next.leader() != self.leader());
        assert!(
            new_leader.is_none_or(|leader| next.isr().contains(&leader)),
            "consistent-metadata: a leader was elected outside the ISR: {self:?} to {next:?}"
        );
        // `Fencing::Nothing` is exempt, because an import or restore sets the first leader epoch
        // from its command.
        assert!(
            matches!(fencing, Fencing::Nothing)
                || (next.leader_epoch >= self.leader_epoch
                    && next.partition_epoch >= self.partition_epoch),
            "ids-never-reused: an epoch fell: {self:?} to {next:?}"
        );
        Some(next)
    }

    fn fencing(&self, event: &Event<'_>) -> Fencing {
        let to = |leader_epoch| Fencing::To(leader_epoch, self.partition_epoch.next());
        match event {
            Event::Replica(_, ReplicaEvent::ProposedIsr { .. }, _) => Fencing::Proposals,
            Event::Replica(_, ReplicaEvent::Damaged | ReplicaEvent::FoundLeaderStale, _)
            | Event::Inherit(InheritEvent::Undeleted(..)) => to(self.leader_epoch.next()),
            // Skip a leader epoch, which makes the leader reinitialize its state and drop its
            // pending requests (docs/internals/copies.md#mirrors).
            Event::Inherit(InheritEvent::Promoted(_)) => to(self.leader_epoch.next().next()),
            Event::LeaderEpochRaised(epoch) => to(*epoch),
            Event::QuorumRecovered(_) => {
                let skip = |epoch: i32| epoch.saturating_add(MISSED_CHANGES_MAX);
                Fencing::To(
                    LeaderEpoch::saturating(skip(self.leader_epoch.get())),
                    PartitionEpoch::saturating(skip(self.partition_epoch.get())),
                )
            }
            Event::Inherit(
                InheritEvent::Imported { .. }
                | InheritEvent::Restoring { .. }
                | InheritEvent::MarkerMissed(_),
            )
            | Event::RestartedWhileSoftDeleted(..)
            | Event::Committing { .. } => Fencing::Nothing,
            Event::Replica(..)
            | Event::Inherit(InheritEvent::Downloaded(_))
            | Event::Election(..)
            | Event::Move(..)
            | Event::Placement(_)
            | Event::MinIsrChanged(_) => Fencing::AsNeeded,
        }
    }

    /// Sets the leader and partition epochs of `next`. Returns `None` if there is nothing to
    /// commit.
    fn fence(&self, mut next: PartitionRecord, fencing: Fencing) -> Option<PartitionRecord> {
        match fencing {
            Fencing::To(leader_epoch, partition_epoch) => {
                next.leader_epoch = leader_epoch;
                next.partition_epoch = partition_epoch;
            }
            Fencing::AsNeeded | Fencing::Nothing if next == *self => return None,
            Fencing::AsNeeded if !self.needs_new_epoch(&next) => {}
            Fencing::AsNeeded | Fencing::Proposals => self.bump_epochs(&mut next),
            Fencing::Nothing => {}
        }
        Some(next)
    }

    fn bump_epochs(&self, next: &mut PartitionRecord) {
        let mut removed = self.replicas().to_vec();
        removed.retain(|id| !next.replicas().contains(id));
        // A removed replica deletes its log, so a new leader epoch must invalidate its
        // acknowledgements (guarantee `safe-reassignment`).
        if self.leader() != next.leader() || !removed.is_empty() {
            next.leader_epoch = self.leader_epoch.next();
        }
        // Record no removal for a replica that missed an outage and may have more records than the
        // leader. Its broker then keeps the log as a stray instead of deleting it (guarantee
        // `safe-truncation`).
        removed.retain(|id| self.missed_outage(*id).is_none() || self.adding_replicas.contains(id));
        next.removals
            .extend(removed.into_iter().map(|id| (id, next.leader_epoch)));
        next.partition_epoch = self.partition_epoch.next();
    }

    /// Returns whether the change to `after` must bump the partition epoch. Replication ignores
    /// which replicas are marked as re-replicating, so a change of only that mark must not
    /// invalidate the leader's ISR proposal.
    pub(crate) fn needs_new_epoch(&self, after: &PartitionRecord) -> bool {
        if self.rereplicating() == after.rereplicating() {
            return self != after;
        }
        let without_rereplications = |record: &PartitionRecord| {
            let mut record = record.clone();
            record.replicas.update_known(Replica::end_rereplication);
            record
        };
        without_rereplications(self) != without_rereplications(after)
    }
}
