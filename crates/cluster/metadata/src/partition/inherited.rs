//! How a partition takes over an existing log: by an import, an undelete, a restore or the
//! promotion of a mirror.

use uuid::Uuid;

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, LeaderEpoch, Level, TopicId};

use super::comparison;
use super::context::Context;
use super::elect::{lead_alone, start};
use super::leadership::Leadership;
use super::membership::{replace_isr, restrict};
use super::reassignment::forget_finished_move;
use super::replicas::Replica;
use super::restart::end_doubted_restore;
use super::{PartitionRecord, Placement};
use crate::decision::Decision;
use crate::{MissedMarker, Promotion, RestoreSource};

/// What a partition's log took over from an import, undelete, restore or promotion. Several can
/// apply, because an imported topic may be deleted, undeleted and then restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inherited {
    /// The stray directory that the first leader takes as its log, if the partition was imported.
    pub imported_from: Option<Uuid>,
    /// The last leader epoch of an imported or restored log. Its producers may be another cluster's
    /// (guarantee `ids-never-reused`).
    pub imported_epoch: Option<LeaderEpoch>,
    /// The topic id of the imported stray log. Group offsets committed under that id stay valid.
    pub former_topic_id: Option<TopicId>,
    /// Whether the partition was undeleted, so that no ISR member may start with an empty log
    /// (guarantee `complete-undelete`).
    pub undeleted: bool,
    /// The markers of transactions that ended while the partition was soft-deleted, oldest first.
    pub missed_markers: Vec<MissedMarker>,
    /// Where the copied records end, if the partition was mirrored and promoted. It is never
    /// cleared.
    pub promotion: Option<Box<Promotion>>,
}

impl Inherited {
    pub(super) const NOTHING: &Inherited = &Inherited {
        imported_from: None,
        imported_epoch: None,
        former_topic_id: None,
        undeleted: false,
        missed_markers: Vec::new(),
        promotion: None,
    };

    pub(super) fn unless_empty(self) -> Option<Box<Inherited>> {
        (self != *Inherited::NOTHING).then(|| Box::new(self))
    }
}

/// A step by which a partition inherits a log.
pub(crate) enum InheritEvent<'a> {
    /// A new partition takes a stray directory on the broker `leader` as its log. That broker
    /// replaces the replica at index `replaces` of the assignment.
    Imported {
        leader: BrokerId,
        replaces: usize,
        stray_id: Uuid,
        topic_id: Option<TopicId>,
        last_epoch: LeaderEpoch,
    },
    /// A new partition is to download a log that ends in `last_epoch`.
    Restoring {
        source: RestoreSource,
        last_epoch: LeaderEpoch,
    },
    /// This broker is the first to have downloaded the restored log.
    Downloaded(BrokerId),
    /// A transaction has ended while the partition is soft-deleted.
    MarkerMissed(MissedMarker),
    Undeleted(Undelete<'a>, Context<'a>),
    /// The partition stops being mirrored, and becomes writable.
    Promoted(Promotion),
}

/// The state of the cluster into which a partition is undeleted.
pub(crate) struct Undelete<'a> {
    /// The former ISR and ELR members whose log is intact, in the order of the assignment.
    pub(crate) intact: &'a [BrokerId],
    /// The replicas whose broker is still registered.
    pub(crate) registered: Vec<BrokerId>,
    pub(crate) staying_brokers: usize,
    pub(crate) level: Level,
}

impl PartitionRecord {
    /// Returns whether the partition is being restored according to metadata that may be outdated,
    /// after a quorum recovery or a controller restore. The partition may then have been in service
    /// already.
    pub fn restore_may_have_ended(&self) -> bool {
        self.restoring().is_some_and(|source| source.may_have_ended)
    }

    /// Returns the first state of this partition in a cluster that is restored from a backup.
    #[must_use]
    pub fn restored(
        &self,
        replicas: Vec<BrokerId>,
        leader_epoch: LeaderEpoch,
        source: RestoreSource,
    ) -> PartitionRecord {
        let inherited = Inherited {
            imported_from: None,
            undeleted: false,
            ..self.inherited().clone()
        };
        let mut record = PartitionRecord {
            leadership: Leadership::Restoring(Box::new(source)),
            leader_epoch,
            placement: Placement {
                is_balancing: false,
                ..self.placement
            },
            inherited: inherited.unless_empty(),
            ..PartitionRecord::default()
        };
        record.replicas.assign(replicas);
        record
    }
}

