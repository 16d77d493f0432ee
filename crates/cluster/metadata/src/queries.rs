//! Lookups and statistics over a metadata [`Image`].

mod mirror;
mod remote;
mod rollback;

use std::collections::BTreeSet;

use ottla_placement::{Site, Striping};
use ottla_types::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use uuid::Uuid;

use crate::partition::Electable;
use crate::quorum::INDEX_BITS_PER_RECOVERY;
use crate::{
    BrokerFlag, BrokerRecord, Deletion, Image, PartitionRecord, QuotaAlteration, Record,
    SoftDeletedTopic,
};

impl Image {
    /// Returns the placement of new replicas on the brokers that accept them, of which `active` may
    /// lead. Lost brokers are used only if the others are fewer than `replicas`.
    pub(crate) fn striping(&self, active: &BTreeSet<BrokerId>, replicas: usize) -> Striping<'_> {
        let brokers = self
            .brokers
            .values()
            .filter(|broker| broker.refusal().is_none());
        let is_short = brokers
            .clone()
            .filter(|broker| !broker.is_leaving())
            .count()
            < replicas;
        let brokers = brokers.filter(|broker| is_short || !broker.is_leaving());
        let sites = brokers.map(|broker| Site {
            broker: broker.broker_id,
            rack: broker.rack.as_deref(),
        });
        Striping::new(&Vec::from_iter(sites), active)
    }

    /// Returns the brokers of which a new partition must have at least one, as its first leader.
    /// Brokers in maintenance may stop at any time, so they count only if no other broker accepts
    /// replicas.
    pub(crate) fn first_leaders(&self, startable: &Electable) -> BTreeSet<BrokerId> {
        let working = &startable.brokers - &startable.in_maintenance;
        let mut brokers = working.iter().filter_map(|id| self.broker(*id));
        if brokers.any(|broker| broker.refusal().is_none()) {
            working
        } else {
            startable.brokers.clone()
        }
    }

    /// Counts the registered brokers that are not being decommissioned.
    pub(crate) fn staying_brokers(&self) -> usize {
        let all = self.brokers.values();
        all.filter(|broker| !broker.has(BrokerFlag::Decommissioning))
            .count()
    }

    /// Returns how many brokers remain if `broker_id` is decommissioned, and the partitions whose
    /// replication factor is higher than that.
    pub fn stranded_without(
        &self,
        broker_id: BrokerId,
    ) -> (usize, impl Iterator<Item = (PartitionId, &PartitionRecord)>) {
        let broker = self.broker(broker_id);
        let is_staying = broker.is_some_and(|broker| !broker.has(BrokerFlag::Decommissioning));
        let others = self.staying_brokers() - usize::from(is_staying);
        let is_stranded = move |record: &PartitionRecord| {
            broker.is_some() && record.final_replication_factor() > others
        };
        (
            others,
            self.partitions()
                .filter(move |(_, record)| is_stranded(record)),
        )
    }

    /// Applies metadata records and advances the image to `index`.
    pub fn fold(&mut self, index: u64, records: &[Record]) {
        for record in records {
            self.apply(record);
        }
        self.advance(index, records);
    }

    /// Advances the image to `index`, whose `records` are already applied.
    pub(crate) fn advance(&mut self, index: u64, records: &[Record]) {
        self.index = index;
        // Records that end with `Record::History`, as those of `to_records` do, already contain the
        // updated history.
        if !matches!(records.last(), None | Some(Record::History(_))) {
            self.history.on_change(index);
        }
    }

    /// Returns the id of the controller quorum that wrote this metadata, or `None` before
    /// bootstrap.
    pub fn formation(&self) -> Option<Uuid> {
        self.cluster_id.as_ref().map(|_| self.formation_id)
    }

    /// Returns records that rebuild this image, except for its index, from an empty one.
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        self.push_cluster_records(&mut records);
        self.push_topic_records(&mut records);
        self.push_remote_and_mirror_records(&mut records);
        for (resource, values) in self.all_configs() {
            for (key, value) in values {
                records.push(Record::Config {
                    resource: resource.clone(),
                    key: key.clone(),
                    value: Some(value.clone()),
                });
            }
        }
        if self.next_producer_id.get() != 0 {
            records.push(Record::ProducerIds {
                next: self.next_producer_id,
            });
        }
        if !self.history.is_empty() {
            records.push(Record::History(self.history.clone()));
        }
        records
    }

    /// Appends the records of the cluster id, quorum, features, users, ACLs, quotas and brokers.
    fn push_cluster_records(&self, records: &mut Vec<Record>) {
        if let Some(cluster_id) = &self.cluster_id {
            records.push(Record::Cluster {
                cluster_id: cluster_id.clone(),
                formation_id: self.formation_id,
            });
        }
        if !self.quorum.is_empty() {
            records.push(Record::Quorum(self.quorum.clone()));
        }
        for (name, &level) in &self.features {
            records.push(Record::Feature {
                name: name.clone(),
                level,
            });
        }
        records.extend(self.scram.decoy_key.clone().map(Record::ScramDecoyKey));
        for (name, user) in &self.scram.users {
            records.push(Record::ScramUser(name.clone(), Some(user.clone())));
        }
        records.extend(self.acls.iter().cloned().map(Record::Acl));
        for (entity, values) in self.quotas.iter() {
            let values = values.iter().map(|(&kind, &value)| (kind, Some(value)));
            let entity = entity.clone();
            let values = values.collect();
            records.push(Record::Quotas(QuotaAlteration { entity, values }));
        }
        for broker in self.brokers.values() {
            records.push(Record::Broker(broker.as_ref().clone()));
        }
        for (&directory_id, &(broker_id, broker_epoch)) in self.decommissioned.iter() {
            records.push(Record::Decommissioned {
                broker_id,
                broker_epoch,
                directory_ids: vec![directory_id],
            });
        }
    }

    fn push_topic_records(&self, records: &mut Vec<Record>) {
        for topic_id in self.deleted_topics.iter() {
            records.push(Record::RemoveTopic { topic_id });
        }
        for topic in self.soft_deleted_topics.values() {
            records.push(Record::SoftDeleteTopic(topic.as_ref().clone()));
        }
        for (name, topic) in self.internal_topics.iter() {
            let name = name.clone();
            let topic = topic.clone();
            records.push(Record::InternalTopic { name, topic });
        }
        for topic in self.topics.values() {
            let topic_id = topic.topic_id;
            records.push(Record::Topic {
                topic_id,
                name: topic.name.clone(),
                owner: topic.owner.clone(),
            });
        }
        for (id, state) in self.partitions() {
            records.push(Record::Partition {
                id,
                state: state.clone(),
            });
        }
    }

    fn push_remote_and_mirror_records(&self, records: &mut Vec<Record>) {
        records.extend(
            self.all_remote_logs()
                .map(|(id, log)| Record::RemoteLog { id, log }),
        );
        records.extend(self.restored.map(Record::Restored));
        records.extend(self.rollback.map(Record::Rollback));
        records.extend(self.cloned.as_deref().cloned().map(Record::Cloned));
        let clone_cuts = self.clone_cuts.iter();
        records.extend(clone_cuts.map(|(id, cuts)| Record::CloneCuts(*id, cuts.clone())));
        records.extend(self.bucket.map(Record::Bucket));
        for (name, mirror) in self.mirrors.iter() {
            let mirror = Box::new(mirror.as_ref().clone());
            records.push(Record::Mirror(name.clone(), Some(mirror)));
        }
        let cuts = self.mirror_cuts.iter();
        records.extend(cuts.map(|(name, cut)| Record::MirrorCut(name.clone(), *cut)));
        for (topic_id, topic) in self.mirrored.iter() {
            records.push(Record::MirroredTopic(
                *topic_id,
                Some(topic.as_ref().clone()),
            ));
        }
    }

    #[inline]
    pub fn topic_name(&self, topic_id: TopicId) -> Option<&str> {
        self.topics.get(&topic_id).map(|topic| topic.name.as_str())
    }

    #[inline]
    pub fn broker(&self, broker_id: BrokerId) -> Option<&BrokerRecord> {
        self.brokers.get(&broker_id).map(AsRef::as_ref)
    }

    /// Returns whether this broker's replicas are reported to clients as offline: the broker is
    /// unregistered or fenced, or its disk has failed.
    pub fn is_replica_offline(&self, broker_id: BrokerId) -> bool {
        self.broker(broker_id)
            .is_none_or(|broker| broker.fenced || !broker.offline_directories.is_empty())
    }

    /// Returns the leader epoch in which a reassignment last removed the broker from the partition.
    pub fn last_removal(&self, id: PartitionId, broker_id: BrokerId) -> Option<LeaderEpoch> {
        self.partition(id)?.removals().get(&broker_id).copied()
    }

    /// Iterates over all partitions, ordered by topic id.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionRecord)> {
        self.topics.values().flat_map(|topic| {
            topic.partitions.iter().map(|(&partition, record)| {
                (
                    PartitionId {
                        topic_id: topic.topic_id,
                        partition,
                    },
                    &**record,
                )
            })
        })
    }

    pub fn partitions_led_by(
        &self,
        broker_id: BrokerId,
    ) -> impl Iterator<Item = (PartitionId, &PartitionRecord)> {
        self.partitions()
            .filter(move |(_, record)| record.leader() == Some(broker_id))
    }

    pub fn partitions_of(
        &self,
        broker_id: BrokerId,
    ) -> impl Iterator<Item = (PartitionId, &PartitionRecord)> {
        self.partitions()
            .filter(move |(_, record)| record.replicas().contains(&broker_id))
    }

    /// Counts the partitions without a leader.
    pub fn offline_partitions(&self) -> usize {
        self.partitions()
            .filter(|(_, record)| record.leader().is_none())
            .count()
    }

    /// Counts the under-replicated partitions, ignoring replicas that a reassignment is adding.
    pub fn under_replicated_partitions(&self) -> usize {
        self.partitions()
            .filter(|(_, record)| record.isr().len() < record.original_replicas().len())
            .count()
    }

    pub fn reassigning_partitions(&self) -> usize {
        self.partitions()
            .filter(|(_, record)| record.is_reassigning())
            .count()
    }

    /// Counts the partitions whose ISR is smaller than `min.insync.replicas`.
    pub fn under_min_isr_partitions(&self) -> usize {
        let under = self.topics.values().map(|topic| {
            let rules = self.topic_rules(&topic.name);
            let records = topic.partitions.values();
            records
                .filter(|record| record.isr().len() < rules.min_isr_of(record))
                .count()
        });
        under.sum()
    }

    pub fn fenced_brokers(&self) -> impl Iterator<Item = &BrokerRecord> {
        self.brokers
            .values()
            .map(AsRef::as_ref)
            .filter(|broker| broker.fenced)
    }

    /// Returns the last state of a partition whose topic is deleted but not purged.
    pub fn soft_deleted_partition(&self, id: PartitionId) -> Option<&PartitionRecord> {
        self.soft_deleted_topics
            .get(&id.topic_id)?
            .partitions
            .get(&id.partition)
    }

    /// Returns the topic of this deletion, unless it was purged or undeleted since.
    pub fn soft_deleted(&self, deletion: Deletion) -> Option<&SoftDeletedTopic> {
        let topic = self.soft_deleted_topics.get(&deletion.topic_id)?;
        (topic.deletion == deletion).then_some(topic)
    }

    /// Returns the log index at which a quorum recovery from this image continues. Its upper bits
    /// are the recovery epoch, which usually differs between survivors even if they hold the same
    /// image.
    pub fn recovery_index(&self, survivor: BrokerId, seed: u64) -> u64 {
        // Small steps keep indexes exact in the 64-bit floats of Prometheus and JSON.
        let step = 1 + u64::from(survivor.get().unsigned_abs() % 32) + 32 * (seed % 16);
        ((self.index >> INDEX_BITS_PER_RECOVERY) + step) << INDEX_BITS_PER_RECOVERY
    }

    /// Returns the id of the quorum's formation, followed by those of its recoveries. Empty before
    /// bootstrap.
    pub fn lineage(&self) -> Vec<Uuid> {
        let recoveries = self.quorum.recoveries.iter().map(|recovery| recovery.id);
        self.formation().into_iter().chain(recoveries).collect()
    }
}
