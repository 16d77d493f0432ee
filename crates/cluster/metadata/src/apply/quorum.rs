//! Requested voter changes, and the recovery of a quorum from one surviving controller.
//!
//! # Invariants (guarantee `safe-quorum-recovery`)
//! The survivor may lack changes that the lost majority committed. After a recovery, therefore:
//! * Producer ids, leader epochs and broker epochs continue far above the survivor's values.
//! * No ISR is trusted. A partition waits for the log ends of all its replicas and elects the
//!   longest log, which holds every committed record that still exists.

use ottla_types::{BrokerEpoch, PartitionId};
use uuid::Uuid;

use super::MetadataDelta;
use crate::partition::Event;
use crate::{BrokerRecord, Outcome, QuorumCommand, Record, Recovery, RollbackCause};

impl MetadataDelta<'_> {
    pub(super) fn change_quorum(&mut self, index: u64, command: &QuorumCommand) -> Outcome {
        let mut quorum = self.image.quorum.clone();
        match command {
            QuorumCommand::AddVoter {
                node_id, address, ..
            } => {
                quorum.removed.remove(node_id);
                quorum.added.insert(*node_id, address.clone());
            }
            QuorumCommand::RemoveVoter { node_id, .. } => {
                quorum.added.remove(node_id);
                quorum.removed.insert(*node_id);
            }
            QuorumCommand::Unregister(node_id) => drop(quorum.unregistered.insert(*node_id)),
            QuorumCommand::SetVoters(voters) => {
                quorum.voters.clone_from(voters);
                quorum.unregistered.retain(|id| !voters.contains_key(id));
            }
            QuorumCommand::Recover { id, survivor } => {
                quorum.removed.remove(survivor);
                quorum.recoveries.push(Recovery { id: *id, index });
                self.emit(Record::Quorum(quorum));
                return self.recover(index, *id);
            }
        }
        if quorum != self.image.quorum {
            self.emit(Record::Quorum(quorum));
        }
        Outcome::Done
    }

    fn recover(&mut self, index: u64, id: Uuid) -> Outcome {
        // Give every broker a new broker epoch, so that running brokers must register again, and
        // store the new recovery epoch on their disks.
        let epoch = BrokerEpoch::saturating(i64::try_from(index).unwrap_or(i64::MAX));
        for broker in self.image.brokers.clone().into_values() {
            self.emit(Record::Broker(BrokerRecord {
                epoch,
                incarnation: id,
                fenced: true,
                demotions: Vec::new(),
                ..broker.as_ref().clone()
            }));
        }
        let partitions: Vec<PartitionId> = self.image.partitions().map(|(id, _)| id).collect();
        for partition in partitions {
            self.transition(partition, Event::QuorumRecovered(self.image.level()));
        }
        self.mark_remote_logs_outdated();
        self.withdraw_cuts();
        self.record_rollback(index, RollbackCause::QuorumRecovery);
        // The activation skips producer ids (guarantee `ids-never-reused`). It also records where
        // the survivor's log ended, so that a running broker that has seen later entries stops
        // (guarantee `safe-quorum-recovery`).
        self.activate(index, id)
    }
}
