//! Requested voter changes, and the recovery of a quorum from one surviving controller.
//!
//! # Invariants (C-16, P-37)
//! The survivor may lack changes that the lost majority committed. After a recovery, therefore:
//! * Every counter continues far beyond the survivor's value.
//! * No ISR is trusted. A partition waits for the log ends of all its replicas and elects the
//!   longest log, which holds every committed record that still exists.

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, LeaderEpoch, Level, PartitionEpoch};
use uuid::Uuid;

use super::Draft;
use crate::{BrokerRecord, Outcome, PartitionRecord, QuorumCommand, Record, Recovery};

/// The number of changes to one partition that the survivor may have missed. Beyond that, starting
/// brokers still report the epochs in their logs ([`crate::Command::AdvanceCounters`]).
const MISSED_CHANGES_MAX: i32 = 1_000_000;

impl Draft<'_> {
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
        // End every registration, so that running brokers register again and record the new era.
        let epoch = BrokerEpoch::saturating(i64::try_from(index).unwrap_or(i64::MAX));
        for broker in self.image.brokers.clone().into_values() {
            self.emit(Record::Broker(BrokerRecord {
                epoch,
                incarnation: id,
                fenced: true,
                ..broker.as_ref().clone()
            }));
        }
        let partitions = self.image.partitions();
        let changed = partitions.map(|(id, record)| (id, recovered(record, self.image.level())));
        self.emit_partitions(changed.collect());
        // This skips the producer ids (C-19), and ends the survivor's history where its log ended, so
        // that a running broker that has seen more stops (C-18).
        self.activate(index, id)
    }
}

fn recovered(before: &PartitionRecord, level: Level) -> PartitionRecord {
    let skip = |epoch: i32| epoch.saturating_add(MISSED_CHANGES_MAX);
    let mut record = PartitionRecord {
        leader: None,
        leader_epoch: LeaderEpoch::saturating(skip(before.leader_epoch.get())),
        partition_epoch: PartitionEpoch::saturating(skip(before.partition_epoch.get())),
        reported_logs: Vec::new(),
        ..before.clone()
    };
    record.recovered_isr.append(&mut record.isr);
    record.recovered_isr.append(&mut record.elr);
    if record.awaits_all_logs() {
        record.last_known_elr.clone_from(&record.replicas);
        if active(Mutant::RecoveryTrustsIsr) {
            record.last_known_elr = vec![record.recovered_isr[0]];
        }
        record.absent_logs.clear();
    } else if level >= Level::V2 {
        // The survivor may have missed the return of these logs, and what was committed since (P-37).
        for log in &mut record.absent_logs {
            log.is_recovered = true;
        }
    }
    record
}

impl PartitionRecord {
    /// Returns whether the first election after a quorum recovery is pending.
    pub fn awaits_all_logs(&self) -> bool {
        !self.recovered_isr.is_empty()
    }

    /// Notes that a replica lost its log. Once that is true of every replica that was known to be
    /// in sync, only an unclean election remains.
    pub(super) fn lose_recovered_replica(&mut self, broker: BrokerId) {
        let was_member = self.recovered_isr.contains(&broker);
        self.recovered_isr.retain(|member| *member != broker);
        if was_member && !self.awaits_all_logs() {
            self.last_known_elr.clear();
        }
    }
}
