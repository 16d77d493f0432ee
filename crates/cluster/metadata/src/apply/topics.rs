//! Creating and deleting topics.

use std::collections::BTreeSet;

use ottla_types::{BrokerId, TopicId, validate_topic_name};

use super::configs::check_topic_configs;
use super::partition_limit::cost_of_configs;
use super::partitions::{Assignments, check_capacity, check_partition_total};
use super::topic_names::{CLUSTER_METADATA, MetricNames, check_not_of_mirror};
use super::{MetadataDelta, Occurrences, PARTITIONS_PER_REQUEST_MAX};
use crate::decision::Decision;
use crate::elections::startable;
use crate::internal::protection_message;
use crate::partition::{Electable, Event, PlacedBy, PlacementEvent};
use crate::{
    CommandError, ConfigResource, CreateTopic, CreatedTopic, DeleteTopic, Deletion, Outcome,
    Record, TopicRef,
};

/// The default replication factor. A topic of a smaller cluster reaches it once there are that many
/// brokers.
const REPLICATION_FACTOR: usize = 3;

impl MetadataDelta<'_> {
    pub(super) fn create_topics(
        &mut self,
        topics: &[CreateTopic],
        live: &BTreeSet<BrokerId>,
    ) -> Outcome {
        let named = Occurrences::count(topics.iter().map(|topic| topic.name.as_str()));
        let requested = topics.iter().map(|topic| match topic.partitions {
            Some(count) => usize::try_from(count).unwrap_or(0),
            None => topic.assignments.len().max(1),
        });
        let total = check_partition_total(requested);
        let mut names = MetricNames::default();
        let create = |topic: &CreateTopic| {
            named.once(
                &topic.name.as_str(),
                &format_args!("topic {:?}", topic.name),
            )?;
            total.clone()?;
            self.create_topic(topic, live, &mut names)
        };
        Outcome::CreatedTopics(topics.iter().map(create).collect())
    }

    fn create_topic(
        &mut self,
        topic: &CreateTopic,
        live: &BTreeSet<BrokerId>,
        names: &mut MetricNames,
    ) -> Result<CreatedTopic, CommandError> {
        if let Some(created) = self.created_before(topic) {
            return Ok(created);
        }
        self.check_new_topic(topic, names)?;
        let startable = startable(self.image, live);
        let placed = if topic.assignments.is_empty() {
            self.place(topic, &startable)?
        } else {
            self.take_assignments(topic, &startable)?
        };
        check_topic_configs(&topic.configs)?;
        let configs = self.new_topic_configs(topic, placed.len())?;
        self.admit_partitions(&topic.owner, placed.len() + cost_of_configs(&configs))?;

        let replication_factor = placed.first().map_or(0, Vec::len);
        let created = CreatedTopic {
            topic_id: topic.topic_id,
            partitions: i32::try_from(placed.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
        };
        names.add(&topic.name);
        self.emit(Record::Topic {
            topic_id: topic.topic_id,
            name: topic.name.clone(),
            owner: topic.owner.clone(),
        });
        // An internal topic grows by its own rule, to the factor that the brokers configure.
        let placed_by = if !topic.assignments.is_empty() {
            PlacedBy::Client
        } else if topic.replication_factor.is_none()
            && replication_factor < REPLICATION_FACTOR
            && !self.image.internal_topics.contains_key(&topic.name)
        {
            PlacedBy::ControllerWithTooFewBrokers
        } else {
            PlacedBy::Controller
        };
        self.emit_new_partitions(topic.topic_id, 0, placed, placed_by, &startable);
        for (key, value) in &configs {
            self.emit(Record::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                key: key.clone(),
                value: Some(value.clone()),
            });
        }
        Ok(created)
    }

    /// Once there are enough brokers, asks the balancer to give the default replication factor to the
    /// partitions that await them.
    pub(super) fn grow_early_topics(&mut self) {
        if self.image.staying_brokers() < REPLICATION_FACTOR {
            return;
        }
        let event = PlacementEvent::FactorSet {
            factor: REPLICATION_FACTOR.try_into().unwrap_or(u16::MAX),
            is_pinned: false,
        };
        let early = self.image.partitions();
        let early = early.filter(|(_, record)| record.awaits_brokers());
        let changed =
            early.filter_map(|(id, record)| Some((id, record.after(Event::Placement(event))?)));
        self.emit_partitions(changed.collect());
    }

    /// Detects a retried creation by its topic id, which is unique to the request (guarantee
    /// `durable-metadata`). The retry succeeds even if the topic has since been deleted, and does
    /// not recreate it.
    fn created_before(&self, topic: &CreateTopic) -> Option<CreatedTopic> {
        if self.image.deleted_topics.contains(&topic.topic_id)
            || self.image.soft_deleted_topics.contains_key(&topic.topic_id)
        {
            let assigned = topic.assignments.values().next();
            let replicas = assigned.map_or(REPLICATION_FACTOR, Vec::len);
            return Some(CreatedTopic {
                topic_id: topic.topic_id,
                partitions: topic
                    .partitions
                    .unwrap_or_else(|| i32::try_from(topic.assignments.len().max(1)).unwrap_or(1)),
                replication_factor: topic
                    .replication_factor
                    .unwrap_or_else(|| i16::try_from(replicas).unwrap_or(i16::MAX)),
            });
        }
        let known = self.image.topics.get(&topic.topic_id)?;
        let replicas = known.partitions.values().next()?.replicas().len();
        (known.name == topic.name).then(|| CreatedTopic {
            topic_id: topic.topic_id,
            partitions: i32::try_from(known.partitions.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        })
    }

    fn check_new_topic(
        &self,
        topic: &CreateTopic,
        names: &mut MetricNames,
    ) -> Result<(), CommandError> {
        if topic.name == CLUSTER_METADATA {
            let reason = format!("{CLUSTER_METADATA} is reserved");
            return Err(CommandError::InvalidRequest(reason));
        }
        if Decision::ReserveMirrorPrefix.applies_at(self.image.level()) && !topic.owner.is_empty() {
            check_not_of_mirror(&topic.name)?;
        }
        validate_topic_name(&topic.name)
            .map_err(|reason| CommandError::InvalidTopic(reason.to_string()))?;
        if self.image.topic_ids.contains_key(&topic.name) {
            return Err(CommandError::TopicAlreadyExists(topic.name.clone()));
        }
        names.check(self.image, &topic.name)?;
        if self.image.topics.contains_key(&topic.topic_id) {
            let reason = format!("topic id {} is taken", topic.topic_id);
            return Err(CommandError::InvalidRequest(reason));
        }
        Ok(())
    }

    fn place(
        &self,
        topic: &CreateTopic,
        startable: &Electable,
    ) -> Result<Vec<Vec<BrokerId>>, CommandError> {
        let count = topic.partitions.unwrap_or(1);
        let count = usize::try_from(count)
            .ok()
            .filter(|&count| count > 0)
            .ok_or_else(|| {
                CommandError::InvalidPartitions(format!("a topic cannot have {count} partitions"))
            })?;
        debug_assert!(
            count <= PARTITIONS_PER_REQUEST_MAX,
            "checked for the whole request"
        );
        // Count fenced brokers too, so that a topic created during a restart gets all its replicas.
        let replicas = match topic.replication_factor {
            None => {
                let internal = self.image.internal_topics.get(&topic.name);
                let wanted = internal.map_or(REPLICATION_FACTOR, |topic| {
                    self.image.wanted_replicas(topic)
                });
                wanted.min(self.image.staying_brokers()).max(1)
            }
            Some(factor) => check_replication_factor(factor)?,
        };
        let leaders = self.image.first_leaders(startable);
        let placement = self.image.striping(&leaders, replicas);
        check_capacity(self.image, &placement, replicas)?;
        Ok(placement.place(topic.seed, count, replicas))
    }

    fn take_assignments(
        &self,
        topic: &CreateTopic,
        startable: &Electable,
    ) -> Result<Vec<Vec<BrokerId>>, CommandError> {
        if topic.partitions.is_some() || topic.replication_factor.is_some() {
            let reason = "a manual assignment excludes partition and replica counts".to_owned();
            return Err(CommandError::InvalidRequest(reason));
        }
        if !topic
            .assignments
            .keys()
            .copied()
            .eq((0..).take(topic.assignments.len()))
        {
            let reason = "the assigned partitions are not numbered from 0 without gaps".to_owned();
            return Err(CommandError::InvalidReplicaAssignment(reason));
        }
        let mut assignments = Assignments::new(self.image, startable, None);
        topic
            .assignments
            .values()
            .map(|replicas| assignments.check(replicas))
            .collect()
    }

    pub(super) fn delete_topics(&mut self, index: u64, topics: &[DeleteTopic]) -> Outcome {
        let resolved: Vec<_> = topics
            .iter()
            .map(|topic| self.resolve(&topic.topic))
            .collect();
        let named = Occurrences::count(resolved.iter().flatten().copied());
        let mut delete = |(found, request): (Result<TopicId, CommandError>, &DeleteTopic)| {
            let topic_id = found?;
            named.once(&topic_id, &format_args!("topic {topic_id}"))?;
            let name = self
                .image
                .topic_name(topic_id)
                .unwrap_or_default()
                .to_owned();
            if self.image.is_protected(&name) {
                let message = protection_message(&name, "deletion");
                return Err(CommandError::PolicyViolation(message));
            }
            match request.delay {
                Some(delay) => self.soft_delete_topic(Deletion { index, topic_id }, delay),
                None => self.emit(Record::RemoveTopic { topic_id }),
            }
            Ok((name, topic_id))
        };
        Outcome::DeletedTopics(resolved.into_iter().zip(topics).map(&mut delete).collect())
    }

    fn resolve(&self, topic: &TopicRef) -> Result<TopicId, CommandError> {
        match topic {
            TopicRef::Name(name) => {
                let found = self.image.topic_ids.get(name).copied();
                found.ok_or(CommandError::UnknownTopicOrPartition)
            }
            TopicRef::Id(topic_id) if self.image.topics.contains_key(topic_id) => Ok(*topic_id),
            TopicRef::Id(_) => Err(CommandError::UnknownTopicId),
        }
    }
}

fn check_replication_factor(factor: i16) -> Result<usize, CommandError> {
    usize::try_from(factor)
        .ok()
        .filter(|&factor| factor > 0)
        .ok_or_else(|| {
            CommandError::InvalidReplicationFactor(format!(
                "the replication factor cannot be {factor}"
            ))
        })
}
