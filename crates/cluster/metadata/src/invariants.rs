//! Invariant checks for one metadata image (guarantee `consistent-metadata`) and for consecutive
//! images (guarantees `ids-never-reused`, `unique-node-identity`, `epoch-fencing`).
//!
//! Tests, the simulator and live cluster checks use these checks; applying commands does not. Two
//! invariants need no check, because the types enforce them: the ISR and ELR are disjoint, and only
//! a leaderless partition has reported logs.

use std::collections::BTreeSet;

use ottla_types::{BrokerId, PartitionId};

use crate::{BrokerRecord, Image, PartitionRecord};

impl Image {
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (name, topic_id) in &self.topic_ids {
            if self.topic_name(*topic_id) != Some(name) {
                found.push(format!(
                    "topic name {name:?} leads to no topic of that name"
                ));
            }
        }
        if self.topic_ids.len() != self.topics.len() {
            found.push("some topic cannot be found by name".to_owned());
        }
        for broker in self.brokers.values() {
            if u64::try_from(broker.epoch.get()).is_ok_and(|epoch| epoch > self.index) {
                found.push(format!(
                    "ids-never-reused: broker {} has an epoch beyond the metadata index",
                    broker.broker_id
                ));
            }
        }
        for topic in self.topics.values() {
            let numbers = topic.partitions.keys().map(|partition| partition.get());
            if !numbers.eq((0..).take(topic.partitions.len())) {
                found.push(format!(
                    "partitions of {:?} are not numbered without gaps",
                    topic.name
                ));
            }
            for (partition, record) in &topic.partitions {
                let min_isr = self.topic_rules(&topic.name).min_isr_of(record);
                for description in self.partition_violations(record, min_isr) {
                    let name = &topic.name;
                    found.push(format!(
                        "consistent-metadata: {name}-{partition}: {description}: {record:?}"
                    ));
                }
            }
        }
        found
    }

    fn partition_violations(&self, record: &PartitionRecord, min_isr: usize) -> Vec<&'static str> {
        let set = |members: &[BrokerId]| members.iter().copied().collect::<BTreeSet<_>>();
        let replicas = set(record.replicas());
        let isr = record.isr();
        let elr = record.elr();
        let serves = |id: &BrokerId| self.broker(*id).is_some_and(BrokerRecord::in_service);
        let reports_count = record.reported_logs().iter().all(|log| {
            let broker = self.broker(log.broker_id);
            record.candidates().contains(&log.broker_id)
                && broker.is_some_and(|broker| broker.epoch == log.broker_epoch)
        });
        let is_outside =
            |id: &BrokerId| replicas.contains(id) && !isr.contains(id) && !elr.contains(id);
        let adding = set(record.adding_replicas());
        let removing = set(record.removing_replicas());
        let moves = adding.is_subset(&replicas)
            && removing.is_subset(&replicas)
            && adding.is_disjoint(&removing)
            && adding.len().max(removing.len()) < replicas.len().max(1);
        let distinct = replicas.len() == record.replicas().len();
        let registered = replicas.iter().all(|id| self.brokers.contains_key(id));
        let leader_serves = record
            .leader()
            .is_none_or(|leader| isr.contains(&leader) && isr.iter().all(serves));
        [
            (!replicas.is_empty(), "no replicas"),
            (distinct, "a broker is named twice"),
            (registered, "a replica is not registered"),
            (
                record.has_only_assigned_members(),
                "a member is not within the replicas",
            ),
            (moves, "invalid adding or removing replicas"),
            (
                leader_serves,
                "the leader is not in sync, or the isr has members out of service",
            ),
            (
                isr.len() < 2 || isr.iter().all(serves),
                "an out-of-service broker shares the isr",
            ),
            (
                elr.is_empty() || isr.len() < min_isr || record.leader().is_none(),
                "an elr beside a sufficient isr",
            ),
            (
                !record.recovering() || isr.len() < 2,
                "in sync with a leader that recovers",
            ),
            (
                record
                    .absent_logs()
                    .iter()
                    .all(|log| record.leader().is_none() && is_outside(&log.broker_id)),
                "an absent log beside a leader, or of an eligible replica",
            ),
            (
                record.disk_faults().all(|(id, _)| replicas.contains(&id)),
                "a disk fault of a broker without a replica",
            ),
            (
                (record.leader().is_none() && isr.len() < 2)
                    || !isr.iter().any(|id| record.is_offline_on(*id)),
                "an offline replica leads or shares the isr",
            ),
            (reports_count, "a stale or unrequested log report"),
        ]
        .into_iter()
        .filter_map(|(holds, description)| (!holds).then_some(description))
        .collect()
    }
}

