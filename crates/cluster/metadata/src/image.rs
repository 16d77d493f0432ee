//! The metadata image: the result of applying all metadata records up to an index.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize};

use ottla_access::{Acls, Quotas};
use ottla_types::{
    BrokerEpoch, BrokerId, PartitionId, PartitionIndex, ProducerId, ScramUsers, TopicId,
};
use uuid::Uuid;

use crate::partition::{Event, InheritEvent};
use crate::{
    BrokerRecord, ConfigResource, History, InternalTopic, PartitionRecord, QuorumRecord, Record,
    Restored, SoftDeletedTopic, Tombstones, remote::RemoteLogs,
};

/// One topic in the metadata image, with the state of each of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicImage {
    pub topic_id: TopicId,
    pub name: String,
    /// Nearby partitions in the same state share one record.
    #[serde(deserialize_with = "deserialize_partitions")]
    pub partitions: Partitions,
    /// See [`crate::CreateTopic::owner`].
    pub owner: String,
}

type Partitions = BTreeMap<PartitionIndex, Arc<PartitionRecord>>;

/// How many preceding partitions are searched for an equal record to share. A short distance
/// suffices, because round-robin placement repeats itself, and elections treat equal partitions
/// alike.
pub(crate) const SHARING_DISTANCE: usize = 64;

fn insert_shared(partitions: &mut Partitions, index: PartitionIndex, state: &PartitionRecord) {
    let mut nearby = partitions.range(..index).rev().take(SHARING_DISTANCE);
    let equal = nearby.find_map(|(_, other)| (**other == *state).then(|| Arc::clone(other)));
    partitions.insert(index, equal.unwrap_or_else(|| Arc::new(state.clone())));
}

fn deserialize_partitions<'de, D: Deserializer<'de>>(input: D) -> Result<Partitions, D::Error> {
    let mut shared = Partitions::new();
    for (index, state) in &Partitions::deserialize(input)? {
        insert_shared(&mut shared, *index, state);
    }
    Ok(shared)
}

/// The cluster metadata as of [`Image::index`].
///
/// Cheap to clone: topics and configs are copied on write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Image {
    /// The index of the last applied metadata log entry; zero for an empty image.
    pub index: u64,
    pub cluster_id: Option<String>,
    /// A random id generated when the controller quorum first formed. It distinguishes a quorum
    /// that was formed again under the same cluster id after losing all its disks.
    pub formation_id: Uuid,
    /// The recent controller activations. They let a broker detect controllers that were restored
    /// from older metadata.
    pub history: History,
    #[serde(default, skip_serializing_if = "QuorumRecord::is_empty")]
    pub quorum: QuorumRecord,
    pub topics: BTreeMap<TopicId, Arc<TopicImage>>,
    pub topic_ids: BTreeMap<String, TopicId>,
    /// Purged topics: brokers delete their logs (guarantee `no-unrequested-deletion`), and a
    /// retried creation must not bring one back (guarantee `ids-never-reused`).
    pub deleted_topics: Tombstones,
    /// Deleted topics that can still be undeleted (guarantee `complete-undelete`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "retained_topics")]
    pub soft_deleted_topics: BTreeMap<TopicId, Arc<SoftDeletedTopic>>,
    /// The internal topics by name, whether or not they exist (guarantee
    /// `no-unrequested-deletion`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub internal_topics: Arc<BTreeMap<String, InternalTopic>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub remote_logs: RemoteLogs,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// See [`Image::last_rollback`], which also covers a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<crate::Rollback>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloned: Option<Arc<crate::Cloned>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clone_cuts: Arc<BTreeMap<PartitionId, Vec<crate::CloneCut>>>,
    /// The id of this cluster's ownership record in its bucket. A broker whose bucket has another
    /// id writes nothing to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<Uuid>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrors: Arc<BTreeMap<String, Arc<crate::Mirror>>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mirror_cuts: BTreeMap<String, crate::MirrorCut>,
    /// The topics that only their mirror writes to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrored: Arc<BTreeMap<TopicId, Arc<crate::MirroredTopic>>>,
    pub brokers: BTreeMap<BrokerId, Arc<BrokerRecord>>,
    /// The log directories of decommissioned brokers, with their last registrations (guarantee
    /// `safe-reassignment`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub decommissioned: Arc<BTreeMap<Uuid, (BrokerId, BrokerEpoch)>>,
    #[serde(default, skip_serializing_if = "Acls::is_empty")]
    pub acls: Acls,
    #[serde(default, skip_serializing_if = "Quotas::is_empty")]
    pub quotas: Quotas,
    #[expect(
        clippy::type_complexity,
        reason = "the schema of a level records this text"
    )]
    pub configs: Arc<BTreeMap<Arc<ConfigResource>, Arc<BTreeMap<String, String>>>>,
    #[serde(default, skip_serializing_if = "ScramUsers::is_unused")]
    pub scram: Arc<ScramUsers>,
    pub features: BTreeMap<String, i16>,
    /// First producer id of the next block.
    pub next_producer_id: ProducerId,
}

