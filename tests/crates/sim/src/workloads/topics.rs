//! Creates, deletes and recreates the topic that clients use (guarantee `epoch-fencing`).

mod import;
mod undelete;

use std::collections::BTreeMap;

use ottla_coordinator_runtime::{groups::OFFSETS_TOPIC, transactions::TRANSACTIONS_TOPIC};
use ottla_metadata::{
    AlterConfigOp, Command, ConfigAlteration, ConfigResource, CreateTopic, DeleteTopic, TopicRef,
};
use ottla_types::{PartitionId, PartitionIndex, TopicId};

use crate::{
    event::{ClientMessage, Event},
    mix::Feature,
    params::{MS, Origin},
    rng::Rng,
    state::{
        clients::{Producer, TOPIC},
        transactions::OUTPUT_TOPIC,
    },
    world::World,
};

impl World {
    /// Creates the topic and starts the clients once all brokers are unfenced, or recreates a
    /// deleted topic when due.
    pub(crate) fn create_topic_if_due(&mut self) {
        let in_service = self.controllers.image().live_brokers().count();
        let first = self.topics.created == 0;
        let enough = if first {
            self.nodes.len()
        } else {
            self.params.replicas
        };
        if self.params.mix.has_recovery() {
            return;
        }
        let due = first || self.topics.next.is_some_and(|at| self.now >= at);
        if !due || in_service < enough || self.controllers.active.is_none() {
            return;
        }
        let topic = self.next_topic();
        let topic_id = topic.topic_id;
        self.commit(Command::CreateTopics {
            topics: vec![topic],
            validate_only: false,
        });
        if self.adopt_topic(topic_id).is_some() && first {
            self.start_clients();
            self.start_bucket_reader();
            self.start_groups();
            self.start_transactions();
        }
    }

    /// Returns whether the clients' topic exists.
    pub(crate) fn has_topic(&self) -> bool {
        self.controllers.image().topic(TOPIC).is_some()
    }

    /// Makes a new topic that of the clients. Returns `None` if its creation was refused.
    fn adopt_topic(&mut self, topic_id: TopicId) -> Option<()> {
        let indexes = self
            .controllers
            .image()
            .topics
            .get(&topic_id)?
            .partitions
            .keys();
        self.partitions = indexes
            .map(|&partition| PartitionId {
                topic_id,
                partition,
            })
            .collect();
        self.topics.created += 1;
        self.topics.next = None;
        for &id in &self.partitions {
            self.queue
                .put(self.now, Event::Client(ClientMessage::ListOffsets { id }));
        }
        Some(())
    }

    /// Sets the defaults of a cluster that has just formed.
    pub(crate) fn set_defaults(&mut self) {
        let min_isr = if self.params.mix.has(Feature::MinIsrInFile) {
            1
        } else {
            self.params.min_isr as u64
        };
        let mut defaults = vec![("min.insync.replicas", min_isr)];
        if self.params.mix.has(Feature::EagerBalancer) {
            defaults.push((
                "ottla.balancer.repair.delay.ms",
                self.rng.between(200, 2_000),
            ));
            defaults.push(("ottla.balancer.delay.ms", self.rng.below(2_000)));
        }
        let ops = defaults
            .iter()
            .map(|(key, value)| (key.to_string(), AlterConfigOp::Set(value.to_string())));
        self.commit(Command::AlterConfigs {
            alterations: vec![ConfigAlteration {
                resource: ConfigResource::ClusterDefault,
                ops: ops.collect(),
            }],
            validate_only: false,
        });
    }

    /// Describes the next topic of the clients.
    fn next_topic(&self) -> CreateTopic {
        let id = uuid::Uuid::from_u64_pair(7, 7 + self.topics.created);
        let mut configs = self.tiering_configs();
        let flush = if self.params.page { "1000000" } else { "1" };
        configs.insert("flush.messages".to_owned(), flush.to_owned());
        let topic_id = TopicId::new(id).expect("the id is not reserved");
        CreateTopic {
            configs,
            ..self.describe_topic(TOPIC, topic_id, self.params.partitions)
        }
    }

