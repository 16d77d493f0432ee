//! The controller's replicated state, which changes only by applying commands.
//!
//! # Invariants
//! * Replaying the returned records reproduces the state: [`MetadataDelta::emit`] is the only
//!   writer.
//! * A rejected command, or a rejected item of a command, has no effect.
//! * At a released feature level, a command yields the same records in every version, because old
//!   and new controllers apply the same log. A change of behaviour is named in `decision.rs`
//!   (docs/internals/metadata.md#feature-levels).

mod access;
mod alter_partition;
mod balance;
mod brokers;
mod clones;
mod cluster;
mod comparisons;
mod configs;
mod counters;
mod damage;
mod demotions;
mod detach;
mod disks;
mod election_requests;
pub(crate) mod group_configs;
mod imports;
mod internal_topics;
pub(crate) mod memory_limits;
mod mirror;
mod mirror_settings;
mod partition_limit;
mod partitions;
mod quorum;
mod reassignments;
pub(crate) mod remote;
mod replica_reports;
mod rollbacks;
mod scram;
mod soft_deleted_topics;
mod stale_leaders;
mod topic_names;
mod topics;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    hash::{DefaultHasher, Hasher},
};

use ottla_types::{BrokerId, PartitionId};
use serde::{Deserialize, Serialize};

pub use counters::PRODUCER_ID_BLOCK;
pub use partitions::PARTITIONS_PER_REQUEST_MAX;

use crate::partition::{Context, Electable, Event, ReplicaEvent};
use crate::{
    BalanceCommand, Command, CommandError, Image, Outcome, PartitionRecord, Record, TopicImage,
};

/// The state that all controllers agree on at one index of the metadata log.
///
/// Cheap to clone: see [`Image`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterState {
    image: Image,
}

/// The result of applying one command: the response for its sender, and the changes to the
/// metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub outcome: Outcome,
    /// The resulting metadata records, which brokers must apply atomically.
    pub records: Vec<Record>,
}

impl ClusterState {
    /// Applies the command at one index of the metadata log. `live` holds the brokers that had a
    /// heartbeat stream when the command was proposed; the log entry stores it beside the command.
    ///
    /// # Panics
    /// If the index is not above that of the previous command. Applying an entry twice would make
    /// the controllers diverge permanently (guarantee `consistent-metadata`).
    pub fn apply(&mut self, index: u64, command: &Command, live: &BTreeSet<BrokerId>) -> Applied {
        let last = self.image.index;
        assert!(index > last, "index {index} applied after {last}");
        let mut delta = MetadataDelta::new(&mut self.image);
        let outcome = delta.decide(index, command, live);
        if matches!(
            command,
            Command::UnfenceBroker { .. }
                | Command::AlterPartition { .. }
                | Command::ReportSpace { .. }
                | Command::SetDemotions { .. }
        ) && !matches!(outcome, Outcome::Refused(_))
        {
            // Internal topics may now be able to get more replicas: a broker may have become
            // available, or an earlier reassignment may have completed.
            delta.grow_internal_topics(live);
        }
        if matches!(
            command,
            Command::UnfenceBroker { .. }
                | Command::UndeleteTopic(..)
                | Command::Balance(BalanceCommand::SetFlag { .. })
        ) && !matches!(outcome, Outcome::Refused(_))
        {
            delta.grow_early_topics();
        }
        let records = delta.records;
        self.image.advance(index, &records);
        Applied { outcome, records }
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Returns records that rebuild [`ClusterState::image`] when applied to an empty image.
    pub fn to_records(&self) -> Vec<Record> {
        self.image.to_records()
    }

    /// Returns a hash of the state, for comparing controllers (guarantee `consistent-metadata`).
    pub fn state_hash(&self) -> u64 {
        let mut hash = DefaultHasher::new();
        hash.write(&self.encode());
        hash.finish()
    }
}

/// The changes that one command makes: the image that is being changed, and the records emitted so
/// far.
struct MetadataDelta<'a> {
    image: &'a mut Image,
    records: Vec<Record>,
    /// The partition count of each tenant, for `ottla.partitions.max`. Built when the command first
    /// adds partitions.
    partitions: Option<ottla_ledger::Ledger>,
}

