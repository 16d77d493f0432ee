//! What a partition's rules know of the rest of the cluster: the topic's configs, and the brokers
//! that may be elected.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ottla_mutants::in_order;
use ottla_types::{BrokerId, Level};

use super::PartitionRecord;
use crate::{BrokerFlag, BrokerRecord, DiskFault};

/// The inputs of an event that may change the ISR or elect a leader.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) rules: TopicRules,
    pub(crate) electable: &'a Electable,
}

/// The configs of a topic that affect elections and the ISR.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicRules {
    pub(crate) min_insync_replicas: Option<usize>,
    /// Whether an out-of-sync replica may be elected if no in-sync one is available.
    pub(crate) unclean_leader_election: bool,
    /// The cluster's level of `ottla.version`.
    pub(crate) level: Level,
}

impl TopicRules {
    pub(crate) fn min_isr_of(&self, record: &PartitionRecord) -> usize {
        self.min_isr(record.replication_factor())
    }

    pub(crate) fn min_isr(&self, replicas: usize) -> usize {
        self.uncapped_min_isr(replicas).min(replicas).max(1)
    }

    pub(crate) fn uncapped_min_isr(&self, replicas: usize) -> usize {
        self.min_insync_replicas
            .unwrap_or(if replicas >= 3 { 2 } else { 1 })
    }
}

/// The brokers that are available for leader elections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Electable {
    /// Brokers that are in service and have a live heartbeat stream.
    pub(crate) brokers: BTreeSet<BrokerId>,
    /// Demoted brokers that make no progress at all, which are elected last (guarantee
    /// `slow-nodes-demoted`).
    pub(crate) stuck: BTreeSet<BrokerId>,
    /// Brokers with a full disk, which still serve reads (guarantee `full-disk-tolerance`).
    pub(crate) full: BTreeSet<BrokerId>,
    /// All demoted brokers. The slow ones are elected before those with a full disk.
    pub(crate) demoted: BTreeSet<BrokerId>,
    /// Brokers in maintenance. They are elected after healthy brokers, but before demoted, full or
    /// stuck brokers.
    pub(crate) in_maintenance: BTreeSet<BrokerId>,
    /// Brokers in service without a heartbeat stream. They will soon reconnect or be fenced.
    pub(crate) disconnected: BTreeSet<BrokerId>,
}

impl Electable {
    pub(crate) fn of<'a>(brokers: impl Iterator<Item = &'a BrokerRecord>) -> Electable {
        let mut electable = Electable::default();
        for broker in brokers {
            electable.brokers.insert(broker.broker_id);
            if broker.no_space {
                electable.full.insert(broker.broker_id);
            }
            if broker.demotion().is_some() {
                electable.demoted.insert(broker.broker_id);
            }
            if broker.is_stuck() {
                electable.stuck.insert(broker.broker_id);
            }
            if broker.has(BrokerFlag::Maintenance) {
                electable.in_maintenance.insert(broker.broker_id);
            }
        }
        electable
    }

    /// Returns the electable brokers for one partition: a replica on a full disk counts as full,
    /// and a replica on an offline disk is removed.
    pub(super) fn for_partition(&self, record: &PartitionRecord) -> Cow<'_, Electable> {
        let mut electable = Cow::Borrowed(self);
        for (id, fault) in record.disk_faults() {
            match fault {
                DiskFault::Full => electable.to_mut().full.insert(id),
                DiskFault::Offline { .. } => electable.to_mut().brokers.remove(&id),
            };
        }
        electable
    }

    /// Returns a broker's penalty in elections: 0 if healthy, 1 in maintenance, 2 if demoted, 3 if
    /// full, 4 if stuck. The lowest penalty wins.
    pub(crate) fn penalty(&self, broker: BrokerId) -> usize {
        let grades = [&self.in_maintenance, &self.demoted, &self.full, &self.stuck];
        let worst = grades.iter().rposition(|grade| grade.contains(&broker));
        worst.map_or(0, |worst| worst + 1)
    }

    /// Returns the electable broker in `members` with the lowest penalty, and the first in case of
    /// a tie.
    pub(crate) fn first_of(&self, members: &[BrokerId]) -> Option<BrokerId> {
        let members = in_order(members);
        let electable = members.iter().filter(|id| self.brokers.contains(id));
        electable.copied().min_by_key(|id| self.penalty(*id))
    }
}
