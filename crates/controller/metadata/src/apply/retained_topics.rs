//! Keeps deleted topics until they are purged or undeleted (P-39).
//!
//! # Invariants
//! * Brokers remove a retained log only after its purge is committed, so a purge and an undelete
//!   cannot both take effect.
//! * An undeleted partition's ISR has only replicas that held all committed records at the deletion,
//!   have lost nothing since, and have just checked their files. Without one, nothing is undeleted,
//!   unless the partition had none at the deletion either.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerEpoch, BrokerId, FlushMode, Level, PartitionId, PartitionIndex, TopicId};

use super::{Draft, topic_names::MetricNames};
use crate::elections::{Electable, absent, electable, lead, replace_isr};
use crate::reassignment::forget_finished_move;
use crate::{
    BrokerRecord, CommandError, ConfigResource, DeleteDelay, Deletion, IntactLogs, MissedMarker,
    Outcome, PartitionRecord, Record, Registration, RetainedTopic,
};

const RETAINED_TOPICS_MAX: usize = 1_000;
const RETAINED_PARTITIONS_MAX: usize = 50_000;
/// Each retained topic of a name costs the transactions on that name a metadata write.
const RETAINED_PER_NAME_MAX: usize = 8;
/// A retained topic is purged if one of its partitions, or all together, miss more markers than this.
const MISSED_MARKERS_MAX: usize = 1_000;
const MISSED_MARKERS_PER_TOPIC_MAX: usize = 10_000;

