//! Creates an internal topic on first use and maps coordinator keys to its partitions.

use std::{collections::BTreeMap, sync::OnceLock, time::Duration};

use tokio::{sync::Mutex, time::Instant};
use tracing::{info, warn};
use uuid::Uuid;

use ottla_broker::{BrokerHandle, ControllerError};
use ottla_coordinator::partition_for_group;
use ottla_metadata::{
    Command, CommandError, ConfigResource, CreateTopic, Image, Outcome, PartitionRecord,
};
use ottla_types::{BrokerId, PartitionId, TopicId};

use crate::config::TopicSpec;

/// How long topic creation waits for the expected brokers to register.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long FindCoordinator waits for topic creation. The timeout is short because the client's
/// later requests on the same connection are blocked meanwhile.
const CREATION_TIMEOUT: Duration = Duration::from_millis(500);

impl TopicSpec {
    /// Returns the leader of the partition that stores `key`, unless that broker is fenced.
    pub fn coordinator_for(&self, image: &Image, key: &str) -> Option<BrokerId> {
        let leader = self.partition_for(image, key)?.1.leader()?;
        (!image.brokers.get(&leader)?.fenced).then_some(leader)
    }

    /// Returns the partition that stores `key`, or `None` if the topic does not exist.
    pub fn partition_for<'a>(
        &self,
        image: &'a Image,
        key: &str,
    ) -> Option<(PartitionId, &'a PartitionRecord)> {
        let topic = image.topic(&self.name)?;
        let id = PartitionId {
            topic_id: topic.topic_id,
            partition: partition_for_group(key, i32::try_from(topic.partitions.len()).ok()?),
        };
        Some((id, topic.partitions.get(&id.partition)?))
    }

    /// Returns the topic's `max.message.bytes` on a broker, if a dynamic config sets it.
    pub(crate) fn max_message_bytes(&self, image: &Image, broker_id: BrokerId) -> Option<usize> {
        let levels = [
            (
                ConfigResource::Topic(self.name.clone()),
                "max.message.bytes",
            ),
            (ConfigResource::Broker(broker_id), "message.max.bytes"),
            (ConfigResource::ClusterDefault, "message.max.bytes"),
        ];
        levels
            .iter()
            .find_map(|(resource, key)| image.configs_of(resource)?.get(*key)?.trim().parse().ok())
    }

    /// Returns the partitions of which this broker has a replica.
    pub fn replicas_on(&self, image: &Image, broker_id: BrokerId) -> Vec<PartitionId> {
        let Some(topic) = image.topic(&self.name) else {
            return Vec::new();
        };
        topic
            .partitions
            .iter()
            .filter(|(_, record)| record.replicas().contains(&broker_id))
            .map(|(index, _)| PartitionId {
                topic_id: topic.topic_id,
                partition: *index,
            })
            .collect()
    }
}

/// An internal topic that is created when a client first looks for a coordinator.
pub(crate) struct InternalTopic {
    broker: BrokerHandle,
    pub(crate) spec: TopicSpec,
    /// Locked by the request that is creating the topic. Concurrent requests fail, and their
    /// clients retry. The value is the warning that the last attempt logged, so that the retries of
    /// clients during an outage do not repeat it.
    creating: Mutex<Option<&'static str>>,
    first_requested: OnceLock<Instant>,
}

impl InternalTopic {
    pub(crate) fn new(broker: BrokerHandle, spec: TopicSpec) -> InternalTopic {
        InternalTopic {
            broker,
            spec,
            creating: Mutex::default(),
            first_requested: OnceLock::new(),
        }
    }

    pub(crate) async fn find_coordinator(&self, key: &str, deadline: Instant) -> Option<BrokerId> {
        if self.broker.image().topic(&self.spec.name).is_none() && !self.awaits_brokers() {
            let mut warned = self.creating.try_lock().ok()?;
            let deadline = deadline.min(self.broker.clock().instant() + CREATION_TIMEOUT);
            let created = self.create(create_command(&self.spec)?, deadline).await;
            let failure = created.err();
            if let Some(error) = &failure
                && *warned != Some(error.warning())
            {
                warn!(topic = self.spec.name, %error, "{}", error.warning());
            }
            *warned = failure.map(|error| error.warning());
        }
        self.spec.coordinator_for(&self.broker.image(), key)
    }

    /// Returns whether creation should wait for more brokers. Clients often connect before all
    /// brokers of a new cluster have registered, and the first writes should be replicated too.
    fn awaits_brokers(&self) -> bool {
        let now = self.broker.clock().instant();
        let waited = now - *self.first_requested.get_or_init(|| now);
        self.spec.replication_factor.is_none()
            && self.broker.image().brokers.len() < self.spec.brokers_expected
            && waited < BROKERS_TIMEOUT
    }

    /// Creates the topic and waits until this broker's metadata contains it.
    async fn create(&self, command: Command, deadline: Instant) -> Result<(), CreationError> {
        let topic = self.spec.name.as_str();
        let (index, results) = match self.broker.execute(command, deadline).await {
            Ok((index, Outcome::CreatedTopics(results))) => (index, results),
            Ok((_, outcome)) => return Err(CreationError::Unexpected(Box::new(outcome))),
            Err(error) => return Err(CreationError::Controller(error)),
        };
        match results.first() {
            Some(Ok(created)) => info!(
                topic,
                partitions = created.partitions,
                replication_factor = created.replication_factor,
                "created internal topic"
            ),
            Some(Err(CommandError::TopicAlreadyExists(_))) | None => {}
            Some(Err(error)) => return Err(CreationError::Rejected(error.clone())),
        }
        self.broker.wait_for_image(index, deadline).await;
        Ok(())
    }
}

fn create_command(spec: &TopicSpec) -> Option<Command> {
    let id = Uuid::new_v4();
    let (seed, _) = id.as_u64_pair();
    let common = [
        ("cleanup.policy", "compact".to_owned()),
        ("segment.bytes", spec.segment_bytes.to_string()),
    ];
    let configs = common.into_iter().chain(spec.configs.clone());
    let configs = configs
        .map(|(key, value)| (key.to_owned(), value))
        .collect();
    let topic = CreateTopic {
        name: spec.name.clone(),
        topic_id: TopicId::new(id)?,
        partitions: Some(spec.partitions),
        replication_factor: spec.replication_factor,
        assignments: BTreeMap::new(),
        configs,
        seed,
        owner: String::new(),
    };
    Some(Command::CreateTopics {
        topics: vec![topic],
        validate_only: false,
    })
}

/// Why an internal topic was not created.
#[derive(Debug, thiserror::Error)]
enum CreationError {
    #[error(transparent)]
    Controller(ControllerError),
    #[error(transparent)]
    Rejected(CommandError),
    #[error("{0:?}")]
    Unexpected(Box<Outcome>),
}

impl CreationError {
    /// Returns the log message for this error. Consecutive attempts with the same message log it
    /// only once.
    fn warning(&self) -> &'static str {
        match self {
            CreationError::Controller(_) => "internal topic creation failed",
            CreationError::Rejected(_) | CreationError::Unexpected(_) => {
                "internal topic creation rejected"
            }
        }
    }
}
