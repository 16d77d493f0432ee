//! Enforces the protection of internal topics, and raises their replication factor (guarantee
//! `no-unrequested-deletion`).
//!
//! # Invariants
//! * Nothing here applies to a topic before it is declared, so log entries that predate the
//!   declaration replay as they were first applied (guarantee `consistent-metadata`).
//! * A reassignment starts by itself only if none is in progress and the replicas are not pinned.

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId};

use super::Draft;
use crate::elections::electable;
use crate::internal::{CLEANUP_POLICY, Configs, keeps_protection, protection_message};
use crate::partition::{Context, Event, MoveEvent, PlacementEvent};
use crate::settings::UNCLEAN_LEADER_ELECTION_ENABLE;
use crate::{
    CommandError, CreateTopic, INTERNAL_TOPIC_PROTECTION, InternalTopicSpec, Outcome,
    PartitionRecord, Record,
};

impl Draft<'_> {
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

    /// Returns the configs of a new topic. An internal topic is compacted unless it says otherwise.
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
        // A mirror copies the source's retention limits, which a compacted topic ignores.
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
                // On the way to the wanted factor, skip one at which every replica must be in sync:
                // the loss of either broker would then stop all writes.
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

    /// Unpins the internal partitions that were only moved off a broker that has now left, so that
    /// they grow with the cluster again.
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