    /// Describes a topic without configs, and with the replication factor of the run.
    pub(crate) fn describe_topic(
        &self,
        name: &str,
        topic_id: TopicId,
        partitions: i32,
    ) -> CreateTopic {
        let mut topic = CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions: None,
            replication_factor: None,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
            seed: self.params.seed,
            owner: String::new(),
        };
        match self.params.origin {
            Origin::Seed => {
                topic.partitions = Some(partitions);
                topic.replication_factor = self.params.replicas.try_into().ok();
            }
            Origin::Script => {
                for (first, partition) in (0..partitions).enumerate() {
                    let brokers = self.nodes.iter().map(|node| node.id).cycle().skip(first);
                    topic
                        .assignments
                        .insert(partition, brokers.take(self.params.replicas).collect());
                }
            }
        }
        topic
    }

    /// Creates a topic that lasts for the whole run and returns its partitions. `number` determines
    /// its topic id.
    pub(crate) fn create_fixed_topic(
        &mut self,
        name: &str,
        number: u64,
        partitions: i32,
    ) -> Vec<PartitionId> {
        let Some(topic_id) = TopicId::new(uuid::Uuid::from_u64_pair(8, number)) else {
            return Vec::new();
        };
        // The checks of the share group know only the local log.
        let is_tiered = name == OUTPUT_TOPIC && !self.params.has_share_group();
        let mut configs = is_tiered.then(|| self.tiering_configs());
        if [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&name) {
            configs = Some([("cleanup.policy".to_owned(), "compact".to_owned())].into());
        }
        self.commit(Command::CreateTopics {
            topics: vec![CreateTopic {
                configs: configs.unwrap_or_default(),
                ..self.describe_topic(name, topic_id, partitions)
            }],
            validate_only: false,
        });
        (0..partitions)
            .map(PartitionIndex)
            .map(|partition| PartitionId {
                topic_id,
                partition,
            })
            .collect()
    }

    fn start_clients(&mut self) {
        for client in 0..self.params.producers {
            let id = self.partitions[client % self.partitions.len()];
            let all = client >= self.params.acks_one_producers;
            let producer = Producer::new(id, self.new_producer_id(), all);
            self.clients.producers.push(producer);
            self.queue
                .put(self.now, Event::Client(ClientMessage::Wake { client }));
        }
        for id in self.partitions.clone() {
            self.start_reader(id);
        }
    }

    /// Deletes the topic and schedules its recreation, possibly immediately.
    pub(crate) fn delete_topic(&mut self, rng: &mut Rng) -> Option<()> {
        let delay_ms = rng.chance(500).then(|| rng.between(1, 3_000));
        let topic_id = self.delete(TOPIC, delay_ms)?;
        self.groups.promises.topic_deleted(topic_id);
        let pause = if rng.chance(500) {
            0
        } else {
            rng.below(1_500) * MS
        };
        self.topics.next = Some(self.now + pause);
        self.trace.reach("a topic was deleted");
        self.create_topic_if_due();
        Some(())
    }

    /// Deletes a topic, which can be undeleted for `delay_ms`.
    pub(crate) fn delete(&mut self, name: &str, delay_ms: Option<u64>) -> Option<TopicId> {
        let topic_id = self.controllers.image().topic(name)?.topic_id;
        let delay = delay_ms.map(|delay_ms| ottla_metadata::DeleteDelay {
            requester: 0,
            is_confirmed: false,
            deleted_at: ottla_types::WallClockMs(0),
            delay_ms,
        });
        self.commit(Command::DeleteTopics {
            topics: vec![DeleteTopic {
                topic: TopicRef::Id(topic_id),
                delay,
            }],
        });
        Some(topic_id)
    }

    /// Maps a partition of a deleted topic to the recreated topic. Succeeds only one time in ten,
    /// so that clients keep stale metadata for a while.
    pub(crate) fn successor(&mut self, id: PartitionId) -> Option<PartitionId> {
        let newer = self
            .partitions
            .iter()
            .find(|newer| newer.partition == id.partition);
        let newer = newer.filter(|newer| newer.topic_id != id.topic_id).copied();
        newer.filter(|_| self.rng.chance(100))
    }

    /// Describes any replica or file that remains of a deleted topic.
    pub(crate) fn leftover(&self) -> Option<String> {
        let image = self.controllers.image();
        let replica = self
            .checks
            .seen
            .keys()
            .find(|(_, id)| image.partition(*id).is_none());
        if let Some((node, id)) = replica {
            return Some(format!("broker {} has {id}, which was deleted", node + 1));
        }
        self.nodes.iter().find_map(|node| {
            let paths = node.paths();
            let deleted = paths.iter().find(|path| {
                ["-delete/", "-retained/"]
                    .iter()
                    .any(|end| path.to_string_lossy().contains(end))
            })?;
            Some(format!("broker {} keeps {}", node.id, deleted.display()))
        })
    }
}
