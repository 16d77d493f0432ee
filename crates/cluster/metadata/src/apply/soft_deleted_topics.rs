//! Keeps soft-deleted topics until they are purged or undeleted (guarantee `complete-undelete`).
//!
//! # Invariants
//! * Brokers remove a soft-deleted log only after its purge is committed, so a purge and an
//!   undelete cannot both take effect.
//! * An undeleted partition's ISR has only replicas that held all committed records at the
//!   deletion, have lost nothing since, and have just checked their files. If a partition has no
//!   such replica, the undelete fails, unless the partition had none when it was deleted either.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ottla_mutants::{Mutant, active};
use ottla_types::{BrokerId, PartitionId, PartitionIndex, TopicId};

use super::{MetadataDelta, topic_names::MetricNames};
use crate::decision::Decision;
use crate::elections::electable;
use crate::partition::{Context, Electable, Event, FoundLog, InheritEvent, Restart, Undelete};
use crate::{
    CommandError, ConfigResource, DeleteDelay, Deletion, IntactLogs, MissedMarker, Outcome,
    PartitionRecord, Record, SoftDeletedTopic,
};

const SOFT_DELETED_TOPICS_MAX: usize = 1_000;
const SOFT_DELETED_PARTITIONS_MAX: usize = 50_000;
/// The maximum number of soft-deleted topics with the same name. A transaction that ends on that
/// name costs a metadata write for each of them.
const SOFT_DELETED_PER_NAME_MAX: usize = 8;
/// The maximum number of transaction markers stored for one soft-deleted partition, and (below) for
/// one topic. A topic that exceeds either limit is purged.
const MISSED_MARKERS_MAX: usize = 1_000;
const MISSED_MARKERS_PER_TOPIC_MAX: usize = 10_000;