impl<'a> MetadataDelta<'a> {
    fn new(image: &'a mut Image) -> MetadataDelta<'a> {
        MetadataDelta {
            image,
            records: Vec::new(),
            partitions: None,
        }
    }

    fn decide(&mut self, index: u64, command: &Command, live: &BTreeSet<BrokerId>) -> Outcome {
        if let Err(error) = self.image.check_level_of(command) {
            return Outcome::Refused(error);
        }
        match command {
            Command::Barrier => Outcome::Done,
            Command::UpdateFeatures {
                levels,
                validate_only,
            } => self.tentative(*validate_only, |delta| delta.update_features(levels)),
            Command::Bootstrap {
                cluster_id,
                features,
                formation_id,
            } => self.bootstrap(cluster_id, features, *formation_id),
            Command::Migrate { level } => self.migrate(*level, live),
            Command::Activate { id } => self.activate(index, *id),
            Command::RegisterBroker(registration) => {
                let is_ahead = self.is_ahead(registration);
                let outcome = self.register_broker(index, registration, live);
                if is_ahead && !self.records.is_empty() {
                    self.skip_leader_epochs(registration.incarnation);
                }
                outcome
            }
            Command::FenceBroker {
                broker_id,
                broker_epoch,
            } => self.fence_broker(*broker_id, *broker_epoch, live),
            Command::UnfenceBroker {
                broker_id,
                broker_epoch,
            } => self.unfence_broker(*broker_id, *broker_epoch, live),
            Command::BeginControlledShutdown {
                broker_id,
                broker_epoch,
            } => self.begin_controlled_shutdown(*broker_id, *broker_epoch, live),
            Command::FailDirectories {
                broker_id,
                broker_epoch,
                directories,
            } => self.fail_directories(*broker_id, *broker_epoch, directories, live),
            Command::ReportSpace {
                broker_id,
                broker_epoch,
                no_space,
            } => self.report_space(*broker_id, *broker_epoch, *no_space, live),
            Command::SetDemotions {
                broker_id,
                broker_epoch,
                demotions,
            } => self.set_demotions(*broker_id, *broker_epoch, demotions, live),
            Command::CompareLogs {
                broker_id,
                broker_epoch,
                reports,
            } => self.compare_logs(*broker_id, *broker_epoch, reports, live),
            Command::ReportLogs {
                broker_id,
                broker_epoch,
                logs,
            } => self.report_logs(*broker_id, *broker_epoch, logs, live),
            Command::ReportDamage {
                broker_id,
                broker_epoch,
                partitions,
            } => self.report_damage(*broker_id, *broker_epoch, partitions, live),
            Command::ReportReplicas {
                broker_id,
                broker_epoch,
                condition,
                replicas,
            } => self.report_replicas(*broker_id, *broker_epoch, *condition, replicas, live),
            Command::ReportStaleLeaders {
                broker_id,
                broker_epoch,
                partitions,
            } => self.remove_stale_leaders(*broker_id, *broker_epoch, partitions, live),
            Command::UnregisterBroker { broker_id } => self.unregister_broker(*broker_id, live),
            Command::Balance(command) => self.balance(command, live),
            Command::CreateTopics {
                topics,
                validate_only,
            } => self.tentative(*validate_only, |delta| delta.create_topics(topics, live)),
            Command::AlterScram { changes, decoy_key } => self.alter_scram(changes, decoy_key),
            Command::DeleteTopics { topics } => self.delete_topics(index, topics),
            Command::UndeleteTopic(deletion, logs) => self.undelete_topic(*deletion, logs, live),
            Command::PurgeTopics(deletions) => self.purge_topics(deletions),
            Command::RecordMissedMarkers(markers) => self.record_missed_markers(markers),
            Command::DeclareInternalTopics(broker_id, specs) => {
                self.declare_internal_topics(*broker_id, specs)
            }
            Command::CreatePartitions {
                topics,
                validate_only,
            } => self.tentative(*validate_only, |delta| {
                delta.create_partitions(topics, live)
            }),
            Command::ImportStrays { target, sources } => self.import_strays(target, sources, live),
            Command::AlterConfigs {
                alterations,
                validate_only,
            } => self.tentative(*validate_only, |delta| delta.alter_configs(alterations)),
            Command::AlterPartition {
                broker_id,
                broker_epoch,
                partitions,
            } => self.alter_partitions(*broker_id, *broker_epoch, partitions, live),
            Command::Quorum(command) => self.change_quorum(index, command),
            Command::Remote(command) => self.change_remote(command, live),
            Command::Mirror(command) => self.change_mirror(index, command, live),
            Command::ReportRollback { fork_index } => self.report_rollback(index, *fork_index),
            Command::ReportClone(report) => self.report_clone(report),
            Command::CreateAcls(acls) => self.create_acls(acls),
            Command::DeleteAcls(filters) => self.delete_acls(filters),
            Command::AlterQuotas(alterations) => self.alter_quotas(alterations),
            Command::ElectLeaders { request } => self.elect_leaders(request, live),
            Command::AlterPartitionReassignments {
                reassignments,
                allow_replication_factor_change,
            } => self.reassign(reassignments, *allow_replication_factor_change, live),
            Command::AdvanceCounters {
                producer_id,
                leader_epochs,
            } => self.advance_counters(*producer_id, leader_epochs),
            Command::AllocateProducerIds {
                broker_id,
                broker_epoch,
            } => self.allocate_producer_ids(*broker_id, *broker_epoch),
        }
    }

    /// Runs `change`, on a discarded copy of the image if `validate_only` is set.
    fn tentative(
        &mut self,
        validate_only: bool,
        change: impl FnOnce(&mut MetadataDelta<'_>) -> Outcome,
    ) -> Outcome {
        if !validate_only {
            return change(self);
        }
        let mut scratch = self.image.clone();
        change(&mut MetadataDelta::new(&mut scratch))
    }

    fn emit(&mut self, mut record: Record) {
        let level = self.image.level();
        if let Record::Partition { id, state } = &mut record {
            let replaces = self.image.partition(*id);
            if let Some(tracked) = state.after(Event::Committing { replaces, level }) {
                *state = tracked;
            }
        }
        let since = record.since();
        assert!(since <= level, "a record of level {since} at level {level}");
        self.image.apply(&record);
        self.records.push(record);
    }

    /// Applies an event to one partition.
    fn transition(&mut self, id: PartitionId, event: Event<'_>) {
        let before = self.image.partition(id);
        if let Some(state) = before.and_then(|before| before.after(event)) {
            self.emit(Record::Partition { id, state });
        }
    }

    /// Applies an event to one broker's replica of a partition.
    fn on_replica(
        &mut self,
        id: PartitionId,
        broker_id: BrokerId,
        event: ReplicaEvent<'_>,
        electable: &Electable,
    ) {
        if let Some(topic) = self.image.topic_name(id.topic_id) {
            let cx = self.image.context(topic, electable);
            self.transition(id, Event::Replica(broker_id, event, cx));
        }
    }

    /// Returns the new states of the partitions that `concerns` selects and `after` changes.
    fn changed_partitions(
        &self,
        electable: &Electable,
        concerns: impl Fn(&PartitionRecord) -> bool,
        after: impl Fn(
            &TopicImage,
            PartitionId,
            &PartitionRecord,
            Context<'_>,
        ) -> Option<PartitionRecord>,
    ) -> Vec<(PartitionId, PartitionRecord)> {
        let mut changed = Vec::new();
        for topic in self.image.topics.values() {
            let mut cx = None;
            let records = topic.partitions.iter();
            for (&partition, record) in records.filter(|(_, record)| concerns(record)) {
                let cx = *cx.get_or_insert_with(|| self.image.context(&topic.name, electable));
                let id = PartitionId {
                    topic_id: topic.topic_id,
                    partition,
                };
                changed.extend(after(topic, id, record, cx).map(|state| (id, state)));
            }
        }
        changed
    }

    fn emit_partitions(&mut self, changed: Vec<(PartitionId, PartitionRecord)>) {
        for (id, state) in changed {
            self.emit(Record::Partition { id, state });
        }
    }
}

/// Counts how often a request names each item, in order to reject duplicates.
struct Occurrences<K>(BTreeMap<K, usize>);

impl<K: Ord> Occurrences<K> {
    fn count(keys: impl Iterator<Item = K>) -> Occurrences<K> {
        let mut times = BTreeMap::new();
        for key in keys {
            *times.entry(key).or_default() += 1;
        }
        Occurrences(times)
    }

    fn once(&self, key: &K, description: &dyn fmt::Display) -> Result<(), CommandError> {
        if self.0.get(key).is_some_and(|&times| times > 1) {
            let reason = format!("{description} is named twice");
            return Err(CommandError::InvalidRequest(reason));
        }
        Ok(())
    }
}
