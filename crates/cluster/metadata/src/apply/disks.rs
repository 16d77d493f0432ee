//! Handles disk reports from brokers: failed directories, full disks and log ends.
//!
//! # Invariants
//! * A replica on a failed directory cannot lead or join the ISR until its broker registers again
//!   with healthy directories (guarantee `disk-failure-isolation`).
//! * A space report only affects which ISR member leads, never ISR membership (guarantee
//!   `full-disk-tolerance`).
//! * A reported log end is valid only within the reporter's broker epoch (guarantee
//!   `leader-completeness`).

use std::collections::BTreeSet;

use ottla_types::{BrokerEpoch, BrokerId, FlushMode};
use uuid::Uuid;

use super::MetadataDelta;
use crate::elections::electable;
use crate::partition::{Event, ReplicaEvent};
use crate::{BrokerRecord, CommandError, LogReport, Outcome, PartitionRecord, Record, ReportedLog};

impl MetadataDelta<'_> {
    /// Marks log directories as offline and takes all of the broker's replicas out of service.
    pub(super) fn fail_directories(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        directories: &[Uuid],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker,
            Err(error) => return Outcome::Refused(error),
        };
        let mut offline = broker.offline_directories.clone();
        let known = |directory: &&Uuid| broker.directory_ids.contains(directory);
        for directory in directories.iter().filter(known) {
            if !offline.contains(directory) {
                offline.push(*directory);
            }
        }
        if offline == broker.offline_directories {
            return Outcome::Done;
        }
        let mode = broker.default_flush_mode;
        let failed = BrokerRecord {
            offline_directories: offline,
            ..broker.clone()
        };
        self.emit(Record::Broker(failed));
        let changed = self.changed_partitions(
            &electable(self.image, live),
            |record| record.involves(broker_id),
            |topic, _, record, cx| {
                let mode = self.image.flush_mode(&topic.name, broker_id, mode);
                record.after(Event::Replica(
                    broker_id,
                    ReplicaEvent::StorageFailed(mode),
                    cx,
                ))
            },
        );
        self.emit_partitions(changed);
        Outcome::Done
    }

    /// Records whether a broker's disk is full, and moves leaderships from full brokers to ISR
    /// members with free space.
    pub(super) fn report_space(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        no_space: bool,
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let broker = match self.current(broker_id, broker_epoch) {
            Ok(broker) => broker,
            Err(error) => return Outcome::Refused(error),
        };
        if broker.no_space == no_space {
            return Outcome::Done;
        }
        let reported = BrokerRecord {
            no_space,
            ..broker.clone()
        };
        self.emit(Record::Broker(reported));
        let changed = self.changed_partitions(
            &electable(self.image, live),
            |record| record.leader().is_some() && record.isr().contains(&broker_id),
            |_, _, record, cx| {
                record.after(Event::Replica(broker_id, ReplicaEvent::FitnessChanged, cx))
            },
        );
        self.emit_partitions(changed);
        Outcome::Done
    }

    /// Records reported log ends, and elects the longest log once all candidates have reported.
    pub(super) fn report_logs(
        &mut self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        logs: &[LogReport],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        match self.current(broker_id, broker_epoch) {
            Ok(broker) if !broker.offline_directories.is_empty() => {
                let reason = format!("a log directory of broker {broker_id} has failed");
                return Outcome::Refused(CommandError::InvalidRequest(reason));
            }
            Ok(_) => {}
            Err(error) => return Outcome::Refused(error),
        }
        let electable = electable(self.image, live);
        for log in logs {
            let Some(before) = self.image.partition(log.id) else {
                continue;
            };
            let Some(topic) = self.image.topic_name(log.id.topic_id) else {
                continue;
            };
            if !self.image.asks_for_log(topic, before, broker_id) {
                continue;
            }
            let event = ReplicaEvent::LogEnd(ReportedLog {
                broker_id,
                broker_epoch,
                last_epoch: log.last_epoch,
                log_end_offset: log.log_end_offset,
                contains: log.contains.clone(),
                log_start_offset: log.log_start_offset,
                commits: log.commits.clone(),
            });
            self.on_replica(log.id, broker_id, event, &electable);
        }
        Outcome::Done
    }
}

impl crate::Image {
    /// Returns whether the controller needs this broker's log end to elect a leader.
    ///
    /// The controller needs log ends only for a leaderless partition with an empty ISR and ELR. All
    /// members of the last known ELR report if any of them acknowledges without fsync, or after a
    /// quorum recovery. If the last known ELR is empty, all replicas report, so that an operator's
    /// unclean election can pick the longest log.
    pub fn asks_for_log(&self, topic: &str, record: &PartitionRecord, broker_id: BrokerId) -> bool {
        let acks_before_flush = |id: &BrokerId| {
            self.broker(*id).is_some_and(|broker| {
                let unset = broker.default_flush_mode;
                self.flush_mode(topic, *id, unset) == FlushMode::PageCache
            })
        };
        record.leader().is_none()
            && record.restoring().is_none()
            && record.isr().is_empty()
            && record.elr().is_empty()
            && record.candidates().contains(&broker_id)
            && (record.last_known_elr().is_empty()
                || record.awaits_all_logs()
                || record.last_known_elr().iter().any(acks_before_flush))
    }
}
