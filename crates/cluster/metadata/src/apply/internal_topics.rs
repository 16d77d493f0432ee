//! Enforces the protection of internal topics, and raises their replication factor (guarantee
//! `no-unrequested-deletion`).
//!
//! # Invariants
//! * A topic is protected only after a broker has declared it internal. Older metadata log entries
//!   therefore replay with their original result (guarantee `consistent-metadata`).
//! * The controller adds replicas to an internal partition only if no reassignment is in progress
//!   and no operator has chosen a lower replication factor (pinned the replicas).

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId};

use super::MetadataDelta;
use crate::elections::electable;
use crate::internal::{CLEANUP_POLICY, Configs, keeps_protection, protection_message};
use crate::partition::{Context, Event, MoveEvent, PlacementEvent};
use crate::settings::UNCLEAN_LEADER_ELECTION_ENABLE;
use crate::{
    CommandError, CreateTopic, INTERNAL_TOPIC_PROTECTION, InternalTopicSpec, Outcome,
    PartitionRecord, Record,
};

impl MetadataDelta<'_> {
    pub(super) fn declare_internal_topics(
        &mut self,
        broker_id: BrokerId,
        specs: &[InternalTopicSpec],
    ) -> Outcome {
        for spec in specs {
            if self.image.is_declared(broker_id, spec) {
                continue;
            }
            let name = spec.name.clone();
            let known = self.image.internal_topics.get(&name);
            let mut topic = known.cloned().unwrap_or_default();
            topic.single_partition |= spec.single_partition;
            match spec.replication_factor {
                Some(factor) => topic.replication_factors.insert(broker_id, factor),
                None => topic.replication_factors.remove(&broker_id),
            };
            self.emit(Record::InternalTopic { name, topic });
        }
        Outcome::Done
    }

    /// Returns the configs of a new topic. An internal topic gets `cleanup.policy=compact` unless
    /// the request sets a policy.
    pub(super) fn new_topic_configs(
        &self,
        topic: &CreateTopic,
        partitions: usize,
    ) -> Result<Configs, CommandError> {
        let mut configs = topic.configs.clone();
        let Some(internal) = self.image.internal_topics.get(&topic.name) else {
            return Ok(configs);
        };
        let policy = configs.entry(CLEANUP_POLICY.to_owned());
        policy.or_insert_with(|| "compact".to_owned());
        if internal.single_partition && partitions != 1 && keeps_protection(&configs) {
            let message = protection_message(&topic.name, "more than one partition");
            return Err(CommandError::InvalidPartitions(message));
        }
        // Accept any `retention.*` value: a mirror copies the retention limits of its source, and a
        // compacted topic ignores them.
        self.check_protected_configs(&topic.name, &configs, |key| !key.starts_with("retention."))?;
        Ok(configs)
    }

    /// Rejects new configs of an internal topic that would lose records, unless they also turn the
    /// protection off. Keys that do not change are accepted as they are.
    pub(super) fn check_protected_configs(
        &self,
        topic: &str,
        configs: &Configs,
        is_changed: impl Fn(&str) -> bool,
    ) -> Result<(), CommandError> {
        if !self.image.internal_topics.contains_key(topic) || !keeps_protection(configs) {
            return Ok(());
        }
        let rules = [
            (CLEANUP_POLICY, "compact"),
            (UNCLEAN_LEADER_ELECTION_ENABLE, "false"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        for (key, safe) in rules {
            let is_safe = match configs.get(key) {
                Some(value) => value.trim().eq_ignore_ascii_case(safe),
                None => key != CLEANUP_POLICY,
            };
            let is_checked =
                is_changed(key) || (key == CLEANUP_POLICY && is_changed(INTERNAL_TOPIC_PROTECTION));
            if is_checked && !is_safe {
                let change = format!("any {key} other than {safe}");
                return Err(CommandError::PolicyViolation(protection_message(
                    topic, &change,
                )));
            }
        }
        Ok(())
    }

    /// Starts reassignments that add replicas to the internal partitions that have too few.
    pub(super) fn grow_internal_topics(&mut self, live: &BTreeSet<BrokerId>) {
        let image = &*self.image;
        let mut changed = Vec::new();
        for (name, internal) in image.internal_topics.iter() {
            let Some(topic) = image.topic(name) else {
                continue;
            };
            let wanted = image.wanted_replicas(internal).min(image.staying_brokers());
            let may_grow = |record: &PartitionRecord| {
                record.replicas().len() < wanted
                    && record.leader().is_some()
                    && !record.replicas_pinned()
                    && record.wanted_replicas().is_none()
                    && !record.is_reassigning()
            };
            if !topic.partitions.values().any(|record| may_grow(record)) {
                continue;
            }
            let electable = electable(image, live);
            let rules = image.topic_rules(name);
            let placement = image.striping(&(&electable.brokers - &electable.full), wanted);
            for (turn, (&partition, before)) in topic.partitions.iter().enumerate() {
                let target = placement.extend(before.replicas(), turn, wanted);
                // Skip an intermediate replication factor that equals `min.insync.replicas`, such
                // as 2 on the way to 3: the loss of any one replica would then stop all writes.
                let would_block = target.len() < image.wanted_replicas(internal)
                    && rules.min_isr(target.len()) == target.len();
                if !may_grow(before) || would_block {
                    continue;
                }
                let cx = Context {
                    rules,
                    electable: &electable,
                };
                let after = before.after(Event::Move(MoveEvent::Grown(&target), cx));
                let topic_id = topic.topic_id;
                let id = PartitionId {
                    topic_id,
                    partition,
                };
                changed.extend(after.map(|state| (id, state)));
            }
        }
        self.emit_partitions(changed);
    }

    /// Lets internal partitions gain replicas automatically again, if an operator had lowered their
    /// replication factor only to remove a broker that has now left.
    pub(super) fn unpin_internal_topics(&mut self) {
        let image = &*self.image;
        let unpin = |(id, before): (PartitionId, &PartitionRecord)| {
            let name = image
                .topic_name(id.topic_id)
                .filter(|_| before.replicas_pinned())?;
            if image.is_below_wanted_replicas(name, before.final_replication_factor()) {
                return None;
            }
            Some((
                id,
                before.after(Event::Placement(PlacementEvent::Unpinned))?,
            ))
        };
        let changed = image.partitions().filter_map(unpin).collect();
        self.emit_partitions(changed);
    }
}