impl Draft<'_> {
    /// Deletes a topic, and keeps what an undelete needs.
    pub(super) fn retain_topic(&mut self, deletion: Deletion, delay: DeleteDelay) {
        if !self.release_copy(deletion.topic_id) {
            let topic_id = deletion.topic_id;
            return self.emit(Record::RemoveTopic { topic_id });
        }
        let Some(topic) = self.image.topics.get(&deletion.topic_id) else {
            return;
        };
        let name = topic.name.clone();
        let configs = self.image.configs_of(&ConfigResource::Topic(name.clone()));
        self.emit(Record::RetainTopic(RetainedTopic {
            deletion,
            name: topic.name.clone(),
            delay,
            configs: configs.cloned().unwrap_or_default(),
            partitions: (topic.partitions.iter())
                .map(|(index, state)| (*index, PartitionRecord::clone(state)))
                .collect(),
            owner: topic.owner.clone(),
        }));
        while let Some(Deletion { topic_id, .. }) = self.deletion_over_limit(&name) {
            self.emit(Record::RemoveTopic { topic_id });
        }
    }

    /// Returns the deletion to purge while the image retains too much: the oldest of the principal
    /// with the largest share, so that one tenant cannot end another's undelete.
    fn deletion_over_limit(&self, name: &str) -> Option<Deletion> {
        let all = self.image.retained_topics.values();
        let namesakes = all.clone().filter(|topic| topic.name == name);
        if namesakes.clone().count() > RETAINED_PER_NAME_MAX {
            return namesakes.map(|topic| topic.deletion).min();
        }
        let partitions: usize = all.clone().map(|topic| topic.partitions.len()).sum();
        let by_partitions = partitions > RETAINED_PARTITIONS_MAX;
        if all.len() <= RETAINED_TOPICS_MAX && !by_partitions {
            return None;
        }
        let mut shares = BTreeMap::<u64, usize>::new();
        for topic in all.clone() {
            let weight = if by_partitions {
                topic.partitions.len()
            } else {
                1
            };
            *shares.entry(topic.delay.requester).or_default() += weight;
        }
        let rank = all.map(|topic| (Reverse(shares[&topic.delay.requester]), topic.deletion));
        rank.min().map(|(_, deletion)| deletion)
    }

    pub(super) fn purge_topics(&mut self, deletions: &[Deletion]) -> Outcome {
        for &deletion in deletions {
            if self.image.retained(deletion).is_some() {
                let topic_id = deletion.topic_id;
                self.emit(Record::RemoveTopic { topic_id });
            }
        }
        Outcome::Done
    }

    pub(super) fn undelete_topic(
        &mut self,
        deletion: Deletion,
        logs: &[IntactLogs],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        if self.image.topics.contains_key(&deletion.topic_id) {
            return Outcome::Done; // A retry.
        }
        match self.undelete_records(deletion, logs, &electable(self.image, live)) {
            Ok(records) => {
                records.into_iter().for_each(|record| self.emit(record));
                Outcome::Done
            }
            Err(error) => Outcome::Refused(error),
        }
    }

    fn undelete_records(
        &self,
        deletion: Deletion,
        logs: &[IntactLogs],
        electable: &Electable,
    ) -> Result<Vec<Record>, CommandError> {
        let topic = self.image.retained(deletion);
        let topic = topic.ok_or(CommandError::UnknownTopicId)?;
        let (topic_id, name) = (deletion.topic_id, topic.name.clone());
        if self.image.topic_ids.contains_key(&name) {
            return Err(CommandError::TopicAlreadyExists(name));
        }
        MetricNames::default().check(self.image, &name)?;
        let is_current = |logs: &&IntactLogs| {
            electable.brokers.contains(&logs.broker_id)
                && self.current(logs.broker_id, logs.broker_epoch).is_ok()
        };
        let logs: Vec<_> = logs.iter().filter(is_current).collect();
        let resource = ConfigResource::Topic(name.clone());
        let owner = topic.owner.clone();
        let mut records = vec![Record::Topic {
            topic_id,
            name,
            owner,
        }];
        for (&partition, before) in &topic.partitions {
            let mut state = before.clone();
            state.isr = before.replicas.clone();
            state.isr.retain(|id| {
                let has_log = |logs: &&IntactLogs| {
                    logs.broker_id == *id && logs.partitions.contains(&partition)
                };
                (before.is_complete_on(*id) || active(Mutant::UndeleteTrustsAnyLog))
                    && logs.iter().any(has_log)
            });
            let leader = electable.first_of(&state.isr);
            // A partition that was waiting for an election when it was deleted waits again.
            let was_offline =
                before.leader.is_none() && before.isr.is_empty() && before.elr.is_empty();
            let has_log = logs.iter().any(|logs| logs.partitions.contains(&partition));
            if leader.is_none() && !(was_offline && has_log) {
                return Err(no_complete_log(partition, before, &logs));
            }
            self.resume(&mut state, leader);
            if let Some(leader) = leader.filter(|_| self.compares_logs()) {
                // Any of the logs may be from a snapshot, so the others join after a comparison.
                let min_isr = self
                    .image
                    .rules_with(&topic.name, Some(&topic.configs))
                    .min_isr_of(&state);
                replace_isr(&mut state, vec![leader], min_isr);
            }
            let id = PartitionId {
                topic_id,
                partition,
            };
            records.push(Record::Partition { id, state });
        }
        records.extend(topic.configs.iter().map(|(key, value)| Record::Config {
            resource: resource.clone(),
            key: key.clone(),
            value: Some(value.clone()),
        }));
        Ok(records)
    }

    /// Gives an undeleted partition its leader, in a new leader epoch.
    fn resume(&self, state: &mut PartitionRecord, leader: Option<BrokerId>) {
        if let Some(leader) = leader {
            lead(state, leader);
        }
        state.disk_faults.retain(|id, _| !state.isr.contains(id));
        state.reported_logs.clear();
        state.elr.clear();
        state.undeleted = true;
        state.leader_epoch = state.leader_epoch.next();
        state.partition_epoch = state.partition_epoch.next();
        let is_registered = |id: &BrokerId| self.image.brokers.contains_key(id);
        let has_left = !state.replicas.iter().all(is_registered);
        let (factor, brokers) = (
            state.final_replication_factor(),
            self.image.staying_brokers(),
        );
        if self.image.level() >= Level::V2 && (has_left || factor > brokers) {
            // The balancer replaces the replicas of the brokers that have left or are leaving.
            state.wanted_replicas = factor.min(brokers).max(1).try_into().ok();
        }
        if has_left {
            state.replicas.retain(is_registered);
            state.refilling.retain(is_registered);
            state.last_known_elr.retain(is_registered);
            state.recovered_isr.retain(is_registered);
            state
                .absent_logs
                .retain(|log| is_registered(&log.broker_id));
            state.adding_replicas.clear();
            state.removing_replicas.clear();
        }
        forget_finished_move(state);
    }

    /// Ignores markers for partitions that are not retained in the marker's epoch. The coordinator
    /// then sends them wherever its next image says.
    pub(super) fn record_missed_markers(
        &mut self,
        markers: &[(PartitionId, MissedMarker)],
    ) -> Outcome {
        let mut totals = BTreeMap::<TopicId, usize>::new();
        for &(id, marker) in markers {
            let Some(before) = self.image.retained_partition(id).filter(|before| {
                before.leader_epoch == marker.leader_epoch
                    && !before.has_missed_marker(marker.producer_id)
            }) else {
                continue;
            };
            let topic_id = id.topic_id;
            let total = totals.entry(topic_id).or_insert_with(|| {
                let partitions = self.image.retained_topics[&topic_id].partitions.values();
                partitions.map(|state| state.missed_markers.len()).sum()
            });
            *total += 1;
            let is_over = before.missed_markers.len() >= MISSED_MARKERS_MAX
                || *total > MISSED_MARKERS_PER_TOPIC_MAX;
            self.emit(if is_over {
                Record::RemoveTopic { topic_id }
            } else {
                Record::MissedMarker(id, marker)
            });
        }
        Outcome::Done
    }

    /// Stops relying on the retained logs that a restarted broker may have lost records of.
    /// If it runs on another directory than its `replaced` registration, they may come back.
    pub(super) fn distrust_retained_logs(
        &mut self,
        registration: &Registration,
        broker_epoch: BrokerEpoch,
        is_clean: bool,
        replaced: Option<&BrokerRecord>,
    ) {
        let broker_id = registration.broker_id;
        for topic in self.image.retained_topics.clone().into_values() {
            let lost_its_tail = registration.power_cut.is_some_and(|unset| {
                self.image
                    .flush_mode_with(Some(&topic.configs), broker_id, unset)
                    == FlushMode::Page
            });
            for (&partition, before) in &topic.partitions {
                let topic_id = topic.deletion.topic_id;
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                let lost_records = lost_its_tail || registration.damaged.contains(&id);
                let mut state = before.clone();
                if let Some(former) = replaced {
                    absent::remember(&mut state, former);
                }
                if lost_records || !is_clean {
                    state.isr.retain(|member| *member != broker_id);
                    state.elr.retain(|member| *member != broker_id);
                    state.lose_recovered_replica(broker_id);
                }
                absent::recognize(&mut state, registration, broker_epoch, lost_records);
                absent::restore(&mut state, broker_id, broker_epoch);
                if state != *before {
                    self.emit(Record::RetainedPartition { id, state });
                }
            }
        }
    }
}

fn no_complete_log(
    partition: PartitionIndex,
    state: &PartitionRecord,
    logs: &[&IntactLogs],
) -> CommandError {
    let mut members = state.isr.iter().chain(&state.elr);
    let absent = members.find(|id| logs.iter().all(|logs| logs.broker_id != **id));
    CommandError::InvalidRequest(match absent {
        Some(id) => {
            format!("partition {partition} needs its log on broker {id}, which is unavailable")
        }
        None => format!("no broker still has a complete log of partition {partition}"),
    })
}