/// Returns a description of each invariant that the change from `before` to `after` violates.
#[must_use]
pub fn violations_between(before: &Image, after: &Image) -> Vec<String> {
    let mut found = Vec::new();
    if after.index < before.index {
        found.push(format!(
            "ids-never-reused: index {} after {}",
            after.index, before.index
        ));
    }
    if after.next_producer_id < before.next_producer_id {
        found.push("ids-never-reused: producer ids are handed out again".to_owned());
    }
    if before.cluster_id.is_some() && before.cluster_id != after.cluster_id {
        found.push("the cluster id changed".to_owned());
    }
    for (id, former) in &before.brokers {
        if let Some(broker) = after.broker(*id) {
            found.extend(broker_violations(former, broker));
        }
    }
    for (id, former) in before.partitions() {
        match after.partition(id) {
            Some(record) => found.extend(partition_violations(before, after, id, former, record)),
            None if after.topics.contains_key(&id.topic_id) => {
                found.push(format!("partition {id} is gone from a topic that is not"));
            }
            None => {}
        }
    }
    found
}

fn broker_violations(former: &BrokerRecord, broker: &BrokerRecord) -> Option<String> {
    let id = broker.broker_id;
    if broker.epoch < former.epoch {
        return Some(format!("ids-never-reused: the epoch of broker {id} fell"));
    }
    if broker.epoch == former.epoch && broker.incarnation != former.incarnation {
        return Some(format!(
            "ids-never-reused: two incarnations of broker {id} in one epoch"
        ));
    }
    let same_disk = former
        .directory_ids
        .iter()
        .any(|disk| broker.directory_ids.contains(disk))
        || (former.directory_ids.is_empty() && broker.directory_ids.is_empty());
    if broker.epoch > former.epoch && !former.fenced && !same_disk {
        return Some(format!(
            "unique-node-identity: broker {id} was superseded by a process with other disks"
        ));
    }
    None
}

fn partition_violations(
    before: &Image,
    after: &Image,
    id: PartitionId,
    former: &PartitionRecord,
    record: &PartitionRecord,
) -> Vec<String> {
    let mut found = Vec::new();
    if record.leader_epoch() < former.leader_epoch()
        || record.partition_epoch() < former.partition_epoch()
    {
        found.push(format!(
            "ids-never-reused: an epoch of {id} fell: {former:?} to {record:?}"
        ));
    }
    if former.needs_new_epoch(record) && record.partition_epoch() <= former.partition_epoch() {
        found.push(format!(
            "ids-never-reused: {id} changed in one partition epoch: {former:?} to {record:?}"
        ));
    }
    let same_epoch = record.leader_epoch() == former.leader_epoch();
    if same_epoch && record.leader() != former.leader() {
        found.push(format!(
            "epoch-fencing: two leaders of {id} in one epoch: {former:?} to {record:?}"
        ));
    }
    if same_epoch
        && !former
            .replicas()
            .iter()
            .all(|id| record.replicas().contains(id))
    {
        found.push(format!(
            "safe-reassignment: a replica of {id} was dropped within a leader epoch: {former:?} to {record:?}"
        ));
    }
    let arrived = |id: &BrokerId| record.isr().contains(id);
    if former.is_reassigning()
        && !record.is_reassigning()
        && former.target_replicas() == record.replicas()
        && !former.adding_replicas().iter().all(arrived)
    {
        found.push(format!(
            "safe-reassignment: the move of {id} ended early: {former:?} to {record:?}"
        ));
    }
    let epoch_of = |image: &Image, leader| image.broker(leader).map(|broker| broker.epoch);
    if let Some(leader) = record.leader()
        && same_epoch
        && record.leader() == former.leader()
        && epoch_of(before, leader) != epoch_of(after, leader)
    {
        found.push(format!(
            "epoch-fencing: broker {leader} leads {id} on through a restart"
        ));
    }
    found
}