/// Applies an import, restore, undelete or promotion event. Returns `None` if the event does not
/// apply.
pub(super) fn on_event(record: &mut PartitionRecord, event: InheritEvent<'_>) -> Option<()> {
    let mut inherited = record.inherited().clone();
    match event {
        InheritEvent::Imported {
            leader,
            replaces,
            stray_id,
            topic_id,
            last_epoch,
        } => {
            let mut replicas = record.replicas().to_vec();
            replicas.remove(replaces);
            replicas.insert(0, leader);
            restrict(record, replicas.clone());
            lead_alone(record, leader, 1);
            if active(Mutant::ImportKeepsFullIsr) {
                replace_isr(record, &replicas, 1);
            }
            record.leader_epoch = last_epoch.next();
            inherited.imported_from = Some(stray_id);
            inherited.imported_epoch = Some(last_epoch);
            inherited.former_topic_id = topic_id;
        }
        InheritEvent::Restoring { source, last_epoch } => {
            record.leadership = Leadership::Restoring(Box::new(source));
            record.replicas.update_known(Replica::mark_behind);
            record.leader_epoch = last_epoch.next();
            // The producers of the restored topic may still be running, and may write to this topic
            // too (guarantee `ids-never-reused`).
            inherited.imported_epoch = Some(last_epoch);
        }
        InheritEvent::Downloaded(broker_id) => {
            let may_have_ended = record.restoring()?.may_have_ended;
            if !record.replicas().contains(&broker_id) || record.is_offline_on(broker_id) {
                return None;
            }
            if may_have_ended {
                end_doubted_restore(record, broker_id)?;
            } else {
                lead_alone(record, broker_id, 1);
            }
        }
        InheritEvent::MarkerMissed(marker) => {
            if inherited.missed_markers.contains(&marker) {
                return None;
            }
            inherited.missed_markers.push(marker);
        }
        InheritEvent::Undeleted(undelete, cx) => {
            resume(record, undelete, cx);
            inherited.undeleted = true;
        }
        InheritEvent::Promoted(promotion) => inherited.promotion = Some(Box::new(promotion)),
    }
    record.inherited = inherited.unless_empty();
    Some(())
}

/// Elects the leader of an undeleted partition. A partition that was waiting for an election when
/// it was deleted waits again.
fn resume(record: &mut PartitionRecord, undelete: Undelete<'_>, cx: Context<'_>) {
    start(record, undelete.intact, cx.electable);
    for &member in undelete.intact {
        record.replicas.set_disk_fault(member, None);
    }
    record
        .leadership
        .update_vacancy(|vacancy| vacancy.reported_logs.clear());
    let has_left = undelete.registered.len() < record.replicas().len();
    let factor = record.final_replication_factor();
    let brokers = undelete.staying_brokers;
    if Decision::UndeleteReplacesReplicas.applies_at(undelete.level)
        && (has_left || factor > brokers)
    {
        // The balancer replaces the replicas of the brokers that have left or are leaving.
        record.placement.wanted_replicas = factor.min(brokers).max(1).try_into().ok();
    }
    if has_left {
        record.replicas.update_known(|replica| {
            replica
                .disk_fault
                .take_if(|_| !undelete.registered.contains(&replica.broker_id));
        });
        restrict(record, undelete.registered);
        record.adding_replicas.clear();
        record.removing_replicas.clear();
    }
    forget_finished_move(record);
    if let Some(leader) = record.leader()
        && comparison::is_enabled(undelete.level)
    {
        // Start with only the leader in the ISR. Any of the logs may be from an older disk
        // snapshot, so the other replicas join after a log comparison (guarantee
        // `safe-truncation`).
        replace_isr(record, &[leader], cx.rules.min_isr_of(record));
    }
}