impl MetadataDelta<'_> {
    /// Deletes a topic, and keeps what an undelete needs.
    pub(super) fn soft_delete_topic(&mut self, deletion: Deletion, delay: DeleteDelay) {
        if !self.release_copy(deletion.topic_id) {
            let topic_id = deletion.topic_id;
            return self.emit(Record::RemoveTopic { topic_id });
        }
        let Some(topic) = self.image.topics.get(&deletion.topic_id) else {
            return;
        };
        let name = topic.name.clone();
        let configs = self.image.configs_of(&ConfigResource::Topic(name.clone()));
        self.emit(Record::SoftDeleteTopic(SoftDeletedTopic {
            deletion,
            name: topic.name.clone(),
            delay,
            configs: configs.cloned().unwrap_or_default(),
            partitions: topic
                .partitions
                .iter()
                .map(|(index, state)| (*index, PartitionRecord::clone(state)))
                .collect(),
            owner: topic.owner.clone(),
        }));
        while let Some(Deletion { topic_id, .. }) = self.deletion_over_limit(&name) {
            self.emit(Record::RemoveTopic { topic_id });
        }
    }

    /// Returns the topic to purge if there are too many soft-deleted topics or partitions. It is
    /// the oldest deletion of the principal that has deleted the most, so that one tenant cannot
    /// make another tenant's topic unrecoverable.
    fn deletion_over_limit(&self, name: &str) -> Option<Deletion> {
        let all = self.image.soft_deleted_topics.values();
        let namesakes = all.clone().filter(|topic| topic.name == name);
        if namesakes.clone().count() > SOFT_DELETED_PER_NAME_MAX {
            return namesakes.map(|topic| topic.deletion).min();
        }
        let partitions: usize = all.clone().map(|topic| topic.partitions.len()).sum();
        let by_partitions = partitions > SOFT_DELETED_PARTITIONS_MAX;
        if all.len() <= SOFT_DELETED_TOPICS_MAX && !by_partitions {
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
            if self.image.soft_deleted(deletion).is_some() {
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
            return Outcome::Done; // This is a retry of an undelete that was already applied.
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
        let topic = self.image.soft_deleted(deletion);
        let topic = topic.ok_or(CommandError::UnknownTopicId)?;
        let topic_id = deletion.topic_id;
        let name = topic.name.clone();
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
        let rules = self.image.rules_with(&topic.name, Some(&topic.configs));
        for (&partition, before) in &topic.partitions {
            let mut registered = before.replicas().to_vec();
            registered.retain(|id| self.image.brokers.contains_key(id));
            if registered.is_empty() && Decision::UndeleteNeedsBroker.applies_at(self.image.level())
            {
                return Err(no_complete_log(partition, before, &logs));
            }
            let undelete = Undelete {
                intact: &intact_replicas(partition, before, &logs)?,
                registered,
                staying_brokers: self.image.staying_brokers(),
                level: self.image.level(),
            };
            let event = InheritEvent::Undeleted(undelete, Context { rules, electable });
            let id = PartitionId {
                topic_id,
                partition,
            };
            let state = before.after(Event::Inherit(event));
            records.extend(state.map(|state| Record::Partition { id, state }));
        }
        records.extend(topic.configs.iter().map(|(key, value)| Record::Config {
            resource: resource.clone(),
            key: key.clone(),
            value: Some(value.clone()),
        }));
        Ok(records)
    }

    /// Stores the markers of transactions that ended on soft-deleted partitions. A marker is
    /// ignored unless its partition is soft-deleted in the marker's leader epoch; the transaction
    /// coordinator then routes the marker again by newer metadata.
    pub(super) fn record_missed_markers(
        &mut self,
        markers: &[(PartitionId, MissedMarker)],
    ) -> Outcome {
        let mut totals = BTreeMap::<TopicId, usize>::new();
        for &(id, marker) in markers {
            let Some(before) = self.image.soft_deleted_partition(id).filter(|before| {
                before.leader_epoch() == marker.leader_epoch
                    && !before.has_missed_marker(marker.producer_id)
            }) else {
                continue;
            };
            let topic_id = id.topic_id;
            let total = totals.entry(topic_id).or_insert_with(|| {
                let partitions = self.image.soft_deleted_topics[&topic_id]
                    .partitions
                    .values();
                partitions
                    .map(|state| state.inherited().missed_markers.len())
                    .sum()
            });
            *total += 1;
            let is_over = before.inherited().missed_markers.len() >= MISSED_MARKERS_MAX
                || *total > MISSED_MARKERS_PER_TOPIC_MAX;
            self.emit(if is_over {
                Record::RemoveTopic { topic_id }
            } else {
                Record::MissedMarker(id, marker)
            });
        }
        Outcome::Done
    }

    /// Removes a restarted broker from the ISR and ELR of soft-deleted partitions in which it may
    /// have lost records. If the broker now runs on another log directory, the previous directory
    /// is remembered in case it returns (guarantee `leader-completeness`).
    pub(super) fn distrust_soft_deleted_logs(&mut self, restart: &Restart<'_>) {
        let registration = restart.registration;
        for topic in self.image.soft_deleted_topics.clone().into_values() {
            for (&partition, before) in &topic.partitions {
                let topic_id = topic.deletion.topic_id;
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                let log = FoundLog {
                    is_damaged: registration.damaged.contains(&id),
                    is_unopened: registration.unopened.contains(&id),
                    is_missing: registration.missing.contains(&id),
                    is_unwritten: registration.unwritten.contains(&id),
                    flush_mode: &|unset| {
                        self.image.flush_mode_with(
                            Some(&topic.configs),
                            registration.broker_id,
                            unset,
                        )
                    },
                };
                if let Some(state) = before.after(Event::RestartedWhileSoftDeleted(restart, log)) {
                    self.emit(Record::SoftDeletedPartition { id, state });
                }
            }
        }
    }
}

/// Returns the ISR and ELR members whose soft-deleted log is intact. Fails if there is none, unless
/// the partition was waiting for an election when it was deleted.
fn intact_replicas(
    partition: PartitionIndex,
    state: &PartitionRecord,
    logs: &[&IntactLogs],
) -> Result<Vec<BrokerId>, CommandError> {
    let holders = logs
        .iter()
        .filter(|logs| logs.partitions.contains(&partition));
    let holders = Vec::from_iter(holders.map(|logs| logs.broker_id));
    let mut intact = state.replicas().to_vec();
    intact.retain(|id| {
        (state.is_complete_on(*id) || active(Mutant::UndeleteTrustsAnyLog))
            && holders.contains(id)
            && state.may_undelete_on(*id)
    });
    let was_offline = state.leader().is_none() && state.isr().is_empty() && state.elr().is_empty();
    if intact.is_empty() && (!was_offline || holders.is_empty()) {
        return Err(no_complete_log(partition, state, logs));
    }
    Ok(intact)
}

fn no_complete_log(
    partition: PartitionIndex,
    state: &PartitionRecord,
    logs: &[&IntactLogs],
) -> CommandError {
    let mut members = state.isr().iter().chain(state.elr().iter());
    let absent = members.find(|id| logs.iter().all(|logs| logs.broker_id != **id));
    CommandError::InvalidRequest(match absent {
        Some(id) => {
            format!("partition {partition} needs its log on broker {id}, which is unavailable")
        }
        None => format!("no broker still has a complete log of partition {partition}"),
    })
}