impl Image {
    /// Applies one metadata record. Partition records of unknown topics are ignored.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::Cluster {
                cluster_id,
                formation_id,
            } => {
                self.cluster_id = Some(cluster_id.clone());
                self.formation_id = *formation_id;
            }
            Record::History(history) => self.history = history.clone(),
            Record::Quorum(quorum) => self.quorum.clone_from(quorum),
            Record::Topic {
                topic_id,
                name,
                owner,
            } => {
                self.soft_deleted_topics.remove(topic_id);
                self.topic_ids.insert(name.clone(), *topic_id);
                self.topics.entry(*topic_id).or_insert_with(|| {
                    Arc::new(TopicImage {
                        topic_id: *topic_id,
                        name: name.clone(),
                        partitions: BTreeMap::new(),
                        owner: owner.clone(),
                    })
                });
            }
            Record::InternalTopic { name, topic } => {
                Arc::make_mut(&mut self.internal_topics).insert(name.clone(), topic.clone());
            }
            Record::SoftDeleteTopic(topic) => {
                let topic_id = topic.deletion.topic_id;
                self.remove_topic(&topic_id);
                self.soft_deleted_topics
                    .insert(topic_id, Arc::new(topic.clone()));
            }
            Record::MissedMarker(id, marker) => {
                let topic = self
                    .soft_deleted_topics
                    .get_mut(&id.topic_id)
                    .map(Arc::make_mut);
                if let Some(state) = topic.and_then(|topic| topic.partitions.get_mut(&id.partition))
                    && let Some(next) =
                        state.after(Event::Inherit(InheritEvent::MarkerMissed(*marker)))
                {
                    *state = next;
                }
            }
            Record::SoftDeletedPartition { id, state } => {
                if let Some(topic) = self.soft_deleted_topics.get_mut(&id.topic_id) {
                    Arc::make_mut(topic)
                        .partitions
                        .insert(id.partition, state.clone());
                }
            }
            Record::RemoveTopic { topic_id } => {
                self.remove_topic(topic_id);
                self.soft_deleted_topics.remove(topic_id);
                self.deleted_topics.insert(*topic_id);
                if self.remote_logs.contains_key(topic_id) {
                    Arc::make_mut(&mut self.remote_logs).remove(topic_id);
                }
                self.remove_clone_cuts(*topic_id);
            }
            Record::Partition { id, state } => {
                if let Some(topic) = self.topics.get_mut(&id.topic_id) {
                    let partitions = &mut Arc::make_mut(topic).partitions;
                    insert_shared(partitions, id.partition, state);
                }
            }
            Record::RemoteLog { id, log } => {
                let topic = Arc::make_mut(&mut self.remote_logs).entry(id.topic_id);
                Arc::make_mut(topic.or_default()).insert(id.partition, *log);
            }
            Record::Restored(restored) => self.restored = Some(*restored),
            Record::Rollback(rollback) => self.rollback = Some(*rollback),
            Record::Cloned(cloned) => self.cloned = Some(Arc::new(cloned.clone())),
            Record::CloneCuts(id, cuts) => {
                Arc::make_mut(&mut self.clone_cuts).insert(*id, cuts.clone());
            }
            Record::Bucket(ownership_id) => self.bucket = Some(*ownership_id),
            Record::Mirror(name, Some(mirror)) => {
                Arc::make_mut(&mut self.mirrors).insert(name.clone(), Arc::from(mirror.clone()));
            }
            Record::Mirror(name, None) => {
                Arc::make_mut(&mut self.mirrors).remove(name);
                self.mirror_cuts.remove(name);
            }
            Record::MirrorCut(name, cut) => drop(self.mirror_cuts.insert(name.clone(), *cut)),
            Record::MirroredTopic(topic_id, topic) => {
                let all = Arc::make_mut(&mut self.mirrored);
                match topic {
                    Some(topic) => all.insert(*topic_id, Arc::new(topic.clone())),
                    None => all.remove(topic_id),
                };
            }
            Record::Acl(acl) => self.acls.insert(acl.clone()),
            Record::RemoveAcl(acl) => drop(self.acls.remove(acl)),
            Record::Quotas(alteration) => {
                for (&kind, &value) in &alteration.values {
                    self.quotas.set(&alteration.entity, kind, value);
                }
            }
            Record::Broker(broker) => {
                self.brokers
                    .insert(broker.broker_id, Arc::new(broker.clone()));
            }
            Record::RemoveBroker { broker_id } => {
                self.brokers.remove(broker_id);
            }
            Record::Decommissioned {
                broker_id,
                broker_epoch,
                directory_ids,
            } => Arc::make_mut(&mut self.decommissioned).extend(
                directory_ids
                    .iter()
                    .map(|id| (*id, (*broker_id, *broker_epoch))),
            ),
            Record::Config {
                resource,
                key,
                value,
            } => self.apply_config(resource, key, value),
            Record::ScramUser(name, user) => {
                let users = &mut Arc::make_mut(&mut self.scram).users;
                match user {
                    Some(user) => users.insert(name.clone(), user.clone()),
                    None => users.remove(name),
                };
            }
            Record::ScramDecoyKey(key) => {
                Arc::make_mut(&mut self.scram).decoy_key = Some(key.clone())
            }
            Record::ProducerIds { next } => self.next_producer_id = *next,
            Record::Feature { name, level: 0 } => {
                self.features.remove(name);
            }
            Record::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
            }
        }
    }

    fn remove_topic(&mut self, topic_id: &TopicId) {
        if let Some(topic) = self.mirrored.get(topic_id) {
            // Deleting a data topic keeps the consistent cut valid for the other topics. Deleting
            // the copy of the source's offsets or transactions invalidates the cut.
            let is_data = self.topic_name(*topic_id) == Some(&topic.source_name);
            let cut = self.mirror_cuts.entry(topic.mirror.clone()).or_default();
            cut.version += 1;
            cut.time = cut.time.filter(|_| is_data);
            Arc::make_mut(&mut self.mirrored).remove(topic_id);
        }
        if let Some(topic) = self.topics.remove(topic_id) {
            if self.topic_ids.get(&topic.name) == Some(topic_id) {
                self.topic_ids.remove(&topic.name);
            }
            let resource = ConfigResource::Topic(topic.name.clone());
            if self.configs.contains_key(&resource) {
                Arc::make_mut(&mut self.configs).remove(&resource);
            }
        }
    }

    fn remove_clone_cuts(&mut self, topic_id: TopicId) {
        let id = |index| PartitionId {
            topic_id,
            partition: PartitionIndex(index),
        };
        while let Some((&next, _)) = self.clone_cuts.range(id(0)..=id(i32::MAX)).next() {
            Arc::make_mut(&mut self.clone_cuts).remove(&next);
        }
    }

    fn apply_config(&mut self, resource: &ConfigResource, key: &str, value: &Option<String>) {
        let configs = Arc::make_mut(&mut self.configs);
        let keys = Arc::make_mut(configs.entry(Arc::new(resource.clone())).or_default());
        match value {
            Some(value) => keys.insert(key.to_owned(), value.clone()),
            None => keys.remove(key),
        };
        if keys.is_empty() {
            configs.remove(resource);
        }
    }

    pub fn scram(&self) -> &ScramUsers {
        &self.scram
    }

    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    #[inline]
    pub fn partition(&self, id: PartitionId) -> Option<&PartitionRecord> {
        Some(
            self.topics
                .get(&id.topic_id)?
                .partitions
                .get(&id.partition)?,
        )
    }

    /// Returns the dynamic configs of a resource, or `None` if it has none.
    pub fn configs_of(&self, resource: &ConfigResource) -> Option<&BTreeMap<String, String>> {
        self.configs.get(resource).map(Arc::as_ref)
    }

    /// Returns every resource that has dynamic configs, with those configs.
    pub fn all_configs(
        &self,
    ) -> impl Iterator<Item = (&ConfigResource, &BTreeMap<String, String>)> {
        self.configs
            .iter()
            .map(|(resource, configs)| (&**resource, &**configs))
    }

    /// Returns the names and configs of the subscriptions to client metrics.
    pub fn subscriptions(&self) -> impl Iterator<Item = (&str, &Arc<BTreeMap<String, String>>)> {
        let first = ConfigResource::ClientMetrics(String::new());
        self.configs
            .range::<ConfigResource, _>(first..)
            .map_while(|(resource, configs)| match &**resource {
                ConfigResource::ClientMetrics(name) => Some((name.as_str(), configs)),
                _ => None,
            })
    }

    /// Returns the resources whose dynamic configs differ from those in `other`. If one image was
    /// derived from the other, this mostly compares pointers.
    pub fn changed_configs<'a>(&'a self, other: &'a Image) -> Vec<&'a ConfigResource> {
        let mut changed = Vec::new();
        if Arc::ptr_eq(&self.configs, &other.configs) {
            return changed;
        }
        let mut others = other.configs.iter().peekable();
        for (resource, configs) in self.configs.iter() {
            while let Some((removed, _)) =
                others.next_if(|theirs| theirs.0 != resource && theirs.0 < resource)
            {
                changed.push(&**removed);
            }
            if others
                .next_if(|theirs| theirs.0 == resource)
                .is_none_or(|theirs| theirs.1 != configs)
            {
                changed.push(&**resource);
            }
        }
        changed.extend(others.map(|(removed, _)| &**removed));
        changed
    }

    /// Returns the unfenced brokers, which are the ones advertised to clients.
    pub fn live_brokers(&self) -> impl Iterator<Item = &Arc<BrokerRecord>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_change_shares_the_unchanged_configs_and_is_listed_as_changed() {
        let group = |name: &str| ConfigResource::Group(name.to_owned());
        let mut before = Image::default();
        for name in ["a", "b", "c", "e"] {
            before.apply_config(&group(name), "k", &Some("1".to_owned()));
        }
        let mut after = before.clone();
        for (name, value) in [("a", None), ("c", Some("2")), ("d", Some("1")), ("e", None)] {
            after.apply_config(&group(name), "k", &value.map(str::to_owned));
        }
        let kept = group("b");
        assert!(Arc::ptr_eq(&before.configs[&kept], &after.configs[&kept]));
        let changed = ["a", "c", "d", "e"].map(group);
        assert_eq!(after.changed_configs(&before), Vec::from_iter(&changed));
        assert_eq!(before.changed_configs(&after), Vec::from_iter(&changed));
    }

    #[test]
    fn equal_partitions_share_a_record_also_after_decoding() {
        let topic_id = TopicId::new(Uuid::from_u128(9)).unwrap();
        let mut image = Image::default();
        let name = "t".to_owned();
        let owner = String::new();
        image.apply(&Record::Topic {
            topic_id,
            name,
            owner,
        });
        let id = |index| PartitionId {
            topic_id,
            partition: PartitionIndex(index),
        };
        for index in 0..3 {
            let leader = Some(BrokerId(index % 2));
            let state = crate::StoredPartition {
                leader,
                ..Default::default()
            };
            let state = state.try_into().unwrap();
            image.apply(&Record::Partition {
                id: id(index),
                state,
            });
        }
        for image in [Image::decode(&image.encode()).unwrap(), image] {
            let record = |index| image.partition(id(index)).unwrap();
            assert!(std::ptr::eq(record(0), record(2)));
            assert_eq!(record(1).leader(), Some(BrokerId(1)));
        }
    }
}
